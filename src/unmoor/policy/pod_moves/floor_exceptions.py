"""The cases in which a workload's spec allows no more than a lower floor.

They follow from the workload alone. What became of its pods in the past never lowers a floor.
"""

from unmoor.model.core.pod import Pod
from unmoor.policy.pod_moves import last_replica, surge_rule
from unmoor.policy.pod_moves.types import MoveAction, MoveContext
from unmoor.policy.workloads import pod_groups, workload_health


def has_no_floor(ctx: MoveContext, pod: Pod) -> bool:
    """A single replica that cannot surge has no floor, nor do pods on one ReadWriteOnce volume.

    Pods that keep returning to a node that must go also leave it together.
    """
    if pod.is_released:
        return False
    if (workload := last_replica.get_protected_workload(ctx.view, pod)) is None:
        return True
    if ctx.is_returning_together(pod):
        return True
    moved = ctx.drain.moved
    has_other = last_replica.can_have_other_replica(ctx.view, pod, workload, moved, ctx.moment)
    return not has_other and _cannot_surge(ctx, pod)


def keeps_only_last_pod(ctx: MoveContext, pod: Pod) -> bool:
    """A gang restarts as a whole, and so do the pods that keep returning to a node."""
    return pod_groups.is_one_gang(ctx.view, pod) or pod.uid in ctx.returning


def has_one_pod_away(ctx: MoveContext, pod: Pod) -> bool:
    """A floor of all replicas lets one pod be away if that cannot surge, or keeps crashing."""
    if pod.is_released:
        return False
    return workload_health.keeps_crashing(pod, ctx.moment) or _cannot_surge(ctx, pod)


def _cannot_surge(ctx: MoveContext, pod: Pod) -> bool:
    decide = surge_rule.decide if ctx.drain.started else surge_rule.decide_before_drain
    move = decide(ctx, pod)
    return move is None or move.action is MoveAction.EVICT
