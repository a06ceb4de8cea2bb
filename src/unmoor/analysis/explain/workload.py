"""Explains which drains wait for a workload, and why its pods have moved."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from unmoor.analysis.diagnosis import eviction
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult
from unmoor.analysis.explain import drains, pod_events
from unmoor.analysis.explain.pod_events import MAX_EVENTS
from unmoor.analysis.status.setup import Setup
from unmoor.drain.evictions.move_records import find_workload
from unmoor.lifecycle.moves.events import POD_MOVED
from unmoor.model.cluster import Event
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.snapshot import View


class WorkloadName(NamedTuple):
    """``kind`` is in lower case."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}/{self.namespace}/{self.name}"


class WorkloadState(NamedTuple):
    """What the cluster shows of a workload now. A user of one namespace cannot read that."""

    pods: Sequence[Pod] = ()
    blockers: tuple[GateCheck, ...] = ()
    notes: tuple[GateCheck, ...] = ()


def group_pods(view: View) -> dict[WorkloadName, list[Pod]]:
    grouped: dict[WorkloadName, list[Pod]] = {}
    for pod in view.sorted(PODS):
        if owner := find_workload(view, pod):
            name = WorkloadName(owner.kind.lower(), pod.namespace, owner.name)
            grouped.setdefault(name, []).append(pod)
    return grouped


def read_state(view: View, moment: Moment, setup: Setup, pods: Sequence[Pod]) -> WorkloadState:
    uids = {pod.uid for pod in pods}
    blockers = (b for b in drains.find_blockers(view, moment, setup) if b.pod.uid in uids)
    running = [pod for pod in pods if not (pod.is_terminal or pod.is_deleting)]
    return WorkloadState(running, drains.to_gates(blockers), (*_list_notes(view, running),))


def _list_notes(view: View, pods: Sequence[Pod]) -> Iterator[GateCheck]:
    replicas = (pod for pod in pods if pod.is_ready and not pod.is_released)
    if (pod := next(replicas, None)) is not None:
        yield from eviction.list_floor_gates(view, pod)
        if (gate := eviction.build_pdb_gate(view, pod)).result is GateResult.REFUSE:
            yield gate


def explain_workload(
    name: WorkloadName, state: WorkloadState, moves: Sequence[MoveRecord], events: Sequence[Event]
) -> Explanation | None:
    """Return None if it has no pod, move or event. ``moves`` are its own, oldest first."""
    own = [
        event
        for event in pod_events.select_own(events)
        if (event.involved_object.kind.lower(), event.involved_object.name)
        == (name.kind, name.name)
        # The records are complete, while these events are combined after a few moves.
        if not (event.reason == POD_MOVED and moves)
    ]
    if not (state.pods or state.blockers or moves or own):
        return None
    reported = tuple(map(pod_events.to_gate, pod_events.sort_events(own)[:MAX_EVENTS]))
    recent = tuple(map(pod_events.describe_move, reversed(moves[-MAX_EVENTS:])))
    outcome, answer = _conclude(name, state, moves)
    return Explanation(
        object=str(name),
        outcome=outcome,
        answer=answer,
        because=(*state.blockers, *recent, *reported, *state.notes),
        facts=_summarize(state.pods),
    )


def _conclude(
    name: WorkloadName, state: WorkloadState, moves: Sequence[MoveRecord]
) -> tuple[str, str]:
    past = f"No record says that a drain has moved a pod of {name}."
    if moves:
        last = f"{'the last one ' if moves[1:] else ''}at {rfc3339(moves[-1].moved_at)}"
        past = f"Drains have moved {pluralize(len(moves), 'pod')} of {name}, {last}."
    if state.blockers:
        return "blocking", f"A drain waits for {name}. {past if moves else ''}".strip()
    return "moved" if moves else "unknown", past


def _summarize(pods: Sequence[Pod]) -> dict[str, str]:
    if not pods:
        return {}
    nodes = sorted({pod.node_name for pod in pods if pod.node_name})
    ready = sum(pod.is_ready for pod in pods)
    return {"pods": f"{ready:,} of {len(pods):,} ready", "nodes": format_names(nodes) or "none"}
