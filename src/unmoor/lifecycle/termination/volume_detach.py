"""Finds the volumes that must detach before a node's instance is terminated.

Volumes of evicted pods are waited for, so that replacement pods can mount them elsewhere. Volumes
of DaemonSet and static pods, and multi-node volumes, are not. The wait is limited to six minutes by
default, like the attach-detach controller's wait for an unmount.
"""

from unmoor.drain.pods import tolerates_cordon
from unmoor.lifecycle.instance_status import proves_absence
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolumeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown import out_of_service_taint
from unmoor.policy.shutdown.non_graceful import get_lost_node_status

SINGLE_NODE_MODES = frozenset(("ReadWriteOnce", "ReadWriteOncePod"))


def pending_volumes(view: View, node: Node) -> tuple[str, ...]:
    attached = [
        a.spec.source.persistent_volume_name
        for a in view.attachments_on(node.name)
        if a.status.attached
    ]
    if not attached:
        return ()
    local = {
        (pod.namespace, volume.persistent_volume_claim.claim_name)
        for pod in view.pods_on(node.name)
        if _stays_on_node(pod)
        for volume in pod.spec.volumes
        if volume.persistent_volume_claim is not None
    }
    return tuple(
        pv for pv in attached if pv and _blocks_termination(view.pvcs_by_volume(pv), local)
    )


def _stays_on_node(pod: Pod) -> bool:
    """Return whether a pod on a drained node keeps its volumes until the instance terminates."""
    is_running = not (pod.is_deleting or pod.is_terminal)
    return pod.is_daemon_or_static or (is_running and tolerates_cordon(pod))


def volumes_awaiting_taint(view: View, node: Node, moment: Moment) -> tuple[str, ...]:
    """Return the volumes of a dead instance that the out-of-service taint will free.

    If the Node were removed first, Kubernetes would see no taint and wait six minutes. Nothing is
    returned if there is no taint and none will be set, because tainting is disabled or blocked, or
    the instance cannot be confirmed to be off.
    """
    if not view.attachments_on(node.name):
        return ()
    if not out_of_service_taint.get_out_of_service_taints(node):
        observation = view.instance(node.provider_id)
        is_absent = observation is not None and proves_absence(view, observation, node.provider_id)
        is_unprovable = is_absent and not view.identity.has_fencing
        is_blocked = not view.settings.out_of_service or out_of_service_taint.check_taint_blocked(
            view, node, moment
        )
        if is_unprovable or is_blocked:
            return ()
    return get_lost_node_status(view, node, moment).volumes_left


def is_wait_futile(view: View, node: Node, moment: Moment) -> bool:
    """Check that the instance is off with all volumes mounted, and no taint will free them.

    Waiting is then useless: Kubernetes force-detaches six minutes after the pods are deleted, and
    they are deleted only after the Node is.
    """
    obs = view.instance(node.provider_id)
    if obs is None or obs.result is None or not obs.result.state.is_powered_off:
        return False
    volumes = get_lost_node_status(view, node, moment).volumes
    are_stuck = all(volume.is_mounted and not volume.is_detaching for volume in volumes)
    return are_stuck and not volumes_awaiting_taint(view, node, moment)


def _blocks_termination(
    claims: tuple[PersistentVolumeClaim, ...], node_pod_claims: set[tuple[str, str]]
) -> bool:
    if any(claim.key in node_pod_claims for claim in claims):
        return False
    return any(set(claim.spec.access_modes) <= SINGLE_NODE_MODES for claim in claims)
