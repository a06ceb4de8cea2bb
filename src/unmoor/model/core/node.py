"""The Node type and its predicates."""

from datetime import datetime

from msgspec import field

from unmoor.model import names
from unmoor.model.core.meta import Object, Struct, TimedCondition, find_condition
from unmoor.model.core.taint import Rank, Taint, get_rank, is_drain_signal, is_soft_taint


class NodeSpec(Struct):
    """API reference: v1.NodeSpec."""

    provider_id: str = field(default="", name="providerID")
    unschedulable: bool = False
    taints: tuple[Taint, ...] = ()


class AttachedVolume(Struct):
    """API reference: v1.AttachedVolume."""

    name: str = ""
    device_path: str = ""


class NodeSystemInfo(Struct):
    """API reference: v1.NodeSystemInfo."""

    system_uuid: str = field(default="", name="systemUUID")
    kubelet_version: str = ""


class NodeStatus(Struct):
    """API reference: v1.NodeStatus. Quantities are not parsed."""

    capacity: dict[str, str | int | float] = {}
    allocatable: dict[str, str | int | float] = {}
    conditions: tuple[TimedCondition, ...] = ()
    volumes_in_use: tuple[str, ...] = ()
    volumes_attached: tuple[AttachedVolume, ...] = ()
    node_info: NodeSystemInfo = NodeSystemInfo()


class Node(Object):
    """API reference: v1.Node."""

    spec: NodeSpec = NodeSpec()
    status: NodeStatus = NodeStatus()

    @property
    def provider_id(self) -> str:
        return self.spec.provider_id

    @property
    def is_cordoned(self) -> bool:
        """Whether the node is unschedulable, or has the taint that unmoor uses instead."""
        return self.spec.unschedulable or self.has_disrupted_taint

    @property
    def is_cordoned_or_tainted(self) -> bool:
        """Whether it is cordoned, or Karpenter or cluster-autoscaler has tainted it for a drain."""
        keys = (names.KARPENTER_DISRUPTED, names.KARPENTER_REBOOTING, names.TO_BE_DELETED)
        return self.is_cordoned or any(map(self.has_taint, keys))

    @property
    def has_disrupted_taint(self) -> bool:
        return self.has_taint(names.DISRUPTED)

    @property
    def has_drain_label(self) -> bool:
        """Whether unmoor has excluded the node from load balancers beside Karpenter."""
        value = self.metadata.labels.get(names.EXCLUDE_FROM_LOAD_BALANCERS)
        return value == names.DRAIN_SIGNAL_VALUE

    @property
    def has_command_marks(self) -> bool:
        """Whether the node has a taint, label or cordon that a command sets beside Karpenter."""
        has_signal = self.has_drain_label or self.has_drain_signal
        return has_signal or self.has_disrupted_taint or self.has_switchover_claim

    @property
    def has_drain_signal(self) -> bool:
        """Whether a command has begun to drain the node before deleting it."""
        if self.disruption and self.metadata.annotations.get(names.DRAINING) == self.disruption:
            return True
        return bool(self.spec.taints) and any(map(is_drain_signal, self.spec.taints))

    def has_taint(self, key: str) -> bool:
        return bool(self.spec.taints) and any(taint.key == key for taint in self.spec.taints)

    @property
    def is_ready(self) -> bool:
        ready = find_condition(self.status.conditions, "Ready")
        return ready is not None and ready.is_true

    @property
    def is_unreachable(self) -> bool:
        ready = find_condition(self.status.conditions, "Ready")
        return ready is not None and ready.status == "Unknown"

    @property
    def ready_changed_at(self) -> datetime | None:
        """When the node last became Ready or NotReady, or None if it has never reported."""
        ready = find_condition(self.status.conditions, "Ready")
        return (ready.last_transition_time or self.metadata.creation_timestamp) if ready else None

    @property
    def is_initialized(self) -> bool:
        return self.metadata.labels.get(names.INITIALIZED) == names.TRUE

    @property
    def node_pool_name(self) -> str:
        return names.get_pool_name(self.metadata.labels)

    @property
    def disruption(self) -> str:
        return self.metadata.annotations.get(names.DISRUPTION, "")

    @property
    def partial_drain(self) -> str:
        """The name of the command that has tainted the node to make room on it, or ""."""
        return next((t.value for t in self.spec.taints if t.key == names.MAKING_ROOM), "")

    @property
    def is_waiting(self) -> bool:
        """Whether the node takes no new pods, because it goes when its work has finished."""
        return self.has_taint(names.WAITING)

    @property
    def rank(self) -> Rank:
        return get_rank(self.spec.taints) if self.spec.taints else Rank.PREFERRED

    @property
    def has_soft_taint(self) -> bool:
        return any(map(is_soft_taint, self.spec.taints))

    @property
    def has_shutdown_taint(self) -> bool:
        """Whether the shutdown agent has announced a shutdown and seen no cancel or reboot
        since.
        """
        return any(taint.key == names.SHUTTING_DOWN for taint in self.spec.taints)

    @property
    def has_shutdown_claim(self) -> bool:
        """Whether the cordon is marked as the shutdown agent's, to undo after a cancel or
        reboot.
        """
        return self.metadata.annotations.get(names.CORDONED) == names.SHUTDOWN_CLAIM

    @property
    def has_switchover_claim(self) -> bool:
        """Whether a command has added a cordon to its taint. A user may have removed either."""
        return self.metadata.annotations.get(names.CORDONED) == names.SWITCHOVER_CLAIM

    @property
    def has_managed_cordon(self) -> bool:
        """Whether unmoor cordoned the node, to delete it or for its current Disruption.

        The ``unmoor.dev/cordoned`` annotation alone is not enough: ``kubectl uncordon`` leaves it
        in place, so it may still be there when a user cordons the node later.
        """
        claim = self.metadata.annotations.get(names.CORDONED, "")
        is_in_progress = self.is_deleting or claim in {self.disruption, names.SWITCHOVER_CLAIM}
        return self.is_cordoned and bool(claim) and is_in_progress
