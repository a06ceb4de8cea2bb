"""The Machine type, which tracks an instance from launch to termination.

A Machine is created before the cloud is called and removed only after its instance is gone, so
every billed instance has one.
"""

from __future__ import annotations

from datetime import datetime

from msgspec import field

from unmoor.model import names
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.requirement import NodeSelectorRequirement

MACHINE_LAUNCHED = "MachineLaunched"
MACHINE_REGISTERED = "MachineRegistered"
MACHINE_INITIALIZED = "MachineInitialized"
READY = "Ready"
"""This condition is True only when all LIFECYCLE_CONDITIONS are."""
MACHINE_DRIFTED = "MachineDrifted"
MACHINE_EMPTY = "MachineEmpty"
"""The emptiness TTL counts from this condition's lastTransitionTime.

That time changes only when the condition's status does (R5).
"""
MACHINE_EXPIRED = "MachineExpired"

LIFECYCLE_CONDITIONS = (MACHINE_LAUNCHED, MACHINE_REGISTERED, MACHINE_INITIALIZED)
"""In the order in which they become true."""


class MachineResources(Struct):
    """The total requests of the pods that a Machine is launched for, as unparsed quantities."""

    requests: dict[str, str | int | float] = field(default_factory=dict)


class TemplateRef(Struct):
    """A reference to the provider's node template."""

    name: str = ""
    api_version: str = ""
    kind: str = ""


class MachineSpec(Struct):
    """The requested properties of a Machine."""

    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[NodeSelectorRequirement, ...] = ()
    resources: MachineResources = MachineResources()
    kubelet: KubeletConfiguration | None = None
    machine_template_ref: TemplateRef | None = None


class MachineStatus(Struct):
    """The observed state of a Machine. Quantities are not parsed."""

    node_name: str = ""
    provider_id: str = field(default="", name="providerID")
    capacity: dict[str, str | int | float] = field(default_factory=dict)
    allocatable: dict[str, str | int | float] = field(default_factory=dict)
    conditions: tuple[Condition, ...] = ()


class Machine(Object):
    """``karpenter.sh/v1alpha5`` Machine, cluster-scoped."""

    spec: MachineSpec = MachineSpec()
    status: MachineStatus = MachineStatus()

    def condition(self, kind: str) -> Condition | None:
        return find_condition(self.status.conditions, kind)

    def has(self, kind: str) -> bool:
        condition = self.condition(kind)
        return condition is not None and condition.is_true

    def since(self, kind: str) -> datetime | None:
        """Return when the condition of this type became True; None if it is not True."""
        condition = self.condition(kind)
        return condition.last_transition_time if condition and condition.is_true else None

    @property
    def is_launched(self) -> bool:
        return self.has(MACHINE_LAUNCHED)

    @property
    def is_registered(self) -> bool:
        return self.has(MACHINE_REGISTERED)

    @property
    def is_initialized(self) -> bool:
        """Its node is ready, with all resources and without startup taints."""
        return self.has(MACHINE_INITIALIZED)

    @property
    def is_empty(self) -> bool:
        return self.has(MACHINE_EMPTY)

    @property
    def provider_id(self) -> str:
        """The instance's provider ID. Before the launch it is "", which matches no node (N15)."""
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
    def provisioner_name(self) -> str:
        return self.metadata.labels.get(names.PROVISIONER_NAME, "")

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
        """The name of the unfinished Disruption that created this Machine, or ""."""
        return self.metadata.annotations.get(names.REPLACEMENT_FOR, "")

    @property
    def replacement_since(self) -> float:
        """The creation time in Unix seconds if this Machine is a replacement, otherwise 0.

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
    def converted_from(self) -> str:
        """The source of a Machine converted for a plan: "NodePool" or "NodeGroup". Otherwise ""."""
        return self.metadata.annotations.get(names.CONVERTED_FROM, "")

    @property
    def reclaim_at(self) -> datetime | None:
        """When the cloud reclaims its instance; None without a readable spot warning."""
        text = self.metadata.annotations.get(names.RECLAIM_AT)
        try:
            time = datetime.fromisoformat(text) if text else None
        except ValueError:
            return None
        return time if time is not None and time.tzinfo is not None else None

    @property
    def managed_by(self) -> str:
        """The cluster whose unmoor manages it; "" for an unmanaged Machine."""
        return self.metadata.annotations.get(names.MANAGED_BY, "")
