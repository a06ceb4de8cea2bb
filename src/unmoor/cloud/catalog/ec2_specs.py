"""Converts an item of EC2's DescribeInstanceTypes to node labels and hardware specifications.

The bundled catalog and the AWS provider both use :func:`parse_description`, so a type has the same
labels and capacity offline and online. Label values are spelled as in Karpenter.
"""

import re
from collections import Counter
from collections.abc import Mapping
from typing import Any

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider import ec2_capacity
from unmoor.model.cloudprovider.catalog_gaps import parse_type_name
from unmoor.model.cloudprovider.ec2_capacity import DataSheet, NetworkLimits
from unmoor.model.cloudprovider.types import InstanceType, Offering

NEURON_CORE = "aws.amazon.com/neuroncore"
EFA = "vpc.amazonaws.com/efa"
ARCHITECTURES = {"x86_64": "amd64", "arm64": "arm64"}
_GPU_RESOURCES = {"nvidia": names.GPU, "amd": "amd.com/gpu", "habana": "habana.ai/gaudi"}
_TOTAL_BANDWIDTH = re.compile(r"(?:([0-9]+)x )?([0-9]+) Gigabit")

_INSTANCE_LABELS = {
    suffix: names.INSTANCE_LABEL_PREFIX + suffix
    for suffix in (
        *("category", "generation", "family", "size", "capability-flex", "cpu", "memory"),
        *("hypervisor", "cpu-manufacturer", "cpu-sustained-clock-speed-mhz", "local-nvme"),
        *("encryption-in-transit-supported", "network-bandwidth", "ebs-bandwidth"),
        *("gpu-name", "gpu-manufacturer", "gpu-count", "gpu-memory"),
        *("accelerator-name", "accelerator-manufacturer", "accelerator-count"),
    )
}
DESCRIBED_LABELS = frozenset(
    (names.ARCH, names.INSTANCE_TYPE, names.OS, names.REGION, *_INSTANCE_LABELS.values())
)
"""Label keys that the instance type determines: if a type lacks one, so do its nodes."""


class AcceleratorSpec(msgspec.Struct, frozen=True, array_like=True):
    """The GPUs or accelerators of a type. ``memory_mib`` is that of one device."""

    name: str
    manufacturer: str
    count: int
    memory_mib: int


class InstanceTypeSpec(msgspec.Struct, frozen=True, array_like=True, kw_only=True):
    """What EC2 publishes about an instance type, in any region. A row of the bundled catalog."""

    name: str
    arch: str
    vcpus: int
    memory_mib: int
    capacity_types: tuple[str, ...]
    interfaces: int
    """Counts only the default network card, since the VPC CNI does not use the others for pods."""
    addresses_per_interface: int
    branch_interfaces: int
    max_volumes: int | None
    hypervisor: str
    cpu_manufacturer: str
    clock_speed_mhz: int
    encrypts_in_transit: bool
    network_mbps: int
    ebs_mbps: int
    local_nvme_gb: int
    gpu: AcceleratorSpec | None
    accelerator: AcceleratorSpec | None
    resources: dict[str, int]
    """Extended resources that device plugins advertise."""

    @property
    def family(self) -> str:
        """``m5`` for ``m5.large``."""
        return self.name.partition(".")[0]

    def data_sheet(self) -> DataSheet:
        return DataSheet(
            arch=self.arch,
            vcpus=self.vcpus,
            memory_mib=self.memory_mib,
            network=NetworkLimits(self.interfaces, self.addresses_per_interface),
            devices=self.resources,
            instance_store_bytes=self.local_nvme_gb * 10**9,
            max_volumes=self.max_volumes,
            branch_interfaces=self.branch_interfaces,
        )

    def labels(self, region: str) -> dict[str, str]:
        """Return the labels of a Linux node of this type."""
        values: dict[str, object] = {
            "capability-flex": "true" if "-flex" in self.family else "false",
            "cpu": self.vcpus,
            "memory": self.memory_mib,
            "hypervisor": self.hypervisor,
            "cpu-manufacturer": self.cpu_manufacturer,
            "cpu-sustained-clock-speed-mhz": self.clock_speed_mhz,
            "encryption-in-transit-supported": "true" if self.encrypts_in_transit else "false",
            "network-bandwidth": self.network_mbps,
            "ebs-bandwidth": self.ebs_mbps,
            "local-nvme": self.local_nvme_gb,
        }
        for kind, device in (("gpu", self.gpu), ("accelerator", self.accelerator)):
            if device is not None:
                values[f"{kind}-name"] = device.name
                values[f"{kind}-manufacturer"] = device.manufacturer
                # The count is "0" for a fraction of a GPU.
                values[f"{kind}-count"] = str(device.count)
        if self.gpu is not None:
            values["gpu-memory"] = self.gpu.memory_mib
        return {
            names.ARCH: self.arch,
            **parse_type_name(self.name),
            names.OS: "linux",
            names.REGION: region,
        } | {_INSTANCE_LABELS[suffix]: str(value) for suffix, value in values.items() if value}

    def instance_type(
        self,
        region: str,
        offerings: tuple[Offering, ...],
        *,
        price_book: str,
        spot_price_book: str,
    ) -> InstanceType:
        """Return the type with the capacity that it has under the default node class."""
        sheet = self.data_sheet()
        amounts = ec2_capacity.compute_resources(sheet)
        return InstanceType(
            name=self.name,
            arch=self.arch,
            capacity=amounts.capacity,
            allocatable=amounts.allocatable,
            offerings=offerings,
            labels=self.labels(region),
            price_book=price_book,
            spot_price_book=spot_price_book,
            data_sheet=sheet,
        )


def parse_description(
    info: Mapping[str, Any], branch_interfaces: int = 0
) -> InstanceTypeSpec | None:
    """Convert one item of DescribeInstanceTypes.

    Return None if it cannot be a node or is incomplete.

    ``branch_interfaces`` is passed in because no EC2 API reports it.
    """
    try:
        return _parse(info, branch_interfaces)
    except LookupError, TypeError, ValueError:
        return None


def _parse(info: Mapping[str, Any], branch_interfaces: int) -> InstanceTypeSpec:
    processor, network, ebs = info["ProcessorInfo"], info["NetworkInfo"], info.get("EbsInfo", {})
    archs = [ARCHITECTURES[a] for a in processor["SupportedArchitectures"] if a in ARCHITECTURES]
    cards = {card["NetworkCardIndex"]: card for card in network.get("NetworkCards", ())}
    default_card = cards.get(network.get("DefaultNetworkCardIndex", 0), network)
    storage = info.get("InstanceStorageInfo", {})
    has_nvme = storage.get("NvmeSupport") != "unsupported"
    is_ebs_optimized = ebs.get("EbsOptimizedSupport") == "default"
    ebs_mbps = ebs.get("EbsOptimizedInfo", {}).get("MaximumBandwidthInMbps", 0)
    attachments = ebs.get("MaximumEbsAttachments")
    gpus = [_device(gpu) for gpu in info.get("GpuInfo", {}).get("Gpus", ())]
    neurons = info.get("NeuronInfo", {}).get("NeuronDevices", ())
    others = info.get("InferenceAcceleratorInfo", {}).get("Accelerators", ())
    accelerators = [_device(accelerator) for accelerator in neurons or others]
    return InstanceTypeSpec(
        name=info["InstanceType"],
        arch=archs[0],
        vcpus=info["VCpuInfo"]["DefaultVCpus"],
        memory_mib=info["MemoryInfo"]["SizeInMiB"],
        capacity_types=tuple(
            kind for kind in (names.ON_DEMAND, names.SPOT) if kind in info["SupportedUsageClasses"]
        ),
        interfaces=default_card["MaximumNetworkInterfaces"],
        addresses_per_interface=network["Ipv4AddressesPerInterface"],
        branch_interfaces=branch_interfaces,
        max_volumes=attachments - 1 if attachments else None,  # One attachment is the root volume.
        hypervisor=info.get("Hypervisor", ""),
        cpu_manufacturer=_label_value(processor.get("Manufacturer", "")),
        clock_speed_mhz=round(processor.get("SustainedClockSpeedInGhz", 0) * 1000),
        encrypts_in_transit=network.get("EncryptionInTransitSupported", False),
        network_mbps=_baseline_mbps(network),
        ebs_mbps=ebs_mbps if is_ebs_optimized else 0,
        local_nvme_gb=storage.get("TotalSizeInGB", 0) if has_nvme else 0,
        gpu=gpus[0] if len(gpus) == 1 else None,
        accelerator=accelerators[0] if len(accelerators) == 1 else None,
        resources=_extended_resources(gpus, neurons, network),
    )


def _device(info: Mapping[str, Any]) -> AcceleratorSpec:
    return AcceleratorSpec(
        name=_label_value(info["Name"]),
        # EC2 reports no manufacturer for Neuron.
        manufacturer=_label_value(info.get("Manufacturer", "aws")),
        count=info["Count"],
        memory_mib=info.get("MemoryInfo", {}).get("SizeInMiB", 0),
    )


def _extended_resources(
    gpus: list[AcceleratorSpec], neurons: list[Mapping[str, Any]], network: Mapping[str, Any]
) -> dict[str, int]:
    counts: Counter[str] = Counter()
    for gpu in gpus:
        if resource := _GPU_RESOURCES.get(gpu.manufacturer):
            counts[resource] += gpu.count
    for neuron in neurons:
        counts[names.NEURON] += neuron["Count"]
        counts[NEURON_CORE] += neuron["Count"] * neuron.get("CoreInfo", {}).get("Count", 0)
    counts[EFA] = network.get("EfaInfo", {}).get("MaximumEfaInterfaces", 0)
    return dict(+counts)


def _baseline_mbps(network: Mapping[str, Any]) -> int:
    """Return the baseline network bandwidth.

    Network cards may share one limit, so the advertised total is preferred to their sum.
    """
    cards = network.get("NetworkCards", ())
    total = _TOTAL_BANDWIDTH.fullmatch(network.get("NetworkPerformance", ""))
    if len(cards) > 1 and total:
        return int(total[1] or 1) * int(total[2]) * 1000
    return round(sum(float(card.get("BaselineBandwidthInGbps", 0)) for card in cards) * 1000)


def _label_value(text: str) -> str:
    return text.lower().replace(" ", "-")
