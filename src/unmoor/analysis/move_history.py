"""Lists the pods that drains have moved, and says which moves are missing.

The records come from the stored commands, and from the pods' events. Only those have the drains of
other clients.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.history import build_entry, list_commands
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.analysis.pool_history import includes_node
from unmoor.lifecycle.disruption.cleanup import group_finished
from unmoor.lifecycle.moves.events import read_record
from unmoor.model.cluster import Event
from unmoor.model.disruption import Disruption
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.snapshot import View

EVENT_TTL_NOTE = "By default, Kubernetes keeps events for an hour."
SHORT_KINDS = {
    "deploy": "deployment",
    "ds": "daemonset",
    "rs": "replicaset",
    "sts": "statefulset",
}


class MoveFilter(NamedTuple):
    """An empty field matches every move. ``workload`` is ``[kind/]name``, as for kubectl."""

    namespace: str = ""
    workload: str = ""
    node: str = ""
    since: datetime | None = None
    until: datetime | None = None

    def matches(self, move: MoveRecord) -> bool:
        return (
            self.namespace in {"", move.namespace}
            and (not self.workload or self._is_workload(move.workload))
            and self.node in {"", move.node}
            and self.overlaps(move.moved_at, move.moved_at)
        )

    def _is_workload(self, workload: str) -> bool:
        kind, _, name = workload.lower().partition("/")
        resource, _, wanted_name = self.workload.lower().rpartition("/")
        wanted_kind = resource.partition(".")[0]  # It drops an API group.
        is_kind = SHORT_KINDS.get(wanted_kind, wanted_kind) in {"", kind, f"{kind}s"}
        return is_kind and name == wanted_name

    def overlaps(self, start: datetime, end: datetime | None) -> bool:
        ends_before = self.since is not None and end is not None and end < self.since
        return not ends_before and (self.until is None or start <= self.until)


class MoveCoverage(ReportStruct):
    """What the stored commands can show.

    They reach back to ``since``, which is None if there are none. With ``is_truncated``, the
    history limit has been reached, so earlier commands may have been deleted. ``omitted`` counts,
    by command, the records that did not fit. ``missing`` counts, by command, the pods that left its
    nodes without a record: a crash lost the record, or unmoor did not move the pod. Of those
    commands, the ``unrecorded`` ones have no record at all. ``events_since`` is the time of the
    oldest move that an event records.
    """

    since: datetime | None
    is_truncated: bool
    omitted: dict[str, int]
    missing: dict[str, int]
    unrecorded: tuple[str, ...]
    events_since: datetime | None = None


class MoveHistory(NamedTuple):
    """The matching moves, oldest first."""

    moves: tuple[MoveRecord, ...]
    coverage: MoveCoverage


def list_event_moves(events: Iterable[Event], selected: MoveFilter) -> list[MoveRecord]:
    """Return the matching records of these events, oldest first."""
    moves = filter(selected.matches, filter(None, map(read_record, events)))
    return sorted(moves, key=lambda move: (move.moved_at, move.namespace, move.pod))


def build_move_history(
    view: View, selected: MoveFilter, events: Sequence[Event] = ()
) -> MoveHistory:
    commands = [command for command in list_commands(view) if not command.is_observed]
    stored = [
        replace(move, command=command.name)
        for command in commands
        for move in command.status.pod_moves.records
        if selected.matches(move)
    ]
    known, reported = {move.uid for move in stored}, list_event_moves(events, MoveFilter())
    others = {m.uid: m for m in reported if m.uid not in known and selected.matches(m)}
    moves = (*stored, *others.values())
    relevant = [
        command
        for command in commands
        if includes_node(command, selected.node)
        if selected.overlaps(_get_start(command), command.status.finished_at)
    ]
    limits = _list_limits(view)
    gaps = [(command, count) for command in relevant if (count := _count_missing(command)) > 0]
    coverage = MoveCoverage(
        since=max(limits, default=min(map(_get_start, commands), default=None)),
        is_truncated=bool(limits),
        omitted={c.name: count for c in relevant if (count := c.status.pod_moves.omitted)},
        missing={command.name: count for command, count in gaps},
        unrecorded=tuple(c.name for c, _ in gaps if not c.status.pod_moves.last_uid),
        events_since=reported[0].moved_at if reported else None,
    )
    return MoveHistory(tuple(sorted(moves, key=lambda move: move.moved_at)), coverage)


def _get_start(command: Disruption) -> datetime:
    return min(command.created_at, command.status.started_at or command.created_at)


def _list_limits(view: View) -> list[datetime]:
    """Return from when each full group is complete. Backoffs keep a few older commands."""
    limit = max(view.settings.disruption_history_limit, 1)
    executed = (group for group in group_finished(view) if not group[0].spec.is_observed)
    return [_get_start(group[-limit]) for group in executed if len(group) >= limit]


def _count_missing(command: Disruption) -> int:
    """The command counts its pods before it moves any, so a crash cannot lose that count."""
    stored = command.status.pod_moves
    return (build_entry(command).pods_moved or 0) - len(stored.records) - stored.omitted
