"""Collects the facts about a pod that a drain holds, for the table of ``late_pods``.

It also has the exceptions that let a pod go at a timeout, before the node's wait has ended.
"""

from collections.abc import Callable
from enum import Enum, auto

from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.drain import max_wait, voluntary_drain
from unmoor.policy.drain.max_wait import WaitEnd
from unmoor.policy.pod_moves import (
    availability,
    gang_replicas,
    last_replica,
    late_pods,
    surge,
    surge_eligibility,
    surge_pdbs,
    workload_recovery,
)
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor import Floor, get_floor, get_floor_in_drain
from unmoor.policy.pod_moves.late_pods import LateOutcome, LatePod, Template
from unmoor.policy.pod_moves.successor import SuccessorState
from unmoor.policy.pod_moves.types import MoveContext
from unmoor.policy.workloads import deployments, pod_groups, workload_health


class HeldFor(Enum):
    """Why a drain holds a pod."""

    FLOOR = auto()
    FAILING_SUCCESSOR = auto()
    SURGE = auto()


def decide(ctx: MoveContext, pod: Pod, held_for: HeldFor) -> LateOutcome:
    """Return what happens to the pod if its clock has ended.

    ``HALT`` means that the canary is about to be judged. Cancelling the drain before that would
    delete the new pods of its surges, which are the evidence.
    """
    wait_end = get_wait_end(ctx, pod)
    late = LatePod(
        has_failed_on_canary=ctx.rollout.has_unready_surges,
        is_surge_required=held_for is HeldFor.SURGE and _is_surge_required(ctx, pod, wait_end),
        has_exception=any(applies(ctx, pod) for applies in _EXCEPTIONS[held_for]),
    )
    return late_pods.decide(_add_wait_end(ctx, pod, late, wait_end) if wait_end else late)


def forecast(ctx: MoveContext, pod: Pod, wait_end: WaitEnd) -> LateOutcome:
    """Return what the end of the node's wait does to a pod that holds it before a drain."""
    return late_pods.decide(_add_wait_end(ctx, pod, LatePod(), wait_end))


def get_wait_end(ctx: MoveContext, pod: Pod) -> WaitEnd | None:
    """Return what has ended the wait for the pod's workload. Before a drain, the holds apply it."""
    if ctx.drain.is_optional or ctx.drain.is_external or ctx.drain.started is None:
        return None
    cause = describe_workload(ctx.view, pod)
    return max_wait.get_end(ctx.view, ctx.drain.node, ctx.moment.wall, cause)


def describe_workload(view: View, pod: Pod) -> str:
    """Name the workload to which a wait belongs. The name stays the same during a surge."""
    if pod.is_released and (deployment := deployments.get_deployment(view, pod)):
        return f"Deployment {'/'.join(deployment.key)}"
    return " ".join(pods.get_top_owner(view, pod))


def _add_wait_end(ctx: MoveContext, pod: Pod, late: LatePod, wait_end: WaitEnd) -> LatePod:
    view = ctx.view
    owner_uid = surge.get_replica_set_uid(view, pod)
    late = late._replace(
        wait_end=wait_end,
        template=ctx.rollout.get_template(owner_uid),
        cannot_start=ctx.successors.cannot_start(pod),
    )
    if (floor := _find_floor(ctx, pod)) is None:
        return late
    available = _count_available(ctx, pod, floor)
    return late._replace(
        is_below_floor=available < _count_expected(ctx, floor),
        costs_majority=floor.majority > 0 and available == floor.majority,
    )


def _find_floor(ctx: MoveContext, pod: Pod) -> Floor | None:
    """A released pod has no controller, so its floor is that of the other replicas."""
    view = ctx.view
    others = surge.list_unreleased(view, surge.list_replica_sets(view, pod))
    replica = next(others, None) if pod.is_released else pod_groups.find_replica(view, pod) or pod
    return None if replica is None else get_floor_in_drain(view, replica, ctx.drain.moved)


def _count_available(ctx: MoveContext, pod: Pod, floor: Floor) -> int:
    """Count the available pods, with this one and without those that the step already evicts."""
    if pod_groups.find_replica(ctx.view, pod):
        gangs = gang_replicas.measure(ctx, floor)
        lost = gang_replicas.list_replicas(ctx.view, ctx.evicting, gangs)
        return gangs.count(ReplicaState.ON_DELETED_NODE, without=lost)
    workload = describe_workload(ctx.view, pod)
    evicting = [other for other in ctx.evicting if describe_workload(ctx.view, other) == workload]
    released = sum(other.is_released for other in evicting)
    return ctx.measure(floor).count(ReplicaState.ON_DELETED_NODE, without=evicting) - released


def _count_expected(ctx: MoveContext, floor: Floor) -> int:
    """Return the floor without the pods that were broken before any command moved the workload.

    A leader with two standbys that are never ready is at its floor with one pod. But if the pods
    of an earlier command have not come back, each further command would take one more.
    """
    for _, lost in filter(None, map(ctx.lost_replicas.find, floor.workload.controller_uids)):
        if lost.ready + workload_recovery.count_released(ctx.view, lost.owner) < lost.desired:
            return floor.pods
    recoverable = availability.count_recoverable(
        ctx.view, floor.workload, ctx.measure(floor), ctx.drain.moved, ctx.moment
    )
    return min(floor.pods, recoverable)


def _is_surge_required(ctx: MoveContext, pod: Pod, wait_end: WaitEnd | None) -> bool:
    """Only a drain with a deadline gets past a PDB that refuses the eviction."""
    view = ctx.view
    if _is_node_leaving(ctx, pod) or (wait_end and ctx.drain.left_s is not None):
        return False
    if surge_pdbs.is_held_by_pdb(view, pod, ctx.moment):
        return True
    is_best_effort = surge_eligibility.is_marked_best_effort(view, pod)
    return not (is_best_effort or surge_pdbs.has_deadline(view, ctx.drain.node, pod))


def _is_due_node_leaving(ctx: MoveContext, pod: Pod) -> bool:
    """A saving justifies no outage, even if its node can no longer stay."""
    return _is_node_leaving(ctx, pod) and not ctx.drain.is_optional


def _is_node_leaving(ctx: MoveContext, pod: Pod) -> bool:
    """Karpenter deletes every node that it drains, so there that alone frees no pod."""
    if ctx.drain.is_external:
        return ctx.drain.node.is_deleting and _is_broken_anyway(ctx, pod)
    return ctx.is_leaving


def _is_broken_anyway(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the workload lacked pods before the drain, and survives without this one.

    A pod that was created since the node drifted may fail because of the new template. It must
    not let each further drain take another replica.
    """
    view = ctx.view
    if (floor := _find_floor(ctx, pod)) is None:
        return False
    broken_before = availability.count_broken_before(
        view, floor.workload, ctx.measure(floor), ctx.drain.moved, ctx.moment
    )
    if not broken_before or _count_available(ctx, pod, floor) <= max(floor.majority, 1):
        return False
    claim = view.node_claim_for_node(ctx.drain.node)
    drifted_at = claim.since(CLAIM_DRIFTED) if claim else None
    unready = floor.workload.list_unready(view)
    return drifted_at is None or any(other.created_at < drifted_at for other in unready)


def _repairs_unhealthy_node(ctx: MoveContext, _: Pod) -> bool:
    return ctx.repairs_unhealthy_node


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
    commands = view.all(DISRUPTIONS).values()
    return any(workload_recovery.is_failed_replacement(command, claim.name) for command in commands)


def _may_go_if_majority_stays(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the pod may go below its floor, as long as a majority stays.

    That is so if the user has set ``unmoor.lastReplicaWait``, or the pod is in its successor's way.
    It is also so if the pod runs to completion, since its owner need not create another one.
    """
    if ctx.drain.is_optional or (floor := get_floor(ctx.view, pod)) is None:
        return False
    is_blocked = ctx.successors.assess(pod) is SuccessorState.BLOCKED
    may_go = (
        ctx.view.settings.is_set(LAST_REPLICA_WAIT)
        or pod.runs_to_completion
        or (is_blocked and ctx.rollout.template is not Template.FAILED)
    )
    return may_go and (not floor.majority or _count_available(ctx, pod, floor) > floor.majority)


def _is_best_effort(ctx: MoveContext, pod: Pod) -> bool:
    """The last ready pod of several stays. Other released pods may be given up at the same time."""
    view = ctx.view
    if not surge_eligibility.is_marked_best_effort(view, pod):
        return False
    if not (pod.is_released and pod.is_ready) or view.settings.last_replica_wait_s is None:
        return True
    others = [*surge.list_unreleased(view, surge.list_replica_sets(view, pod))]
    # A released pod has no controller, so only the others show the annotation of its Deployment.
    if any(workload_health.is_opted_out(view, other) for other in (pod, *others)):
        return True
    return surge.get_desired(view, pod) <= 1 or any(other.is_ready for other in others)


def _blocks_retried_surge(ctx: MoveContext, pod: Pod) -> bool:
    """A second attempt on the same template shows that the successor needs the old pod's place."""
    view = ctx.view
    node = ctx.drain.node
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or ctx.drain.is_optional or surge_eligibility.get_annotation(view, pod):
        return False
    is_blocked = pod.is_released and ctx.successors.assess(pod) is SuccessorState.BLOCKED
    if not (is_blocked or was_restored_in_drain(ctx, pod)):
        return False
    failures = surge.list_failures(view, pod).values()
    tried = [failure.command.spec.revisions.get(node.node_pool_name) for failure in failures]
    is_retry = command.spec.revisions.get(node.node_pool_name) in tried
    return is_retry and ctx.rollout.template is not Template.FAILED


def was_restored_in_drain(ctx: MoveContext, pod: Pod) -> bool:
    """A drain restores a pod that it has given up, if only that lets its PDB allow the eviction."""
    started = (ctx.drain.started or ctx.moment.wall).replace(microsecond=0)
    return pod.has_surge_marks and not pod.is_released and surge.get_since(pod) >= started


_EXCEPTIONS: dict[HeldFor, tuple[Callable[[MoveContext, Pod], bool], ...]] = {
    HeldFor.FLOOR: (
        _is_due_node_leaving,
        _repairs_unhealthy_node,
        _is_node_at_fault,
        _may_go_if_majority_stays,
    ),
    HeldFor.FAILING_SUCCESSOR: (_is_node_leaving, _is_node_at_fault),
    HeldFor.SURGE: (_is_node_leaving, _is_best_effort, _blocks_retried_surge),
}
