"""Computes the facts of the rows that may take a workload below its floor."""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import pinned_pods
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import Floor, compute_floor, get_workload_floor
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.facts.partners import list_with_partners
from unmoor.drain.surges import surge_room
from unmoor.drain.workloads import workload_health
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View


def are_others_available(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the workload lacks no pods but those from this node."""
    if (floor := get_workload_floor(ctx.view, pod)) is None:
        return True
    for workload in list_with_partners(ctx, floor.workload):
        available, expected = count_elsewhere(ctx, floor._replace(workload=workload))
        if available < expected:
            return False
    return True


def lacks_room(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    view = ctx.view
    if pod.is_released:
        return surge_room.has_no_room(view, pod, ctx.moment)
    unready = check.floor.workload.list_unready(view)
    return any(other.is_unschedulable and not other.is_deleting for other in unready)


def is_not_created(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    """An owner whose pods are counted may have been scaled in, and its patience ends that doubt."""
    is_awaited = check.replicas.awaited > 0 and not check.floor.workload.is_counted
    return is_awaited or ctx.successors.is_not_created(pod)


def is_below_floor(view: View, check: FloorCheck) -> bool:
    """An owner whose pods are counted may have been scaled in, which lowers its floor."""
    workload, needed = check.floor.workload, check.needed
    if workload.is_counted:
        present = workload_health.count_present(view, *workload.controller_uids)
        needed = min(needed, compute_floor(workload_health.resize(view, workload, present), ()))
    return check.after_evictions + check.moving < needed


def is_single(view: View, check: FloorCheck) -> bool:
    workload = check.floor.workload
    return workload.desired == 1 or not workload.has_several_replicas(view)


def has_untested_node(view: View, pod: Pod, check: FloorCheck) -> bool:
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


def count_elsewhere(ctx: MoveContext, floor: Floor) -> tuple[int, int]:
    """Return how many of the workload's pods are available on other nodes, and how many should be.

    The pods of a Deployment have no identity, so the second number is recorded before the first
    eviction. It grows with each pod that has moved. If 2 of 5 pods run here, it is 3. Once one of
    the two has moved it is 4, so that a pod which another drain takes is still missed.
    """
    view, node, workload = ctx.view, ctx.drain.node, floor.workload
    replicas = ctx.measure(floor)
    # A released pod counts in the place of its successor, which has no node or is on another one.
    here = [pod for pod in view.pods_on(node.name) if pod.uid in replicas.states]
    available = replicas.count(ReplicaState.AVAILABLE, without=here)
    elsewhere = max((workload.desired or len(replicas.states)) - len(here), 0)
    if wait := ctx.drain.waits.get(str(workload)):
        return available, min(wait.others, elsewhere)
    unready = (pod for pod in workload.list_unready(view) if pod not in here)
    own = sum(
        pod.node_name == node.name or (not pod.node_name and pinned_pods.is_pinned(view, pod, node))
        for pod in unready
    )
    return available, max(elsewhere - own, 0)
