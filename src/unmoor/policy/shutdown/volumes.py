"""Identifies the attachable volumes of pods and nodes.

Every CSI PersistentVolume counts as attachable, as in a cluster without CSIDriver objects.
"""

import hashlib

import msgspec

from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolume
from unmoor.model.kinds import PVCS, VOLUMES
from unmoor.model.state.snapshot import View

_CSI = "kubernetes.io/csi/"
_SHARED_MODES = frozenset(("ReadWriteMany", "ReadOnlyMany"))


class AttachableVolume(msgspec.Struct, frozen=True):
    """A CSI volume. ``name`` is its PersistentVolume's, or the handle where that is unknown."""

    name: str
    driver: str
    handle: str
    is_multi_attach: bool = False

    @property
    def unique_name(self) -> str:
        """Its name in a node's ``volumesInUse`` and ``volumesAttached``."""
        return f"{_CSI}{self.driver}^{self.handle}"

    def get_attachment_name(self, node_name: str) -> str:
        return "csi-" + hashlib.sha256((self.handle + self.driver + node_name).encode()).hexdigest()


def to_attachable(volume: PersistentVolume | None) -> AttachableVolume | None:
    """Return the attachable volume of a PersistentVolume, or None without a CSI source."""
    if volume is None or volume.spec.csi is None:
        return None
    csi, modes = volume.spec.csi, volume.spec.access_modes
    is_shared = not modes or not _SHARED_MODES.isdisjoint(modes)
    return AttachableVolume(volume.name, csi.driver, csi.volume_handle, is_shared)


def from_unique_name(text: str) -> AttachableVolume | None:
    """Read an entry of a node's status, or return None if it is not a CSI volume."""
    driver, _, handle = text.removeprefix(_CSI).partition("^")
    return AttachableVolume(handle, driver, handle) if text.startswith(_CSI) and handle else None


def get_pod_volumes(pod: Pod, view: View) -> tuple[tuple[AttachableVolume, ...], tuple[Key, ...]]:
    """Return the pod's attachable volumes, and the keys of its PVCs that have no known volume
    yet.
    """
    volumes, unbound = [], []
    for name in get_claim_names(pod):
        claim = view.get(PVCS, name, pod.namespace)
        volume = view.get(VOLUMES, claim.spec.volume_name) if claim and claim.is_bound else None
        if volume is None:
            unbound.append((pod.namespace, name))
        elif csi_volume := to_attachable(volume):
            volumes.append(csi_volume)
    return tuple(volumes), tuple(unbound)


def is_controller_attach_enabled(node: Node) -> bool:
    return names.CONTROLLER_MANAGED_ATTACH in node.metadata.annotations
