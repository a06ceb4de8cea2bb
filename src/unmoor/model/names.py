"""Well-known labels, annotations, taints and finalizers, and validation of label syntax.

Covers the names of Kubernetes, Karpenter and unmoor. Always refer to a name by its constant, so
that grep finds every use.
"""

import re
from collections.abc import Iterable, Mapping

# API groups.
KARPENTER_GROUP = "karpenter.sh"
AWS_GROUP = "karpenter.k8s.aws"
AKS_GROUP = "kubernetes.azure.com"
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
COSCHEDULING_GROUP = "scheduling.x-k8s.io/pod-group"
APPLICATION_LABELS = ("app.kubernetes.io/name", "app.kubernetes.io/instance")
GANG_LABELS = (
    "leaderworkerset.sigs.k8s.io/group-key",
    "jobset.sigs.k8s.io/jobset-name",
    "kueue.x-k8s.io/pod-group-name",
    COSCHEDULING_GROUP,
)
VOLCANO_GROUP = "scheduling.k8s.io/group-name"
VOLCANO_MIN_MEMBER = "scheduling.volcano.sh/group-min-member"
JOB_INDEX_FAILURES = "batch.kubernetes.io/job-index-failure-count"
POD_DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

# Kubernetes taint keys.
UNSCHEDULABLE = "node.kubernetes.io/unschedulable"
NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
NETWORK_UNAVAILABLE = "node.kubernetes.io/network-unavailable"
UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"

# The taint key with which a node joins on Karpenter v1.
UNREGISTERED = "karpenter.sh/unregistered"

EPHEMERAL_TAINTS: tuple[tuple[str, str], ...] = (
    (NOT_READY, "NoSchedule"),
    (UNREACHABLE, "NoSchedule"),
    (UNINITIALIZED, "NoSchedule"),
)
"""The (key, effect) of taints that Kubernetes removes by itself, whatever their value.

The scheduling simulation ignores them unless the node has been unready for too long.
"""
STARTING_NODE_TAINTS: tuple[tuple[str, str], ...] = (
    *EPHEMERAL_TAINTS,
    (NOT_READY, "NoExecute"),
    (UNREACHABLE, "NoExecute"),
    (NETWORK_UNAVAILABLE, "NoSchedule"),
    (UNREGISTERED, "NoExecute"),
)
"""The taints that are expected on a starting node. It is initialized only once they are gone."""

# Kubernetes priority classes that a drain evicts last.
SYSTEM_CLUSTER_CRITICAL = "system-cluster-critical"
SYSTEM_NODE_CRITICAL = "system-node-critical"

# Karpenter labels.
PROVISIONER_NAME = "karpenter.sh/provisioner-name"
NODE_POOL = "karpenter.sh/nodepool"
REGISTERED = "karpenter.sh/registered"
INITIALIZED = "karpenter.sh/initialized"
DO_NOT_SYNC_TAINTS = "karpenter.sh/do-not-sync-taints"
CAPACITY_TYPE = "karpenter.sh/capacity-type"
SPOT = "spot"
ON_DEMAND = "on-demand"
RESERVED = "reserved"

# Storage and Karpenter annotations.
CONTROLLER_MANAGED_ATTACH = "volumes.kubernetes.io/controller-managed-attach-detach"
"""On a Node: kube-controller-manager attaches and detaches its volumes."""
SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""On a PVC: the node that its volume is being provisioned for."""
BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
"""On a PVC: the PV controller has completed the binding."""
DEFAULT_STORAGE_CLASS = "storageclass.kubernetes.io/is-default-class"
DO_NOT_EVICT = "karpenter.sh/do-not-evict"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
DO_NOT_REPAIR = "karpenter.sh/do-not-repair"
DISRUPTION_COST = "karpenter.sh/disruption-cost"
LINKED = "karpenter.sh/linked"
PROVISIONER_HASH = "karpenter.sh/provisioner-hash"
"""The hash of a Provisioner's static fields, whose change causes drift.

A Provisioner carries its current hash, and a Machine the hash from when it was created.
"""
NODE_TEMPLATE_HASH = "karpenter.k8s.aws/nodetemplate-hash"
"""Like ``PROVISIONER_HASH``, for the static fields of an AWSNodeTemplate."""
VOLUNTARY_DISRUPTION = "karpenter.sh/voluntary-disruption"
"""On a Node: mirrors its claim's conditions. unmoor writes only "expired" or "drifted"."""
DISRUPTION_EXPIRED, DISRUPTION_DRIFTED = "expired", "drifted"
KARPENTER_DISRUPTED = "karpenter.sh/disrupted"
"""The taint on the nodes that Karpenter removes. It takes the taint off all other nodes."""
KARPENTER_REBOOTING = "karpenter.sh/rebooting"
"""The only taint on a node that Karpenter drains for a reboot."""
KARPENTER_REBOOT_GRACE_PERIOD = "karpenter.sh/reboot-termination-grace-period"
"""On a NodeClaim: how long the drain before a reboot may take. Without it, there is no limit."""
KARPENTER_TERMINATION_TIME = "karpenter.sh/nodeclaim-termination-timestamp"
"""The time by which Karpenter ends the drain of a deleted NodeClaim."""
ZONAL_SHIFT = "eks-arc-zonal-shift/impaired-zone"
"""The taint on the nodes of a zone from which traffic is shifted away."""
KARPENTER_POOL_HASH = "karpenter.sh/nodepool-hash"
KARPENTER_POOL_HASHES = (KARPENTER_POOL_HASH, f"{KARPENTER_POOL_HASH}-version")
"""The annotations that Karpenter compares between a NodePool and its NodeClaims."""
PRICE_OVERLAY_APPLIED = "karpenter.sh/price-overlay-applied"
"""Makes the AWS provider rank a NodeClaim's instance types by their NodeOverlay prices."""
KARPENTER_MANAGED_BY = "karpenter.sh/managed-by"
EMPTINESS_TIMESTAMP = "karpenter.sh/emptiness-timestamp"

TERMINATION_FINALIZER = "karpenter.sh/termination"
"""The finalizer of Nodes and NodeClaims.

Karpenter uses it too, so never act on the node of a NodeClaim that unmoor does not manage.
"""
NODE_CLASS_FINALIZER = "karpenter.k8s.aws/termination"
"""Keeps an EC2NodeClass while a NodeClaim names it."""

VPA_UPDATES = "vpaUpdates"
"""On a pod whose requests a VerticalPodAutoscaler has set at admission."""
TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
"""On a DaemonSet: the number of versions that its template has had."""
POD_TEMPLATE_GENERATION = "pod-template-generation"
"""A label of a DaemonSet's pod: the version of the template that it was created from."""

# cluster-autoscaler annotations.
SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
DAEMON_SET_POD = "cluster-autoscaler.kubernetes.io/daemonset-pod"
SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"

# Annotations in which release 0.1.0 kept the fields that v1alpha5 lacks. They are only read, by
# ``karpenter/v1alpha5.py``.
CONVERTED_FROM = "converted.unmoor.dev/from"
NODE_LABELS = "converted.unmoor.dev/node-labels"
CONSOLIDATE_AFTER = "converted.unmoor.dev/consolidate-after"
LAST_POD_EVENT = "converted.unmoor.dev/last-pod-event"
EXPIRE_AFTER = "converted.unmoor.dev/expire-after"
MIN_VALUES = "converted.unmoor.dev/min-values"
MAX_NODES = "converted.unmoor.dev/max-nodes"

NODE_CLASS = "converted.unmoor.dev/node-class"
"""On a NodePool: ``ImportedNodeClass`` as JSON."""
MIN_NODES = "converted.unmoor.dev/min-nodes"
"""On the nodes in a dump, or given with ``--set``: the minimum size of the node group."""

# unmoor's own names.
MANAGED_BY = "unmoor.dev/managed-by"
"""On a NodeClaim: the name of the cluster whose unmoor manages it. Absent: unmanaged."""
NODE_POOL_HASH = "unmoor.dev/nodepool-hash"
NODE_CLASS_HASH = "unmoor.dev/nodeclass-hash"
"""On v1, these replace ``PROVISIONER_HASH`` and ``NODE_TEMPLATE_HASH``.

Karpenter would take unmoor's value under one of its own keys for drift.
"""
KARPENTER_CLASS_HASH = "karpenter.k8s.aws/ec2nodeclass-hash"
"""Karpenter's own hash, which unmoor only compares. It has a key with the suffix "-version"."""
INHERITED_DRIFT = "unmoor.dev/inherited-drift"
"""On a NodeClaim that had drifted before unmoor took it over: the reason. It stays drifted."""
LAUNCH_ATTEMPT = "unmoor.dev/launch-attempt"
"""On a NodeClaim: the number of the launch attempt, written before the cloud is called."""
STATIC_FIELDS = "unmoor.dev/made-from"
"""On a NodeClaim: the field values that its drift hashes were computed from, as JSON."""
DEVICES = "unmoor.dev/devices"
"""On a NodePool: the DRA devices that its nodes have published and its pods have used, as JSON."""
REQUESTED_DRA_DRIVERS = "karpenter.sh/requested-dra-drivers"
"""On a NodeClaim: the DRA drivers whose devices its pods need, separated by commas."""
CREATED_FOR = "unmoor.dev/made-for"
"""On a NodeClaim: the pods that it was created for, as comma-separated "namespace/name"."""
REPLACEMENT_FOR = "unmoor.dev/replacement-for"
"""On a NodeClaim: the name of the Disruption that created it, until that finishes."""
REPLACEMENT = "unmoor.dev/replacement"
"""On a NodeClaim: "true" if it was launched as a replacement. It is never removed."""
REPLACED_TYPES = "unmoor.dev/replaced-types"
"""On a consolidation replacement: the comma-separated instance types that it replaced."""
PRICE = "unmoor.dev/price-usd-per-hour"
"""On a NodeClaim: its hourly price at launch, or "unknown"."""
PRICE_BOOK = "unmoor.dev/price-book"
"""On a NodeClaim: the name of the price book that its price came from."""
DISRUPTION = "unmoor.dev/disruption"
"""On a Node: the name of the Disruption that acts on it, set in the same patch as the cordon."""
CORDONED = "unmoor.dev/cordoned"
"""On a Node that unmoor cordoned: which part of unmoor set the cordon.

The value is a Disruption's name, "termination", "apply", "shutdown" or "switchover".
"""
SHUTDOWN_CLAIM = "shutdown"
"""The value of ``unmoor.dev/cordoned`` when the shutdown agent set the cordon and will remove
it.
"""
SWITCHOVER_CLAIM = "switchover"
"""The value of ``unmoor.dev/cordoned`` when a command has added a cordon to its taint."""
SWITCHOVER_SINCE = "unmoor.dev/switchover-since"
"""On a Node: when its command requested the switchover of a leader on it."""
DISRUPTED = "unmoor.dev/disrupted"
"""The NoSchedule taint that takes the place of a command's cordon beside Karpenter."""
MAKING_ROOM = "unmoor.dev/making-room"
"""The NoSchedule taint on a partly drained node while pods leave. Its value names the command."""
HAS_PARTIAL_DRAINS = "unmoor.dev/has-partial-drains"
"""On a Disruption with ``spec.partialDrains``."""
TO_BE_DELETED = "ToBeDeletedByClusterAutoscaler"
"""cluster-autoscaler's taint on a node that it drains.

Load balancer controllers, CSI drivers and database operators act on it, while they do not know
unmoor's own taint.
"""
DRAIN_SIGNAL_VALUE = "unmoor"
"""The value of that taint and of the load balancer label when unmoor sets them beside Karpenter.

It tells them from those of a user or of another controller, which are never removed.
"""
SHUTTING_DOWN = "unmoor.dev/shutting-down"
"""The taint that the shutdown agent sets on its Node during a shutdown."""
SHUTDOWN_CONFIG = "unmoor.dev/shutdown-config"
"""On a Node: its shutdown agent's grace periods by priority and logind's delay limit, as JSON."""
MOVED = "unmoor.dev/moved"
"""On a Node that ``unmoor apply`` drains: the owners whose pods must become ready again, as
JSON.
"""
REPLANS = "unmoor.dev/replans"
"""On a Disruption: how often its spec has been replaced by a new plan."""
PLAN = "unmoor.dev/plan"
"""On a Disruption that ``unmoor apply`` has created: the digest of its plan."""
SOFT_TAINT = "unmoor.dev/going-soon"
"""The PreferNoSchedule taint that keeps new pods off the nodes likely to be disrupted next."""
LESS_PREFERRED = "unmoor.dev/less-preferred"
"""The PreferNoSchedule taint on every node that is not among the best for a new pod."""
SOFT_TAINTS = "unmoor.dev/soft-taints"
"""On a NodePool: "true" ranks its nodes, "auto" taints only leaving ones, and "false" none."""
WAITING = "unmoor.dev/waiting-for-pods"
"""The NoSchedule taint on a drifted or expired node that goes when its work has finished."""
ZONE_OUTAGES = "unmoor.dev/zone-outages"
"""On a few surviving nodes: when each zone failed, as ``ZONE=TIME,...``."""
WAITING_FOR = "unmoor.dev/waiting-for"
"""On a node: the record of its waits, as JSON. ``drain.clients.waits`` has the format."""
WAITING_SINCE = "unmoor.dev/waiting-since"
"""On a node, up to release 0.9.0: when the deadline of its wait was announced (RFC 3339)."""
WORKLOAD_PROTECTION = "unmoor.dev/workload-protection"
"""On a workload or its pods: "false" gives up the protections that Karpenter does not have."""
DESIRED_REPLICAS = (
    "deployment.kubernetes.io/desired-replicas",
    "rollout.argoproj.io/desired-replicas",
)
"""On a ReplicaSet: the replica count of its Deployment or Argo Rollout."""
RESTART_COST = "unmoor.dev/restart-cost"
"""On a pod: the USD that one eviction costs. Consolidation must save more than that."""
OUT_OF_SERVICE_RECORD = "unmoor.dev/out-of-service"
"""On a Node with the out-of-service taint: who set it, when and on what evidence, as JSON."""
BUDGETS = "unmoor.dev/budgets"
"""On a Provisioner: its disruption budgets, as a JSON list."""
MAINTENANCE_WINDOWS = "unmoor.dev/windows"
"""On a NodePool, a Namespace or a Pod: its maintenance windows, as a JSON list."""
PACE = "unmoor.dev/pace"
"""On a NodePool: the least time between two drains, as a duration or a JSON list."""
ROLLOUT_AFTER = "unmoor.dev/rollout-after"
"""On a NodePool: the pools whose rollouts must end before its own goes on, separated by commas."""
RESUME_DESPITE = "unmoor.dev/resume-despite"
"""On a NodePool: the Disruptions that have halted other pools, but do not hold this one."""
ROLLOUT_DEADLINE = "unmoor.dev/rollout-deadline"
"""On a NodePool: when its drifted nodes must be gone, as a time or a duration from their drift."""
ENFORCED_DEADLINE = "unmoor.dev/enforced-deadline"
"""On a node: the rollout deadline to which the protections of its pods have given way."""
ROLLOUT_TOPOLOGY_KEY = "unmoor.dev/rollout-topology-key"
"""On a NodePool: the node label whose values are drained one at a time."""
REPAIR = "unmoor.dev/repair"
"""On a NodePool: the node conditions for which its nodes are replaced, as a JSON list."""
REPLACE = "unmoor.dev/replace"
"""On a node: "true" asks the controller to replace it."""
STATUS_CHECK_FAILED = "unmoor.dev/status-check-failed"
"""On a node: since when its instance has been failing a status check, in RFC 3339."""
STUCK_INSTANCES = "unmoor.dev/stuck-instances"
"""On a pool: since when its stuck instances without a NodeClaim have been terminating, as JSON."""
ALERT_STATUS = "unmoor.dev/alert-status"
"""On the settings ConfigMap: the controller's last result of ``unmoor.alertQuery``, as JSON."""
SPOT_PRICES = "unmoor.dev/spot-prices"
"""On the controller's Lease: whether its spot prices are real or estimated, and why."""
PRICE_SOURCE = "unmoor.dev/price-source"
"""On the controller's Lease: where its prices come from."""
MODE = "unmoor.dev/controller-mode"
"""On the controller's Lease: the value of its ``--mode``."""
SELF_REPORT = "unmoor.dev/self-report"
"""On the controller's Lease: a ``SelfReport`` as JSON."""
MOVE = "unmoor.dev/move"
"""On the event of a moved pod: its ``MoveRecord`` as JSON."""
PAUSED = "unmoor.dev/paused"
"""On a NodePool or Node: pauses disruption. The value may say who, why and until when."""
RESUME_ROLLOUT = "unmoor.dev/resume-rollout"
"""On a pool: the name of a Disruption. It and older ones no longer halt the pool's rollout."""
ADOPTED = "unmoor.dev/adopted"
"""On a NodePool: ``unmoor adopt`` has added a budget of zero, which unmoor itself ignores."""
KUBELET_COMPATIBILITY = "compatibility.karpenter.sh/v1beta1-kubelet-conversion"
"""On a NodePool of Karpenter 1.0: its v1beta1 kubelet settings, which each claim must carry too."""
OBSERVE = "unmoor.dev/observe"
"""On a NodePool: commands for its nodes are recorded but not executed."""
OBSERVED = "unmoor.dev/observed"
"""The label of a Disruption that was recorded but not executed."""
OBSERVER = "unmoor.dev/observer"
"""The label of a Disruption that a process with ``--observe`` recorded."""
OBSERVER_LEASE = "unmoor-observe"
"""The name of the Lease that such a process holds."""
CONTROLLER_LEASE = "unmoor"
"""The name of the Lease of the controller that acts."""
WEBHOOK_LEASE = "unmoor-webhook"
"""The name of the Lease of ``--mode webhook``, which runs no commands."""
RESCUE_LEASE = "unmoor-rescue"
OWN_LEASES = (CONTROLLER_LEASE, WEBHOOK_LEASE, RESCUE_LEASE, OBSERVER_LEASE)
"""The Leases of all modes. A process that acts comes before one that observes."""
WEBHOOK = "unmoor.dev/webhook"
"""As an annotation of a node or a label of a namespace: "false" admits every eviction."""
WEBHOOK_ADDRESS = "unmoor.dev/webhook-address"
"""On the controller's Lease: the host and port to which other replicas pass on reviews."""
WEBHOOK_COUNTS = "unmoor.dev/webhook-counts"
"""On the controller's Lease: the evictions that the webhook has admitted lately, as JSON."""
WEBHOOK_STATUS = "unmoor.dev/webhook-status"
"""On the controller's Lease: one of the next two values, or else why the self-check fails."""
WEBHOOK_REACHABLE, WEBHOOK_UNCHECKED = "reachable", "unchecked"
WEBHOOK_NAME = "evictions.unmoor.dev"
"""The name of the webhook within its ValidatingWebhookConfiguration."""
WEBHOOK_CHECK_POD = "unmoor-webhook-check"
WEBHOOK_CHECK_REPLY = "the eviction webhook of unmoor is reachable"
"""The leader refuses a dry run for a pod of that name with this message."""
MAINTENANCE = "unmoor.dev/maintenance"
"""On a node: its progress in a run of ``unmoor drain --exec``, as JSON."""
HELD_SINCE = "unmoor.dev/held-since"
"""On a node, in release 0.9.0: when the webhook first refused an eviction (RFC 3339)."""
HELD_WORKLOADS = "unmoor.dev/held-workloads"
"""On such a node: the owners of its pods, as they were before the drain, as JSON."""
SURGED_BY_WEBHOOK = "webhook"
"""The value of ``unmoor.dev/surging`` on a pod that was released after a refused eviction."""
DEFAULT_SCHEDULER = "default-scheduler"
"""The ``schedulerName`` that the API server gives a pod without one."""
DRAINING = "unmoor.dev/draining"
"""On a node: the command that has begun to drain it while it is still in its load balancers."""
DELETED_BY = "unmoor.dev/deleted-by"
"""On a node: the command that deletes it although pods remain whose floors must hold."""
RECLAIM_AT = "unmoor.dev/reclaim-at"
"""On a NodeClaim, after a spot warning: when the cloud reclaims its instance (RFC 3339)."""
INTERRUPTED = "unmoor.dev/interrupted"
"""On a NodeClaim: the kind of interruption that arrived while a command was draining its node."""
SURGE_BY_DEFAULT = "unmoor.dev/surge-by-default"
"""On a NodePool: a Deployment whose floor is all its replicas surges from the pool's nodes."""
SURGE_SINGLE_REPLICAS = "unmoor.dev/surge-single-replicas"
"""On a NodePool: single replicas surge from its nodes without an annotation of their own."""
SURGE_PASSES_PDBS = "unmoor.dev/surge-passes-pdbs"
"""On a NodePool: those surges also pass a PDB's ``minAvailable`` of 1, or of less than 100 %."""
SURGE = "unmoor.dev/surge"
"""On a pod template, Deployment or Namespace: "true" starts a pod's replacement before its
eviction, "best-effort" also evicts the pod if that fails, and "false" opts out.
"""
SURGING = "unmoor.dev/surging"
"""The label of a pod that was released from its ReplicaSet, by a "command" or by a "drain"."""
SURGED_BY_COMMAND = "command"
"""The value of ``unmoor.dev/surging`` when the command that drains the pod's node released it."""
SURGE_HASH = "unmoor.dev/surge-hash"
"""On a released pod: the value of the ``pod-template-hash`` label that was removed."""
SURGE_SINCE = "unmoor.dev/surge-since"
"""On a released pod: when it was released, or when its ``pod-template-hash`` was restored."""
SURGE_REPLICAS = "unmoor.dev/surge-replicas"
"""On a released pod: how many replicas of its Deployment were ready before its release."""
SURGE_KEPT_OUT = "unmoor.dev/surge-kept-out"
"""On a restored pod: it has kept its successor out, so its Deployment cannot surge."""
SURGE_FOR_AUTOSCALER = "unmoor.dev/surge-for-autoscaler"
"""On a released pod: cluster-autoscaler asked for its eviction, so the surge outlasts its taint."""
SURGE_DELETION_COST = "unmoor.dev/surge-deletion-cost"
"""On a pod whose deletion cost an undo has lowered: the earlier value, or "" if it had none."""
SURGE_TARGET = "unmoor.dev/surge-target"
"""On a successor that skews a spread: the domain that lacks a pod, as ``key=value,uid=POD_UID``."""
SURGE_SAFE_TO_EVICT = "unmoor.dev/surge-safe-to-evict"
"""On a released pod: its ``safe-to-evict`` annotation is from unmoor, and goes with the marks."""
POD_TEMPLATE_HASH = "pod-template-hash"
"""The label by which a Deployment's ReplicaSet selects its pods."""
DRAIN_DEADLINE = "unmoor.dev/drain-deadline"
"""On a Node: when its drain is forced, as a time (RFC 3339) or a duration after its deletion."""

TRUE = "true"
"""The value that enables an annotation or label. Only unmoor's own accept other letter cases."""
LIFECYCLE_LABELS: Mapping[str, str] = {REGISTERED: TRUE, INITIALIZED: TRUE}
"""The labels that every managed node gets while it starts."""
FALSE = "false"
"""The only non-empty value that turns off an unmoor annotation that blocks disruption.

Any other value still blocks it, so that a typo is harmless.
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
INSTANCE_GPU_MANUFACTURER = "karpenter.k8s.aws/instance-gpu-manufacturer"
RESERVATION_ID = "karpenter.k8s.aws/capacity-reservation-id"
RESERVATION_TYPE = "karpenter.k8s.aws/capacity-reservation-type"
CAPACITY_BLOCK = "capacity-block"
INSTANCE_TENANCY = "karpenter.k8s.aws/instance-tenancy"
"""Unlike the other instance labels, it is chosen at launch and does not follow from the type."""
DEFAULT_TENANCY, DEDICATED_TENANCY = TENANCIES = ("default", "dedicated")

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
GPU_PRESENT = "nvidia.com/gpu.present"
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
EKS_CLUSTER_TAG = "eks:eks-cluster-name"
NODE_CLAIM_TAG = "karpenter.sh/nodeclaim"
V1_RESTRICTED_TAGS: frozenset[str] = frozenset(
    (NODE_POOL, EC2_NODE_CLASS, NODE_CLAIM_TAG, EKS_CLUSTER_TAG)
)
"""Like ``RESTRICTED_TAGS``, for an EC2NodeClass."""

MAX_NAME_CHARS = 63
MAX_PREFIX_CHARS = 253

_TYPE_LABEL = re.compile(
    r"(karpenter\.k8s\.[a-z]+|(karpenter|kubernetes)\.azure\.com|eks\.amazonaws\.com)"
    r"/(instance|sku)-[-a-z]+"
)
_CLOUD_LABEL_PREFIXES = (
    "karpenter.",
    AUTO_MODE_LABEL_PREFIX,
    f"{AUTO_MODE_GROUP}/capacity-reservation-",
    f"{AKS_GROUP}/",
    "cloud.google.com/",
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


def is_cpu_count_label(key: str) -> bool:
    """Return whether this is Azure's label for the CPUs, which the capacity of any type shows."""
    return key.endswith("/sku-cpu")


def is_set_by_cloud(key: str) -> bool:
    """Return whether Karpenter, its provider or the kubelet chooses the value of a node's label."""
    return key.startswith(_CLOUD_LABEL_PREFIXES) or key in PROVIDER_LABELS or key == HOSTNAME


def get_pool_name(labels: Mapping[str, str]) -> str:
    """Return the pool of a node, claim or instance from either version's label, or ""."""
    return labels.get(PROVISIONER_NAME) or labels.get(NODE_POOL, "")


def get_capacity_type(labels: Mapping[str, str]) -> str:
    if CAPACITY_TYPE in labels:
        return labels[CAPACITY_TYPE]
    return ON_DEMAND if labels.items().isdisjoint(SPOT_LABELS.items()) else SPOT


def is_reserved(labels: Mapping[str, str]) -> bool:
    """Return whether a node runs in a capacity reservation, which is billed even if unused."""
    return labels.get(CAPACITY_TYPE) == RESERVED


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


def check_namespace(name: str) -> str:
    """Return why ``name`` cannot be that of a namespace, "" if it can.

    The pseudonyms of an anonymized dump may be longer than the API server allows.
    """
    if len(name) <= MAX_PREFIX_CHARS and "." not in name and _PREFIX.fullmatch(name):
        return ""
    return (
        "use at most 63 lower-case letters, digits or '-', and begin and end with a letter or digit"
    )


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
"""``closest_match`` skips longer input. The limit is far above the length of any valid name."""


def closest_match(name: str, choices: Iterable[str]) -> str:
    """Return the choice that ``name`` is probably a typo of, "" if none is close.

    Close means that one contains the other, or that fewer than a fifth of the characters differ.
    Ties are broken by name. Very long input is not compared, because this runs each time the
    cluster is evaluated.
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
