"""Stores the records of moved pods in the Disruptions of their commands.

Every write of a Disruption wakes the orchestrator and the drains, so the records are written in
batches. A crash loses the last batch, which is then only in the log.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.move_record import MAX_STORED_BYTES, MoveRecord, StoredMoves
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Patch, patch_if_unchanged
from unmoor.steps.step import Step

WRITE_INTERVAL_S = 2.0
MAX_OBJECT_BYTES = 1024 * 1024
"""The records leave a Disruption smaller than this, so that its status can still grow."""


def reconcile(view: View, key: str, written_at: float | None, moment: Moment) -> Step[float]:
    """The memory is the time of the last write."""
    del key
    if written_at is not None and moment.mono < written_at + WRITE_INTERVAL_S:
        return Step(memory=written_at, wake_at=written_at + WRITE_INTERVAL_S)
    by_command: dict[str, list[MoveRecord]] = {}
    for _, observation in view.observations(QueryKind.MOVE):
        if observation.result is not None:
            by_command.setdefault(observation.result.command, []).append(observation.result)
    patches = tuple(
        _build_patch(command, new)
        for name, moves in by_command.items()
        if (command := view.disruption(name)) is not None
        if (new := _list_unstored(command, moves))
    )
    return Step(effects=patches, memory=moment.mono if patches else None)


def _list_unstored(command: Disruption, moves: Sequence[MoveRecord]) -> Sequence[MoveRecord]:
    uids, last_uid = [move.uid for move in moves], command.status.pod_moves.last_uid
    return moves[uids.index(last_uid) + 1 :] if last_uid in uids else moves


def _build_patch(command: Disruption, new: Sequence[MoveRecord]) -> Patch:
    without_moves = replace(command, status=replace(command.status, pod_moves=StoredMoves()))
    room = MAX_OBJECT_BYTES - len(msgspec.json.encode(without_moves))
    stored = command.status.pod_moves.extend(new, min(room, MAX_STORED_BYTES))
    body = {"status": {"podMoves": msgspec.to_builtins(stored)}}
    return patch_if_unchanged(command, body, subresource="status", cause="recording moved pods")
