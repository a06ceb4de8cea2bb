"""Keeps the waits of a client up to date: one that the webhook answers, or ``unmoor drain``."""

from msgspec.structs import replace

from unmoor.drain.clients.waits import Wait
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.below_floor import count_elsewhere
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pod_move import PodMove
from unmoor.drain.table import MoveAction, Row
from unmoor.model.core.pod import Pod


def record(ctx: MoveContext, pod: Pod, move: PodMove) -> dict[str, Wait]:
    """Return the wait of the pod's workload after an attempt to evict the pod, by its name."""
    view, now = ctx.view, ctx.moment.wall.replace(microsecond=0)
    if (floor := get_workload_floor(view, pod)) is None:
        return {}
    wait = ctx.get_wait(pod)
    is_held_by_pdb = pdb_checks.is_eviction_blocked(view, pod)
    restarts = [
        wait.restarted_at or wait.since,
        move_clock.get_progress_time(view, pod, ctx.moment),
    ]
    if is_held_by_pdb or (move.row is Row.NO_ROOM and move.action is MoveAction.EVICT):
        restarts.append(now)
    restarted_at = min(max(restarts), now)
    updated = replace(
        wait,
        asked_at=now,
        is_held=wait.is_held or move.action is not MoveAction.EVICT,
        restarted_at=restarted_at if restarted_at > wait.since else None,
        allows_pending=wait.allows_pending or (ctx.drain.is_manual and view.settings.allow_pending),
        others=max(count_elsewhere(ctx, floor)),
        replicas=floor.replicas if floor.workload.is_counted and floor.replicas > 1 else 0,
    )
    return {str(floor.workload): updated}


def record_refusal(ctx: MoveContext, pod: Pod) -> dict[str, Wait]:
    """Like ``record``, for a refusal that did not come from the table."""
    return record(ctx, pod, PodMove(Row.NEEDED, MoveAction.WAIT))
