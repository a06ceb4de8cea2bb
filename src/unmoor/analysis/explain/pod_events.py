"""Explains a pod from its past: unmoor's events in its namespace, and the record of its move.

This serves a pod that no longer exists, and a user who may read only one namespace.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult
from unmoor.drain.evictions.move_records import find_workload
from unmoor.lifecycle.disruption.blockers import EVENT as BLOCKING_REASON
from unmoor.lifecycle.moves.events import POD_REASONS, build_events, read_record
from unmoor.model.cluster import Event
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.moment import rfc3339
from unmoor.model.move_record import MoveKind, MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method

MAX_EVENTS = 10
"""How many events are shown of the pod, and how many of its owners."""


class PodEvents(NamedTuple):
    """What a namespace shows of a pod. ``pod`` is None if it does not exist."""

    key: Key
    pod: Pod | None
    owner_uids: frozenset[str]
    events: tuple[Event, ...]


def explain_from_events(found: PodEvents) -> Explanation | None:
    """Return None if there is neither a pod nor an event of one."""
    pod, name = found.pod, "/".join(found.key)
    events = select_own(found.events)
    # A StatefulSet's pod has the name of its predecessors, whose events say why it is here.
    own = sort_events(
        e
        for e in events
        if (e.involved_object.kind, e.involved_object.name) == (PODS.kind, found.key[1])
    )
    of_owners = sort_events(
        event for event in events if event.involved_object.uid in found.owner_uids
    )
    if pod is None and not own:
        return None
    outcome, answer = _conclude(pod, own, of_owners)
    return Explanation(
        object=f"pod/{name}",
        outcome=outcome,
        answer=f"Pod {name} {answer}.",
        because=tuple(map(to_gate, (*own[:MAX_EVENTS], *of_owners[:MAX_EVENTS]))),
        facts={"node": pod.node_name} if pod and pod.node_name else {},
    )


def select_own(events: Iterable[Event]) -> list[Event]:
    return [event for event in events if event.source.component.startswith("unmoor")]


def sort_events(events: Iterable[Event]) -> list[Event]:
    """Put blocks first, so that routine events cannot hide them, and then the latest."""
    return sorted(events, key=lambda e: (e.reason == BLOCKING_REASON, e.last_seen_at), reverse=True)


def _conclude(pod: Pod | None, own: list[Event], of_owners: list[Event]) -> tuple[str, str]:
    uid = pod.uid if pod else max(own, key=lambda event: event.last_seen_at).involved_object.uid
    current = [event for event in own if event.involved_object.uid == uid]
    if move := next((event for event in current if event.reason in POD_REASONS.values()), None):
        return "moved", f"was {_name_mover(read_record(move))} at {rfc3339(move.last_seen_at)}"
    if pod is None:
        return "gone", "no longer exists, and no event says that a drain moved it"
    for events, subject in ((current, "blocks"), (of_owners, "belongs to a workload that blocks")):
        if events and events[0].reason == BLOCKING_REASON:
            at = rfc3339(events[0].last_seen_at)
            return "blocking", f"{subject} the replacement of a node, as of {at}"
    return "unknown", "has no recent event that says it blocks a node or is being moved"


def _name_mover(move: MoveRecord | None) -> str:
    if move is None or move.method != Method.EVICTION:
        return "moved by unmoor"
    return f"removed from node {move.node} in a drain by {move.client or 'another client'}"


def to_gate(event: Event) -> GateCheck:
    regarding = event.involved_object
    return GateCheck(
        f"{regarding.kind.lower()}/{regarding.name}",
        GateResult.REFUSE if event.reason == BLOCKING_REASON else GateResult.INFO,
        event.message,
        since=event.first_timestamp,
        evidence={"event": event.reason, "lastSeen": rfc3339(event.last_seen_at)},
    )


def explain_from_record(move: MoveRecord) -> Explanation:
    name = f"{move.namespace}/{move.pod}"
    return Explanation(
        object=f"pod/{name}",
        outcome="moved",
        answer=f"Pod {name} was moved by unmoor at {rfc3339(move.moved_at)}.",
        because=(GateCheck("record", GateResult.INFO, _get_message(move)),),
        facts={"workload": move.workload or "none", "node": move.node},
    )


def _get_message(move: MoveRecord) -> str:
    return build_events(move)[0].message if move.action in set(MoveKind) else move.cause


def describe_move(move: MoveRecord) -> GateCheck:
    message = f"at {rfc3339(move.moved_at)}, pod {move.pod} was {_get_message(move)}"
    return GateCheck("move", GateResult.INFO, message)


def add_predecessor(
    report: Explanation, view: View, pod: Pod, moves: Sequence[MoveRecord]
) -> Explanation:
    """Add the last move of a pod with this name, or else of the pod's workload."""
    owner = find_workload(view, pod)
    same_name = [move for move in moves if move.pod == pod.name]
    related = same_name or [move for move in moves if owner and move.workload_uid == owner.uid]
    return replace(report, because=(*report.because, *map(describe_move, related[-1:])))
