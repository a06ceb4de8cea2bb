"""Computes the node that an instance type becomes when it is launched with a node class.

A type needs a matching image, and a zone a matching subnet. The operating system follows from the
image family, or for Custom from the pool's requirement. The fee of EKS Auto Mode and its local NVMe
disks are not modelled.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from math import ceil

import msgspec
from msgspec.structs import replace

from unmoor.model import names, quantity, resources
from unmoor.model.cloudprovider import ec2_capacity
from unmoor.model.cloudprovider.ec2_capacity import GIB, MIB, CapacityModel, DataSheet
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.config.settings import AWSSettings
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import CUSTOM_AMI_FAMILY, BlockDeviceMapping
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.kubelet_expressions import ExpressionError, apply_expressions
from unmoor.model.karpenter.launch_config import WINDOWS_BUILDS, LaunchConfig
from unmoor.model.karpenter.node_class import RAID0
from unmoor.model.requirement import NodeSelectorRequirement, RequirementError, Requirements
from unmoor.model.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS

WINDOWS_PRICE_NOTE = "without the Windows license"
AUTO_MODE_MAX_PODS = 110
AUTO_MODE_EXCLUDED_SIZES = frozenset({"nano", "micro", "small"})
MAX_CACHED_CLASSES = 64
_SIZED_BY_CLASS = frozenset({CPU, MEMORY, PODS, EPHEMERAL_STORAGE})


class _Inputs(msgspec.Struct, frozen=True, kw_only=True):
    """The node class settings that affect an instance type. Equal inputs share cached results."""

    ami_family: str
    kubelet: KubeletConfiguration
    kubelet_expressions: dict[str, str]
    settings: AWSSettings
    disk_bytes: int
    uses_instance_store: bool
    is_windows: bool
    windows_build: str
    is_auto_mode: bool
    zone_ids: dict[str, str] | None
    """The ID of each zone that has a subnet, or "" if unknown. None allows every zone."""
    images: tuple[tuple[NodeSelectorRequirement, ...], ...]


def resolve_types(
    types: tuple[InstanceType, ...],
    node_class: LaunchConfig,
    selection: Selection | None,
    settings: AWSSettings,
) -> tuple[InstanceType, ...]:
    """Return the types adjusted to this node class, without those that it cannot launch.

    ``selection`` holds the class's discovered subnets and images. If it lists no subnets or no
    images, no type is ruled out for that: the caller decides whether to launch at all.
    """
    inputs = _build_inputs(
        node_class, node_class.imported.selection or selection or Selection(), settings
    )
    resolved = _get_resolver(msgspec.json.encode(inputs, order="sorted")).resolve(types)
    measured = node_class.imported.allocatable
    if not measured:
        return tuple(resolved)
    is_current = node_class.imported.sizing == node_class.sizing
    return tuple(
        _with_measured(t, measured[t.name], is_current=is_current) if t.name in measured else t
        for t in resolved
    )


def resolve_kubelet(
    instance_type: InstanceType, node_class: LaunchConfig, settings: AWSSettings
) -> KubeletConfiguration:
    """Return the kubelet configuration of one type. Raises ExpressionError."""
    if not node_class.kubelet_expressions:
        return node_class.kubelet
    return _evaluate_kubelet(_build_inputs(node_class, Selection(), settings), instance_type)


def _evaluate_kubelet(inputs: _Inputs, base: InstanceType) -> KubeletConfiguration:
    variables = {
        "instance_type": base.name,
        "vcpus": base.capacity.get(CPU, 0) // 1000,
        "memory_mib": base.capacity.get(MEMORY, 0) // MIB,
        "max_pods": base.capacity.get(PODS, 0),
    }
    if (sheet := base.data_sheet) is not None:
        model = CapacityModel(inputs.kubelet, inputs.settings, inputs.ami_family)
        variables |= {
            "memory_mib": sheet.memory_mib,
            "max_pods": model.default_pods(sheet),
            "default_enis": sheet.network.count,
            "ips_per_eni": sheet.network.addresses_each,
        }
    return apply_expressions(inputs.kubelet, inputs.kubelet_expressions, variables)


def configured_disk_bytes(node_class: LaunchConfig) -> int | None:
    """Return the size of the volume behind ephemeral storage, None if no mapping gives one."""
    mappings = node_class.block_device_mappings
    sizes = {mapping.device_name: _volume_bytes(mapping) for mapping in mappings}
    if size := sizes.get(node_class.root_device):
        return size
    if node_class.ami_family == CUSTOM_AMI_FAMILY:
        return _volume_bytes(mappings[-1]) if mappings else None
    return sizes.get(ec2_capacity.get_family(node_class.ami_family).ephemeral_device)


def count_extra_volumes(node_class: LaunchConfig) -> int:
    family = ec2_capacity.get_family(node_class.ami_family)
    return max(len(node_class.block_device_mappings) - 1, len(family.other_volumes))


def _volume_bytes(mapping: BlockDeviceMapping) -> int | None:
    """Return the volume's size, rounded up to whole GiB as EBS does, or None if it has none."""
    size = mapping.ebs.volume_size if mapping.ebs is not None else None
    if size is None or not quantity.is_quantity(size):
        return None
    size_bytes = resources.parse_amount(EPHEMERAL_STORAGE, size)
    return ceil(size_bytes / GIB) * GIB if size_bytes > 0 else None


def _build_inputs(node_class: LaunchConfig, selection: Selection, aws: AWSSettings) -> _Inputs:
    imported, family, kubelet = node_class.imported, node_class.ami_family, node_class.kubelet
    if imported.is_auto_mode:
        family = "Bottlerocket"
    elif node_class.is_windows and family not in WINDOWS_BUILDS:
        family = "Windows2022"  # Only the family's capacity rules are used.
    zone_ids = {subnet.zone: subnet.zone_id for subnet in selection.subnets}
    return _Inputs(
        ami_family=family,
        kubelet=kubelet,
        kubelet_expressions=node_class.kubelet_expressions,
        settings=AWSSettings(
            enable_pod_eni=aws.enable_pod_eni or imported.has_pod_eni,
            enable_eni_limited_pod_density=aws.enable_eni_limited_pod_density,
            vm_memory_overhead_percent=aws.vm_memory_overhead_percent,
            reserved_enis=aws.reserved_enis or imported.reserved_enis,
        ),
        disk_bytes=configured_disk_bytes(node_class)
        or imported.disk_bytes
        or ec2_capacity.get_family(family).disk_bytes,
        uses_instance_store=node_class.instance_store_policy == RAID0,
        is_windows=node_class.is_windows,
        windows_build=imported.windows_build or WINDOWS_BUILDS.get(node_class.ami_family, ""),
        is_auto_mode=imported.is_auto_mode,
        zone_ids=zone_ids if zone_ids and "" not in zone_ids else None,
        images=tuple(sorted({image.requirements for image in selection.images}, key=str)),
    )


@lru_cache(MAX_CACHED_CLASSES)
def _get_resolver(encoded_inputs: bytes) -> _Resolver:
    return _Resolver(msgspec.json.decode(encoded_inputs, type=_Inputs))


class _Resolver:
    """Adjusts types to one ``_Inputs`` and caches them, so a repeat returns the same objects.

    It is thread-safe: each cache entry is an immutable (input, result) pair, and the input is
    checked on every use.
    """

    def __init__(self, inputs: _Inputs) -> None:
        self._inputs = inputs
        self._model = CapacityModel(inputs.kubelet, inputs.settings, inputs.ami_family)
        self._images = [_parse_requirements(requirements) for requirements in inputs.images]
        self._cache: dict[str, tuple[InstanceType, InstanceType | None]] = {}

    def resolve(self, types: Iterable[InstanceType]) -> list[InstanceType]:
        resolved = []
        for base in types:
            cached = self._cache.get(base.name)
            if cached is None or (cached[0] is not base and cached[0] != base):
                cached = self._cache[base.name] = (base, self._apply(base))
            if cached[1] is not None:
                resolved.append(cached[1])
        return resolved

    def _apply(self, base: InstanceType) -> InstanceType | None:
        inputs, model = self._inputs, self._model
        if inputs.kubelet_expressions:
            try:
                kubelet = _evaluate_kubelet(inputs, base)
            except ExpressionError:
                return None
            model = CapacityModel(kubelet, inputs.settings, inputs.ami_family)
        node = self._with_amounts(base, model)
        if inputs.is_windows and base.data_sheet is not None:
            if base.arch != "amd64":
                return None
            node = _as_windows(node, inputs.windows_build)
        if not self._has_image(node):
            return None
        if inputs.is_auto_mode:
            if not _is_in_auto_mode(node):
                return None
            node = replace(node, labels=_auto_mode_labels(node.labels))
        if inputs.zone_ids is not None:
            node = replace(node, offerings=_in_zones(node.offerings, inputs.zone_ids))
            if not node.offerings:
                return None
        return base if node == base else node

    def _has_image(self, node: InstanceType) -> bool:
        family = ec2_capacity.get_family(self._inputs.ami_family)
        if node.labels.get(names.INSTANCE_FAMILY) in family.unsupported_instance_families:
            return False
        if not self._images:
            return True
        labels = {names.ARCH: node.arch, names.INSTANCE_TYPE: node.name, **node.labels}
        return any(
            image is not None and all(req.allows(labels.get(req.key)) for req in image)
            for image in self._images
        )

    def _with_amounts(self, base: InstanceType, model: CapacityModel) -> InstanceType:
        inputs, sheet = self._inputs, base.data_sheet
        if sheet is None:
            return self._with_pod_limit(base, model)
        local_bytes = sheet.instance_store_bytes if inputs.uses_instance_store else 0
        amounts = model.compute(sheet, local_bytes or inputs.disk_bytes)
        added = self._network_resources(sheet)
        if inputs.is_auto_mode:
            added[PODS] = min(amounts.capacity[PODS], AUTO_MODE_MAX_PODS)
        capacity, allocatable = amounts.capacity | added, amounts.allocatable | added
        if capacity == base.capacity and allocatable == base.allocatable:
            return base
        return replace(base, capacity=capacity, allocatable=allocatable)

    def _with_pod_limit(self, base: InstanceType, model: CapacityModel) -> InstanceType:
        """A type without a data sheet has fixed amounts, except for the kubelet's pod limit."""
        listed = base.allocatable.get(PODS, 0)
        pods = model.limit_pods(listed, base.capacity.get(CPU, 0) // 1000)
        if pods == listed:
            return base
        return replace(
            base,
            capacity={**base.capacity, PODS: pods},
            allocatable={**base.allocatable, PODS: pods},
        )

    def _network_resources(self, sheet: DataSheet) -> dict[str, int]:
        added = {}
        if self._inputs.settings.enable_pod_eni and sheet.branch_interfaces:
            added[names.POD_ENI] = sheet.branch_interfaces
        if self._inputs.is_windows:
            added[names.PRIVATE_IPV4_ADDRESS] = sheet.network.addresses_each - 1
        return added


def _parse_requirements(requirements: Iterable[NodeSelectorRequirement]) -> Requirements | None:
    """Parse an image's requirements. Malformed ones give None, which matches no instance type."""
    try:
        return Requirements.from_api(requirements)
    except RequirementError:
        return None


def _as_windows(base: InstanceType, build: str) -> InstanceType:
    labels = {names.OS: names.WINDOWS} | ({names.WINDOWS_BUILD: build} if build else {})
    return replace(
        base,
        labels=base.labels | labels,
        price_book=base.price_book and f"{base.price_book}, {WINDOWS_PRICE_NOTE}",
        spot_price_book=base.spot_price_book and f"{base.spot_price_book}, {WINDOWS_PRICE_NOTE}",
    )


def _is_in_auto_mode(instance_type: InstanceType) -> bool:
    """EKS Auto Mode launches neither single-vCPU types nor the smallest sizes."""
    is_tiny = instance_type.labels.get(names.INSTANCE_SIZE) in AUTO_MODE_EXCLUDED_SIZES
    return instance_type.capacity.get(CPU, 0) > 1000 and not is_tiny  # noqa: PLR2004


def _auto_mode_labels(labels: Mapping[str, str]) -> dict[str, str]:
    old, new = names.INSTANCE_LABEL_PREFIX, names.AUTO_MODE_LABEL_PREFIX
    return {key.replace(old, new, 1): value for key, value in labels.items()}


def _in_zones(offerings: Iterable[Offering], zone_ids: Mapping[str, str]) -> tuple[Offering, ...]:
    return tuple(
        replace(offering, zone_id=zone_id) if zone_id not in {"", offering.zone_id} else offering
        for offering in offerings
        if (zone_id := zone_ids.get(offering.zone)) is not None
    )


def _with_measured(
    base: InstanceType, measured: Mapping[str, int], *, is_current: bool
) -> InstanceType:
    """Return the type with the allocatable resources that the pool's existing nodes report.

    If the node class has changed since (``is_current`` is False), cpu, memory, pods and ephemeral
    storage keep their computed values.
    """
    allocatable = dict(measured)
    if not is_current:
        sized = _SIZED_BY_CLASS & base.allocatable.keys()
        allocatable |= {name: base.allocatable[name] for name in sorted(sized)}
    capacity = resources.max_resources(base.capacity, allocatable)
    return replace(base, capacity=capacity, allocatable=allocatable)
