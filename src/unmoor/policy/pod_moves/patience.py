"""Computes the hard end and the patience of a drain, which ``decision`` lists for each drainer.

``drain.waits`` stores when a patience started, and ``drain.drainers`` recognizes other clients.
"""

from datetime import datetime
from math import inf

from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.moment import HOUR, add_seconds
from unmoor.policy.drain import max_wait, waits
from unmoor.policy.drain.drainers import Patience
from unmoor.policy.pod_moves import move_clock, surge_eligibility
from unmoor.policy.pod_moves.floor import describe_workload, get_workload_floor
from unmoor.policy.pod_moves.types import MoveContext
from unmoor.policy.workloads import workload_health

SICK_MEMBER_S = 1 * HOUR
"""One member that stays unavailable must not keep each node of a large workload for days."""


def get_patience(ctx: MoveContext, pod: Pod) -> Patience:
    view, own = ctx.view, ctx.drain.patience
    if own is Patience.CORDON:
        return own
    if surge_eligibility.is_marked_best_effort(view, pod):
        return Patience.MOVE
    if own is Patience.ENDLESS:
        return own
    is_short = (
        ctx.repairs_unhealthy_node or ctx.is_leaving or view.settings.is_set(LAST_REPLICA_WAIT)
    )
    return Patience.MOVE if is_short else own


def get_length_s(ctx: MoveContext, pod: Pod) -> float:
    """Return how long the patience lasts beyond the move's timeout, which may be for ever."""
    match get_patience(ctx, pod):
        case Patience.ENDLESS:
            return inf
        case Patience.MAX_WAIT:
            return max_wait.get_patience_s(ctx.view, ctx.drain.node)
        case Patience.MOVE:
            return 0.0
        case Patience.CORDON:
            return ctx.view.settings.webhook_cordon_wait_s


def get_start(ctx: MoveContext, pod: Pod) -> datetime | None:
    """Return when the patience last started, or None if no wait has been announced yet."""
    start: datetime | None
    if ctx.drain.has_client:
        wait = ctx.get_wait(pod)
        start = wait.restarted_at or wait.since
    elif get_patience(ctx, pod) is Patience.MOVE:
        start = ctx.drain.started or ctx.moment.wall
    else:
        start = waits.get_start(ctx.drain.node, describe_workload(ctx.view, pod))
        start = start and max_wait.postpone_start(ctx.view, ctx.drain.node, start)
    return start and max(start, move_clock.get_progress_time(ctx.view, pod, ctx.moment))


def get_end(ctx: MoveContext, pod: Pod) -> datetime | None:
    """Return the earliest time at which the patience ends, if it does."""
    length_s = get_length_s(ctx, pod)
    start = get_start(ctx, pod) if length_s < inf else None
    return start and add_seconds(start, length_s)


def has_ended(ctx: MoveContext, pod: Pod) -> bool:
    """Before a drain, no move has begun that could time out."""
    end = get_end(ctx, pod)
    if end is None or ctx.moment.wall < end:
        return False
    return ctx.drain.started is None or move_clock.has_timed_out(ctx, pod)


def has_ended_for_row_6(ctx: MoveContext, pod: Pod) -> bool:
    return has_ended(ctx, pod) or (get_length_s(ctx, pod) < inf and _has_sick_member(ctx, pod))


def _has_sick_member(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a pod has been unavailable for an hour, and no other one is on its way."""
    if (floor := get_workload_floor(ctx.view, pod)) is None:
        return False
    workloads = (floor.workload, *workload_health.list_partners(ctx.view, floor.workload))
    unready = (p for workload in workloads for p in workload.list_unready(ctx.view))
    # A failed pod stays for days after it has been replaced, and is no longer a member.
    times = (_get_unavailable_time(p) for p in unready if not p.is_terminal)
    is_sick = any(ctx.moment.since_s(time) >= SICK_MEMBER_S for time in times)
    return is_sick and not move_clock.is_successor_starting(ctx, pod)


def _get_unavailable_time(pod: Pod) -> datetime:
    """A terminating pod may still have the Ready condition that it got long ago."""
    return pod.deleted_at if pod.is_ready and pod.deleted_at else workload_health.get_failed_at(pod)


def is_hard_end_near(ctx: MoveContext, pod: Pod) -> bool:
    """The hard end of a due node also counts from the start of the workload's wait."""
    if ctx.drain.must_stop_waiting(pod):
        return True
    if ctx.drain.has_client or ctx.drain.is_optional:
        return False
    workload = describe_workload(ctx.view, pod)
    end = max_wait.get_hard_end(ctx.view, ctx.drain.node, workload, pod.grace_s)
    return end is not None and ctx.moment.wall >= end


def is_about_to_expire(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether Karpenter deletes a due node so soon that its drain must be under way."""
    if ctx.drain.has_client or ctx.drain.is_optional:
        return False
    view, node = ctx.view, ctx.drain.node
    end = max_wait.get_deadline(view, node, None, pod.grace_s)
    return bool(end and ctx.moment.wall >= end and max_wait.get_unprotected_expiry(view, node))
