"""Reads the one clock of a pod that a drain holds. ``late_pods`` lists its limits.

The clock of a released pod is stored on the pod, and ``surge_timeout`` reads it. That of any other
pod is in memory, and starts again whenever another replica of its workload leaves.
"""

from math import inf

from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE
from unmoor.policy.pod_moves import last_replica, late_moves
from unmoor.policy.pod_moves.floor import get_floor
from unmoor.policy.pod_moves.floor_check import FloorCheck
from unmoor.policy.pod_moves.late_moves import HeldFor
from unmoor.policy.pod_moves.successor import SuccessorState
from unmoor.policy.pod_moves.types import MoveContext, Wait, WaitTimers
from unmoor.policy.workloads import workload_health

FAILURE_GRACE_S = 1 * MINUTE
"""A pod whose successor is known to fail still waits this long, since one retry may end that."""


def has_ended(
    ctx: MoveContext, pod: Pod, check: FloorCheck | None, *, has_failed: bool = False
) -> bool:
    """Keep the pod's clock running, and return whether it has ended.

    ``check`` is given if the pod waits for its floor. With ``has_failed``, the cluster shows a
    lasting failure of its successor.
    """
    view = ctx.view
    floor = get_floor(view, pod)
    queued = ctx.measure(floor).queued if floor else 0
    if has_failed:
        return ctx.has_waited(pod, Wait.SUCCESSOR, FAILURE_GRACE_S, queued)
    if _awaits_old_pods(ctx, pod, check):
        return False
    start = last_replica.get_start_time(view, pod, ctx.drain.moved)
    timeout_s = workload_health.get_timeout_s(view, _get_setting(ctx, pod, check), start.limit_s)
    return ctx.has_waited(
        pod, Wait.SUCCESSOR, timeout_s + (floor.min_ready_s if floor else 0), queued
    )


def _awaits_old_pods(ctx: MoveContext, pod: Pod, check: FloorCheck | None) -> bool:
    """The clock starts once the owner can create the pods that this one waits for."""
    if check and check.may_hold_without_new_pods:
        return True
    workload = last_replica.get_protected_workload(ctx.view, pod)
    return bool(workload and last_replica.is_replacement_delayed(ctx.view, workload, ctx.moment))


def _get_setting(ctx: MoveContext, pod: Pod, check: FloorCheck | None) -> str:
    """Return the key of the setting that limits the wait."""
    if check is None:
        return RECOVERY_TIMEOUT
    is_set = ctx.view.settings.is_set(LAST_REPLICA_WAIT)
    if check.without_pod == 0 or (is_set and late_moves.decide(ctx, pod, HeldFor.FLOOR).evicts):
        return LAST_REPLICA_WAIT
    # A new pod that a topology constraint holds back needs time for a node, but none to start.
    is_blocked = ctx.successors.assess(pod) is SuccessorState.BLOCKED
    return LAST_REPLICA_WAIT if is_blocked else RECOVERY_TIMEOUT


def describe_limit(ctx: MoveContext, pod: Pod, check: FloorCheck) -> str:
    start = last_replica.get_start_time(ctx.view, pod, ctx.drain.moved)
    return workload_health.describe_timeout(ctx.view, _get_setting(ctx, pod, check), start)


def get_progress_time(timers: WaitTimers) -> float:
    """Return when the clock of a waiting pod last started, as it does when a replica leaves."""
    waits = (by_wait[Wait.SUCCESSOR] for by_wait in timers.values() if Wait.SUCCESSOR in by_wait)
    return max((timer.since for timer in waits), default=-inf)
