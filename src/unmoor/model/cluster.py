"""Namespaces, ConfigMaps, Leases, Events, PriorityClasses and simulated Instances."""

from datetime import UTC, datetime

from msgspec import field
from msgspec.structs import replace

from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Object, Ref, Struct


class Namespace(Object):
    """API reference: v1.Namespace."""


class ConfigMap(Object):
    """API reference: v1.ConfigMap."""

    data: dict[str, str] = {}


class PriorityClass(Object):
    """API reference: scheduling.k8s.io/v1 PriorityClass."""

    value: int = 0
    global_default: bool = False


class LeaseSpec(Struct):
    """API reference: coordination.k8s.io/v1 LeaseSpec; times in whole microseconds."""

    holder_identity: str | None = None
    lease_duration_seconds: int | None = None
    acquire_time: datetime | None = None
    renew_time: datetime | None = None
    lease_transitions: int | None = None


class Lease(Object):
    """API reference: coordination.k8s.io/v1 Lease."""

    spec: LeaseSpec = LeaseSpec()


class ObjectReference(Struct):
    """API reference: v1.ObjectReference."""

    kind: str = ""
    namespace: str = ""
    name: str = ""
    uid: str = ""
    api_version: str = ""


class EventSource(Struct):
    """The component that reported an event."""

    component: str = ""


class EventSeries(Struct):
    """API reference: v1.EventSeries."""

    last_observed_time: datetime | None = None


class Event(Object):
    """API reference: v1.Event, the kind that ``kubectl describe`` shows."""

    involved_object: ObjectReference = ObjectReference()
    reason: str = ""
    message: str = ""
    type: str = "Normal"
    count: int = 0
    source: EventSource = EventSource()
    first_timestamp: datetime | None = None
    last_timestamp: datetime | None = None
    series: EventSeries | None = None

    @property
    def last_seen_at(self) -> datetime:
        """When the event last occurred. kube-scheduler records repeats only in ``series``."""
        repeated_at = self.series.last_observed_time if self.series else None
        return repeated_at or self.last_timestamp or self.created_at


AWS_SCHEME = "aws"
"""The provider ID scheme of EC2 instances: ``aws:///zone/i-1``."""
UNKNOWN_SCHEME = "unknown"
"""Stands for the cloud in a snapshot whose nodes have no provider IDs."""
SIMULATED_SCHEME = "sim"
"""The provider ID scheme of simulated instances: ``sim:///zone/name``."""
SIMULATED_CLOUD_CONFIG = Ref("ConfigMap", "unmoor-sim-cloud", namespace="kube-system")
"""The ConfigMap that lists the simulated cloud's unavailable offerings."""
UNAVAILABLE = "unavailable"
"""The data key of that ConfigMap. Its value lists one offering per line."""
SPOT_WARNING = "sim.unmoor.dev/spot-warning"
REBALANCE = "sim.unmoor.dev/rebalance"
MAINTENANCE = "sim.unmoor.dev/maintenance"
"""These three Instance labels announce an interruption. Their value is a time in Unix seconds."""


class NodeOverrides(Struct):
    """The values that a node class sets in place of the instance type's own.

    Amounts are in millicores for cpu and in whole units otherwise.
    """

    labels: dict[str, str] | None = None
    capacity: dict[str, int] | None = None
    allocatable: dict[str, int] | None = None
    volume_limits: dict[str, int] = {}

    def apply(self, base: InstanceType | None) -> InstanceType | None:
        if base is None:
            return None
        return replace(
            base,
            labels=self.labels or base.labels,
            capacity=self.capacity or base.capacity,
            allocatable=self.allocatable or base.allocatable,
        )


class InstanceSpec(Struct):
    """The launch parameters of a simulated instance (``sim.unmoor.dev/v1alpha1``)."""

    cluster: str = ""
    token: str = ""
    node_claim: str = field(default="", name="machine")
    instance_type: str = ""
    zone: str = ""
    capacity_type: str = ""
    image: str = ""
    subnet: str = ""
    security_groups: tuple[str, ...] = ()
    labels: dict[str, str] = {}
    taints: tuple[dict[str, str], ...] = ()
    tags: dict[str, str] = {}
    node: NodeOverrides = NodeOverrides()
    is_terminating: bool = field(default=False, name="terminate")
    is_powered_off: bool = field(default=False, name="poweredOff")


class InstanceStatus(Struct):
    """The state of a simulated instance.

    ``phase`` is Pending, Running, Stopping, Stopped, ShuttingDown or Terminated. ``restarts``
    counts how often the instance was powered on after a stop.
    """

    phase: str = "Pending"
    node_name: str = ""
    launched_at: datetime | None = None
    running_at: datetime | None = None
    restarts: int = 0


class Instance(Object):
    """An instance of the simulated cloud, stored as an object so a real API server can hold it."""

    spec: InstanceSpec = InstanceSpec()
    status: InstanceStatus = InstanceStatus()

    def notice_time(self, label: str) -> datetime | None:
        """Return the time in an interruption label, None if it is missing or not a time."""
        try:
            return datetime.fromtimestamp(int(self.metadata.labels.get(label, "")), UTC)
        except ValueError, OverflowError, OSError:
            return None

    @property
    def provider_id(self) -> str:
        return f"{SIMULATED_SCHEME}:///{self.spec.zone}/{self.name}"
