"""How a node class changes instance types."""

import msgspec
import pytest

from unmoor.cloud.catalog.instance_types import all_ec2_types
from unmoor.model import names
from unmoor.model.cloudprovider.ec2_capacity import GIB
from unmoor.model.cloudprovider.node_model import _get_resolver, resolve_types
from unmoor.model.config.settings import AWSSettings
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import AMI, BlockDevice, BlockDeviceMapping, Subnet
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.launch_config import ImportedNodeClass, LaunchConfig
from unmoor.model.karpenter.node_class import RAID0
from unmoor.model.requirement import NodeSelectorRequirement

NAMES = {"m5.large", "m5d.large", "m6g.large", "g5.xlarge", "t3.micro"}
TYPES = tuple(kind for kind in all_ec2_types() if kind.name in NAMES)


def resolve(selection=None, settings=AWSSettings(), types=TYPES, **fields):
    resolved = resolve_types(types, LaunchConfig(**fields), selection, settings)
    return {kind.name: kind for kind in resolved}


def volume(device, size=None):
    return BlockDeviceMapping(device, BlockDevice(volume_size=size, snapshot_id="snap-1"))


def image(*terms):
    return AMI(requirements=tuple(NodeSelectorRequirement(*term) for term in terms))


def test_the_default_class_returns_the_same_objects():
    _get_resolver.cache_clear()  # An earlier test may have cached equal copies of these types.

    assert all(a is b for a, b in zip(resolve().values(), TYPES, strict=True))


def test_classes_that_differ_only_in_name_and_user_data_share_their_types():
    kubelet = KubeletConfiguration(max_pods=12)
    first = resolve(name="a", kubelet=kubelet)
    second = resolve(name="b", user_data="echo", kubelet=kubelet)
    assert first["m5.large"].allocatable["pods"] == 12
    assert first["m5.large"] is second["m5.large"]


def test_a_new_price_is_not_hidden_by_the_cache():
    kubelet = KubeletConfiguration(max_pods=12)
    resolve(kubelet=kubelet)
    repriced = tuple(msgspec.structs.replace(kind, price_book="new") for kind in TYPES)
    assert resolve(types=repriced, kubelet=kubelet)["m5.large"].price_book == "new"


@pytest.mark.parametrize(
    ("family", "mappings", "gib"),
    [
        ("AL2023", (), 20),
        ("AL2023", (volume("/dev/xvda", "200Gi"),), 200),
        ("AL2023", (volume("/dev/xvda", "100G"),), 94),
        ("AL2023", (volume("/dev/xvdz", "200Gi"),), 20),
        ("AL2023", (volume("/dev/xvda"),), 20),
        ("AL2023", (volume("/dev/xvda", "lots"),), 20),
        ("Bottlerocket", (volume("/dev/xvda", "4Gi"), volume("/dev/xvdb", "70Gi")), 70),
        ("Bottlerocket", (volume("/dev/xvda", "90Gi"),), 20),
        ("Windows2022", (), 50),
        ("Windows2022", (volume("/dev/sda1", "80Gi"),), 80),
        ("Custom", (volume("/dev/a", "30Gi"), volume("/dev/b", "60Gi")), 60),
    ],
)
def test_ephemeral_storage_is_the_familys_data_volume(family, mappings, gib):
    kind = resolve(ami_family=family, block_device_mappings=mappings)["m5.large"]
    assert kind.capacity["ephemeral-storage"] == gib * GIB


def test_root_volume_overrides_the_familys_device():
    mappings = (volume("/dev/xvda", "30Gi"), volume("/dev/xvdz", "300Gi"))
    types = resolve(block_device_mappings=mappings, root_device="/dev/xvdz")
    assert types["m5.large"].capacity["ephemeral-storage"] == 300 * GIB


def test_raid0_uses_the_instance_store_where_there_is_one():
    types = resolve(instance_store_policy=RAID0)
    assert types["m5d.large"].capacity["ephemeral-storage"] == 75 * 10**9
    assert types["m5.large"].capacity["ephemeral-storage"] == 20 * GIB


@pytest.mark.parametrize(
    ("settings", "resource", "amount"),
    [
        (AWSSettings(), "pods", 29),
        (AWSSettings(reserved_enis=1), "pods", 20),
        (AWSSettings(enable_eni_limited_pod_density=False), "pods", 110),
        (AWSSettings(vm_memory_overhead_percent=0.5), "memory", 4 * GIB),
        (AWSSettings(), names.POD_ENI, None),
        (AWSSettings(enable_pod_eni=True), names.POD_ENI, 9),
    ],
)
def test_settings_change_capacity(settings, resource, amount):
    assert resolve(settings=settings)["m5.large"].capacity.get(resource) == amount


def test_a_type_without_a_data_sheet_still_obeys_max_pods():
    fixed = tuple(msgspec.structs.replace(kind, data_sheet=None) for kind in TYPES)
    kind = resolve(types=fixed, kubelet=KubeletConfiguration(max_pods=7))["m5.large"]
    assert kind.allocatable == {**resolve()["m5.large"].allocatable, "pods": 7}


def test_types_without_a_matching_image_are_dropped():
    no_gpu = (f"{names.INSTANCE_LABEL_PREFIX}gpu-count", "DoesNotExist")
    images = (image((names.ARCH, "In", ("amd64",)), no_gpu), image((names.ARCH, "Sometimes")))
    assert resolve(Selection(images=images)).keys() == NAMES - {"m6g.large", "g5.xlarge"}


def test_offerings_are_limited_to_zones_with_a_subnet():
    subnets = (Subnet("subnet-1", "us-east-1b", "use1-az2"),)
    offerings = resolve(Selection(subnets=subnets))["m5.large"].offerings
    assert {(offering.zone, offering.zone_id) for offering in offerings} == {
        ("us-east-1b", "use1-az2")
    }
    assert resolve(Selection(subnets=(Subnet("subnet-1", "mars-1a"),))) == {}


def test_windows_types():
    types = resolve(ami_family="Windows2019", is_windows=True)
    kind = types["m5.large"]
    assert "m6g.large" not in types
    assert (kind.labels[names.OS], kind.labels[names.WINDOWS_BUILD]) == ("windows", "10.0.17763")
    assert kind.allocatable[names.PRIVATE_IPV4_ADDRESS] == 9
    assert "without the Windows license" in kind.price_book


def test_auto_mode_renames_instance_labels_and_drops_tiny_types():
    types = resolve(imported=ImportedNodeClass(is_auto_mode=True))
    assert "t3.micro" not in types
    assert types["m5.large"].labels["eks.amazonaws.com/instance-family"] == "m5"
    assert names.INSTANCE_FAMILY not in types["m5.large"].labels


@pytest.mark.parametrize(("family", "runs_on_a1"), [("AL2", True), ("AL2023", False)])
def test_al2023_does_not_run_on_the_first_graviton(family, runs_on_a1):
    resolved = resolve(types=all_ec2_types(), ami_family=family)
    assert any(name.startswith("a1.") for name in resolved) == runs_on_a1
    assert "m6g.large" in resolved


@pytest.mark.parametrize("family", ["AL2", "AL2023"])
def test_reserved_interfaces_do_not_lower_the_reserved_memory(family):
    default = resolve(ami_family=family)["m5.large"].allocatable
    fewer = resolve(settings=AWSSettings(reserved_enis=1), ami_family=family)["m5.large"]
    assert (fewer.allocatable["pods"], fewer.allocatable["memory"]) == (20, default["memory"])
