"""The EC2 capacity model. The base type has 4 cores, 16 GiB and 4 ENIs of 15 addresses."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from unmoor.model.cloudprovider.ec2_capacity import (
    AMI_FAMILIES,
    GIB,
    MIB,
    DataSheet,
    NetworkLimits,
    compute_resources,
)
from unmoor.model.config.settings import AWSSettings
from unmoor.model.karpenter import node_template
from unmoor.model.karpenter.kubelet import KubeletConfiguration

PLAIN = DataSheet(arch="amd64", vcpus=4, memory_mib=16384, network=NetworkLimits(4, 15))
ARM = msgspec.structs.replace(PLAIN, arch="arm64")
GPUS = msgspec.structs.replace(PLAIN, devices={"nvidia.com/gpu": 4})
DEFAULTS = KubeletConfiguration()
NO_OVERHEAD = AWSSettings(vm_memory_overhead_percent=0.0)
DENSITY_OFF = AWSSettings(enable_eni_limited_pod_density=False)

VISIBLE_MIB = 16384 - 1229
"""16,384 MiB less 7.5 %, which is rounded up from 1228.8."""


def cores(count: int) -> DataSheet:
    return msgspec.structs.replace(PLAIN, vcpus=count)


def memory(mib: int) -> DataSheet:
    return msgspec.structs.replace(PLAIN, memory_mib=mib)


def reserved(count: int) -> AWSSettings:
    return AWSSettings(reserved_enis=count)


def kubelet(**fields: object) -> KubeletConfiguration:
    return msgspec.convert(fields, KubeletConfiguration)


@pytest.mark.parametrize(
    ("sheet", "settings", "mib"),
    [
        pytest.param(PLAIN, AWSSettings(), VISIBLE_MIB, id="overhead is subtracted, rounded up"),
        pytest.param(memory(8000), AWSSettings(), 7400, id="7.5 % of 8000 is exactly 600"),
        pytest.param(PLAIN, NO_OVERHEAD, 16384, id="no overhead"),
        pytest.param(ARM, NO_OVERHEAD, 16320, id="arm64 keeps 64 MiB"),
        pytest.param(ARM, AWSSettings(), 16320 - 1224, id="overhead applies to the remainder"),
        pytest.param(PLAIN, AWSSettings(vm_memory_overhead_percent=2.0), 0, id="exceeds capacity"),
        pytest.param(PLAIN, AWSSettings(vm_memory_overhead_percent=-1.0), 16384, id="below 0"),
        pytest.param(PLAIN, AWSSettings(vm_memory_overhead_percent=float("nan")), 16384, id="nan"),
    ],
)
def test_memory(sheet: DataSheet, settings: AWSSettings, mib: int) -> None:
    assert compute_resources(sheet, settings=settings).capacity["memory"] == mib * MIB


@pytest.mark.parametrize(
    ("sheet", "configured", "settings", "family", "pods"),
    [
        pytest.param(PLAIN, DEFAULTS, AWSSettings(), "AL2", 58, id="an address each, and 2"),
        pytest.param(PLAIN, DEFAULTS, reserved(1), "AL2", 44, id="one interface is reserved"),
        pytest.param(PLAIN, DEFAULTS, reserved(4), "AL2", 0, id="all interfaces are reserved"),
        pytest.param(PLAIN, DEFAULTS, reserved(9), "AL2", 0, id="more reserved than exist"),
        pytest.param(PLAIN, DEFAULTS, reserved(-1), "AL2", 58, id="negative reserved interfaces"),
        pytest.param(PLAIN, DEFAULTS, DENSITY_OFF, "AL2", 110, id="density off"),
        pytest.param(
            PLAIN, DEFAULTS, AWSSettings(), "Windows2022", 110, id="Windows has no ENI limit"
        ),
        pytest.param(
            PLAIN, DEFAULTS, AWSSettings(), "Bottlerocket", 58, id="Bottlerocket has an ENI limit"
        ),
        pytest.param(PLAIN, DEFAULTS, AWSSettings(), "NoSuch", 58, id="unknown family"),
        pytest.param(PLAIN, kubelet(maxPods=20), AWSSettings(), "AL2", 20, id="maxPods"),
        pytest.param(PLAIN, kubelet(maxPods=250), AWSSettings(), "AL2", 250, id="beyond addresses"),
        pytest.param(PLAIN, kubelet(maxPods=0), AWSSettings(), "AL2", 0, id="maxPods 0 is a limit"),
        pytest.param(
            PLAIN, kubelet(maxPods=-1), AWSSettings(), "AL2", 58, id="maxPods -1 is invalid"
        ),
        pytest.param(PLAIN, kubelet(podsPerCore=3), AWSSettings(), "AL2", 12, id="podsPerCore"),
        pytest.param(PLAIN, kubelet(podsPerCore=30), AWSSettings(), "AL2", 58, id="only a bound"),
        pytest.param(PLAIN, kubelet(podsPerCore=0), AWSSettings(), "AL2", 58, id="0 is unlimited"),
        pytest.param(PLAIN, kubelet(podsPerCore=-3), AWSSettings(), "AL2", 58, id="-3 is invalid"),
        pytest.param(
            PLAIN, kubelet(maxPods=20, podsPerCore=3), AWSSettings(), "AL2", 12, id="both: less"
        ),
        pytest.param(
            PLAIN, kubelet(podsPerCore=3), AWSSettings(), "Bottlerocket", 58, id="not Bottlerocket"
        ),
    ],
)
def test_pods(
    sheet: DataSheet,
    configured: KubeletConfiguration,
    settings: AWSSettings,
    family: str,
    pods: int,
) -> None:
    node = compute_resources(sheet, configured, settings, ami_family=family)

    assert (node.capacity["pods"], node.allocatable["pods"]) == (pods, pods)


@pytest.mark.parametrize(
    ("count", "milli"),
    [(1, 940), (2, 1930), (3, 2925), (4, 3920), (5, 4917), (8, 7910), (192, 191450)],
)
def test_cpu_is_reserved_per_core(count: int, milli: int) -> None:
    """6 %, 1 %, 0.5 %, 0.5 %, then 0.25 %; the fifth core makes 82.5 milli-cores 83."""
    node = compute_resources(cores(count))

    assert (node.capacity["cpu"], node.allocatable["cpu"]) == (count * 1000, milli)


@pytest.mark.parametrize(
    ("configured", "family", "reserved_mib"),
    [
        pytest.param(DEFAULTS, "AL2", 255 + 11 * 58 + 100, id="pods and eviction"),
        pytest.param(kubelet(maxPods=10), "AL2", 255 + 11 * 58 + 100, id="by addresses"),
        pytest.param(kubelet(maxPods=10), "AL2023", 255 + 11 * 58 + 100, id="AL2023: too"),
        pytest.param(kubelet(maxPods=110), "AL2023", 255 + 11 * 58 + 100, id="AL2023: more pods"),
        pytest.param(
            kubelet(maxPods=10), "Bottlerocket", 255 + 11 * 10 + 100, id="Bottlerocket: by maxPods"
        ),
        pytest.param(DEFAULTS, "Windows2019", 255 + 11 * 110 + 100, id="Windows: 110"),
        pytest.param(kubelet(kubeReserved={"memory": "1Gi"}), "AL2", 1024 + 100, id="kubeReserved"),
        pytest.param(
            kubelet(systemReserved={"memory": "1Gi"}), "AL2", 255 + 638 + 1024 + 100, id="system"
        ),
        pytest.param(
            kubelet(kubeReserved={"memory": "lots"}), "AL2", 255 + 638 + 100, id="unreadable"
        ),
        pytest.param(
            kubelet(systemReserved={"memory": "-1Gi"}), "AL2", 255 + 638 + 100, id="negative"
        ),
        pytest.param(
            kubelet(kubeReserved={"pid": "1000"}), "AL2", 993, id="pids are not a node resource"
        ),
        pytest.param(
            kubelet(kubeReserved={"memory": "1Ei"}), "AL2", VISIBLE_MIB, id="exceeds capacity"
        ),
    ],
)
def test_allocatable_memory(
    configured: KubeletConfiguration, family: str, reserved_mib: int
) -> None:
    # T431
    node = compute_resources(PLAIN, configured, ami_family=family)

    assert node.allocatable["memory"] == (VISIBLE_MIB - reserved_mib) * MIB
    assert node.allocatable.keys() == node.capacity.keys()


@pytest.mark.parametrize(
    ("configured", "family", "memory_bytes"),
    [
        pytest.param({}, "AL2", 100 * MIB, id="default"),
        pytest.param({"hard": "200Mi"}, "AL2", 200 * MIB, id="hard"),
        pytest.param({"soft": "300Mi"}, "AL2", 300 * MIB, id="soft alone"),
        pytest.param({"hard": "400Mi", "soft": "300Mi"}, "AL2", 400 * MIB, id="the larger: hard"),
        pytest.param({"hard": "200Mi", "soft": "300Mi"}, "AL2", 300 * MIB, id="the larger: soft"),
        pytest.param({"hard": "50Mi"}, "AL2", 50 * MIB, id="below the default"),
        pytest.param({"soft": "300Mi"}, "Bottlerocket", 100 * MIB, id="no soft on Bottlerocket"),
        pytest.param({"hard": "5%"}, "AL2", 794558464, id="of capacity, 794558464.0 bytes"),
        pytest.param({"hard": "0.3%"}, "AL2", 47673508, id="47673507.84, rounded up"),
        pytest.param({"hard": "100%"}, "AL2", 0, id="100 % is off"),
        pytest.param({"hard": "0%"}, "AL2", 0, id="0 % reserves nothing"),
        pytest.param({"hard": "100%", "soft": "300Mi"}, "AL2", 300 * MIB, id="off, and soft"),
        pytest.param({"hard": "101%"}, "AL2", 100 * MIB, id="above 100 %"),
        pytest.param({"hard": "-5%"}, "AL2", 100 * MIB, id="below 0 %"),
        pytest.param({"hard": "5m%"}, "AL2", 100 * MIB, id="invalid percentage"),
        pytest.param({"hard": "%"}, "AL2", 100 * MIB, id="not a number"),
        pytest.param({"hard": ""}, "AL2", 100 * MIB, id="empty"),
        pytest.param({"hard": "-1Gi"}, "AL2", 100 * MIB, id="a negative quantity"),
        pytest.param({"hard": "some"}, "AL2", 100 * MIB, id="invalid quantity"),
        pytest.param({"hard": "some", "soft": "300Mi"}, "AL2", 300 * MIB, id="one is readable"),
    ],
)
def test_eviction(configured: dict[str, str], family: str, memory_bytes: int) -> None:
    fields: dict[str, object] = {
        f"eviction{when.title()}": {"memory.available": text} for when, text in configured.items()
    }
    node = compute_resources(PLAIN, kubelet(**fields), ami_family=family)

    assert node.capacity["memory"] == VISIBLE_MIB * MIB
    assert node.allocatable["memory"] == (VISIBLE_MIB - 893) * MIB - memory_bytes


@pytest.mark.parametrize(
    ("configured", "allocatable"),
    [
        pytest.param(DEFAULTS, 17 * GIB, id="a gibibyte and a tenth"),
        pytest.param(kubelet(evictionHard={"nodefs.available": "15%"}), 16 * GIB, id="eviction"),
        pytest.param(kubelet(evictionHard={"imagefs.available": "15%"}), 17 * GIB, id="not images"),
        pytest.param(kubelet(kubeReserved={"ephemeral-storage": "3Gi"}), 15 * GIB, id="kube"),
        pytest.param(kubelet(systemReserved={"ephemeral-storage": "3Gi"}), 14 * GIB, id="system"),
    ],
)
def test_disk(configured: KubeletConfiguration, allocatable: int) -> None:
    node = compute_resources(PLAIN, configured)

    assert node.capacity["ephemeral-storage"] == 20 * GIB
    assert node.allocatable["ephemeral-storage"] == allocatable


def test_configured_cpu_reservation_replaces_the_default() -> None:
    node = compute_resources(
        PLAIN, kubelet(kubeReserved={"cpu": "1"}, systemReserved={"cpu": "250m"})
    )

    assert node.allocatable["cpu"] == 4000 - 1000 - 250


def test_devices_are_fully_allocatable() -> None:
    node = compute_resources(GPUS)

    assert node.capacity["nvidia.com/gpu"] == node.allocatable["nvidia.com/gpu"] == 4


def test_every_valid_ami_family_has_capacity_rules() -> None:
    assert set(AMI_FAMILIES) == {*node_template.AMI_FAMILIES, "Windows2025"}


def test_windows_2025_has_the_capacity_rules_of_windows() -> None:
    assert AMI_FAMILIES["Windows2025"] == AMI_FAMILIES["Windows2022"] != AMI_FAMILIES["AL2"]


TEXTS = st.one_of(
    st.text(max_size=6),
    st.from_regex(r"\A[+-]?[0-9]{1,20}(\.[0-9])?(e[0-9]{1,3}|[mkMGE]i?)?%?\Z"),
)
NUMBERS = st.one_of(st.none(), st.integers(-5, 5), st.integers())


@given(
    max_pods=NUMBERS,
    pods_per_core=NUMBERS,
    reserved=st.dictionaries(st.sampled_from(["cpu", "memory", "ephemeral-storage", "x"]), TEXTS),
    eviction=st.dictionaries(st.sampled_from(["memory.available", "nodefs.available"]), TEXTS),
    settings=st.builds(
        AWSSettings,
        vm_memory_overhead_percent=st.floats(),
        enable_eni_limited_pod_density=st.booleans(),
        reserved_enis=st.integers(),
    ),
    family=st.sampled_from([*AMI_FAMILIES, "?"]),
)
def test_allocatable_is_between_zero_and_capacity_for_any_input(
    *,
    max_pods: int | None,
    pods_per_core: int | None,
    reserved: dict[str, str],
    eviction: dict[str, str],
    settings: AWSSettings,
    family: str,
) -> None:
    configured = KubeletConfiguration(
        max_pods=max_pods,
        pods_per_core=pods_per_core,
        kube_reserved={**reserved},
        system_reserved={**reserved},
        eviction_hard=eviction,
        eviction_soft=eviction,
    )
    node = compute_resources(ARM, configured, settings, ami_family=family)

    assert all(0 <= node.allocatable[name] <= capacity for name, capacity in node.capacity.items())
