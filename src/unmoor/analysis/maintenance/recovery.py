"""Finds the pods for which a node still waits after its command."""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis.maintenance.record import MaintenanceRecord, NodePod
from unmoor.drain.recovery import workload_recovery
from unmoor.drain.workloads import workload_health
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DAEMON_SETS
from unmoor.model.state.snapshot import View


def list_node_pods(view: View, node: str, earlier: tuple[NodePod, ...] = ()) -> tuple[NodePod, ...]:
    """Return the node's ready DaemonSet and static pods.

    The ``earlier`` ones were ready before an attempt that failed, and that may have broken them.
    """
    found = {_identify(entry): entry for entry in earlier}
    for pod in view.pods_on(node):
        if pod.is_daemon_or_static and pod.is_ready and not pod.is_deleting:
            entry = _to_node_pod(pod)
            found[_identify(entry)] = entry
    return tuple(found.values())


def _identify(entry: NodePod) -> NodePod:
    return replace(entry, status="")


def _to_node_pod(pod: Pod) -> NodePod:
    restarts = sum(status.restart_count for status in pod.status.container_statuses)
    status = f"{pod.uid} {restarts} {pod.ready_changed_at}"
    if pod.is_static or (owner := pod.metadata.controller) is None:
        return NodePod(pod.namespace, pod.name, "static pod", "", status)
    return NodePod(pod.namespace, owner.name, owner.qualified_kind, owner.uid, status)


def list_awaited(
    view: View, node: str, record: MaintenanceRecord, *, has_rebooted: bool
) -> Iterator[str]:
    """Describe the node's own pods and the moved workloads that are not ready again.

    After a quick reboot, a pod still shows the Ready condition that it had before, until the
    kubelet has restarted it.
    """
    ready = {_identify(entry): entry for entry in list_node_pods(view, node)}
    for before in record.node_pods:
        now = ready.get(_identify(before))
        is_ready = now is not None and not (has_rebooted and now.status == before.status)
        if not (is_ready or _is_excused(view, node, before)):
            yield f"{before.owner_kind} {before.namespace}/{before.name} is not ready on the node"
    for workload in workload_recovery.find_unrecovered(view, record.moved):
        unready = view.unready_pods_owned_by(workload.owner.uid)
        error = next(filter(None, map(workload_health.get_start_error, unready)), None)
        yield f"{workload} ({error})" if error else str(workload)


def _is_excused(view: View, node: str, entry: NodePod) -> bool:
    """Return whether the pod's DaemonSet has been deleted, or has opted out."""
    if entry.owner_kind == DAEMON_SETS.kind:
        owner = view.get(DAEMON_SETS, entry.name, entry.namespace)
        if owner is None or owner.uid != entry.owner_uid:
            return True
    owned = (pod for pod in view.pods_owned_by(entry.owner_uid) if pod.node_name == node)
    return any(workload_health.is_opted_out(view, pod) for pod in owned)
