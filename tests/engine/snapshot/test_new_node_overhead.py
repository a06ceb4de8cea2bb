"""DaemonSet overhead of a new node, by instance type and with the node's final labels."""

from typing import Any

import pytest

from tests.support.builders import machine, node, provisioner, replace_fields
from tests.support.engine.objects import (
    affinity,
    daemon_set,
    in_flight,
    instance_type,
    make_pod_spec,
    make_requirement,
    make_view,
    uninitialized,
    with_spec,
)
from tests.support.engine.states import pod, solve
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.snapshot.builder import ClusterStateBuilder, build_cluster_state
from unmoor.engine.snapshot.new_node_overhead import read_agent_labels
from unmoor.model import names

MAKER = f"{names.INSTANCE_LABEL_PREFIX}gpu-manufacturer"
FEATURE = "feature.node.kubernetes.io/cpu-cpuid.AVX"
SMALL, MEDIUM, BIG = (
    instance_type(name, cpu=cpu, labels={names.INSTANCE_CPU: str(cpu)})
    for name, cpu in (("small", 2), ("medium", 4), ("big", 16))
)
GPU = instance_type("gpu", cpu=8, labels={MAKER: "nvidia"}, extra_resources={names.GPU: 1})
TYPES = (SMALL, MEDIUM, BIG, GPU)


def agent(cpu: str, key: str, operator: str, *values: str) -> Any:
    spec = make_pod_spec(
        {"cpu": cpu}, affinity=affinity((make_requirement(key, operator, *values),))
    )
    return daemon_set("-".join(("agent", operator.lower(), *values)), spec)


def pool(*requirements: Any) -> Any:
    any_capacity = make_requirement(names.CAPACITY_TYPE, "In", names.SPOT, names.ON_DEMAND)
    any_type = make_requirement(names.INSTANCE_TYPE, "Exists")
    return with_spec(provisioner(), requirements=(any_capacity, any_type, *requirements))


def pool_node(name: str, kind: str = "medium", **labels: str) -> Any:
    return node(name, is_cordoned=True, labels={names.INSTANCE_TYPE: kind, **labels})


def overhead_by_type(state: ClusterState) -> dict[str, int]:
    (base,) = state.in_flight or state.templates
    return {
        it.name: it.capacity["cpu"]
        - 100
        - it.allocatable["cpu"]
        + base.daemon_overhead.get("cpu", 0)
        for it in base.types
    }


def overhead(*objects: Any, types: Any = TYPES) -> dict[str, int]:
    return overhead_by_type(build_cluster_state(make_view(*objects), types))


def launch(cpu: str, *objects: Any) -> tuple[tuple[str, ...], int]:
    state = build_cluster_state(make_view(pool(), *objects), TYPES)
    (new,) = solve(state, [pod("p", cpu=cpu)]).node_claims
    return new.instance_types, new.requests["cpu"]


BY_SIZE = (agent("200m", names.INSTANCE_CPU, "Lt", "9"), agent("3", names.INSTANCE_CPU, "Gt", "8"))


def test_each_type_has_only_the_daemon_sets_of_its_size() -> None:
    assert launch("1", *BY_SIZE) == (("small", "medium", "big"), 1200)
    assert launch("12", *BY_SIZE) == (("big",), 15000)


def test_type_is_too_small_with_its_own_daemon_sets() -> None:
    state = build_cluster_state(make_view(pool(), *BY_SIZE), TYPES)

    assert solve(state, [pod("p", cpu="13")]).unschedulable


def test_gpu_daemon_set_counts_only_on_gpu_types() -> None:
    gpu_agent = agent("2", MAKER, "In", "nvidia")

    assert launch("1", gpu_agent) == (("small", "medium", "big"), 1000)
    assert overhead(pool(), gpu_agent) == {"small": 0, "medium": 0, "big": 0, "gpu": 2000}


def test_daemon_sets_count_by_os_and_architecture() -> None:
    types = (
        instance_type("linux", labels={names.OS: "linux"}),
        instance_type("windows", labels={names.OS: "windows"}),
        replace_fields(instance_type("arm", labels={names.OS: "linux"}), arch="arm64"),
    )
    any_platform = pool(
        make_requirement(names.OS, "Exists"), make_requirement(names.ARCH, "Exists")
    )
    agents = (
        agent("100m", names.OS, "In", "linux"),
        agent("700m", "beta.kubernetes.io/os", "In", "windows"),
        agent("20m", names.ARCH, "In", "arm64"),
    )

    assert overhead(any_platform, *agents, types=types) == {
        "linux": 100,
        "windows": 700,
        "arm": 120,
    }


@pytest.mark.parametrize(
    ("key", "values"),
    [
        (names.ZONE, ("z1", "z2")),
        (names.CAPACITY_TYPE, ("spot", "on-demand")),
        ("team", ("a", "b")),
    ],
)
def test_open_label_counts_with_its_largest_overhead(key: str, values: tuple[str, str]) -> None:
    agents = (agent("300m", key, "In", values[0]), agent("500m", key, "In", values[1]))

    assert overhead(pool(make_requirement("team", "In", "a", "b")), *agents)["small"] == 500


@pytest.mark.parametrize(
    "selector",
    [
        (names.REGISTERED, "In", "true"),
        (names.INITIALIZED, "In", "true"),
        (names.HOSTNAME, "Exists"),
    ],
    ids=lambda selector: selector[0],
)
def test_labels_of_a_started_node_count(selector: tuple[str, ...]) -> None:
    assert launch("1500m", agent("900m", *selector)) == (("medium", "big"), 2400)


def test_in_flight_node_claim_has_overhead_by_type() -> None:
    unlaunched = replace_fields(
        machine("m-a", is_new=True),
        metadata__labels={names.PROVISIONER_NAME: "default"},
        spec__requirements=(make_requirement(names.INSTANCE_TYPE, "In", "small", "big"),),
    )
    registered = agent("50m", names.REGISTERED, "Exists")

    assert overhead(pool(), unlaunched, registered, *BY_SIZE) == {"small": 250, "big": 3050}


@pytest.mark.parametrize("key", [names.INITIALIZED, FEATURE])
@pytest.mark.parametrize("has_node", [False, True])
def test_starting_node_reserves_for_labels_to_come(key: str, *, has_node: bool) -> None:
    labels = {names.INSTANCE_TYPE: "medium", names.PROVISIONER_NAME: "default"}
    starting = (
        uninitialized("a", labels=labels)
        if has_node
        else replace_fields(in_flight(), metadata__labels=labels)
    )
    view = make_view(
        pool(), pool_node("old", **{FEATURE: "true"}), starting, agent("900m", key, "In", "true")
    )

    assert build_cluster_state(view, TYPES).nodes[-1].daemon_reserved["cpu"] == 900


@pytest.mark.parametrize(("labelled", "expected"), [(0, 0), (1, 0), (2, 900), (4, 900)])
def test_agent_label_counts_if_half_of_the_pool_has_it(labelled: int, expected: int) -> None:
    nodes = [pool_node(f"n{n}", **({FEATURE: "true"} if n < labelled else {})) for n in range(4)]
    objects = (pool(), *nodes, agent("900m", FEATURE, "In", "true"))

    assert set(overhead(*objects).values()) == {expected}
    assert bool(read_agent_labels(make_view(*objects), "default").for_node(SMALL)) is bool(expected)


def test_agent_label_of_gpu_nodes_counts_only_on_gpu_types() -> None:
    with_gpu = pool_node("g", "other-gpu", **{"nvidia.com/gpu.present": "true"})
    with_gpu = replace_fields(with_gpu, status__capacity={"cpu": "8", names.GPU: "1"})
    objects = (pool(), with_gpu, pool_node("a"), agent("2", "nvidia.com/gpu.present", "Exists"))

    assert overhead(*objects) == {"small": 0, "medium": 0, "big": 0, "gpu": 2000}


def test_builder_notices_a_new_agent_label() -> None:
    builder, objects = ClusterStateBuilder(), (pool(), agent("900m", FEATURE, "Exists"))

    states = [
        builder.build(make_view(*objects, pool_node("a", **labels)), TYPES)
        for labels in ({}, {FEATURE: "true"}, {})
    ]

    assert [overhead_by_type(state)["small"] for state in states] == [0, 900, 0]
