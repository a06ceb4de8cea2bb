"""The NodeClaim type, which tracks an instance from launch to termination.

A claim is created before the cloud is called and removed only after its instance is gone, so every
billed instance has one. It has the fields of ``karpenter.sh/v1``; ``v1alpha5`` converts Machines.
"""

import re
from datetime import datetime
from functools import lru_cache
from math import ceil

from msgspec import field

from unmoor.model import duration, names
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import KarpenterApi, Origin, PoolTerms
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.requirement import NodeSelectorRequirement

CLAIM_LAUNCHED = "Launched"
CLAIM_REGISTERED = "Registered"
CLAIM_INITIALIZED = "Initialized"
READY = "Ready"
"""This condition is True only when all LIFECYCLE_CONDITIONS are."""
AWAITING_RECONCILIATION = "AwaitingReconciliation"
"""The reason of a condition that its controller has not evaluated yet."""
CLAIM_DRIFTED = "Drifted"
CLAIM_EMPTY = "Empty"
"""The emptiness TTL counts from this condition's lastTransitionTime.

That time changes only when the condition's status does.
"""
CLAIM_EXPIRED = "Expired"
CLAIM_CONSOLIDATABLE = "Consolidatable"
CLAIM_INSTANCE_TERMINATING = "InstanceTerminating"

LIFECYCLE_CONDITIONS = (CLAIM_LAUNCHED, CLAIM_REGISTERED, CLAIM_INITIALIZED)
"""In the order in which they become true."""

MAX_REBOOT_S = 3600.0
"""Karpenter ends a reboot well within this time, so an older condition was left behind."""
NEVER = "Never"
"""The value that disables ``expireAfter`` or ``consolidateAfter``."""


@lru_cache(1_024)
def parse_seconds(text: str) -> int | None:
    """Return a duration field in whole seconds, or None for "Never", "" or a malformed value."""
    if re.fullmatch(r"-?[0-9]{1,400}s", text):
        return int(text[:-1])  # Also if out of range, so that validation can report it.
    try:
        return ceil(duration.parse(text))
    except duration.DurationError:
        return None


class NodeClaimRequirement(NodeSelectorRequirement):
    """A requirement. The instance types on offer must have ``min_values`` values of its label."""

    min_values: int | None = None


class NodeClaimResources(Struct):
    """The total requests of the pods that a claim is launched for, as unparsed quantities."""

    requests: dict[str, str | int | float] = field(default_factory=dict)


class NodeClassRef(Struct):
    """A reference to the provider's node class. Before v1, ``api_version`` replaced ``group``."""

    name: str = ""
    api_version: str = ""
    kind: str = ""
    group: str = ""


class NodeClaimSpec(Struct):
    """The spec of a claim or of a pool's template. In v1, ``kubelet`` is in the node class."""

    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[NodeClaimRequirement, ...] = ()
    resources: NodeClaimResources = NodeClaimResources()
    kubelet: KubeletConfiguration | None = None
    node_class_ref: NodeClassRef | None = None
    expire_after: str = ""
    """A claim without a value expires as its pool says."""
    termination_grace_period: str = ""


class NodeClaimStatus(Struct):
    """The observed state of a claim. Quantities are not parsed."""

    node_name: str = ""
    provider_id: str = field(default="", name="providerID")
    image_id: str = field(default="", name="imageID")
    capacity: dict[str, str | int | float] = field(default_factory=dict)
    allocatable: dict[str, str | int | float] = field(default_factory=dict)
    conditions: tuple[Condition, ...] = ()
    last_pod_event_time: datetime | None = None


class NodeClaim(Object):
    """A NodeClaim or a Machine, cluster-scoped. No API has the fields after ``status``."""

    spec: NodeClaimSpec = NodeClaimSpec()
    status: NodeClaimStatus = NodeClaimStatus()
    api: KarpenterApi = KarpenterApi.V1
    origin: Origin = Origin.NODE_POOL
    unknown_fields: tuple[str, ...] = ()
    is_generated: bool = False
    """Whether a report generated this claim in memory, for a node that has none."""

    @property
    def terms(self) -> PoolTerms:
        return self.origin.terms

    @property
    def display_name(self) -> str:
        return f"{self.terms.claim_noun} {self.name}"

    def condition(self, kind: str) -> Condition | None:
        return find_condition(self.status.conditions, kind)

    def has(self, kind: str) -> bool:
        condition = self.condition(kind)
        return condition is not None and condition.is_true

    def since(self, kind: str) -> datetime | None:
        """Return when the condition of this type became True, or None if it is not True."""
        condition = self.condition(kind)
        return condition.last_transition_time if condition and condition.is_true else None

    @property
    def reboot_deadline(self) -> datetime | None:
        """When Karpenter stops draining and reboots the node, if that drain has a limit."""
        text = self.metadata.annotations.get(names.KARPENTER_REBOOT_GRACE_PERIOD, "")
        since, period_s = self.since("Rebooting"), parse_seconds(text)
        if since is None or period_s is None or period_s < 0:
            return None
        return add_seconds(since, period_s)

    def is_rebooting(self, moment: Moment) -> bool:
        """Return whether Karpenter is draining or rebooting the node, to repair it in place."""
        condition = self.condition("Rebooting")
        if condition is None or condition.reason not in {"RebootRequested", "RebootIssued"}:
            return False
        return moment.is_recent(condition.last_transition_time, MAX_REBOOT_S)

    @property
    def is_launched(self) -> bool:
        return self.has(CLAIM_LAUNCHED)

    @property
    def is_registered(self) -> bool:
        return self.has(CLAIM_REGISTERED)

    @property
    def is_initialized(self) -> bool:
        """Its node is ready, with all resources and without startup taints."""
        return self.has(CLAIM_INITIALIZED)

    @property
    def is_gone(self) -> bool:
        """Whether the cloud has accepted the termination of its instance.

        The claim and its Node can exist for minutes after that, but nothing is billed or served any
        more. So they count in no budget, command, rollout, plan or cost. This does not prove that
        the machine is off: rules about fencing, volumes and reserved capacity must not rely on it.
        """
        return self.is_deleting and self.has(CLAIM_INSTANCE_TERMINATING)

    @property
    def is_empty(self) -> bool:
        return self.has(CLAIM_EMPTY)

    @property
    def provider_id(self) -> str:
        """The instance's provider ID. Before the launch it is "", which matches no node."""
        return self.status.provider_id

    @property
    def linked_to(self) -> str:
        return self.metadata.annotations.get(names.LINKED, "")

    @property
    def launch_token(self) -> str:
        """The idempotency token of the current launch attempt, or "" before the first attempt."""
        number = self.metadata.annotations.get(names.LAUNCH_ATTEMPT, "")
        return f"{self.uid}-{number}" if number else ""

    @property
    def provider_ids(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(id_ for id_ in (self.provider_id, self.linked_to) if id_))

    @property
    def node_name(self) -> str:
        return self.status.node_name

    @property
    def node_pool_name(self) -> str:
        return names.get_pool_name(self.metadata.labels)

    @property
    def instance_type(self) -> str:
        return self.metadata.labels.get(names.INSTANCE_TYPE, "")

    @property
    def zone(self) -> str:
        return self.metadata.labels.get(names.ZONE, "")

    @property
    def capacity_type(self) -> str:
        return self.metadata.labels.get(names.CAPACITY_TYPE, "")

    @property
    def replacement_for(self) -> str:
        """The name of the unfinished Disruption that created this claim, or ""."""
        return self.metadata.annotations.get(names.REPLACEMENT_FOR, "")

    @property
    def replacement_since(self) -> float:
        """The creation time in Unix seconds if this claim is a replacement, otherwise 0.

        Sorting breaks ties by this before the name, since a plan cannot predict a replacement's
        name.
        """
        created = self.metadata.creation_timestamp
        is_replacement = names.REPLACEMENT in self.metadata.annotations
        return created.timestamp() if created and is_replacement else 0.0

    @property
    def replaced_types(self) -> tuple[str, ...]:
        entries = self.metadata.annotations.get(names.REPLACED_TYPES, "").split(",")
        return tuple(name for name in map(str.strip, entries) if name)

    @property
    def reclaim_at(self) -> datetime | None:
        """When the cloud reclaims its instance, or None without a readable spot warning."""
        text = self.metadata.annotations.get(names.RECLAIM_AT)
        try:
            time = datetime.fromisoformat(text) if text else None
        except ValueError:
            return None
        return time if time is not None and time.tzinfo is not None else None

    @property
    def managed_by(self) -> str:
        """The cluster whose unmoor manages it, or "" for an unmanaged claim."""
        return self.metadata.annotations.get(names.MANAGED_BY, "")
