"""The types of dynamic resource allocation (``resource.k8s.io/v1``)."""

from typing import Any

from msgspec import field

from unmoor.model.core.meta import Object, Struct

EXACT_COUNT = "ExactCount"


class DeviceTaint(Struct):
    """API reference: DeviceTaint."""

    effect: str = ""


class CounterConsumption(Struct):
    """API reference: DeviceCounterConsumption."""

    counter_set: str = ""


class DeviceCapacity(Struct):
    """API reference: DeviceCapacity."""

    value: str | int | float = 0


class Device(Struct):
    """API reference: Device."""

    name: str = ""
    attributes: dict[str, dict[str, Any]] = {}
    capacity: dict[str, DeviceCapacity] = {}
    taints: tuple[DeviceTaint, ...] = ()
    consumes_counters: tuple[CounterConsumption, ...] = ()
    allow_multiple_allocations: bool = False
    binding_conditions: tuple[str, ...] = ()

    @property
    def is_whole(self) -> bool:
        """Whether the device serves one claim, independently of other devices and of a fabric."""
        return not (
            self.consumes_counters or self.allow_multiple_allocations or self.binding_conditions
        )

    @property
    def is_tainted(self) -> bool:
        return any(taint.effect in {"NoSchedule", "NoExecute"} for taint in self.taints)


class ResourcePool(Struct):
    """API reference: ResourcePool."""

    name: str = ""
    generation: int = 0
    resource_slice_count: int = 0


class ResourceSliceSpec(Struct):
    """API reference: ResourceSliceSpec."""

    driver: str = ""
    pool: ResourcePool = ResourcePool()
    node_name: str = ""
    devices: tuple[Device, ...] = ()


class ResourceSlice(Object):
    """API reference: ResourceSlice."""

    spec: ResourceSliceSpec = ResourceSliceSpec()

    @property
    def pool_id(self) -> tuple[str, str]:
        return (self.spec.driver, self.spec.pool.name)


class CelSelector(Struct):
    """API reference: CELDeviceSelector."""

    expression: str = ""


class DeviceSelector(Struct):
    """API reference: DeviceSelector."""

    cel: CelSelector = CelSelector()


class DeviceClassSpec(Struct):
    """API reference: DeviceClassSpec."""

    selectors: tuple[DeviceSelector, ...] = ()
    extended_resource_name: str = ""


class DeviceClass(Object):
    """API reference: DeviceClass."""

    spec: DeviceClassSpec = DeviceClassSpec()


class ExactDeviceRequest(Struct):
    """API reference: ExactDeviceRequest."""

    device_class_name: str = ""
    selectors: tuple[DeviceSelector, ...] = ()
    allocation_mode: str = EXACT_COUNT
    count: int = 1
    admin_access: bool = False
    capacity: dict[str, Any] = {}


class DeviceRequest(Struct):
    """API reference: DeviceRequest. Without ``exactly``, it has ``firstAvailable``."""

    name: str = ""
    exactly: ExactDeviceRequest | None = None


class DeviceConstraint(Struct):
    """API reference: DeviceConstraint."""

    match_attribute: str = ""
    distinct_attribute: str = ""


class DeviceClaim(Struct):
    """API reference: DeviceClaim."""

    requests: tuple[DeviceRequest, ...] = ()
    constraints: tuple[DeviceConstraint, ...] = ()


class ResourceClaimSpec(Struct):
    """API reference: ResourceClaimSpec."""

    devices: DeviceClaim = DeviceClaim()


class AllocatedDevice(Struct):
    """API reference: DeviceRequestAllocationResult."""

    driver: str = ""
    pool: str = ""
    device: str = ""
    admin_access: bool = False

    @property
    def pool_id(self) -> tuple[str, str]:
        return (self.driver, self.pool)


class DeviceAllocation(Struct):
    """API reference: DeviceAllocationResult."""

    results: tuple[AllocatedDevice, ...] = ()


class Allocation(Struct):
    """API reference: AllocationResult."""

    devices: DeviceAllocation = DeviceAllocation()


class ClaimConsumer(Struct):
    """API reference: ResourceClaimConsumerReference."""

    uid: str = ""


class ResourceClaimStatus(Struct):
    """API reference: ResourceClaimStatus."""

    allocation: Allocation | None = None
    reserved_for: tuple[ClaimConsumer, ...] = ()


class ResourceClaim(Object):
    """API reference: ResourceClaim."""

    spec: ResourceClaimSpec = ResourceClaimSpec()
    status: ResourceClaimStatus = ResourceClaimStatus()

    @property
    def allocated(self) -> tuple[AllocatedDevice, ...]:
        return self.status.allocation.devices.results if self.status.allocation else ()


class ResourceClaimTemplateSpec(Struct):
    """API reference: ResourceClaimTemplateSpec."""

    claim: ResourceClaimSpec = field(default=ResourceClaimSpec(), name="spec")


class ResourceClaimTemplate(Object):
    """API reference: ResourceClaimTemplate."""

    spec: ResourceClaimTemplateSpec = ResourceClaimTemplateSpec()
