"""The registry of API kinds: one constant per kind, with its path and struct.

Kind names are unique here, so the name alone identifies a kind everywhere else. Kinds that share
their name in the API, as PodGroups do, have their group appended.

Karpenter's kinds exist in two API versions. The view holds the v1 types only, in one table for both
kinds; ``CONVERSIONS`` says how an older kind is read and written.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from unmoor.model import argo_rollout, capacity_buffer, cluster, disruption, pod_group
from unmoor.model.core import admission, devices, network, node, pdb, pod, storage, workload
from unmoor.model.core.meta import JSON, Object, Ref
from unmoor.model.karpenter import machine, node_template, provisioner, v1alpha1, v1alpha5
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.karpenter.node_overlay import NodeOverlay
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.names import AWS_GROUP, KARPENTER_GROUP, SIM_GROUP, UNMOOR_GROUP


class Resource[T](msgspec.Struct, frozen=True):
    """A kind as the API serves it (API reference: metav1.APIResource)."""

    kind: str
    plural: str
    group: str
    version: str
    is_namespaced: bool
    type: type[T]

    @property
    def is_built_in(self) -> bool:
        """True for Kubernetes' own groups: only they lack a dot or end in ``.k8s.io``."""
        return "." not in self.group or self.group.endswith(".k8s.io")

    @property
    def api_kind(self) -> str:
        """The kind as objects state it, without an appended group."""
        return self.kind.partition(".")[0]

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        parts = ["apis", self.group, self.version] if self.group else ["api", self.version]
        if self.is_namespaced and namespace:
            parts += ["namespaces", namespace]
        parts += [part for part in (self.plural, name, subresource) if part]
        return "/" + "/".join(parts)

    def raw(self) -> Resource[JSON]:
        """Return the same kind decoded to plain JSON, for callers that need every field."""
        return Resource(
            self.kind, self.plural, self.group, self.version, self.is_namespaced, dict[str, Any]
        )

    def ref(self, name: str, namespace: str = "", uid: str = "") -> Ref:
        return Ref(kind=self.kind, name=name, namespace=namespace, uid=uid)


NODES = Resource("Node", "nodes", "", "v1", False, node.Node)
PODS = Resource("Pod", "pods", "", "v1", True, pod.Pod)
NAMESPACES = Resource("Namespace", "namespaces", "", "v1", False, cluster.Namespace)
CONFIG_MAPS = Resource("ConfigMap", "configmaps", "", "v1", True, cluster.ConfigMap)
EVENTS = Resource("Event", "events", "", "v1", True, cluster.Event)
PVCS = Resource(
    "PersistentVolumeClaim", "persistentvolumeclaims", "", "v1", True, storage.PersistentVolumeClaim
)
VOLUMES = Resource(
    "PersistentVolume", "persistentvolumes", "", "v1", False, storage.PersistentVolume
)
SERVICES = Resource("Service", "services", "", "v1", True, network.Service)
NETWORK_POLICIES = Resource(
    "NetworkPolicy", "networkpolicies", "networking.k8s.io", "v1", True, network.NetworkPolicy
)
POD_TEMPLATES = Resource("PodTemplate", "podtemplates", "", "v1", True, capacity_buffer.PodTemplate)
REPLICA_SETS = Resource("ReplicaSet", "replicasets", "apps", "v1", True, workload.ReplicaSet)
DEPLOYMENTS = Resource("Deployment", "deployments", "apps", "v1", True, workload.Deployment)
STATEFUL_SETS = Resource("StatefulSet", "statefulsets", "apps", "v1", True, workload.StatefulSet)
DAEMON_SETS = Resource("DaemonSet", "daemonsets", "apps", "v1", True, workload.DaemonSet)
REVISIONS = Resource(
    "ControllerRevision", "controllerrevisions", "apps", "v1", True, workload.ControllerRevision
)
JOBS = Resource("Job", "jobs", "batch", "v1", True, workload.Job)
ROLLOUTS = Resource("Rollout", "rollouts", "argoproj.io", "v1alpha1", True, argo_rollout.Rollout)
PDBS = Resource(
    "PodDisruptionBudget", "poddisruptionbudgets", "policy", "v1", True, pdb.PodDisruptionBudget
)
PRIORITY_CLASSES = Resource(
    "PriorityClass", "priorityclasses", "scheduling.k8s.io", "v1", False, cluster.PriorityClass
)
STORAGE_CLASSES = Resource(
    "StorageClass", "storageclasses", "storage.k8s.io", "v1", False, storage.StorageClass
)
CSI_NODES = Resource("CSINode", "csinodes", "storage.k8s.io", "v1", False, storage.CSINode)
ATTACHMENTS = Resource(
    "VolumeAttachment", "volumeattachments", "storage.k8s.io", "v1", False, storage.VolumeAttachment
)
_DRA_GROUP = "resource.k8s.io"
RESOURCE_SLICES = Resource(
    "ResourceSlice", "resourceslices", _DRA_GROUP, "v1", False, devices.ResourceSlice
)
DEVICE_CLASSES = Resource(
    "DeviceClass", "deviceclasses", _DRA_GROUP, "v1", False, devices.DeviceClass
)
RESOURCE_CLAIMS = Resource(
    "ResourceClaim", "resourceclaims", _DRA_GROUP, "v1", True, devices.ResourceClaim
)
CLAIM_TEMPLATES = Resource(
    "ResourceClaimTemplate",
    "resourceclaimtemplates",
    _DRA_GROUP,
    "v1",
    True,
    devices.ResourceClaimTemplate,
)
LEASES = Resource("Lease", "leases", "coordination.k8s.io", "v1", True, cluster.Lease)
PROVISIONERS = Resource(
    "Provisioner", "provisioners", KARPENTER_GROUP, "v1alpha5", False, provisioner.Provisioner
)
MACHINES = Resource("Machine", "machines", KARPENTER_GROUP, "v1alpha5", False, machine.Machine)
NODE_POOLS = Resource("NodePool", "nodepools", KARPENTER_GROUP, "v1", False, NodePool)
NODE_CLAIMS = Resource("NodeClaim", "nodeclaims", KARPENTER_GROUP, "v1", False, NodeClaim)
NODE_CLASSES = Resource("EC2NodeClass", "ec2nodeclasses", AWS_GROUP, "v1", False, NodeClass)
NODE_OVERLAYS = Resource(
    "NodeOverlay", "nodeoverlays", KARPENTER_GROUP, "v1alpha1", False, NodeOverlay
)
CAPACITY_BUFFERS = Resource(
    "CapacityBuffer",
    "capacitybuffers",
    "autoscaling.x-k8s.io",
    "v1beta1",
    True,
    capacity_buffer.CapacityBuffer,
)


def _define_pod_groups[T](group: str, version: str, struct: type[T]) -> Resource[T]:
    return Resource(f"PodGroup.{group}", "podgroups", group, version, True, struct)


POD_GROUPS = _define_pod_groups("scheduling.k8s.io", "v1beta1", pod_group.PodGroup)
COSCHEDULING_POD_GROUPS = _define_pod_groups(
    "scheduling.x-k8s.io", "v1alpha1", pod_group.CoschedulingPodGroup
)
VOLCANO_POD_GROUPS = _define_pod_groups(
    "scheduling.volcano.sh", "v1beta1", pod_group.VolcanoPodGroup
)
NODE_TEMPLATES = Resource(
    "AWSNodeTemplate",
    "awsnodetemplates",
    AWS_GROUP,
    "v1alpha1",
    False,
    node_template.AWSNodeTemplate,
)
DISRUPTIONS = Resource(
    "Disruption", "disruptions", UNMOOR_GROUP, "v1alpha1", False, disruption.Disruption
)
INSTANCES = Resource("Instance", "instances", SIM_GROUP, "v1alpha1", False, cluster.Instance)

AnyResource = Resource[Any]
KINDS: dict[str, Resource[Any]] = {
    value.kind: value for value in list(globals().values()) if isinstance(value, Resource)
}
"""Every kind that unmoor reads or writes, by its name."""

CRON_JOBS = Resource("CronJob", "cronjobs", "batch", "v1", True, workload.CronJob)
WEBHOOK_RESOURCES: tuple[Resource[Any], ...] = tuple(
    Resource(t.__name__, f"{t.__name__.lower()}s", "admissionregistration.k8s.io", "v1", False, t)
    for t in (admission.MutatingWebhookConfiguration, admission.ValidatingWebhookConfiguration)
)
VALIDATING_WEBHOOKS = WEBHOOK_RESOURCES[1]
WEBHOOK_KINDS = tuple(resource.kind for resource in WEBHOOK_RESOURCES)
REPORT_KINDS: dict[str, Resource[Any]] = {r.kind: r for r in (CRON_JOBS, *WEBHOOK_RESOURCES)}
"""Only reports read these, so they are not in KINDS, all of which the simulator serves."""
SECRETS: Resource[JSON] = Resource("Secret", "secrets", "", "v1", True, dict[str, Any])
"""The only Secret that unmoor reads has the certificate of its webhook. No view holds it."""
ADDRESSABLE_KINDS: dict[str, Resource[Any]] = KINDS | REPORT_KINDS | {SECRETS.kind: SECRETS}
"""The kinds that a request for a single object may name."""

DEVICE_RESOURCES: tuple[Resource[Any], ...] = (
    DEVICE_CLASSES,
    CLAIM_TEMPLATES,
    RESOURCE_SLICES,
    RESOURCE_CLAIMS,
)
OPTIONAL_RESOURCES: tuple[Resource[Any], ...] = (
    NODE_OVERLAYS,
    CAPACITY_BUFFERS,
    POD_TEMPLATES,
    *DEVICE_RESOURCES,
)
POD_GROUP_RESOURCES: tuple[Resource[Any], ...] = (
    POD_GROUPS,
    COSCHEDULING_POD_GROUPS,
    VOLCANO_POD_GROUPS,
)
"""The kinds that the controller needs only once a pod names a PodGroup."""
CUSTOM_OWNER_RESOURCES: tuple[Resource[Any], ...] = (ROLLOUTS,)
"""The kinds that the controller needs only once they own a ReplicaSet."""
OPTIONAL_KINDS = frozenset(
    r.kind for r in (*OPTIONAL_RESOURCES, *POD_GROUP_RESOURCES, *CUSTOM_OWNER_RESOURCES)
)
"""The kinds that a cluster need not serve. One that is not served has no objects."""
SURGE_RESOURCES: tuple[Resource[Any], ...] = (DEPLOYMENTS, SERVICES, NETWORK_POLICIES)
"""The kinds that must be listed before a surge starts."""
ALL_BUFFERS = CAPACITY_BUFFERS.ref("*")
"""While CapacityBuffers cannot be listed, the view has an unreadable one under this name."""
OLDER_VERSIONS = {CAPACITY_BUFFERS.kind: ("v1alpha1",), POD_GROUPS.kind: ("v1alpha3", "v1alpha2")}
"""The versions in which to read a kind if a cluster does not serve the usual one."""

KIND_BY_TYPE: dict[type[Any], str] = {r.type: r.kind for r in (KINDS | REPORT_KINDS).values()}


class Conversion(NamedTuple):
    """A kind of v1alpha5, the kind that the view holds it as, and the functions between them.

    The core type has a field ``api``, which ``read`` sets.
    """

    old: Resource[Any]
    core: Resource[Any]
    read: Callable[[Any], Any]
    write: Callable[[Any], Any]


CONVERSIONS = (
    Conversion(PROVISIONERS, NODE_POOLS, v1alpha5.read_pool, v1alpha5.write_pool),
    Conversion(MACHINES, NODE_CLAIMS, v1alpha5.read_claim, v1alpha5.write_claim),
    Conversion(NODE_TEMPLATES, NODE_CLASSES, v1alpha1.read_node_class, v1alpha1.write_node_class),
)
_BY_OLD_TYPE = {entry.old.type: entry for entry in CONVERSIONS}
_BY_CORE_TYPE = {entry.core.type: entry for entry in CONVERSIONS}
_BY_KIND = {resource.kind: entry for entry in CONVERSIONS for resource in (entry.old, entry.core)}


def list_versions[T](resource: Resource[T]) -> list[Resource[T]]:
    """Return the resource in each version that can be read, in the order in which to try them."""
    older = OLDER_VERSIONS.get(resource.kind, ())
    return [resource, *(msgspec.structs.replace(resource, version=version) for version in older)]


def stored_kind(kind: str) -> str:
    """Return the kind under which the view holds objects of this kind."""
    return _BY_KIND[kind].core.kind if kind in _BY_KIND else kind


def served_as(kind: str, api: KarpenterApi) -> Resource[Any]:
    """Return the resource that stands for this kind in a cluster of that version."""
    if (entry := _BY_KIND.get(kind)) is None:
        return KINDS[kind]
    return entry.core if api is KarpenterApi.V1 else entry.old


def for_api(api: KarpenterApi) -> dict[str, Resource[Any]]:
    """Return the kinds of a cluster of that version, by name. Each has its own table in a view."""
    return {kind: resource for kind, resource in KINDS.items() if served_as(kind, api) is resource}


def to_core(obj: Any) -> Any:
    """Return an object as the view holds it."""
    entry = _BY_OLD_TYPE.get(type(obj))
    return obj if entry is None else entry.read(obj)


def to_wire(obj: Any) -> Any:
    """Return an object of the view as its API version serves it."""
    entry = _BY_CORE_TYPE.get(type(obj))
    return obj if entry is None or obj.api is KarpenterApi.V1 else entry.write(obj)


def object_ref(obj: Object) -> Ref:
    """Return a reference to an object, with the kind that its API version has."""
    meta, kind = obj.metadata, KIND_BY_TYPE[type(obj)]
    if type(obj) in _BY_CORE_TYPE:
        kind = served_as(kind, obj.api).kind  # type: ignore[attr-defined]
    return Ref(kind, meta.name, namespace=meta.namespace, uid=meta.uid)
