"""Storage types: PVCs, PersistentVolumes, StorageClasses, CSINodes and VolumeAttachments."""

import re
from collections.abc import Mapping

from msgspec import field

from unmoor.model import names
from unmoor.model.core.meta import Object, ObjectMeta, Struct
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod_spec import AzureDisk, ClaimSpec, DiskSource, GCEDisk, HostPathSource

RESOURCE_EXHAUSTED = 8
"""The gRPC code with which a CSI driver reports that a node can attach no further volume."""
_LIMIT_MESSAGE = re.compile(
    r"code = ResourceExhausted|Attachment ?Limit ?Exceeded|maximum number of data disks|"
    r"maximum_persistent_disks",
    re.IGNORECASE,
)
"""Older clusters record no code, and some drivers only pass on the error of EC2, Azure or GCE."""


class PersistentVolumeClaim(Object):
    """API reference: v1.PersistentVolumeClaim."""

    spec: ClaimSpec = ClaimSpec()

    @property
    def is_bound(self) -> bool:
        return bool(self.spec.volume_name) and names.BIND_COMPLETED in self.metadata.annotations


class VolumeNodeAffinity(Struct):
    """Where a volume can be reached from."""

    required: NodeSelector | None = None


class CSIVolume(Struct):
    """A CSI volume, identified by driver and handle."""

    driver: str = ""
    volume_handle: str = ""


class PersistentVolumeSpec(Struct):
    """API reference: v1.PersistentVolumeSpec."""

    storage_class_name: str = ""
    access_modes: tuple[str, ...] = ()
    node_affinity: VolumeNodeAffinity | None = None
    csi: CSIVolume | None = None
    local: HostPathSource | None = None
    host_path: HostPathSource | None = None
    aws_elastic_block_store: DiskSource | None = None
    gce_persistent_disk: GCEDisk | None = None
    azure_disk: AzureDisk | None = None
    cinder: DiskSource | None = None
    portworx_volume: DiskSource | None = None


class PersistentVolume(Object):
    """API reference: v1.PersistentVolume."""

    spec: PersistentVolumeSpec = PersistentVolumeSpec()

    @property
    def node_terms(self) -> tuple[NodeSelectorTerm, ...]:
        """The terms of its node affinity. Without any, every node can reach the volume."""
        affinity = self.spec.node_affinity
        return affinity.required.node_selector_terms if affinity and affinity.required else ()


class TopologyLabelRequirement(Struct):
    """One label, and the values that it may have (API reference: v1.TopologySelectorTerm)."""

    key: str = ""
    values: tuple[str, ...] = ()


class TopologyTerm(Struct):
    """A term matches if all its labels do. One of a StorageClass's terms must match."""

    match_label_expressions: tuple[TopologyLabelRequirement, ...] = ()


class StorageClass(Object):
    """API reference: storage.k8s.io/v1 StorageClass."""

    provisioner: str = ""
    volume_binding_mode: str = "Immediate"
    allowed_topologies: tuple[TopologyTerm, ...] = ()

    @property
    def is_default(self) -> bool:
        """Whether the class is marked as the default. If several are, the newest applies."""
        return self.metadata.annotations.get(names.DEFAULT_STORAGE_CLASS) == names.TRUE

    @property
    def waits_for_consumer(self) -> bool:
        return self.volume_binding_mode == "WaitForFirstConsumer"


class VolumeNodeResources(Struct):
    """The attach limit of one driver on a node; None: unlimited."""

    count: int | None = None


class CSINodeDriver(Struct):
    """One driver on a node."""

    name: str = ""
    node_id: str = field(default="", name="nodeID")
    allocatable: VolumeNodeResources | None = None
    topology_keys: tuple[str, ...] | None = None


class CSINodeSpec(Struct):
    """API reference: storage.k8s.io/v1 CSINodeSpec."""

    drivers: tuple[CSINodeDriver, ...] = ()


class CSINode(Object):
    """API reference: storage.k8s.io/v1 CSINode."""

    spec: CSINodeSpec = CSINodeSpec()

    @property
    def volume_limits(self) -> dict[str, int]:
        return {
            driver.name: driver.allocatable.count
            for driver in self.spec.drivers
            if driver.allocatable is not None and driver.allocatable.count is not None
        }


def build_csi_node(name: str, limits: Mapping[str, int]) -> CSINode:
    drivers = tuple(
        CSINodeDriver(name=driver, node_id=name, allocatable=VolumeNodeResources(count=limit))
        for driver, limit in sorted(limits.items())
    )
    return CSINode(metadata=ObjectMeta(name=name), spec=CSINodeSpec(drivers=drivers))


class VolumeAttachmentSource(Struct):
    """What is attached."""

    persistent_volume_name: str | None = None


class VolumeAttachmentSpec(Struct):
    """API reference: storage.k8s.io/v1 VolumeAttachmentSpec."""

    attacher: str = ""
    node_name: str = ""
    source: VolumeAttachmentSource = VolumeAttachmentSource()


class VolumeError(Struct):
    """API reference: storage.k8s.io/v1 VolumeError."""

    message: str = ""
    error_code: int | None = None

    @property
    def is_attach_limit(self) -> bool:
        return self.error_code == RESOURCE_EXHAUSTED or bool(_LIMIT_MESSAGE.search(self.message))


class VolumeAttachmentStatus(Struct):
    """API reference: storage.k8s.io/v1 VolumeAttachmentStatus."""

    attached: bool = False
    attach_error: VolumeError | None = None


class VolumeAttachment(Object):
    """API reference: storage.k8s.io/v1 VolumeAttachment."""

    spec: VolumeAttachmentSpec = VolumeAttachmentSpec()
    status: VolumeAttachmentStatus = VolumeAttachmentStatus()

    @property
    def is_over_limit(self) -> bool:
        """Whether the volume cannot attach because its node has no free slot.

        The node's CSINode may allow more, as when network interfaces use the same slots.
        """
        error = self.status.attach_error
        return not self.status.attached and error is not None and error.is_attach_limit
