"""The conditions and the messages of the rows in ``decision`` that take a pod below its floor."""

from enum import Enum

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import (
    client_waits,
    floor_waits,
    surge,
    surge_eligibility,
    surge_room,
)
from unmoor.policy.pod_moves.floor import compute_floor, describe_workload, get_workload_floor
from unmoor.policy.pod_moves.floor_check import FloorCheck, compare_with_floor
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove, Template
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import workload_health


class Obstacle(Enum):
    """What keeps a pod although its patience has ended."""

    HALT = "the pool's rollout is halted"
    CANARY = "the pool's canary has not passed"
    CANNOT_START = "no new pod can be created, or get its image or its configuration"
    BELOW_FLOOR = "the workload is below its floor already"
    MAJORITY = "the workload would lose its majority"
    LAST_POD = "the workload would lose its last pod"
    NEW_NODE = "no pod has become ready on the new pod's node yet"

    @property
    def note(self) -> str:
        return f"no timeout ends this wait, because {self.value}"


def are_others_available(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the workload lacks no pods but those from this node."""
    if (floor := get_workload_floor(ctx.view, pod)) is None:
        return True
    for workload in (floor.workload, *workload_health.list_partners(ctx.view, floor.workload)):
        available, expected = client_waits.count_elsewhere(ctx, floor._replace(workload=workload))
        if available < expected:
            return False
    return True


def lacks_only_room(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the successor has no room, and the workload survives without the pod."""
    view, check = ctx.view, compare_with_floor(ctx, pod)
    if check is None or ctx.successors.cannot_start(pod):
        return False
    if not _is_single(view, check) and _find_loss(check):
        return False
    if pod.is_released:
        return surge_room.has_no_room(view, pod, ctx.moment)
    unready = check.floor.workload.list_unready(view)
    return any(other.is_unschedulable and not other.is_deleting for other in unready)


def find_obstacle(ctx: MoveContext, pod: Pod) -> Obstacle | None:
    """Return what rules out row 6, apart from a patience that has not ended."""
    view, check = ctx.view, compare_with_floor(ctx, pod)
    template = ctx.rollout.get_template(surge.get_replica_set_uid(view, pod))
    if template is Template.FAILED:
        return Obstacle.HALT
    if ctx.successors.cannot_start(pod) or (check and _is_not_created(ctx, pod, check)):
        return Obstacle.CANNOT_START
    if check and (loss := _check_floor(ctx, pod, check)):
        return loss
    if template is Template.UNTESTED:
        return Obstacle.CANARY
    if check and not ctx.rollout.is_adopted and _has_untested_node(view, pod, check):
        return Obstacle.NEW_NODE
    return None


def _is_not_created(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    """An owner whose pods are counted may have been scaled in, and its patience ends that doubt."""
    is_awaited = check.replicas.awaited > 0 and not check.floor.workload.is_counted
    return is_awaited or ctx.successors.is_not_created(pod)


def _check_floor(ctx: MoveContext, pod: Pod, check: FloorCheck) -> Obstacle | None:
    workload, needed = check.floor.workload, check.needed
    if workload.is_counted:
        present = workload_health.count_present(ctx.view, *workload.controller_uids)
        needed = min(needed, compute_floor(workload_health.resize(ctx.view, workload, present), ()))
    if check.after_evictions + check.moving < needed:
        return Obstacle.BELOW_FLOOR
    if not _is_single(ctx.view, check):
        return _find_loss(check)
    # A single replica that cannot surge has no floor.
    may_go = not needed or surge_eligibility.is_marked_best_effort(ctx.view, pod)
    return None if may_go else Obstacle.LAST_POD


def _is_single(view: View, check: FloorCheck) -> bool:
    workload = check.floor.workload
    return workload.desired == 1 or not workload.has_several_replicas(view)


def _find_loss(check: FloorCheck) -> Obstacle | None:
    if check.is_last_replica:
        return Obstacle.LAST_POD
    return Obstacle.MAJORITY if check.costs_majority else None


def _has_untested_node(view: View, pod: Pod, check: FloorCheck) -> bool:
    """Return whether a new pod may fail because its node cannot run pods at all."""
    unready = (other for other in check.floor.workload.list_unready(view) if not other.is_deleting)
    nodes = filter(None, (view.node(o.node_name) for o in unready if o.node_name != pod.node_name))
    return not all(_has_run_pod(view, node) for node in nodes)


def _has_run_pod(view: View, node: Node) -> bool:
    """A pod with ``hostNetwork`` starts even if the node's network plugin does not work."""
    return any(
        pod.is_ready or pod.status.phase == "Succeeded" or workload_health.has_failed_late(pod)
        for pod in view.pods_on(node.name)
        if not pod.spec.host_network
    )


def evict_at_hard_end(ctx: MoveContext, pod: Pod) -> PodMove:
    return _evict(ctx, pod, "the drain's deadline is near")


def evict_pinned(ctx: MoveContext, pod: Pod) -> PodMove:
    return _evict(ctx, pod, "it can run only on this node, so waiting cannot help")


def evict_without_room(ctx: MoveContext, pod: Pod) -> PodMove:
    cause = "its new pod has no room until the node returns, and its wait has ended"
    return _evict(ctx, pod, cause)._replace(restarts_patience=True)


def evict_after_patience(ctx: MoveContext, pod: Pod) -> PodMove:
    problem = floor_waits.describe_problem(ctx, pod)
    cause = "its wait has ended, and it may be in the way of a new pod"
    return _evict(ctx, pod, f"{cause} ({problem})" if problem else cause)


def _evict(ctx: MoveContext, pod: Pod, cause: str) -> PodMove:
    """Report an eviction that costs the floor. The pod may have waited only for its turn."""
    view, check = ctx.view, compare_with_floor(ctx, pod)
    is_below = check is not None and check.after_evictions < check.needed
    if pod.is_released or surge_eligibility.will_surge(view, pod):
        return PodMove(MoveAction.EVICT, Reason.SURGE_SKIPPED, cause, is_below_floor=is_below)
    if check is None or not is_below:
        return PodMove(MoveAction.EVICT)
    reason = Reason.LAST_REPLICA_TIMEOUT if check.is_last_replica else Reason.MAX_UNAVAILABLE
    message = (
        f"evicting pod {'/'.join(pod.key)} although {describe_workload(view, pod)} cannot spare "
        f"it, because {cause}"
    )
    return PodMove(MoveAction.EVICT, reason, message, is_warning=True, is_below_floor=True)
