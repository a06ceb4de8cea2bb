"""Explains a Disruption: why it was created, what it waits for, and how it ended.

The controller's next step is computed here but never executed.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.analysis import history
from unmoor.analysis.diagnosis import eviction, partial_drains
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.partial_drains import list_recorded
from unmoor.drain.recovery import workload_recovery
from unmoor.lifecycle.disruption import orchestration
from unmoor.model import device_resources
from unmoor.model.core.node import Node
from unmoor.model.disruption import NOT_RECOVERED, RECOVERED_LATE, Disruption, DisruptionPhase
from unmoor.model.formatting import format_cost, format_names, join_limited, pluralize
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.commands.partial_drains import TIMEOUT_S
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.provisioning.reservations import NODE_CLAIM_PREFIX

_PHASES = {
    DisruptionPhase.PENDING: "cordoning its nodes and validating the command",
    DisruptionPhase.LAUNCHING: "waiting for its replacements to become ready",
    DisruptionPhase.DELETING: "draining and deleting its nodes",
    DisruptionPhase.WORKLOAD_RECOVERY: "waiting for the moved pods to become ready",
}


def explain_disruption(view: View, moment: Moment, command: Disruption) -> Explanation:
    """Explain a Disruption. The explanation's ``outcome`` is its phase, in lower case."""
    [entry], ctx = history.build_entries(view, [command]), DisruptionContext(view, moment)
    state = f"was observed, and {entry.message}" if entry.run_by else describe_state(command)
    present = [(view.node(ref.name), ref.uid) for ref in command.nodes if command.is_running]
    sections = (
        GateSection("Phases", tuple(_phase_gates(view, moment, command))),
        GateSection("Nodes and replacements", tuple(_member_gates(view, command))),
        *(
            eviction.build_drain_section(ctx, node)
            for node, uid in present
            if node is not None and node.uid == uid and _is_draining(command, node)
            if not view.is_gone(node)
        ),
    )
    if command.is_manual_drain:
        return _explain_manual_drain(entry)
    pods = "unknown" if entry.pods_moved is None else entry.pods_moved
    actual, predicted = entry.real_saving_per_hour, entry.predicted_saving_per_hour
    return Explanation(
        object=f"disruption/{command.name}",
        outcome=entry.phase.lower(),
        answer=f"Disruption {command.name} ({command.action} of "
        f"{format_names(entry.nodes) or 'no node'}) {state}.",
        because=tuple(gate for section in sections for gate in section.failures),
        facts={
            "reason": command.spec.reason or "not specified",
            **({"replanned": pluralize(command.replans, "time")} if command.replans else {}),
            "started": rfc3339(entry.started_at) if entry.started_at else "unknown",
            "predicted": "no saving was predicted" if predicted is None else format_cost(predicted),
            "saved": "not recorded" if actual is None else format_cost(actual),
            "pods": f"{entry.predicted_pods_moved} predicted to move, {pods} moved",
        },
        sections=sections,
        moves={
            pod: to.replace(NODE_CLAIM_PREFIX, f"{view.identity.api.terms.claim_kind.lower()}/")
            for to, keys in sorted(command.moves.items())
            for pod in keys
        },
    )


def _explain_manual_drain(entry: history.HistoryEntry) -> Explanation:
    [node], pods = entry.nodes, pluralize(entry.pods_moved or 0, "pod")
    return Explanation(
        object=f"disruption/{entry.name}",
        outcome=entry.phase.lower(),
        answer=f"Disruption {entry.name} records that unmoor drain moved {pods} from node {node}.",
        facts={"pods": f"unmoor history --pods --node {node}"},
    )


def _is_draining(command: Disruption, node: Node) -> bool:
    """Beside Karpenter, and for a surge, a node is drained first and deleted only afterwards."""
    is_marked = node.has_disrupted_taint or node.has_drain_signal
    is_in_command = is_marked and node.disruption == command.name
    return node.is_deleting or (is_in_command and command.phase is DisruptionPhase.DELETING)


def describe_state(command: Disruption) -> str:
    if command.is_matched:
        return "was only observed, and ended when something else removed its nodes"
    if command.is_observed:
        return "was only observed: nothing was changed"
    if command.stall:
        return f"is stalled: {command.stall.message}"
    if command.is_running:
        return f"is {_describe_phase(command, command.phase)}"
    if command.status.outcome == NOT_RECOVERED:
        return "has ended, but the workloads that it moved have not recovered"
    if command.status.outcome == RECOVERED_LATE:
        return "has ended, and the workloads that it moved recovered only later"
    return "has succeeded" if command.phase is DisruptionPhase.SUCCEEDED else "was cancelled"


def describe_without_controller(command: Disruption) -> str:
    return f"stays in phase {command.phase} until a controller runs"


def _describe_phase(command: Disruption, phase: DisruptionPhase) -> str:
    if phase is DisruptionPhase.LAUNCHING and (drains := list_recorded(command)):
        making_room = f"making room on {format_names([drain.node for drain in drains])}"
        if command.status.partial_drain.started_at or not command.replacements:
            return f"{making_room} for the pods of its nodes"
        return f"{_PHASES[phase]}, before {making_room}"
    return _PHASES[phase]


def _phase_gates(view: View, moment: Moment, command: Disruption) -> Iterator[GateCheck]:
    status = command.status
    if not command.is_running:
        result = (
            GateResult.REFUSE if command.phase is DisruptionPhase.CANCELLED else GateResult.PASS
        )
        text = status.message or f"it {describe_state(command)}"
        yield GateCheck(str(command.phase), result, text, since=status.finished_at)
        return
    result = GateResult.PASS
    for phase in _PHASES:
        text = _describe_phase(command, phase)
        if phase is command.phase:
            verdicts = orchestration.reconcile(view, command, None, moment).verdicts
            message = join_limited((verdict.body for verdict in verdicts), "; ")
            since = status.phase_since or command.metadata.creation_timestamp
            reason = str(verdicts[0].reason) if verdicts else ""
            until = _get_phase_deadline(view, command)
            yield GateCheck(
                str(phase), GateResult.REFUSE, message or text, reason, since=since, until=until
            )
            result = GateResult.SKIP
        elif (
            phase is not DisruptionPhase.LAUNCHING or command.replacements or list_recorded(command)
        ):
            yield GateCheck(str(phase), result, text)


def _get_phase_deadline(view: View, command: Disruption) -> datetime | None:
    if command.is_making_room and (started_at := command.status.partial_drain.started_at):
        return add_seconds(started_at, TIMEOUT_S)
    timing, since = view.settings.timing, command.status.phase_since
    delay_s = device_resources.get_publish_delay_s(r.requests for r in command.replacements)
    limit_s = {
        DisruptionPhase.LAUNCHING: timing.replacement_timeout_s + delay_s,
        DisruptionPhase.WORKLOAD_RECOVERY: workload_recovery.get_timeout_s(view, command.moved),
    }.get(command.phase)
    return None if since is None or limit_s is None else add_seconds(since, limit_s)


def _member_gates(view: View, command: Disruption) -> Iterator[GateCheck]:
    for ref in command.spec.nodes:
        node = view.node(ref.name)
        if cause := command.status.excluded.get(ref.name):
            yield GateCheck(
                "excluded", GateResult.REFUSE, f"{ref.name}: {cause.message}", str(cause.reason)
            )
        else:
            state = "deleted" if node is None or node.uid != ref.uid else "still present"
            yield GateCheck("node", GateResult.INFO, f"{ref.name} is {state}")
    yield from partial_drains.list_command_gates(command)
    for spec in command.replacements:
        node_claim, state = view.node_claim(spec.name), "does not exist"
        if node_claim is not None:
            state = "is ready" if node_claim.is_initialized else "is starting"
        type_name = (node_claim.instance_type if node_claim else "") or format_names(
            spec.instance_types
        )
        yield GateCheck("replacement", GateResult.INFO, f"{spec.name} ({type_name}) {state}")
