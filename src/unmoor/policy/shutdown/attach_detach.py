"""Which CSI volumes does a pod want attached, and when may one be detached from a node?

These are the decisions of Kubernetes' attach-detach controller. Every CSI PersistentVolume counts
as attachable, as it does in a cluster without CSIDriver objects.

Must not: read a clock. Times are monotonic seconds that the caller hands in.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from unmoor.engine.volumes import claims_of
from unmoor.model import names
from unmoor.model.base import Key
from unmoor.model.kinds import CLAIMS, VOLUMES
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.storage import PersistentVolume
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions, is_out_of_service

FORCED_DETACHES_METRIC = "attach_detach_controller_attachdetach_controller_forced_detaches"
_CSI = "kubernetes.io/csi/"
_SHARED_MODES = frozenset(("ReadWriteMany", "ReadOnlyMany"))


class Attachable(msgspec.Struct, frozen=True):
    """A CSI volume. ``name`` is its PersistentVolume's, or the handle where that is unknown."""

    name: str
    driver: str
    handle: str
    is_multi_attach: bool = False

    @property
    def unique_name(self) -> str:
        """What a node's ``volumesInUse`` and ``volumesAttached`` call it."""
        return f"{_CSI}{self.driver}^{self.handle}"

    def attachment_name(self, node_name: str) -> str:
        """Return the name of its VolumeAttachment for a node."""
        return "csi-" + hashlib.sha256((self.handle + self.driver + node_name).encode()).hexdigest()


def attachable(volume: PersistentVolume | None) -> Attachable | None:
    """Return what is attached for a PersistentVolume; None unless it has a CSI source."""
    if volume is None or volume.spec.csi is None:
        return None
    csi, modes = volume.spec.csi, volume.spec.access_modes
    is_shared = not modes or not _SHARED_MODES.isdisjoint(modes)
    return Attachable(volume.name, csi.driver, csi.volume_handle, is_shared)


def from_unique_name(text: str) -> Attachable | None:
    """Read an entry of a node's status; None if it is not a CSI volume."""
    driver, _, handle = text.removeprefix(_CSI).partition("^")
    return Attachable(handle, driver, handle) if text.startswith(_CSI) and handle else None


def volumes_of(pod: Pod, view: View) -> tuple[tuple[Attachable, ...], tuple[Key, ...]]:
    """Return the pod's attachable volumes, and its claims that have no known volume yet."""
    found, unbound = [], []
    for name in claims_of(pod):
        claim = view.get(CLAIMS, name, pod.namespace)
        volume = view.get(VOLUMES, claim.spec.volume_name) if claim and claim.is_bound else None
        if volume is None:
            unbound.append((pod.namespace, name))
        elif one := attachable(volume):
            found.append(one)
    return tuple(found), tuple(unbound)


def is_managed(node: Node) -> bool:
    """True if the node's kubelet leaves attaching and detaching to the controller."""
    return names.CONTROLLER_MANAGED_ATTACH in node.metadata.annotations


def wants_volumes(pod: Pod) -> bool:
    """False once the pod has finished, or is terminating with no container running.

    Only the kubelet reports that a container has stopped: without it, the pod must be removed.
    """
    if pod.is_terminal:
        return False
    statuses = pod.status.container_statuses + pod.status.init_container_statuses
    return not pod.is_deleting or any(one.state.may_be_running for one in statuses)


class Attached(msgspec.Struct, frozen=True):
    """What the controller remembers of one volume that is, or may be, attached to one node."""

    volume: Attachable
    is_mounted: bool = True
    is_reported: bool = False
    """It belongs in ``volumesAttached``; otherwise the attachment is uncertain."""
    is_detaching: bool = False
    detach_requested_at: float | None = None

    def seen_on(self, node: Node | None) -> Attached:
        """Copy ``volumesInUse``. Of a node that is gone, the last report stands."""
        if node is None:
            return self
        return replace(self, is_mounted=self.volume.unique_name in node.status.volumes_in_use)

    def desired(self, *, is_attached: bool) -> Attached:
        """A pod wants it here: clear the timer."""
        return replace(self, detach_requested_at=None, is_reported=is_attached)

    def undesired(self, now: float) -> Attached:
        """No pod wants it here: start the timer, unless it runs."""
        is_running = self.detach_requested_at is not None
        return self if is_running else replace(self, detach_requested_at=now)

    def unreported(self) -> Attached:
        """It has been taken out of ``volumesAttached``."""
        return replace(self, is_reported=False)


class Detach(StrEnum):
    """What to do with a volume that no pod wants. The last two are forced: the metric's reasons."""

    WAIT = "wait"
    VERIFY = "verify"
    """Detach if a live read of the node does not list it as in use."""
    TIMEOUT = "timeout"
    OUT_OF_SERVICE = "out-of-service"


def expires_at(attached: Attached, options: ControllerManagerOptions) -> float | None:
    """Return the last moment of the wait for the unmount; None if no timer applies."""
    if attached.detach_requested_at is None or options.disable_force_detach_on_timeout:
        return None
    return attached.detach_requested_at + options.max_wait_for_unmount_s


def decide(
    attached: Attached, node: Node | None, now: float, options: ControllerManagerOptions
) -> Detach:
    """Decide about a volume that no pod wants on ``node`` (None: the node is gone).

    The timeout takes a mounted volume only from a node that is not Ready; the taint from any.
    """
    limit = expires_at(attached, options)
    is_expired = limit is not None and now > limit
    if is_out_of_service(node, options):
        return Detach.TIMEOUT if is_expired else Detach.OUT_OF_SERVICE
    if not attached.is_mounted:
        return Detach.TIMEOUT if is_expired else Detach.VERIFY
    is_healthy = node is not None and node.is_ready
    return Detach.TIMEOUT if is_expired and not is_healthy else Detach.WAIT


def multi_attach_message(volume: str, namespace: str, users: Collection[Key]) -> str:
    """Return the text of ``FailedAttachVolume`` for a pod in ``namespace``.

    ``users``: the pods that have the volume elsewhere. Those of other namespaces are only counted.
    """
    local = sorted(name for where, name in users if where == namespace)
    parts = [f"pod(s) {', '.join(local)}"] if local else []
    if others := len(users) - len(local):
        parts.append(f"{others} pod(s) in different namespaces")
    state = "exclusively attached to one node and can't be attached to another"
    if parts:
        state = f"used by {' and '.join(parts)}"
    return f'Multi-Attach error for volume "{volume}" Volume is already {state}'


def forced_detach_message(volume: str, node_name: str, waited_s: float) -> str:
    """Return the warning about a mounted volume that is detached on timeout (R26)."""
    return (
        f'Volume "{volume}" is force detached from node "{node_name}", which did not unmount it '
        f"within {waited_s:g} s. A workload that still runs there risks data corruption: "
        "make sure that the machine is off."
    )
