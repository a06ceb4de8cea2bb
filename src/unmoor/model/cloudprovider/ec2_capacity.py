"""Computes capacity and allocatable of an EC2 instance type.

The inputs are the type's data sheet, the kubelet configuration and the cluster settings. Rounding
is conservative, so allocatable is never overestimated.

User input never raises here: an invalid kubelet value leaves the default in place, and allocatable
is never negative.
"""

from collections.abc import Mapping
from fractions import Fraction
from math import ceil, isfinite

import msgspec

from unmoor.model import quantity, resources
from unmoor.model.config.settings import AWSSettings
from unmoor.model.karpenter.ec2 import DEFAULT_AMI_FAMILY
from unmoor.model.karpenter.kubelet import MAX_PERCENT, KubeletConfiguration, is_percentage
from unmoor.model.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS, Quantities

MIB = 2**20
GIB = 2**30
DISK_BYTES = 20 * GIB
"""The root volume size without block device mappings: the default of the usual images."""
ARM64_RESERVED_MIB = 64
"""Memory that the firmware of arm64 machines keeps for contiguous allocation."""
DEFAULT_MAX_PODS = 110
"""The kubelet's default, which applies when ENI addresses do not limit pods."""
PODS_ON_HOST_NETWORK = 2
"""Pods that need no IP address of their own: the CNI and kube-proxy DaemonSets."""

CPU_RESERVED_MICRO = (60_000, 10_000, 5_000, 5_000)
"""The CPU reserved from each of the first four cores, in millionths of a core."""
CPU_RESERVED_BEYOND_MICRO = 2_500
MEMORY_RESERVED_MIB = 255
MEMORY_RESERVED_PER_POD_MIB = 11
DISK_RESERVED_BYTES = GIB
MEMORY_EVICTION_BYTES = 100 * MIB
DISK_EVICTION_PERCENT = 10
EVICTION_SIGNALS = {MEMORY: "memory.available", EPHEMERAL_STORAGE: "nodefs.available"}


class NetworkLimits(msgspec.Struct, frozen=True):
    """How many network interfaces a type may have, and IPv4 addresses on each."""

    count: int
    addresses_each: int

    def max_pods(self, reserved: int) -> int:
        """Return the ENI-limited pod count, or 0 if all interfaces are reserved."""
        usable = max(self.count - max(reserved, 0), 0)
        return usable * (self.addresses_each - 1) + PODS_ON_HOST_NETWORK if usable else 0


class DataSheet(msgspec.Struct, frozen=True, kw_only=True):
    """The static hardware specification of an instance type."""

    arch: str
    vcpus: int
    memory_mib: int
    network: NetworkLimits
    disk_bytes: int = DISK_BYTES
    devices: dict[str, int] = {}
    """GPUs and accelerators, by the name of their resource."""
    instance_store_bytes: int = 0
    """Local NVMe storage, all disks together."""
    max_volumes: int | None = None
    """How many EBS volumes pods can attach in addition to the root volume, or None if unknown."""
    branch_interfaces: int = 0
    """How many pod ENIs the type's trunk interface supports."""


class AmiFamily(msgspec.Struct, frozen=True, kw_only=True):
    """The differences between AMI families that affect capacity and the choice of types."""

    limits_pods_by_addresses: bool = True
    reserves_memory_by_addresses: bool = True
    """Whether kubeReserved memory is based on the ENI-limited pod count instead of on maxPods.

    The image computes that count from all of the type's interfaces, including reserved ones.
    """
    unsupported_instance_families: tuple[str, ...] = ()
    has_pods_per_core: bool = True
    has_eviction_soft: bool = True
    ephemeral_device: str = "/dev/xvda"
    """The block device that backs ephemeral storage."""
    disk_bytes: int = DISK_BYTES
    other_volumes: tuple[tuple[str, int], ...] = ()
    """The (device, size in bytes) of the other volumes that a node gets by default."""


_AL2_LIKE = AmiFamily()
_WINDOWS = AmiFamily(
    limits_pods_by_addresses=False,
    reserves_memory_by_addresses=False,
    ephemeral_device="/dev/sda1",
    disk_bytes=50 * GIB,
)
AMI_FAMILIES: Mapping[str, AmiFamily] = {
    "AL2": _AL2_LIKE,
    "AL2023": AmiFamily(unsupported_instance_families=("a1",)),  # It needs Graviton2 or newer.
    "Bottlerocket": AmiFamily(
        reserves_memory_by_addresses=False,
        has_pods_per_core=False,
        has_eviction_soft=False,
        ephemeral_device="/dev/xvdb",
        other_volumes=(("/dev/xvda", 4 * GIB),),
    ),
    "Ubuntu": AmiFamily(ephemeral_device="/dev/sda1"),
    "Windows2019": _WINDOWS,
    "Windows2022": _WINDOWS,
    "Windows2025": _WINDOWS,
    "Custom": _AL2_LIKE,
}


def get_family(name: str) -> AmiFamily:
    return AMI_FAMILIES.get(name, _AL2_LIKE)


class NodeResources(msgspec.Struct, frozen=True):
    """The capacity and allocatable of a node."""

    capacity: dict[str, int]
    allocatable: dict[str, int]


def compute_resources(
    sheet: DataSheet,
    kubelet: KubeletConfiguration = KubeletConfiguration(),
    settings: AWSSettings = AWSSettings(),
    *,
    ami_family: str = DEFAULT_AMI_FAMILY,
) -> NodeResources:
    return CapacityModel(kubelet, settings, ami_family).compute(sheet, sheet.disk_bytes)


class CapacityModel:
    """Computes the resources of many instance types from one configuration, parsed only once."""

    def __init__(
        self, kubelet: KubeletConfiguration, settings: AWSSettings, ami_family: str
    ) -> None:
        self._kubelet, self._settings, self._family = kubelet, settings, get_family(ami_family)
        self._kube_reserved = _parse_reserved(kubelet.kube_reserved)
        self._system_reserved = _parse_reserved(kubelet.system_reserved)
        share = settings.vm_memory_overhead_percent
        self._overhead = Fraction(str(share)) if isfinite(share) and share > 0 else Fraction(0)
        self._evictions: dict[tuple[int, int], dict[str, int]] = {}

    def compute(self, sheet: DataSheet, disk_bytes: int) -> NodeResources:
        family, eni_pods = self._family, sheet.network.max_pods(reserved=0)
        pods = self.limit_pods(self.default_pods(sheet), sheet.vcpus)
        capacity = {
            CPU: sheet.vcpus * 1000,
            MEMORY: self._memory_mib(sheet) * MIB,
            PODS: pods,
            EPHEMERAL_STORAGE: disk_bytes,
            **sheet.devices,
        }
        sizes = (capacity[MEMORY], disk_bytes)
        if sizes not in self._evictions:
            self._evictions[sizes] = _eviction_thresholds(capacity, self._kubelet, family)
        reserved_pods = eni_pods if family.reserves_memory_by_addresses else pods
        kube = _kube_reserved(sheet.vcpus, reserved_pods) | self._kube_reserved
        overhead = resources.add(kube, self._system_reserved, self._evictions[sizes])
        allocatable = {name: max(n - overhead.get(name, 0), 0) for name, n in capacity.items()}
        return NodeResources(capacity, allocatable)

    def default_pods(self, sheet: DataSheet) -> int:
        """Return a type's number of pods if the kubelet configuration does not limit it."""
        settings = self._settings
        if settings.enable_eni_limited_pod_density and self._family.limits_pods_by_addresses:
            return sheet.network.max_pods(settings.reserved_enis)
        return DEFAULT_MAX_PODS

    def limit_pods(self, default: int, vcpus: int) -> int:
        """Apply ``maxPods`` and ``podsPerCore`` to a type's default number of pods."""
        max_pods = self._kubelet.max_pods
        pods = max_pods if max_pods is not None and max_pods >= 0 else default
        per_core = self._kubelet.pods_per_core or 0  # 0 means no limit to the kubelet.
        if per_core > 0 and self._family.has_pods_per_core:
            pods = min(pods, per_core * vcpus)
        return min(pods, resources.MAX_AMOUNT)

    def _memory_mib(self, sheet: DataSheet) -> int:
        """Return the memory that the OS sees. Fractions avoid rounding errors in the overhead."""
        total = sheet.memory_mib - (ARM64_RESERVED_MIB if sheet.arch == "arm64" else 0)
        numerator, denominator = self._overhead.as_integer_ratio()
        return max(total * (denominator - numerator) // denominator, 0) if total > 0 else 0


def _kube_reserved(cores: int, pods: int) -> dict[str, int]:
    beyond = max(cores - len(CPU_RESERVED_MICRO), 0)
    micro = sum(CPU_RESERVED_MICRO[:cores]) + beyond * CPU_RESERVED_BEYOND_MICRO
    return {
        CPU: -(-micro // 1000),
        MEMORY: (MEMORY_RESERVED_MIB + MEMORY_RESERVED_PER_POD_MIB * pods) * MIB,
        EPHEMERAL_STORAGE: DISK_RESERVED_BYTES,
    }


def _parse_reserved(reserved: Quantities) -> dict[str, int]:
    parsed = {}
    for name, value in reserved.items():
        try:
            amount = resources.parse_amount(name, value)
        except quantity.QuantityError:
            continue
        if amount >= 0:
            parsed[name] = amount
    return parsed


def _eviction_thresholds(
    capacity: Mapping[str, int], kubelet: KubeletConfiguration, family: AmiFamily
) -> dict[str, int]:
    """Return the amounts that must stay free to avoid node-pressure eviction."""
    disk_bytes = ceil(Fraction(capacity[EPHEMERAL_STORAGE] * DISK_EVICTION_PERCENT, MAX_PERCENT))
    reserved = {MEMORY: MEMORY_EVICTION_BYTES, EPHEMERAL_STORAGE: disk_bytes}
    configured = [kubelet.eviction_hard, kubelet.eviction_soft if family.has_eviction_soft else {}]
    for name, signal in EVICTION_SIGNALS.items():
        thresholds = [_parse_threshold(c.get(signal, ""), name, capacity[name]) for c in configured]
        valid = [amount for amount in thresholds if amount is not None]
        if valid:
            reserved[name] = max(valid)
    return reserved


def _parse_threshold(text: str, name: str, capacity: int) -> int | None:
    """Parse ``5%`` or ``100Mi``, or return None if invalid. ``100%`` disables the threshold."""
    if not text.endswith("%"):
        return _parse_reserved({name: text}).get(name)
    if not is_percentage(text):
        return None
    share = Fraction(quantity.parse(text.removesuffix("%")), MAX_PERCENT * quantity.NANO)
    return 0 if share == 1 else ceil(capacity * share)
