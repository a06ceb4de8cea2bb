"""Computes the hard end and the patience of a drain.

| drainer | hard end | patience |
|---|---|---|
| consolidation, cluster-autoscaler | none | endless |
| drift, expiration, Karpenter's taints | ``terminationGracePeriod``; without the webhook, also ``expireAfter`` | ``unmoor.maxWait``, 72 hours by default |
| repair, a standalone deletion, a best-effort surge, a single replica that may be unavailable, a set ``lastReplicaWait`` | the same | the move's timeout |
| a cordon, and ``unmoor drain`` | none, or its ``--deadline`` | ``unmoor.webhookCordonWait``, four minutes by default |
| a notice that the instance will end | the end of the notice | endless |

The patience restarts when a new replica becomes available, when a PDB refuses, after an eviction
for lack of room, and when a client has been silent for 20 minutes. It cannot end before the move
has timed out, so a successor always has its time to start.

``clients.waits`` stores when a patience started, and ``clients.drainers`` recognizes other clients.
"""  # noqa: E501

from datetime import datetime
from math import inf

from unmoor.drain.clients.drainers import Patience
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.facts.partners import list_with_partners
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import workload_health
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.moment import HOUR, add_seconds

LONG_UNAVAILABLE_S = 1 * HOUR
"""One member that stays unavailable must not keep each node of a large workload for days."""


def get_patience(ctx: MoveContext, pod: Pod) -> Patience:
    view, own = ctx.view, ctx.drain.patience
    if ctx.drain.is_endless:
        return Patience.ENDLESS
    if own is Patience.CORDON:
        return own
    if surge_eligibility.is_marked_best_effort(view, pod):
        return Patience.MOVE
    if not ctx.drain.is_optional and surge_eligibility.accepts_downtime(view, pod):
        return Patience.MOVE
    if own is Patience.ENDLESS:
        return own
    is_short = (
        ctx.drain.repairs_unhealthy_node
        or ctx.is_leaving
        or view.settings.is_set(LAST_REPLICA_WAIT)
    )
    return Patience.MOVE if is_short else own


def get_length_s(ctx: MoveContext, pod: Pod) -> float:
    """Return how long the patience lasts beyond the move's timeout, which may be for ever."""
    match get_patience(ctx, pod):
        case Patience.ENDLESS:
            return inf
        case Patience.MAX_WAIT:
            return ctx.drain.deadlines.get_patience_s()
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
        start = ctx.drain.deadlines.get_start(pod)
    return start and max(start, move_clock.get_progress_time(ctx.view, pod, ctx.moment))


def get_end(ctx: MoveContext, pod: Pod) -> datetime | None:
    """Return the earliest time at which the patience ends, if it does."""
    length_s = get_length_s(ctx, pod)
    start = get_start(ctx, pod) if length_s < inf else None
    return start and add_seconds(start, length_s)


def is_past_end(ctx: MoveContext, pod: Pod) -> bool:
    end = get_end(ctx, pod)
    return end is not None and ctx.moment.wall >= end


def has_long_unavailable_pod(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a pod has been unavailable for an hour, and no other one is on its way."""
    if get_length_s(ctx, pod) == inf or (floor := get_workload_floor(ctx.view, pod)) is None:
        return False
    workloads = list_with_partners(ctx, floor.workload)
    unready = (p for workload in workloads for p in workload.list_unready(ctx.view))
    # A failed pod stays for days after it has been replaced, and is no longer a member.
    times = (_get_unavailable_time(p) for p in unready if not p.is_terminal)
    is_unavailable = any(ctx.moment.since_s(time) >= LONG_UNAVAILABLE_S for time in times)
    return is_unavailable and not move_clock.is_successor_starting(ctx, pod)


def _get_unavailable_time(pod: Pod) -> datetime:
    """A terminating pod may still have the Ready condition that it got long ago."""
    return pod.deleted_at if pod.is_ready and pod.deleted_at else workload_health.get_failed_at(pod)


def is_hard_end_near(ctx: MoveContext, pod: Pod) -> bool:
    """The hard end of a due node also counts from the start of the workload's wait."""
    if ctx.drain.must_stop_waiting(pod):
        return True
    if ctx.drain.has_client or ctx.drain.is_optional:
        return False
    return ctx.drain.deadlines.is_hard_end_near(pod, ctx.moment.wall)


def is_about_to_expire(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether Karpenter deletes a due node so soon that its drain must be under way."""
    if ctx.drain.has_client or ctx.drain.is_optional:
        return False
    return ctx.drain.deadlines.is_about_to_expire(pod, ctx.moment.wall)
