"""The profile of a generated cluster: size, seed and the frequency of each feature.

A feature's share is the fraction of workloads that have it, or of nodes for ``NODE_FEATURES``.
Counts round up, so every feature with a nonzero share occurs. Each feature has its own random
generator, so changing one share does not affect the draws for another.
"""

from enum import StrEnum
from math import ceil
from random import Random

import msgspec


class ClusterFeature(StrEnum):
    """A constraint or property of a workload or node. ``*-preference`` ones are soft."""

    # Node constraints.
    NODE_SELECTOR = "node-selector"
    NODE_AFFINITY = "node-affinity"
    NODE_PREFERENCE = "node-preference"
    PINNED = "pinned"
    TOLERATION = "toleration"
    HOST_PORT = "host-port"
    # Inter-pod constraints.
    ZONE_SPREAD = "zone-spread"
    ZONE_SPREAD_PREFERENCE = "zone-spread-preference"
    HOST_SPREAD = "host-spread"
    SPREAD_MIN_DOMAINS = "spread-min-domains"
    SPREAD_LABEL_KEYS = "spread-label-keys"
    SPREAD_POLICIES = "spread-policies"
    AFFINITY = "affinity"
    AFFINITY_OTHER = "affinity-other"
    AFFINITY_PREFERENCE = "affinity-preference"
    ANTI_AFFINITY = "anti-affinity"
    ANTI_AFFINITY_ZONE = "anti-affinity-zone"
    ANTI_AFFINITY_OTHER = "anti-affinity-other"
    ANTI_AFFINITY_PREFERENCE = "anti-affinity-preference"
    TERM_NAMESPACES = "term-namespaces"
    TERM_NAMESPACE_SELECTOR = "term-namespace-selector"
    TERM_LABEL_KEYS = "term-label-keys"
    TERM_MISMATCH_KEYS = "term-mismatch-keys"
    # Volumes.
    VOLUME_BOUND = "volume-bound"
    VOLUME_IMMEDIATE = "volume-immediate"
    VOLUME_WAITING = "volume-waiting"
    VOLUME_EPHEMERAL = "volume-ephemeral"
    # Resource requests.
    INIT_CONTAINER = "init-container"
    SIDECAR = "sidecar"
    OVERHEAD = "overhead"
    LIMITS_ONLY = "limits-only"
    EXTENDED_RESOURCE = "extended-resource"
    POD_RESOURCES = "pod-resources"
    # Other pod properties.
    PRIORITY = "priority"
    PDB = "budget"
    DO_NOT_EVICT = "do-not-evict"
    BARE_POD = "naked"
    SCHEDULING_GATE = "gate"
    # Node properties.
    TAINT = "taint"
    STARTUP_TAINT = "startup-taint"
    EPHEMERAL_TAINT = "ephemeral-taint"
    CORDON = "cordon"
    CSI_LIMIT = "csi-limit"
    UNMANAGED = "not-ours"
    NO_NODE_CLAIM = "no-machine"
    IN_FLIGHT = "in-flight"


NODE_FEATURES = frozenset(
    (
        ClusterFeature.TAINT,
        ClusterFeature.STARTUP_TAINT,
        ClusterFeature.EPHEMERAL_TAINT,
        ClusterFeature.CORDON,
        ClusterFeature.CSI_LIMIT,
        ClusterFeature.UNMANAGED,
        ClusterFeature.NO_NODE_CLAIM,
        ClusterFeature.IN_FLIGHT,
    )
)
"""Features whose share is a fraction of the nodes. In-flight Machines are added on top of the node
count.
"""
PREREQUISITES = {
    ClusterFeature.TOLERATION: ClusterFeature.TAINT,
    ClusterFeature.CSI_LIMIT: ClusterFeature.VOLUME_BOUND,
}
"""Features that have no effect without another one."""

_COLOCATING = (
    ClusterFeature.AFFINITY,
    ClusterFeature.AFFINITY_OTHER,
    ClusterFeature.TERM_NAMESPACES,
    ClusterFeature.TERM_NAMESPACE_SELECTOR,
    ClusterFeature.TERM_LABEL_KEYS,
)
_SEPARATING = (
    ClusterFeature.ZONE_SPREAD,
    ClusterFeature.HOST_SPREAD,
    ClusterFeature.SPREAD_MIN_DOMAINS,
    ClusterFeature.SPREAD_LABEL_KEYS,
    ClusterFeature.SPREAD_POLICIES,
    ClusterFeature.ANTI_AFFINITY,
    ClusterFeature.ANTI_AFFINITY_ZONE,
    ClusterFeature.ANTI_AFFINITY_OTHER,
    ClusterFeature.TERM_MISMATCH_KEYS,
)
_NODE_SELECTING = (
    ClusterFeature.NODE_SELECTOR,
    ClusterFeature.NODE_AFFINITY,
    ClusterFeature.PINNED,
)
_VOLUMES = (
    ClusterFeature.VOLUME_BOUND,
    ClusterFeature.VOLUME_IMMEDIATE,
    ClusterFeature.VOLUME_WAITING,
    ClusterFeature.VOLUME_EPHEMERAL,
)
CONFLICTS: dict[ClusterFeature, tuple[ClusterFeature, ...]] = {
    **dict.fromkeys(
        _COLOCATING, (*_SEPARATING, *_NODE_SELECTING, *_VOLUMES, ClusterFeature.HOST_PORT)
    ),
    **dict.fromkeys(_VOLUMES, _NODE_SELECTING + _COLOCATING),
    **dict.fromkeys(_NODE_SELECTING, _VOLUMES + _COLOCATING),
    **dict.fromkeys(_SEPARATING, _COLOCATING),
    ClusterFeature.HOST_PORT: _COLOCATING,
}
"""Features that one workload can rarely satisfy together."""

REALISTIC: dict[ClusterFeature, float] = {
    ClusterFeature.NODE_SELECTOR: 0.08,
    ClusterFeature.NODE_AFFINITY: 0.06,
    ClusterFeature.NODE_PREFERENCE: 0.04,
    ClusterFeature.TOLERATION: 0.05,
    ClusterFeature.HOST_PORT: 0.01,
    ClusterFeature.ZONE_SPREAD: 0.15,
    ClusterFeature.ZONE_SPREAD_PREFERENCE: 0.08,
    ClusterFeature.HOST_SPREAD: 0.05,
    ClusterFeature.SPREAD_LABEL_KEYS: 0.02,
    ClusterFeature.AFFINITY: 0.01,
    ClusterFeature.AFFINITY_OTHER: 0.01,
    ClusterFeature.AFFINITY_PREFERENCE: 0.02,
    ClusterFeature.ANTI_AFFINITY: 0.10,
    ClusterFeature.ANTI_AFFINITY_OTHER: 0.01,
    ClusterFeature.ANTI_AFFINITY_PREFERENCE: 0.08,
    ClusterFeature.TERM_NAMESPACES: 0.005,
    ClusterFeature.VOLUME_BOUND: 0.06,
    ClusterFeature.VOLUME_EPHEMERAL: 0.01,
    ClusterFeature.INIT_CONTAINER: 0.12,
    ClusterFeature.SIDECAR: 0.08,
    ClusterFeature.OVERHEAD: 0.01,
    ClusterFeature.LIMITS_ONLY: 0.05,
    ClusterFeature.EXTENDED_RESOURCE: 0.01,
    ClusterFeature.POD_RESOURCES: 0.01,
    ClusterFeature.PRIORITY: 0.10,
    ClusterFeature.PDB: 0.40,
    ClusterFeature.DO_NOT_EVICT: 0.03,
    ClusterFeature.BARE_POD: 0.01,
    ClusterFeature.TAINT: 0.05,
    ClusterFeature.STARTUP_TAINT: 0.01,
    ClusterFeature.EPHEMERAL_TAINT: 0.01,
    ClusterFeature.CORDON: 0.01,
    ClusterFeature.UNMANAGED: 0.04,
    ClusterFeature.NO_NODE_CLAIM: 0.04,
    ClusterFeature.IN_FLIGHT: 0.01,
}
"""Estimated shares for a typical cluster."""

HARD_FEATURE_COUNT = 10
"""How many features ``hard_profile`` draws when the caller names none."""
HARD_SHARE = 0.4
DEFAULT_NODE_COUNT = 100


class ClusterProfile(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters from which a cluster is generated.

    If ``nodes`` or ``pods`` is 0, it is derived from the other and ``utilisation``. If both are
    set, requests shrink as needed. DaemonSet pods are not counted.
    """

    seed: int = 0
    nodes: int = 0
    pods: int = 0
    shares: dict[ClusterFeature, float] = msgspec.field(default_factory=REALISTIC.copy)
    utilisation: float = 0.5
    """The larger of the CPU and memory utilisation after the scale-down."""
    allows_conflicts: bool = False
    """Whether a workload may get mutually exclusive constraints."""
    pending: float = 0.0
    """Share of pods left pending. Unplaceable and gated pods are pending too, as is the last pod of
    each workload with unbound volumes.
    """
    cluster: str = "sim"
    """The cluster name in the managed-by annotation."""
    daemon_sets: int = 2
    namespaces: int = 0
    """0 means one per eight workloads."""
    spot: float = 0.3
    """Share of spot nodes."""
    batch: float = 0.01
    """Share of large workloads, sized from a batch cluster trace."""
    replicas: int = 0
    """The maximum replicas per workload; 0 means no cap on the counts drawn from the histogram."""
    largest: float = 1.0
    """The largest pod, as a fraction of the largest instance type."""
    cpus: tuple[int, int] = (4, 16)
    """CPU counts of the smallest and largest instance type."""

    def rng(self, concern: str) -> Random:
        return Random(f"cluster/{self.seed}/{concern}")

    def feature_count(self, feature: ClusterFeature, total: int) -> int:
        """Return how many of ``total`` workloads or nodes get the feature, rounded up."""
        return ceil(round(self.shares.get(feature, 0.0) * total, 6))

    def has(self, *features: ClusterFeature) -> bool:
        """Return whether any of the features occurs."""
        return any(self.shares.get(feature, 0.0) > 0 for feature in features)


def hard_profile(seed: int, *only: ClusterFeature) -> ClusterProfile:
    """Return a small, heavily constrained cluster: 3 to 12 nodes and 5 to 60 pods.

    ``only`` lists the features, to which prerequisites are added; by default ten are drawn.
    """
    rng = Random(f"hard/{seed}")
    nodes, pods = rng.randint(3, 12), rng.randint(5, 60)
    random_features = rng.sample(list(ClusterFeature), HARD_FEATURE_COUNT)
    shares = dict.fromkeys(only or random_features, HARD_SHARE)
    for feature in tuple(shares):
        if feature in PREREQUISITES:
            shares.setdefault(PREREQUISITES[feature], HARD_SHARE)
    return ClusterProfile(
        seed=seed,
        nodes=nodes,
        pods=pods,
        shares=shares,
        allows_conflicts=True,
        pending=0.3,
        daemon_sets=rng.randint(0, 2),
        namespaces=3,
        batch=0.0,
        replicas=5,
        largest=0.4,
        cpus=(2, 8),
    )
