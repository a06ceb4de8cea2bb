"""Well-known labels, annotations, taints and finalizers, and validation of label syntax.

Covers the names of Kubernetes, Karpenter and unmoor. Always refer to a name by its constant, so
that grep finds every use.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

# API groups.
KARPENTER_GROUP = "karpenter.sh"
AWS_GROUP = "karpenter.k8s.aws"
UNMOOR_GROUP = "unmoor.dev"
SIM_GROUP = "sim.unmoor.dev"

# Kubernetes namespaces.
NODE_LEASES = "kube-node-lease"
"""The namespace of the kubelets' heartbeat Leases."""

# Kubernetes labels.
ZONE = "topology.kubernetes.io/zone"
REGION = "topology.kubernetes.io/region"
INSTANCE_TYPE = "node.kubernetes.io/instance-type"
ARCH = "kubernetes.io/arch"
OS = "kubernetes.io/os"
WINDOWS = "windows"
HOSTNAME = "kubernetes.io/hostname"
WINDOWS_BUILD = "node.kubernetes.io/windows-build"
EXCLUDE_FROM_LOAD_BALANCERS = "node.kubernetes.io/exclude-from-external-load-balancers"
EXCLUDE_FROM_LOAD_BALANCERS_VALUE = "karpenter"
"""The value that unmoor sets during a drain; any other value belongs to a user."""

# Kubernetes and Karpenter annotations.
MIRROR_POD = "kubernetes.io/config.mirror"
DO_NOT_CONSOLIDATE = "karpenter.sh/do-not-consolidate"
POD_DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

# Kubernetes taint keys.
UNSCHEDULABLE = "node.kubernetes.io/unschedulable"
NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
NETWORK_UNAVAILABLE = "node.kubernetes.io/network-unavailable"
UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"

EPHEMERAL_TAINTS: tuple[tuple[str, str], ...] = (
    (NOT_READY, "NoSchedule"),
    (UNREACHABLE, "NoSchedule"),
    (UNINITIALIZED, "NoSchedule"),
)
"""(key, effect) of taints that are removed automatically, whatever their value.

Scheduling ignores them until they are overdue.
"""
STARTING_NODE_TAINTS: tuple[tuple[str, str], ...] = (
    *EPHEMERAL_TAINTS,
    (NOT_READY, "NoExecute"),
    (UNREACHABLE, "NoExecute"),
    (NETWORK_UNAVAILABLE, "NoSchedule"),
)
"""The same for a node that is not initialized, which it becomes only when they are gone."""

# Kubernetes priority classes that a drain evicts last (R19).
SYSTEM_CLUSTER_CRITICAL = "system-cluster-critical"
SYSTEM_NODE_CRITICAL = "system-node-critical"

# Karpenter labels.
PROVISIONER_NAME = "karpenter.sh/provisioner-name"
NODE_POOL = "karpenter.sh/nodepool"
REGISTERED = "karpenter.sh/registered"
INITIALIZED = "karpenter.sh/initialized"
CAPACITY_TYPE = "karpenter.sh/capacity-type"
SPOT = "spot"
ON_DEMAND = "on-demand"

# Storage and Karpenter annotations.
CONTROLLER_MANAGED_ATTACH = "volumes.kubernetes.io/controller-managed-attach-detach"
"""On a Node: kube-controller-manager attaches and detaches its volumes."""
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""On a claim: the node that its volume is being provisioned for."""
BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
"""On a claim: the PV controller has completed the binding."""
DEFAULT_STORAGE_CLASS = "storageclass.kubernetes.io/is-default-class"
DO_NOT_EVICT = "karpenter.sh/do-not-evict"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
LINKED = "karpenter.sh/linked"
PROVISIONER_HASH = "karpenter.sh/provisioner-hash"
"""Hash of the static fields: current on a Provisioner, as of creation on a Machine."""
NODE_TEMPLATE_HASH = "karpenter.k8s.aws/nodetemplate-hash"
"""The same for an AWSNodeTemplate."""
VOLUNTARY_DISRUPTION = "karpenter.sh/voluntary-disruption"
"""On a Node: mirrors its Machine's conditions (R14). unmoor writes only the next two values."""
DISRUPTION_EXPIRED, DISRUPTION_DRIFTED = "expired", "drifted"
KARPENTER_MANAGED_BY = "karpenter.sh/managed-by"
EMPTINESS_TIMESTAMP = "karpenter.sh/emptiness-timestamp"

TERMINATION_FINALIZER = "karpenter.sh/termination"
"""On Nodes and Machines. Karpenter uses it too, so never act on an unmanaged Machine's node."""

# cluster-autoscaler annotations.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"

# Fields that v1alpha5 lacks, on objects converted for a plan (docs/input.md).
CONVERTED_FROM = "converted.unmoor.dev/from"
"""On a Provisioner or Machine: one of the next two."""
FROM_NODE_POOL, FROM_NODE_GROUP = "NodePool", "NodeGroup"
NODE_LABELS = "converted.unmoor.dev/node-labels"
"""On a Provisioner: node labels that ``spec.labels`` may not hold, as ``key=value,key=value``."""
CONSOLIDATE_AFTER = "converted.unmoor.dev/consolidate-after"
"""On a Provisioner: how long after its last pod event a node may be consolidated; a duration."""
LAST_POD_EVENT = "converted.unmoor.dev/last-pod-event"
"""On a Machine: when a pod was last added to or removed from its node (RFC 3339)."""
EXPIRE_AFTER = "converted.unmoor.dev/expire-after"
"""On a Machine: its own lifetime, which overrides its Provisioner's; a duration, or "Never"."""
MIN_VALUES = "converted.unmoor.dev/min-values"
"""On a Provisioner: the ``minValues`` of its requirements, as ``key=number,key=number``."""
MAX_NODES = "converted.unmoor.dev/max-nodes"
"""On a Provisioner: ``limits.nodes``."""
NODE_CLASS = "converted.unmoor.dev/node-class"
"""On a Provisioner: ``ImportedNodeClass`` as JSON."""
MIN_NODES = "converted.unmoor.dev/min-nodes"
"""On a Provisioner, and in a dump on its nodes: the minimum size of the node group."""

# unmoor's own names.
MANAGED_BY = "unmoor.dev/managed-by"
"""On a Machine: the name of the cluster whose unmoor manages it. Absent: unmanaged."""
LAUNCH_ATTEMPT = "unmoor.dev/launch-attempt"
"""On a Machine: the number of the launch attempt, written before the cloud is called."""
STATIC_FIELDS = "unmoor.dev/made-from"
"""On a Machine: each static field as it was when its hashes were written, as JSON."""
CREATED_FOR = "unmoor.dev/made-for"
"""On a Machine: the pods that it was created for, as comma-separated "namespace/name"."""
REPLACEMENT_FOR = "unmoor.dev/replacement-for"
"""On a Machine: the name of the Disruption that created it, until that finishes."""
REPLACEMENT = "unmoor.dev/replacement"
"""On a Machine: "true" if it was launched as a replacement. It is never removed."""
REPLACED_TYPES = "unmoor.dev/replaced-types"
"""On a consolidation replacement: the comma-separated instance types that it replaced."""
PRICE = "unmoor.dev/price-usd-per-hour"
"""On a Machine: its hourly price at launch, or "unknown"."""
PRICE_BOOK = "unmoor.dev/price-book"
"""On a Machine: the name of the price book that its price came from."""
DISRUPTION = "unmoor.dev/disruption"
"""On a Node: the name of the Disruption that acts on it, set in the same patch as the cordon."""
CORDONED = "unmoor.dev/cordoned"
"""On a Node that unmoor cordoned: the command's name, "termination", "apply" or "shutdown"."""
SHUTDOWN_CLAIM = "shutdown"
"""The value of ``unmoor.dev/cordoned`` with a cordon that the agent removes."""
SHUTTING_DOWN = "unmoor.dev/shutting-down"
"""The taint that the agent sets on its Node during a shutdown."""
SHUTDOWN_CONFIG = "unmoor.dev/shutdown-config"
"""On a Node: JSON, its agent's grace periods by priority and logind's inhibitor limit."""
MOVED = "unmoor.dev/moved"
"""On a Node that ``unmoor apply`` drains: JSON, the owners whose pods must be ready again."""
PLAN = "unmoor.dev/plan"
"""On a Disruption that ``unmoor apply`` has created: the digest of its plan."""
SOFT_TAINT = "unmoor.dev/going-soon"
"""The PreferNoSchedule taint that keeps replacement pods off likely next candidates."""
OUT_OF_SERVICE_RECORD = "unmoor.dev/out-of-service"
"""On a Node with the out-of-service taint: JSON, its author, time and evidence."""
BUDGETS = "unmoor.dev/budgets"
"""On a Provisioner: its disruption budgets, as a JSON list."""
PAUSED = "unmoor.dev/paused"
"""On a Provisioner or Node: pauses disruption; may give author, reason and end time."""
OBSERVE = "unmoor.dev/observe"
"""On a Provisioner: commands for its nodes are recorded but not executed."""
OBSERVED = "unmoor.dev/observed"
"""The label of a Disruption that was recorded but not executed."""
RECLAIM_AT = "unmoor.dev/reclaim-at"
"""On a Machine, after a spot warning: when the cloud reclaims its instance (RFC 3339)."""
DRAIN_DEADLINE = "unmoor.dev/drain-deadline"
"""On a Node: when its drain is forced: a time (RFC 3339), or a duration from its deletion."""

TRUE = "true"
"""The only value that enables an annotation or label; "True" and "1" do not."""
LIFECYCLE_LABELS: Mapping[str, str] = {REGISTERED: TRUE, INITIALIZED: TRUE}
"""The labels that every managed node gets while it starts."""
FALSE = "false"
"""The only non-empty value that disables one of unmoor's blocking annotations. Any other value
blocks disruption, which is the safe reading of a typo.
"""

_AWS_INSTANCE_LABELS = (
    "hypervisor",
    "encryption-in-transit-supported",
    "category",
    "family",
    "generation",
    "size",
    "local-nvme",
    "cpu",
    "memory",
    "network-bandwidth",
    "pods",
    "gpu-name",
    "gpu-manufacturer",
    "gpu-count",
    "gpu-memory",
    "accelerator-name",
    "accelerator-manufacturer",
    "accelerator-count",
    "cpu-manufacturer",
    "cpu-sustained-clock-speed-mhz",
    "ebs-bandwidth",
    "capability-flex",
)
INSTANCE_LABEL_PREFIX = f"{AWS_GROUP}/instance-"
"""Prefix of the labels that describe an instance type. A missing label means a missing feature."""
INSTANCE_CATEGORY = "karpenter.k8s.aws/instance-category"
INSTANCE_FAMILY = "karpenter.k8s.aws/instance-family"
INSTANCE_GENERATION = "karpenter.k8s.aws/instance-generation"
INSTANCE_SIZE = "karpenter.k8s.aws/instance-size"
INSTANCE_CPU = "karpenter.k8s.aws/instance-cpu"

AUTO_MODE_GROUP = "eks.amazonaws.com"
AUTO_MODE_LABEL_PREFIX = f"{AUTO_MODE_GROUP}/instance-"
"""EKS Auto Mode puts the instance labels under this prefix."""
COMPUTE_TYPE = f"{AUTO_MODE_GROUP}/compute-type"
AUTO_MODE = "auto"
AUTO_MODE_CLASS = f"{AUTO_MODE_GROUP}/nodeclass"
EC2_NODE_CLASS = f"{AWS_GROUP}/ec2nodeclass"
ZONE_ID = "topology.k8s.aws/zone-id"
SPOT_LABELS = {
    "eks.amazonaws.com/capacityType": "SPOT",
    "cloud.google.com/gke-spot": "true",
    "cloud.google.com/gke-preemptible": "true",
    "kubernetes.azure.com/scalesetpriority": "spot",
    "node-role.kubernetes.io/spot-worker": "true",
    "node.kubernetes.io/lifecycle": "spot",
}
"""How node groups mark their spot nodes."""

EBS_DRIVER = "ebs.csi.aws.com"
AUTO_MODE_EBS_DRIVER = "ebs.csi.eks.amazonaws.com"
POD_ENI = "vpc.amazonaws.com/pod-eni"
PRIVATE_IPV4_ADDRESS = "vpc.amazonaws.com/PrivateIPv4Address"
GPU = "nvidia.com/gpu"
NEURON = "aws.amazon.com/neuron"
DEVICE_RESOURCES = (GPU, "amd.com/gpu", NEURON, "habana.ai/gaudi")
"""The extended resources of GPUs and accelerators."""

WELL_KNOWN_LABELS: frozenset[str] = frozenset(
    (PROVISIONER_NAME, ZONE, REGION, INSTANCE_TYPE, ARCH, OS, CAPACITY_TYPE, WINDOWS_BUILD)
) | frozenset(INSTANCE_LABEL_PREFIX + name for name in _AWS_INSTANCE_LABELS)
"""Keys that requirements may use although their domains are restricted."""

PROVIDER_LABELS: frozenset[str] = WELL_KNOWN_LABELS | {
    ZONE_ID,
    *(AUTO_MODE_LABEL_PREFIX + name for name in _AWS_INSTANCE_LABELS),
}
"""Keys whose value follows from a new node's type and offering, so a pool cannot choose it."""

LABEL_ALIASES: Mapping[str, str] = {
    "failure-domain.beta.kubernetes.io/zone": ZONE,
    "failure-domain.beta.kubernetes.io/region": REGION,
    "beta.kubernetes.io/arch": ARCH,
    "beta.kubernetes.io/os": OS,
    "beta.kubernetes.io/instance-type": INSTANCE_TYPE,
    "topology.ebs.csi.aws.com/zone": ZONE,
}
"""Deprecated label keys and their stable equivalents."""

RESTRICTED_DOMAINS = ("kubernetes.io", "k8s.io", KARPENTER_GROUP, AWS_GROUP)
"""Domains, including sub-domains, in which users may not define labels."""
RESTRICTED_DOMAIN_EXCEPTIONS: frozenset[str] = frozenset(
    ("kops.k8s.io", "node.kubernetes.io", "node-restriction.kubernetes.io")
)
"""Exact domains that users may use anyway; their sub-domains stay restricted."""
RESTRICTED_LABELS: frozenset[str] = frozenset((HOSTNAME, EMPTINESS_TIMESTAMP))
"""Keys that users may not set, since they differ on every node."""

RESTRICTED_TAG_PREFIX = "kubernetes.io/cluster/"
RESTRICTED_TAGS: frozenset[str] = frozenset((PROVISIONER_NAME, KARPENTER_MANAGED_BY))
"""Tags that identify managed instances, so users may not set them."""

MAX_NAME_CHARS = 63
MAX_PREFIX_CHARS = 253

_TYPE_LABEL = re.compile(
    r"(karpenter\.(k8s\.[a-z]+|azure\.com)|eks\.amazonaws\.com)/(instance|sku)-[-a-z]+"
)
_NAME = re.compile(r"[A-Za-z0-9](?:[-A-Za-z0-9_.]*[A-Za-z0-9])?")
_PREFIX = re.compile(r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*")


def normalize_label(key: str) -> str:
    return LABEL_ALIASES.get(key, key)


def with_aliases(labels: Mapping[str, str]) -> dict[str, str]:
    """Add the deprecated aliases of the labels, as kubelet, cloud and CSI driver do."""
    return {**labels, **{old: labels[new] for old, new in LABEL_ALIASES.items() if new in labels}}


def is_instance_type_label(key: str) -> bool:
    return _TYPE_LABEL.fullmatch(key) is not None


def get_capacity_type(labels: Mapping[str, str]) -> str:
    if CAPACITY_TYPE in labels:
        return labels[CAPACITY_TYPE]
    return ON_DEMAND if labels.items().isdisjoint(SPOT_LABELS.items()) else SPOT


def label_domain(key: str) -> str:
    prefix, slash, _ = key.partition("/")
    return prefix if slash else ""


def check_qualified_name(key: str) -> str:
    """Return why ``key`` is not a qualified name ("prefix/name" or "name"), "" if it is."""
    prefix, slash, name = key.rpartition("/")
    if slash and (len(prefix) > MAX_PREFIX_CHARS or not _PREFIX.fullmatch(prefix)):
        return "the prefix before '/' must be a lower-case DNS name of at most 253 characters"
    if len(name) > MAX_NAME_CHARS or not _NAME.fullmatch(name):
        return (
            "a name must have 1 to 63 letters, digits, '-', '_' or '.', and begin and end with a "
            "letter or digit"
        )
    return ""


def check_label_value(value: str) -> str:
    """Return why ``value`` is not a valid label value, "" if it is."""
    if not value or (len(value) <= MAX_NAME_CHARS and _NAME.fullmatch(value)):
        return ""
    return (
        "a label value must have at most 63 letters, digits, '-', '_' or '.', and begin and end "
        "with a letter or digit"
    )


def check_restricted_label(key: str) -> str:
    """Return why users may not set or require the label ``key``, "" if they may.

    ``key`` must be normalized. Well-known labels are allowed in any domain.
    """
    if key in WELL_KNOWN_LABELS:
        return ""
    if key in RESTRICTED_LABELS:
        return "is set automatically on each node"
    domain = label_domain(key)
    if domain in RESTRICTED_DOMAIN_EXCEPTIONS:
        return ""
    for restricted in RESTRICTED_DOMAINS:
        if domain == restricted or domain.endswith("." + restricted):
            return f"is in the restricted domain {restricted}"
    return ""


def is_restricted_tag(key: str) -> bool:
    return key in RESTRICTED_TAGS or key.startswith(RESTRICTED_TAG_PREFIX)


MAX_COMPARED_CHARS = 200
"""Far longer than any valid name."""


def closest_match(name: str, choices: Iterable[str]) -> str:
    """Return the choice that ``name`` is probably a typo of, "" if none is close.

    Close means that one contains the other, or that fewer than a fifth of the characters differ.
    Ties are broken by name. Overlong input is not compared, since this runs in every pass.
    """
    if len(name) > MAX_COMPARED_CHARS:
        return ""
    matches = []
    for candidate in choices:
        limit = max(len(candidate) - 1, 0) // 5
        if name and (name in candidate or candidate in name):
            matches.append((abs(len(name) - len(candidate)), candidate))
        elif (distance := _edit_distance(name.lower(), candidate.lower(), limit)) <= limit:
            matches.append((distance, candidate))
    return min(matches)[1] if matches else ""


def _edit_distance(source: str, target: str, max_distance: int) -> int:
    """Return the Levenshtein distance, or ``max_distance + 1`` as soon as it must be larger."""
    if abs(len(source) - len(target)) > max_distance:
        return max_distance + 1
    row = list(range(len(target) + 1))
    for i, source_char in enumerate(source, start=1):
        diagonal, row[0] = row[0], i
        for j, target_char in enumerate(target, start=1):
            cost = min(row[j] + 1, row[j - 1] + 1, diagonal + (source_char != target_char))
            diagonal, row[j] = row[j], cost
        if min(row) > max_distance:
            return max_distance + 1
    return row[-1]
