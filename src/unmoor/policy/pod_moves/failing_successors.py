"""Keeps a pod, even above its workload's floor, if the cluster shows that its successor fails."""

from unmoor.model.core.pod import Pod
from unmoor.policy.pod_moves import (
    last_replica,
    late_moves,
    move_clock,
    surge_eligibility,
)
from unmoor.policy.pod_moves.late_moves import HeldFor
from unmoor.policy.pod_moves.late_pods import LateOutcome
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import workload_health
from unmoor.policy.workloads.workload_health import StartFailure, Workload


def check_before_drain(ctx: MoveContext, pod: Pod) -> PodMove | None:
    successors = ctx.successors
    if (workload := last_replica.get_protected_workload(ctx.view, pod)) is None:
        return None
    if shared := ctx.sharing_volumes.get(pod.uid):
        return keep(pod, workload, shared)
    if successors.has_all_replicas(pod) or not may_keep(ctx, pod):
        return None
    if failure := successors.get_failure(pod):
        is_lasting = successors.get_failure(pod, only_lasting=True) is not None
        return keep(pod, workload, failure)._replace(is_warning=is_lasting)
    cause = successors.find_moved_unready(pod) or successors.find_unreplaced(pod)
    return keep(pod, workload, StartFailure(cause)) if cause else None


def check(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """During a drain, the pod waits at first, and keeps its node if the failure lasts."""
    workload = last_replica.get_protected_workload(ctx.view, pod)
    # Such a surge tries the successor while the pod keeps running.
    if workload is None or surge_eligibility.depends_on_surge(ctx.view, pod):
        return None
    failure = ctx.successors.get_failure(pod)
    if failure is None or not may_keep(ctx, pod):
        return None
    is_lasting = ctx.successors.get_failure(pod, only_lasting=True) is not None
    is_due = move_clock.has_ended(ctx, pod, None, has_failed=is_lasting)
    may_cancel = late_moves.decide(ctx, pod, HeldFor.FAILING_SUCCESSOR) is not LateOutcome.HALT
    action = MoveAction.KEEP if is_due and may_cancel else MoveAction.WAIT
    return keep(pod, workload, failure)._replace(action=action, is_warning=is_lasting)


def may_keep(ctx: MoveContext, pod: Pod) -> bool:
    """A pod that the table would let go is left to its floor."""
    if not ctx.view.settings.checks_workload_health:
        return False
    return not late_moves.decide(ctx, pod, HeldFor.FAILING_SUCCESSOR).evicts


def keep(pod: Pod, workload: Workload, failure: StartFailure) -> PodMove:
    cause = f"pod {'/'.join(pod.key)} would not come back after an eviction: {failure.cause}"
    fix = failure.remedy or f"fix {workload}, scale it down"
    remedy = f"{fix}, or {workload_health.describe_opt_out(pod)}"
    return PodMove(MoveAction.KEEP, Reason.PODS_CANNOT_START, cause, remedy, is_warning=True)
