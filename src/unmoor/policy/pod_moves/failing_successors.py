"""Keeps a pod, even above its workload's floor, if the cluster shows that its successor fails."""

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import last_replica, move_clock, surge, surge_eligibility
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import deployments, workload_health
from unmoor.policy.workloads.workload_health import StartFailure, Workload


def check_before_drain(ctx: MoveContext, pod: Pod) -> PodMove | None:
    successors = ctx.successors
    if (workload := last_replica.get_protected_workload(ctx.view, pod)) is None:
        return None
    if shared := ctx.sharing_volumes.get(pod.uid):
        return keep(pod, workload, shared)
    if successors.has_all_replicas(pod) or not may_keep(ctx, pod):
        return None
    if (failure := successors.get_failure(pod)) is None:
        return None
    is_lasting = successors.get_failure(pod, only_lasting=True) is not None
    return keep(pod, workload, failure)._replace(is_warning=is_lasting)


def check(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """During a drain, the pod waits at first, and keeps its node if the failure lasts."""
    view, workload = ctx.view, last_replica.get_protected_workload(ctx.view, pod)
    if workload is None or ctx.is_returning_together(pod) or _tries_successor(view, pod):
        return None
    failure = ctx.successors.get_failure(pod)
    if failure is None or not may_keep(ctx, pod):
        return None
    is_lasting = ctx.successors.get_failure(pod, only_lasting=True) is not None
    # A cancellation would delete the new pods of a canary's surges, which may yet halt its rollout.
    is_due = move_clock.has_timed_out(ctx, pod) and not ctx.rollout.has_unready_surges
    action = MoveAction.KEEP if is_due else MoveAction.WAIT
    return keep(pod, workload, failure)._replace(action=action, is_warning=is_lasting)


def _tries_successor(view: View, pod: Pod) -> bool:
    """A surge tries the successor while the pod keeps running.

    That of a sibling is left to fail by itself, since a retry relies on its record.
    """
    if not surge_eligibility.will_surge(view, pod):
        return False
    is_surging = surge.count_marked(view, deployments.get_deployment(view, pod)).released > 0
    return is_surging or surge_eligibility.depends_on_surge(view, pod)


def may_keep(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a failure of the workload's pods says anything about this pod's successor."""
    return ctx.view.settings.checks_workload_health and not _is_node_at_fault(ctx, pod)


def _is_node_at_fault(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the node is the likely reason why a pod of the workload is not ready.

    That is so for an unhealthy node that is being repaired, and for one that has halted a rollout.
    """
    view = ctx.view
    node = ctx.drain.node
    workload = last_replica.get_protected_workload(view, pod)
    if ctx.drain.is_optional or workload is None:
        return False
    unready = workload.list_unready(view)
    if not any(other.node_name == node.name and not other.is_deleting for other in unready):
        return False
    return ctx.repairs_unhealthy_node or _has_halted_rollout(view, node)


def _has_halted_rollout(view: View, node: Node) -> bool:
    if (claim := view.node_claim_for_node(node)) is None:
        return False
    halted = (command for command in view.all(DISRUPTIONS).values() if command.has_failed_health)
    return any(new.name == claim.name for command in halted for new in command.replacements)


def keep(pod: Pod, workload: Workload, failure: StartFailure) -> PodMove:
    cause = f"pod {'/'.join(pod.key)} would not come back after an eviction: {failure.cause}"
    fix = failure.remedy or f"fix {workload}, scale it down"
    remedy = f"{fix}, or {workload_health.describe_opt_out(pod)}"
    return PodMove(MoveAction.KEEP, Reason.PODS_CANNOT_START, cause, remedy, is_warning=True)
