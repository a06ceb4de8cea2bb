"""Instance type filtering and bin packing (T215, T294-T309)."""

from typing import Any

import pytest

from tests.support.engine.rounds import Rounds
from tests.support.engine.states import (
    TYPES,
    ZONES,
    instance_type,
    make_pods,
    pod,
    reasons,
    template,
)
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.pod import Pod

ARCH, OS, TYPE, ZONE = names.ARCH, names.OS, names.INSTANCE_TYPE, names.ZONE
NVME = "karpenter.k8s.aws/instance-local-nvme"
"""A well-known label that not every type has."""
WINDOWS = instance_type("windows", os="windows")
FAST = instance_type("fast", labels={NVME: "1000"})
ALL = (*TYPES, WINDOWS, FAST)
SIZES = [instance_type(f"size-{cpu}", cpu=cpu, memory_gib=2 * cpu, pods=40) for cpu in range(1, 6)]
"""1 to 5 cpu with twice as many GiB."""


def selecting(**labels: Any) -> dict[str, Any]:
    return {"nodeSelector": labels}


def requiring(key: str, *values: str, operator: str = "NotIn") -> dict[str, Any]:
    expression = {"key": key, "operator": operator, "values": list(values)}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}
    return {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


def remaining_types(pool: NodeClaimTemplate, *pods: Pod) -> set[str]:
    """Return the types of the single new machine; empty if there is none."""
    plan = Rounds(pool).schedule(*pods)
    assert len(plan.node_claims) <= 1
    return {name for node_claim in plan.node_claims for name in node_claim.instance_types}


def test_single_pod_type_needs_one_node_per_pod() -> None:
    """Covers T215."""
    sim = Rounds(template(types=[instance_type("single", pods=1)]))

    sim.add(3)

    assert sim.nodes == ["single", "single", "single"]


@pytest.mark.parametrize(
    "pod_spec",
    [
        pytest.param({"cpu": "512"}, id="T294"),  # T294
        pytest.param(
            {"requests": {"vendor-a.com/gpu": "1", "vendor-b.com/gpu": "1"}},
            id="T297",  # T297
        ),
        pytest.param({"memory": "2Ti"}, id="T306"),  # T306
        pytest.param(selecting(**{NVME: "unknown"}), id="T298 no such value"),
    ],
)
def test_pod_that_fits_no_type_is_unschedulable(pod_spec: dict[str, Any]) -> None:
    plan = Rounds(template(types=ALL)).schedule(pod("p", **pod_spec))

    assert reasons(plan) == {Constraint.INSTANCE_TYPE}


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(selecting(**{ARCH: "amd64"}), selecting(**{ARCH: "arm64"}), id="T295"),  # T295
        pytest.param(selecting(**{OS: "linux"}), selecting(**{OS: "windows"}), id="T295 system"),
        pytest.param(
            selecting(**{TYPE: "default-instance-type"}),
            selecting(**{TYPE: "small-instance-type"}),
            id="T295 type",
        ),
        pytest.param(selecting(**{ZONE: ZONES[0]}), selecting(**{ZONE: ZONES[1]}), id="T295 zone"),
        pytest.param(
            {"requests": {"vendor-a.com/gpu": "1"}},
            {"requests": {"vendor-b.com/gpu": "1"}},
            id="T295 devices",
        ),
    ],
)
def test_pods_needing_different_types_get_different_nodes(
    first: dict[str, Any], second: dict[str, Any]
) -> None:
    sim = Rounds(template(types=ALL))

    plan = sim.schedule(pod("one", **first), pod("other", **second))

    assert not plan.unschedulable
    assert len(sim.nodes) == 2


ALL_NAMES = {kind.name for kind in ALL}
REMAINING_CASES: list[tuple[str, NodeClaimTemplate, dict[str, Any], set[str]]] = [
    (
        "T296 a type",  # T296
        template(types=ALL),
        requiring(TYPE, "arm-instance-type"),
        ALL_NAMES - {"arm-instance-type"},
    ),
    ("T296 an OS", template(types=ALL), requiring(OS, "windows"), ALL_NAMES - {"windows"}),
    (
        "T296 an architecture, by the provisioner",
        template(types=ALL, wants=[(ARCH, "In", "amd64")]),
        {},
        ALL_NAMES - {"arm-instance-type"},
    ),
    (
        "T298 labels of the provisioner",  # T298
        template(types=ALL, labels={ARCH: "arm64"}),
        {},
        {"arm-instance-type"},
    ),
    ("T298 a label that no type has", template(types=ALL, labels={ARCH: "mips"}), {}, set()),
    (
        "T298 a label of some types",
        template(types=ALL),
        requiring(NVME, operator="Exists"),
        {"fast"},
    ),
    (
        "T298 a label that must be absent",
        template(types=ALL),
        requiring(NVME, operator="DoesNotExist"),
        ALL_NAMES - {"fast"},
    ),
]


@pytest.mark.parametrize(
    ("pool", "pod_spec", "expected"),
    [pytest.param(*fields, id=name) for name, *fields in REMAINING_CASES],
)
def test_remaining_types(
    pool: NodeClaimTemplate, pod_spec: dict[str, Any], expected: set[str]
) -> None:
    assert remaining_types(pool, pod("p", **pod_spec)) == expected


SMALL: list[tuple[str, dict[str, Any], str]] = [
    ("T299 by memory", {"memory": "100M"}, "size-1"),  # T299
    ("T299 by cpu", {"cpu": "900m"}, "size-1"),
    (
        "T300",  # T300
        {"cpu": "900m", "runtimeClassName": "heavy", "overhead": {"cpu": "1"}},
        "size-2",
    ),
    ("T305", {"requests": {"foo.com/weird": "0"}}, "size-1"),  # T305
    (
        "T308",  # T308
        {
            "cpu": "900m",
            "initContainers": [{"name": "init", "resources": {"requests": {"cpu": "1"}}}],
        },
        "size-2",
    ),
    (
        "T308 too large",
        {"initContainers": [{"name": "init", "resources": {"requests": {"cpu": "10k"}}}]},
        "",
    ),
]


@pytest.mark.parametrize(
    ("pod_spec", "expected"), [pytest.param(*fields, id=name) for name, *fields in SMALL]
)
def test_smallest_fitting_type(pod_spec: dict[str, Any], expected: str) -> None:
    sim = Rounds(template(types=SIZES))

    sim.schedule(pod("p", **pod_spec))

    assert sim.nodes == ([expected] if expected else [])


def test_five_small_pods_share_the_smallest_node() -> None:
    """Covers T301."""
    sim = Rounds(template(types=SIZES))

    sim.add(5, cpu="10m", memory="10M")

    assert sim.nodes == ["size-1"]


def test_forty_pods_of_half_a_node_take_twenty() -> None:
    """Covers T302."""
    sim = Rounds(template())

    sim.add(40, memory="1.8Gi", nodeSelector={ARCH: "amd64"})

    assert sim.nodes == ["default-instance-type"] * 20


def test_small_pods_fill_space_left_by_large_ones() -> None:
    """A large pod takes over half of a node, and two small ones take the rest. Covers T303."""
    sim = Rounds(template())

    sim.schedule(
        *make_pods(40, "small", cpu="900m", nodeSelector={ARCH: "amd64"}),
        *make_pods(20, "large", cpu="2", nodeSelector={ARCH: "amd64"}),
    )

    assert sim.nodes == ["default-instance-type"] * 20


def test_each_node_is_as_large_as_its_pod_needs() -> None:
    """Covers T304."""
    sim = Rounds(template(types=SIZES))

    sim.schedule(pod("large", cpu="4500m"), pod("small", cpu="1"))

    assert sim.nodes == ["size-2", "size-5"]


def test_max_pods_is_respected() -> None:
    """Covers T307."""
    sim = Rounds(template())

    sim.add(25, cpu="1m", nodeSelector={ARCH: "amd64", OS: "linux"})

    assert sim.counts(names.HOSTNAME, {}) == [5, 5, 5, 5, 5]


def test_all_fitting_types_are_kept_regardless_of_price() -> None:
    """The cloud chooses among them at launch. Covers T309."""
    types = [
        instance_type("small", cpu=1, memory_gib=1, price=1.0),
        instance_type("medium", cpu=2, memory_gib=2, price=0.5),
        instance_type("large", cpu=4, memory_gib=4, price=3.0),
    ]

    assert remaining_types(template(types=types), pod("p", cpu="1m")) == {
        "small",
        "medium",
        "large",
    }


ARM_IN_ZONE_1 = [instance_type("amd"), instance_type("arm", arch="arm64", zones=ZONES[:1])]


@pytest.mark.parametrize(
    ("types", "requirements", "pod_spec"),
    [
        pytest.param(ARM_IN_ZONE_1[:1], [], selecting(**{ARCH: "arm64"}), id="T367"),  # T367
        pytest.param(
            ARM_IN_ZONE_1, [], selecting(**{ARCH: "arm64", ZONE: ZONES[1]}), id="T367 with its zone"
        ),
        pytest.param(
            ARM_IN_ZONE_1,
            [(ARCH, "In", "arm64")],
            selecting(**{ZONE: ZONES[1]}),
            id="T367 by the provisioner",
        ),
    ],
)
def test_combination_without_offering_is_unschedulable(
    types: list[InstanceType], requirements: Any, pod_spec: dict[str, Any]
) -> None:
    plan = Rounds(template(types=types, wants=requirements)).schedule(pod("p", **pod_spec))

    assert not plan.node_claims
    assert reasons(plan) == {Constraint.INSTANCE_TYPE}
