"""Diagnoses are shared by identical pods and limited by a budget."""

from typing import Any

import pytest

from tests.support.engine.states import TYPES, make_pods, make_state, make_state_node, pod, template
from unmoor.engine.binpacking.scheduler import (
    NODE_POOL_DIAGNOSIS_COST,
    BinPacker,
    Diagnoser,
    LazyFailures,
)
from unmoor.engine.scheduling import reference
from unmoor.model.core.pod import Pod

NODE_COST = 4
NODE_POOL_COST = NODE_POOL_DIAGNOSIS_COST + len(TYPES)
DIAGNOSIS_COST = NODE_COST + NODE_POOL_COST


def diagnose(pods: list[Pod], max_cost: int) -> LazyFailures:
    """Diagnose these pods against two nodes with one pod each and a provisioner."""
    state = make_state(
        make_state_node("a", "", pod("there-a")),
        make_state_node("b", "", pod("there-b")),
        template(),
    )
    packer = BinPacker(state, pods)
    packer.begin(pods)
    packer.run()
    plan = reference.solve(state, pods)
    diagnoser = Diagnoser(packer)
    failures = LazyFailures(plan.unschedulable, lambda: diagnoser, max_cost)
    assert [
        key for key in failures if failures[key] and failures[key] != plan.unschedulable[key]
    ] == []
    return failures


def test_identical_pods_share_a_diagnosis() -> None:
    failures = diagnose(make_pods(50, cpu="1000"), DIAGNOSIS_COST)

    assert len({id(failures[key]) for key in failures}) == 1
    assert all(failures.values())


def test_diagnosis_stops_at_budget() -> None:
    different = [pod(f"p{number}", cpu=f"{1000 + number}") for number in range(5)]
    broken = pod("broken", cpu="-1")
    failures = diagnose([*different, broken], 2 * DIAGNOSIS_COST)

    assert sum(not entry for entry in failures.values()) == 3
    assert failures[broken.key]


def test_first_diagnosis_ignores_budget() -> None:
    failures = diagnose([pod("one", cpu="1000"), pod("two", cpu="2000")], 1)

    assert sorted(map(bool, failures.values())) == [False, True]


@pytest.mark.parametrize("node_pools", [1, 3])
@pytest.mark.parametrize(
    ("pod_spec", "cost"),
    [
        pytest.param({"cpu": "1000"}, NODE_POOL_DIAGNOSIS_COST + len(TYPES), id="all types"),
        pytest.param({"nodeSelector": {"team": "web"}}, NODE_POOL_DIAGNOSIS_COST, id="none at all"),
    ],
)
def test_node_pool_cost_scales_with_type_count(pod_spec: Any, cost: int, node_pools: int) -> None:
    state = make_state(*(template(f"p{number}") for number in range(node_pools)))
    packer = BinPacker(state, [unschedulable := pod("p", **pod_spec)])
    packer.begin([unschedulable])
    packer.run()

    assert Diagnoser(packer).estimate_cost(unschedulable.key) == node_pools * cost
