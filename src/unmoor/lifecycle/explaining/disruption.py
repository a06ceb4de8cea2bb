"""Why was this command made, what does it wait for, and how did it end?

Must not: carry out the step that it asks the controller for.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from unmoor.lifecycle import command as running
from unmoor.lifecycle.explaining import eviction, history
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result, Section
from unmoor.lifecycle.explaining.vocabulary import money
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.moment import Moment, later, rfc3339
from unmoor.model.snapshot import View
from unmoor.model.wording import joined, named
from unmoor.policy.look import Look

_PHASES = {
    DisruptionPhase.PENDING: "cordoning its nodes and checking the decision again",
    DisruptionPhase.LAUNCHING: "waiting for its replacements to become ready",
    DisruptionPhase.DELETING: "draining and deleting its nodes",
    DisruptionPhase.SETTLING: "waiting for the moved pods to become ready",
}


def explain(view: View, moment: Moment, command: Disruption) -> Explanation:
    """Explain a command. The outcome is its phase, in lower case."""
    entry, look = history.entry_of(command), Look(view, moment)
    present = [(view.node(one.name), one.uid) for one in command.nodes if command.is_running]
    sections = (
        Section("Phases", tuple(_phases(view, moment, command))),
        Section("Nodes and replacements", tuple(_members(view, command))),
        *(
            eviction.of_drain(look, node)
            for node, uid in present
            if node is not None and node.uid == uid and node.is_deleting
        ),
    )
    pods = "unknown" if entry.pods_moved is None else entry.pods_moved
    real, predicted = entry.real_saving_per_hour, entry.predicted_saving_per_hour
    return Explanation(
        object=f"disruption/{command.name}",
        outcome=entry.phase.lower(),
        answer=f"Disruption {command.name} ({command.action} of "
        f"{named(entry.nodes) or 'no node'}) {_state(command)}.",
        because=tuple(gate for one in sections for gate in one.refusals),
        facts={
            "reason": command.spec.reason or "none given",
            "started": rfc3339(entry.started_at) if entry.started_at else "unknown",
            "predicted": "no saving was predicted" if predicted is None else money(predicted),
            "saved": "not recorded" if real is None else money(real),
            "pods": f"predicted to move: {entry.predicted_pods_moved}, moved: {pods}",
        },
        sections=sections,
        moves={pod: to for to, those in sorted(command.spec.moves.items()) for pod in those},
    )


def _state(command: Disruption) -> str:
    if command.is_observed:
        return "was only observed: nothing was touched"
    if command.is_running:
        return f"is {_PHASES[command.phase]}"
    return "has succeeded" if command.phase is DisruptionPhase.SUCCEEDED else "was cancelled"


def _phases(view: View, moment: Moment, command: Disruption) -> Iterator[Gate]:
    status = command.status
    if not command.is_running:
        result = Result.REFUSE if command.phase is DisruptionPhase.CANCELLED else Result.PASS
        words = status.message or f"it {_state(command)}"
        yield Gate(str(command.phase), result, words, since=status.finished_at)
        return
    result = Result.PASS
    for phase, words in _PHASES.items():
        if phase is command.phase:
            verdicts = running.advance(view, command, None, moment).verdicts
            said = joined((one.message.removeprefix(f"{command.name}: ") for one in verdicts), "; ")
            since = status.phase_since or command.metadata.creation_timestamp
            reason = str(verdicts[0].reason) if verdicts else ""
            until = _timeout(view, command)
            yield Gate(str(phase), Result.REFUSE, said or words, reason, since=since, until=until)
            result = Result.SKIP
        elif phase is not DisruptionPhase.LAUNCHING or command.spec.replacements:
            yield Gate(str(phase), result, words)


def _timeout(view: View, command: Disruption) -> datetime | None:
    cadence, since = view.settings.cadence, command.status.phase_since
    limit_s = {
        DisruptionPhase.LAUNCHING: cadence.replacement_limit_s,
        DisruptionPhase.SETTLING: cadence.moved_pods_limit_s,
    }.get(command.phase)
    return None if since is None or limit_s is None else later(since, limit_s)


def _members(view: View, command: Disruption) -> Iterator[Gate]:
    for one in command.spec.nodes:
        node = view.node(one.name)
        if left := command.status.left_out.get(one.name):
            yield Gate("left out", Result.REFUSE, f"{one.name}: {left.message}", str(left.reason))
        else:
            state = "gone" if node is None or node.uid != one.uid else "still there"
            yield Gate("node", Result.INFO, f"{one.name} is {state}")
    for new in command.spec.replacements:
        machine, state = view.machine(new.name), "does not exist"
        if machine is not None:
            state = "is ready" if machine.is_initialized else "is starting"
        kind = (machine.instance_type if machine else "") or named(new.instance_types)
        yield Gate("replacement", Result.INFO, f"{new.name} ({kind}) {state}")
