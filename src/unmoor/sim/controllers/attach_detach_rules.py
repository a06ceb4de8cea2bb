"""The attach and detach decisions of Kubernetes' attach-detach controller.

Times are monotonic seconds passed in by the caller.
"""

from collections.abc import Collection
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions, is_out_of_service
from unmoor.policy.shutdown.volumes import AttachableVolume

FORCED_DETACHES_METRIC = "attach_detach_controller_attachdetach_controller_forced_detaches"


def needs_volumes(pod: Pod) -> bool:
    """Return False once the pod has finished, or is terminating with no container running.

    Only the kubelet reports that a container has stopped. If the kubelet is down, the volumes are
    needed until the Pod object is removed.
    """
    if pod.is_terminal:
        return False
    statuses = pod.status.container_statuses + pod.status.init_container_statuses
    return not pod.is_deleting or any(status.state.may_be_running for status in statuses)


class AttachmentState(msgspec.Struct, frozen=True):
    """The controller's state for a volume that is, or may be, attached to a node."""

    volume: AttachableVolume
    is_mounted: bool = True
    is_reported: bool = False
    """Whether the node's ``volumesAttached`` should list the volume. If not, it may or may not be
    attached.
    """
    is_detaching: bool = False
    detach_requested_at: float | None = None

    def with_node_status(self, node: Node | None) -> AttachmentState:
        """Return a copy with ``is_mounted`` read from the node's ``volumesInUse``, or unchanged if
        the node is gone.
        """
        if node is None:
            return self
        return replace(self, is_mounted=self.volume.unique_name in node.status.volumes_in_use)

    def mark_desired(self, *, is_attached: bool) -> AttachmentState:
        """Clear the detach timer, because a pod needs the volume here."""
        return replace(self, detach_requested_at=None, is_reported=is_attached)

    def mark_undesired(self, now: float) -> AttachmentState:
        """Start the detach timer unless it is running, because no pod needs the volume here."""
        is_running = self.detach_requested_at is not None
        return self if is_running else replace(self, detach_requested_at=now)

    def mark_unreported(self) -> AttachmentState:
        return replace(self, is_reported=False)


class DetachDecision(StrEnum):
    """What to do with a volume that no pod needs.

    The last two values are also the ``reason`` label of the forced-detach metric.
    """

    WAIT = "wait"
    VERIFY = "verify"
    """Detach if a live read of the node does not list it as in use."""
    TIMEOUT = "timeout"
    OUT_OF_SERVICE = "out-of-service"


def get_unmount_deadline(
    attached: AttachmentState, options: ControllerManagerOptions
) -> float | None:
    """Return when the wait for the unmount ends, or None if no timer applies."""
    if attached.detach_requested_at is None or options.disable_force_detach_on_timeout:
        return None
    return attached.detach_requested_at + options.max_wait_for_unmount_s


def decide_detach(
    attached: AttachmentState, node: Node | None, now: float, options: ControllerManagerOptions
) -> DetachDecision:
    """Decide how to detach a volume that no pod needs on ``node`` (None if it is gone).

    After the timeout, a mounted volume is force-detached only if the node is NotReady or gone. With
    the out-of-service taint, it is force-detached from any node.
    """
    limit = get_unmount_deadline(attached, options)
    is_expired = limit is not None and now > limit
    if is_out_of_service(node, options):
        return DetachDecision.TIMEOUT if is_expired else DetachDecision.OUT_OF_SERVICE
    if not attached.is_mounted:
        return DetachDecision.TIMEOUT if is_expired else DetachDecision.VERIFY
    is_healthy = node is not None and node.is_ready
    return DetachDecision.TIMEOUT if is_expired and not is_healthy else DetachDecision.WAIT


def format_multi_attach_error(volume: str, namespace: str, users: Collection[Key]) -> str:
    """Return the text of ``FailedAttachVolume`` for a pod in ``namespace``.

    ``users`` are the pods that have the volume elsewhere. Those of other namespaces are only
    counted.
    """
    local = sorted(name for pod_namespace, name in users if pod_namespace == namespace)
    parts = [f"pod(s) {', '.join(local)}"] if local else []
    if others := len(users) - len(local):
        parts.append(f"{others} pod(s) in different namespaces")
    state = "exclusively attached to one node and can't be attached to another"
    if parts:
        state = f"used by {' and '.join(parts)}"
    return f'Multi-Attach error for volume "{volume}" Volume is already {state}'


def format_forced_detach(volume: str, node_name: str, waited_s: float) -> str:
    """Return the warning about a mounted volume that is detached on timeout."""
    return (
        f'Volume "{volume}" is force detached from node "{node_name}", which did not unmount it '
        f"within {waited_s:g} s. A workload that still runs there risks data corruption: "
        "make sure that the machine is off."
    )
