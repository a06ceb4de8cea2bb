import re

import pytest
from msgspec.structs import replace

from unmoor.cloud.catalog import instance_types
from unmoor.cloud.catalog.ec2_specs import DESCRIBED_LABELS
from unmoor.cloud.catalog.instance_types import all_ec2_types, ec2_types
from unmoor.model import names
from unmoor.model.cloudprovider.ec2_capacity import GIB, MIB
from unmoor.model.cloudprovider.types import InstanceType

TYPES = {instance_type.name: instance_type for instance_type in ec2_types()}
ALL = {kind.name: kind for kind in all_ec2_types()}


def test_types_are_sorted_and_cached() -> None:
    assert [instance_type.name for instance_type in ec2_types()] == sorted(TYPES)
    assert len(TYPES) == 355
    assert ec2_types() is ec2_types()


@pytest.mark.parametrize(
    ("label", "values"),
    [
        (names.ARCH, {"amd64", "arm64"}),
        (names.INSTANCE_CATEGORY, {"c", "m", "r", "t", "g", "p", "inf", "trn"}),
        (
            f"{names.AWS_GROUP}/instance-gpu-name",
            {"t4", "t4g", "a10g", "l4", "l40s", "a100", "h100"},
        ),
        (f"{names.AWS_GROUP}/instance-gpu-count", {"1", "2", "4", "8"}),
        (f"{names.AWS_GROUP}/instance-accelerator-name", {"inferentia", "inferentia2", "trainium"}),
    ],
)
def test_simulated_types_cover_label_values(label: str, values: set[str]) -> None:
    assert {
        instance_type.labels[label]
        for instance_type in ec2_types()
        if label in instance_type.labels
    } == values


def test_includes_bare_metal_types() -> None:
    assert (
        sum(
            instance_type.labels[names.INSTANCE_SIZE].startswith("metal")
            for instance_type in ec2_types()
        )
        > 10
    )


def test_devices_are_allocatable_resources() -> None:
    assert TYPES["g5.12xlarge"].allocatable["nvidia.com/gpu"] == 4
    assert TYPES["inf2.24xlarge"].allocatable["aws.amazon.com/neuron"] == 6


def test_m5_large_matches_its_data_sheet() -> None:
    m5 = TYPES["m5.large"]

    assert m5.arch == "amd64"
    assert m5.capacity == {
        "cpu": 2000, "memory": (8192 - 615) * MIB, "pods": 29, "ephemeral-storage": 20 * GIB
    }  # fmt: skip
    assert {offering.zone for offering in m5.offerings} == {
        "us-east-1a",
        "us-east-1b",
        "us-east-1c",
    }
    assert {
        offering.price_usd_per_h
        for offering in m5.offerings
        if offering.capacity_type == "on-demand"
    } == {0.096}


def test_allocatable_subtracts_reserved_resources() -> None:
    m5 = TYPES["m5.large"].allocatable

    assert m5["cpu"] == 1930
    assert m5["memory"] == (8192 - 615 - 255 - 11 * 29 - 100) * MIB
    assert m5["ephemeral-storage"] == 17 * GIB


@pytest.mark.parametrize(
    "family", sorted({instance_type.labels[names.INSTANCE_FAMILY] for instance_type in ec2_types()})
)
def test_every_type_of_a_family_is_sane(family: str) -> None:
    members = [
        instance_type
        for instance_type in ec2_types()
        if instance_type.labels[names.INSTANCE_FAMILY] == family
    ]

    assert members
    for instance_type in members:
        assert_sane(instance_type)


def assert_sane(instance_type: InstanceType) -> None:
    assert all(
        0 < instance_type.allocatable[name] <= amount
        for name, amount in instance_type.capacity.items()
    )
    on_demand = {
        offering.zone: offering.price_usd_per_h
        for offering in instance_type.offerings
        if offering.capacity_type == names.ON_DEMAND
    }
    spot = {
        offering.zone: offering.price_usd_per_h
        for offering in instance_type.offerings
        if offering.capacity_type == names.SPOT
    }
    assert len(on_demand) == 3
    for zone, price in spot.items():
        assert price is not None
        assert 0 < price < (on_demand[zone] or 0)
    category, generation = (
        instance_type.labels[names.INSTANCE_CATEGORY],
        instance_type.labels[names.INSTANCE_GENERATION],
    )
    assert re.match(
        rf"{category}(-\d+tb)?{generation}", instance_type.labels[names.INSTANCE_FAMILY]
    )
    assert set(instance_type.labels) <= names.WELL_KNOWN_LABELS


def test_full_catalog_is_sorted_and_contains_simulated_types():
    assert list(ALL) == sorted(ALL)
    assert len(ALL) == 1340
    assert {name: ALL[name] for name in TYPES} == TYPES


def test_every_type_is_sane():
    for kind in all_ec2_types():
        assert_sane(kind)


def test_described_labels_are_exactly_those_that_types_have():
    assert {key for kind in all_ec2_types() for key in kind.labels} == DESCRIBED_LABELS


@pytest.mark.parametrize(
    ("name", "pods"),
    [
        ("p5.48xlarge", 100),
        ("p4d.24xlarge", 737),
        ("trn1.32xlarge", 247),
        ("g6e.48xlarge", 492),
        ("g6e.24xlarge", 492),
        ("a1.large", 29),
    ],
)
def test_max_pods_counts_the_default_network_card_only(name, pods):
    assert ALL[name].capacity["pods"] == pods


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("m5.large", {"hypervisor": "nitro", "network-bandwidth": "750", "local-nvme": None}),
        ("m5.large", {"cpu-manufacturer": "intel", "cpu-sustained-clock-speed-mhz": "3100"}),
        ("m5.large", {"ebs-bandwidth": "4750", "encryption-in-transit-supported": "false"}),
        ("m5.metal", {"hypervisor": None, "capability-flex": "false"}),
        ("m5d.large", {"local-nvme": "75"}),
        ("c3.large", {"hypervisor": "xen", "local-nvme": None, "ebs-bandwidth": None}),
        ("m7i-flex.large", {"capability-flex": "true", "category": "m", "generation": "7"}),
        ("p6-b200.48xlarge", {"category": "p", "generation": "6", "gpu-name": "b200"}),
        ("u7in-16tb.224xlarge", {"category": "u", "generation": "7"}),
        ("p5.48xlarge", {"gpu-memory": "81920", "network-bandwidth": "3200000"}),
        ("p4d.24xlarge", {"gpu-manufacturer": "nvidia", "network-bandwidth": "400000"}),
        ("trn1.32xlarge", {"accelerator-manufacturer": "aws", "accelerator-count": "16"}),
    ],
)
def test_labels(name, expected):
    labels = ALL[name].labels
    assert {key: labels.get(names.INSTANCE_LABEL_PREFIX + key) for key in expected} == expected


def test_data_sheet_has_storage_volumes_pod_enis_and_devices():
    sheet = ALL["trn1.32xlarge"].data_sheet

    assert sheet.instance_store_bytes == 7600 * 10**9
    assert (sheet.max_volumes, sheet.branch_interfaces) == (27, 82)
    assert sheet.devices == {
        "aws.amazon.com/neuron": 16, "aws.amazon.com/neuroncore": 32, "vpc.amazonaws.com/efa": 8
    }  # fmt: skip
    assert ALL["t3.large"].data_sheet.branch_interfaces == 0


def test_a_type_without_spot_has_no_spot_offering():
    offerings = ALL["u7in-16tb.224xlarge"].offerings
    assert {offering.capacity_type for offering in offerings} == {names.ON_DEMAND}


def test_a_type_without_a_price_is_offered_at_an_unknown_price():
    _, spec = instance_types.load().types[0]
    kind = instance_types.load().instance_type(replace(spec, name="x1.new"), None)

    assert [offering.price_usd_per_h for offering in kind.offerings] == [None] * 6
