"""The parts of a PodSpec that affect scheduling (API reference: core/v1).

These are requests, ports, volumes, affinity and topology spread. Decoding does not check their
values; the engine validates and evaluates them.
"""

import re
from datetime import datetime

from msgspec import field

from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Struct
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.message import Message

DO_NOT_SCHEDULE = "DoNotSchedule"
SCHEDULE_ANYWAY = "ScheduleAnyway"
HONOR = "Honor"
IGNORE = "Ignore"
IMAGE_NOT_FOUND = "not found"
PULL_ERRORS = frozenset(
    {"ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"}
)
"""The reasons for which a container waits if the kubelet cannot get its image."""
_SCRATCH_NAME = re.compile(
    r"tmp|cache|scratch|sock|istio|linkerd|envoy|datadog|opentelemetry|empty-dir|"
    r"\b(temp|log|run|pid|d?shm|cert|tls|ssl|secret|token|key|conf(ig)?|plugin|bin)s?\b"
)


class ResourceRequirements(Struct):
    """Requests and limits, as unparsed quantities by resource name."""

    requests: dict[str, str | int | float] = {}
    limits: dict[str, str | int | float] = {}


class ContainerPort(Struct):
    """A container port; only ``host_port`` affects scheduling."""

    host_port: int = 0
    protocol: str = ""
    host_ip: str = field(default="", name="hostIP")
    container_port: int = 0


class Probe(Struct):
    """The timing of a v1.Probe, with the API server's defaults."""

    initial_delay_seconds: int = 0
    period_seconds: int = 10
    success_threshold: int = 1
    failure_threshold: int = 3


class LifecycleHandler(Struct):
    """API reference: v1.LifecycleHandler. Only its presence is read, so no dump has its command."""


class ContainerLifecycle(Struct):
    """API reference: v1.Lifecycle."""

    pre_stop: LifecycleHandler | None = None


class Container(Struct):
    """One container; ``restart_policy`` "Always" on an init container makes it a sidecar."""

    name: str = ""
    resources: ResourceRequirements = ResourceRequirements()
    ports: tuple[ContainerPort, ...] = ()
    restart_policy: str | None = None
    startup_probe: Probe | None = None
    readiness_probe: Probe | None = None
    image: str = ""
    image_pull_policy: str = ""
    lifecycle: ContainerLifecycle | None = None

    @property
    def has_pre_stop(self) -> bool:
        return self.lifecycle is not None and self.lifecycle.pre_stop is not None


class LocalObjectReference(Struct):
    """API reference: v1.LocalObjectReference."""

    name: str = ""


class ContainerStateDetails(Struct):
    """A container's waiting state."""

    reason: str = ""
    message: str = ""

    @property
    def is_image_missing(self) -> bool:
        """Whether the pull failed because the image does not exist. The text varies by runtime."""
        message = self.message.lower()
        is_missing = any(words in message for words in (IMAGE_NOT_FOUND, "manifest unknown"))
        return is_missing and self.reason in PULL_ERRORS


class ContainerStateTerminated(Struct):
    """API reference: v1.ContainerStateTerminated."""

    exit_code: int = 0
    finished_at: datetime | None = None
    started_at: datetime | None = None


class ContainerState(Struct):
    """API reference: v1.ContainerState."""

    waiting: ContainerStateDetails | None = None
    terminated: ContainerStateTerminated | None = None

    @property
    def may_be_running(self) -> bool:
        return self.waiting is None and self.terminated is None


class ContainerStatus(Struct):
    """A container's actual resources, which may differ from its spec during a resize.

    ``resources`` are what it runs with. ``allocated_resources`` are the requests that the kubelet
    has admitted.
    """

    name: str = ""
    resources: ResourceRequirements | None = None
    allocated_resources: dict[str, str | int | float] = {}
    state: ContainerState = ContainerState()
    ready: bool = True
    restart_count: int = 0
    last_state: ContainerState = ContainerState()


class PreferredSchedulingTerm(Struct):
    """A preferred node selector term with a ``weight`` of 1 to 100."""

    weight: int = 0
    preference: NodeSelectorTerm = NodeSelectorTerm()


class NodeAffinity(Struct):
    """API reference: v1.NodeAffinity."""

    required: NodeSelector | None = field(
        default=None, name="requiredDuringSchedulingIgnoredDuringExecution"
    )
    preferred: tuple[PreferredSchedulingTerm, ...] = field(
        default=(), name="preferredDuringSchedulingIgnoredDuringExecution"
    )


class PodAffinityTerm(Struct):
    """API reference: v1.PodAffinityTerm."""

    topology_key: str = ""
    label_selector: LabelSelector | None = None
    namespaces: tuple[str, ...] = ()
    namespace_selector: LabelSelector | None = None
    match_label_keys: tuple[str, ...] = ()
    mismatch_label_keys: tuple[str, ...] = ()


class WeightedPodAffinityTerm(Struct):
    """A preferred pod affinity term with a ``weight`` of 1 to 100."""

    weight: int = 0
    pod_affinity_term: PodAffinityTerm = PodAffinityTerm()


class PodAffinity(Struct):
    """API reference: v1.PodAffinity and v1.PodAntiAffinity."""

    required: tuple[PodAffinityTerm, ...] = field(
        default=(), name="requiredDuringSchedulingIgnoredDuringExecution"
    )
    preferred: tuple[WeightedPodAffinityTerm, ...] = field(
        default=(), name="preferredDuringSchedulingIgnoredDuringExecution"
    )


class Affinity(Struct):
    """Node affinity, pod affinity and pod anti-affinity."""

    node_affinity: NodeAffinity | None = None
    pod_affinity: PodAffinity | None = None
    pod_anti_affinity: PodAffinity | None = None


class TopologySpreadConstraint(Struct):
    """How evenly pods are to be spread over the domains of ``topology_key``.

    The policies are None where the API server's default holds: Honor for node affinity, Ignore for
    taints.
    """

    topology_key: str = ""
    max_skew: int = 1
    when_unsatisfiable: str = DO_NOT_SCHEDULE
    label_selector: LabelSelector | None = None
    min_domains: int | None = None
    match_label_keys: tuple[str, ...] = ()
    node_affinity_policy: str | None = None
    node_taints_policy: str | None = None

    @property
    def is_hard(self) -> bool:
        return self.when_unsatisfiable != SCHEDULE_ANYWAY


class SchedulingGate(Struct):
    """API reference: v1.PodSchedulingGate."""

    name: str = ""


class ClaimSource(Struct):
    """API reference: v1.PersistentVolumeClaimVolumeSource."""

    claim_name: str = ""


class EmptyDirSource(Struct):
    """API reference: v1.EmptyDirVolumeSource. Only its presence is read."""


class ClaimSpec(Struct):
    """The fields of v1.PersistentVolumeClaimSpec that decide where a pod may run."""

    volume_name: str = ""
    storage_class_name: str | None = None
    access_modes: tuple[str, ...] = ()


class ClaimTemplate(Struct):
    """API reference: v1.PersistentVolumeClaimTemplate."""

    spec: ClaimSpec = ClaimSpec()


class EphemeralSource(Struct):
    """A generic ephemeral volume, which gets its own PVC named ``<pod>-<volume>``."""

    volume_claim_template: ClaimTemplate | None = None


class CSIVolumeSource(Struct):
    """An inline CSI volume, which has no PVC."""

    driver: str = ""


class DiskSource(Struct):
    """An in-tree EBS, Cinder or Portworx volume."""

    volume_id: str = field(default="", name="volumeID")


class GCEDisk(Struct):
    """API reference: v1.GCEPersistentDiskVolumeSource."""

    pd_name: str = ""
    read_only: bool = False


class AzureDisk(Struct):
    """API reference: v1.AzureDiskVolumeSource."""

    disk_uri: str = field(default="", name="diskURI")


class ISCSIDisk(Struct):
    """API reference: v1.ISCSIVolumeSource."""

    iqn: str = ""
    read_only: bool = False


class RBDDisk(Struct):
    """API reference: v1.RBDVolumeSource."""

    monitors: tuple[str, ...] = ()
    pool: str = ""
    image: str = ""
    read_only: bool = False


class PodResourceClaim(Struct):
    """API reference: v1.PodResourceClaim (dynamic resource allocation)."""

    name: str = ""
    resource_claim_name: str = ""
    resource_claim_template_name: str = ""

    @property
    def devices(self) -> tuple[tuple[str, int], ...]:
        """The number of devices that the claim takes, by resource name."""
        return ()

    @property
    def problem(self) -> Message | None:
        """Why the claim is not simulated, if it is not."""
        cause = "only the pod's template has this claim, so its devices are unknown"
        return Message(cause, "restart the pod")

    @property
    def extended_resources(self) -> tuple[str, ...]:
        """The containers' requests that the claim stands for, if kube-scheduler creates it."""
        return ()

    @property
    def identity(self) -> tuple[str, str, str]:
        return (self.name, self.resource_claim_name, self.resource_claim_template_name)


class DeviceNeed(Struct):
    """One request of a claim: a number of devices, each of which counts as all these resources."""

    resources: tuple[str, ...] = ()
    count: int = 1


class ResolvedClaim(PodResourceClaim):
    """A claim of a pod in the store, which has looked up its devices.

    If none of them is published, ``instance_type`` names the only type that is known to have them.
    """

    counts: tuple[tuple[str, int], ...] = ()
    why_not_simulated: Message | None = None
    instance_type: str = ""
    served: tuple[str, ...] = ()
    needs: tuple[DeviceNeed, ...] = ()

    @property
    def extended_resources(self) -> tuple[str, ...]:
        return self.served

    @property
    def devices(self) -> tuple[tuple[str, int], ...]:
        return self.counts

    @property
    def problem(self) -> Message | None:
        return self.why_not_simulated


class ExtendedResourceRequest(Struct):
    """API reference: v1.ContainerExtendedResourceRequest."""

    resource_name: str = ""


class PodExtendedResourceClaimStatus(Struct):
    """API reference: v1.PodExtendedResourceClaimStatus."""

    request_mappings: tuple[ExtendedResourceRequest, ...] = ()
    resource_claim_name: str = ""


class PodResourceClaimStatus(Struct):
    """API reference: v1.PodResourceClaimStatus."""

    name: str = ""
    resource_claim_name: str = ""


KUBELET_PLUGINS = "/kubelet/plugins/"
PLUGIN_REGISTRY = "/plugins_registry"
CDI_DIRECTORY = "/run/cdi"


class HostPathSource(Struct):
    """API reference: v1.HostPathVolumeSource."""

    path: str = ""

    @property
    def csi_driver(self) -> str:
        """The name of this kubelet plugin directory, usually its driver's; "" for other paths."""
        name = self.path.partition(KUBELET_PLUGINS)[2].rstrip("/")
        return "" if "/" in name else name


class OtherSource(Struct):
    """A volume source of which only the presence is read, so a dump has no server or path."""


class Volume(Struct):
    """API reference: v1.Volume. A drain waits only for volumes with a PVC to detach.

    Every source is decoded except configMap, secret, projected and downwardAPI.
    """

    name: str = ""
    persistent_volume_claim: ClaimSource | None = None
    ephemeral: EphemeralSource | None = None
    csi: CSIVolumeSource | None = None
    empty_dir: EmptyDirSource | None = None
    aws_elastic_block_store: DiskSource | None = None
    gce_persistent_disk: GCEDisk | None = None
    azure_disk: AzureDisk | None = None
    cinder: DiskSource | None = None
    portworx_volume: DiskSource | None = None
    iscsi: ISCSIDisk | None = None
    rbd: RBDDisk | None = None
    host_path: HostPathSource | None = None
    azure_file: OtherSource | None = None
    cephfs: OtherSource | None = None
    fc: OtherSource | None = None
    flex_volume: OtherSource | None = None
    flocker: OtherSource | None = None
    git_repo: OtherSource | None = None
    glusterfs: OtherSource | None = None
    image: OtherSource | None = None
    nfs: OtherSource | None = None
    photon_persistent_disk: OtherSource | None = None
    quobyte: OtherSource | None = None
    scale_io: OtherSource | None = field(default=None, name="scaleIO")
    storageos: OtherSource | None = None
    vsphere_volume: OtherSource | None = None

    @property
    def has_scratch_name(self) -> bool:
        """Whether the name suggests files that a new pod creates again, or those of a sidecar."""
        return _SCRATCH_NAME.search(self.name) is not None
