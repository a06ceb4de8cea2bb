"""Amounts beyond 64 bits affect only the pod that requests them.

The bin packer stores amounts as int64. Each case goes through a view, and the reference scheduler
must agree.
"""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import machine, node, provisioner, replace_fields
from tests.support.engine.objects import (
    daemon_set,
    instance_type,
    make_pod_spec,
    make_view,
    with_requests,
    with_spec,
)
from tests.support.engine.simulator import move_all
from unmoor.engine import solver
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.pod import Pod

HUGE = ("1e30", "9Ei", "9223372036854775807", "8Ei", "4611686018427387904", "1e400")
GPU = "example.com/gpu"


def pending(name: str, **amounts: str) -> Pod:
    base = with_requests(builders.pod(name, on=""), **{"cpu": "1", **amounts})
    return replace_fields(base, metadata__uid=f"uid-{name}", status__phase="Pending")


def solve_with_both(state: ClusterState, pods: list[Pod]) -> SchedulingResult:
    """Solve with both implementations, and check that they agree."""
    plan, fast = reference.solve(state, pods), solver.solve(state, pods)
    assert fast.placements == plan.placements
    assert dict(fast.unschedulable) == dict(plan.unschedulable)
    assert fast.node_claims == plan.node_claims
    return fast


def build_state(
    *objects: Any, types: tuple[InstanceType, ...] = (instance_type(),)
) -> ClusterState:
    return build_cluster_state(make_view(*objects), types)


def node_with(**allocatable: str) -> Any:
    return node("a", allocatable={"cpu": "4", "memory": "8Gi", "pods": "10", **allocatable})


@pytest.mark.parametrize("amount", HUGE)
@pytest.mark.parametrize("resource", ["cpu", "memory", GPU])
def test_huge_request_is_unschedulable_and_affects_no_other_pod(resource: str, amount: str) -> None:
    pods = [pending("huge", **{resource: amount}), pending("usual"), pending("again", memory="1Gi")]
    plan = solve_with_both(build_state(node_with(), provisioner()), pods)

    assert {name for _, name in plan.unschedulable} == {"huge"}
    assert {name for _, name in plan.placements} == {"usual", "again"}


@pytest.mark.parametrize("amount", HUGE)
def test_huge_node_fits_representable_requests(amount: str) -> None:
    state = build_state(node_with(cpu=amount, memory=amount), provisioner())
    pods = [pending(f"p{number}", cpu="1000000", memory="1Ei") for number in range(3)]
    plan = solve_with_both(state, [*pods, pending("huge", cpu=amount)])

    assert len(plan.placements) == 3
    assert {name for _, name in plan.unschedulable} == {"huge"}


@pytest.mark.parametrize("amount", [*HUGE, "4Ei"])
def test_sums_do_not_wrap_around(amount: str) -> None:
    """Each bound pod has the maximum amount, so the free capacity is negative."""
    running = [with_requests(builders.pod(f"r{number}", on="a"), cpu=amount) for number in range(4)]
    plan = solve_with_both(build_state(node_with(), *running), [pending("usual")])

    assert not plan.placements


@pytest.mark.parametrize("amount", ["-1", "-1e30", "-9Ei", "-0"])
@pytest.mark.parametrize("resource", ["cpu", "memory", "pods", GPU])
def test_negative_allocatable_fits_no_pod(resource: str, amount: str) -> None:
    plan = solve_with_both(
        build_state(node_with(**{resource: amount}), provisioner()), [pending("usual")]
    )
    is_enough = amount == "-0" and resource in {"memory", GPU}

    assert bool(plan.node_claims) is not is_enough


@pytest.mark.parametrize("amount", [2**62 - 1, 2**62, 2**63, 10**30])
def test_huge_instance_types_are_usable(amount: int) -> None:
    """A cloud may report integers of any size."""
    huge = instance_type("m.huge", cpu=8)
    vast = InstanceType(
        name=huge.name,
        arch=huge.arch,
        capacity={**huge.capacity, "memory": amount},
        allocatable={**huge.allocatable, "memory": amount},
        offerings=huge.offerings,
        labels=huge.labels,
    )
    limited = with_spec(provisioner(), limits={"memory": "3Ei", "cpu": "100"})
    pods = [pending(f"p{number}", memory="1Ei") for number in range(2)]
    unlimited = solve_with_both(build_state(provisioner(), types=(vast, instance_type())), pods)
    plan = solve_with_both(build_state(limited, types=(vast, instance_type())), pods)

    assert len(unlimited.placements) == 2
    assert not plan.placements


@pytest.mark.parametrize("amount", HUGE)
def test_huge_daemon_overhead_and_limits(amount: str) -> None:
    large = daemon_set("agent", make_pod_spec({"cpu": amount, "memory": amount}))
    limited = with_spec(provisioner(), limits={"cpu": amount, GPU: f"-{amount}"})
    plan = solve_with_both(
        build_state(node_with(), machine("m-a"), large, limited), [pending("usual")]
    )

    assert {name for _, name in plan.unschedulable} == {"usual"}


@pytest.mark.parametrize("amount", HUGE)
def test_node_removal_is_undone_with_huge_amounts(amount: str) -> None:
    nodes = [node_with(cpu=amount), replace_fields(node_with(cpu=amount), metadata__name="b")]
    running = [with_requests(builders.pod(f"r{number}", on="a"), cpu="1000") for number in range(2)]
    simulator = RemovalSimulator(build_state(*nodes, *running), move_all)
    plans = [simulator.simulate_removal(["a"])]
    simulator.update(simulator.state)  # Keeps the arrays and drops the cached results.
    plans.append(simulator.simulate_removal(["a"]))

    assert plans[0] is not plans[1]
    assert plans[0].placements == plans[1].placements
    assert set(plans[0].placements.values()) == {"b"}
