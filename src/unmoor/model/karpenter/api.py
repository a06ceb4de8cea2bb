"""The versions of Karpenter's API, and the names that differ between them."""

from enum import StrEnum
from typing import NamedTuple

from unmoor.model import names


class KarpenterApi(StrEnum):
    """The version in which a cluster serves its pools and claims. v1beta1 is read as v1."""

    V1ALPHA5 = "v1alpha5"
    V1 = "v1"

    @property
    def terms(self) -> PoolTerms:
        return (Origin.NODE_POOL if self is KarpenterApi.V1 else Origin.PROVISIONER).terms

    def condition_type(self, name: str) -> str:
        """Translate a claim's condition type between v1 and this version, in either direction."""
        return name if self is KarpenterApi.V1 else _SWAPPED_CONDITIONS.get(name, name)


_PREFIXED_CONDITIONS = {
    name: f"Machine{name}"
    for name in ("Launched", "Registered", "Initialized", "Drifted", "Empty", "Expired")
}
# A Machine may hold another program's "Drifted" beside "MachineDrifted". Swapping keeps them apart.
_SWAPPED_CONDITIONS = _PREFIXED_CONDITIONS | {old: new for new, old in _PREFIXED_CONDITIONS.items()}


class Origin(StrEnum):
    """What the user defined a pool as. It selects the wording, and the rules that differ.

    It follows from the API version, except in a plan or replay of another autoscaler's cluster.
    """

    PROVISIONER = "Provisioner"
    NODE_POOL = "NodePool"
    NODE_GROUP = "NodeGroup"

    @property
    def terms(self) -> PoolTerms:
        return _TERMS[self]

    @property
    def defaults(self) -> PoolDefaults:
        return _DEFAULTS[self]


class PoolDefaults(NamedTuple):
    """How a kind of pool is disrupted, unless a setting says otherwise."""

    allows_concurrency: bool
    """Several commands may disrupt its nodes at once."""
    shares_workloads: bool
    """Commands that run at once may move pods of the same workload."""
    has_canary: bool
    """A drift rollout starts with a canary."""
    has_thresholds: bool
    """The cooldowns and the minimum savings ratio apply to its nodes."""
    weighs_evictions: bool
    """Consolidation weighs a saving against the evictions that it takes."""
    allows_repack: bool
    """A command may replace its nodes by more than one node."""
    waits_for_jobs: bool
    """Running Jobs and gangs keep their nodes."""
    always_detects_drift: bool
    """Drift also covers the nodes that another controller launched."""
    removes_without_room: bool
    """An expired or unhealthy node goes at the end of its wait, even if a pod fits nowhere."""
    requires_node_labels: bool
    """A node is disrupted only if it has the labels for its zone and capacity type."""
    removes_empty_before_drift: bool
    """Empty nodes that a drift rollout cannot use go before its next drain."""


_DEFAULTS = {
    Origin.NODE_POOL: PoolDefaults(
        allows_concurrency=True,
        shares_workloads=True,
        has_canary=True,
        has_thresholds=False,
        weighs_evictions=True,
        allows_repack=True,
        waits_for_jobs=True,
        always_detects_drift=True,
        removes_without_room=True,
        requires_node_labels=False,
        removes_empty_before_drift=True,
    ),
    Origin.PROVISIONER: PoolDefaults(
        allows_concurrency=False,
        shares_workloads=False,
        has_canary=False,
        has_thresholds=True,
        weighs_evictions=False,
        allows_repack=False,
        waits_for_jobs=False,
        always_detects_drift=False,
        removes_without_room=False,
        requires_node_labels=True,
        removes_empty_before_drift=False,
    ),
    Origin.NODE_GROUP: PoolDefaults(
        allows_concurrency=False,
        shares_workloads=False,
        has_canary=False,
        has_thresholds=False,
        weighs_evictions=True,
        allows_repack=False,
        waits_for_jobs=False,
        always_detects_drift=False,
        removes_without_room=False,
        requires_node_labels=False,
        removes_empty_before_drift=False,
    ),
}


class PoolTerms(NamedTuple):
    """The names of a pool's kind, labels, annotations and fields. The defaults are v1alpha5's.

    A ``noun`` is a kind as written within a sentence. ``pool_hash`` and ``class_hash`` are the
    annotations that hold unmoor's drift hashes. Each ``no_*`` phrase explains why a disruption
    method is off for the pool.
    """

    kind: str = "Provisioner"
    noun: str = "provisioner"
    claim_kind: str = "Machine"
    claim_noun: str = "machine"
    class_noun: str = "node template"
    name_label: str = names.PROVISIONER_NAME
    pool_hash: str = names.PROVISIONER_HASH
    class_hash: str = names.NODE_TEMPLATE_HASH
    template: str = "spec"
    labels: str = "spec.labels"
    kubelet: str = "spec.kubeletConfiguration"
    class_ref: str = "spec.providerRef"
    expiry: str = "ttlSecondsUntilExpired"
    empty_ttl: str = "ttlSecondsAfterEmpty"
    limits: str = "spec.limits.resources"
    requirements: str = "spec.requirements"
    budgets: str = f"metadata.annotations[{names.BUDGETS}]"
    no_expiration: str = "does not set ttlSecondsUntilExpired"
    no_emptiness: str = "does not set ttlSecondsAfterEmpty"
    no_consolidation: str = "does not set consolidation.enabled"

    def format_ref(self, name: str) -> str:
        return f"{self.kind.lower()}/{name}"


DEFAULT_TERMS = PoolTerms()
_TERMS = {
    Origin.PROVISIONER: DEFAULT_TERMS,
    Origin.NODE_GROUP: PoolTerms("NodeGroup", "NodeGroup"),
    Origin.NODE_POOL: PoolTerms(
        kind="NodePool",
        noun="NodePool",
        claim_kind="NodeClaim",
        claim_noun="NodeClaim",
        class_noun="node class",
        name_label=names.NODE_POOL,
        pool_hash=names.NODE_POOL_HASH,
        class_hash=names.NODE_CLASS_HASH,
        template="spec.template.spec",
        labels="spec.template.metadata.labels",
        kubelet="spec.template.spec.kubelet",
        class_ref="spec.template.spec.nodeClassRef",
        expiry="expireAfter",
        empty_ttl="consolidateAfter",
        limits="spec.limits",
        requirements="spec.template.spec.requirements",
        budgets="spec.disruption.budgets",
        no_expiration="has no expireAfter other than Never",
        no_emptiness=(
            "does not set consolidationPolicy WhenEmpty with a consolidateAfter other than Never"
        ),
        no_consolidation=(
            "does not set consolidationPolicy WhenEmptyOrUnderutilized with a consolidateAfter "
            "other than Never"
        ),
    ),
}
