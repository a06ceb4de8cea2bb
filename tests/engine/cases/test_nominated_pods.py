"""Pods that kube-scheduler has nominated hold capacity, in every scheduler of the engine."""

from typing import Any

import pytest

from tests.conformance.kube_scheduler.registry import CASES
from tests.support.builders import replace_fields
from tests.support.conformance import decoding
from tests.support.engine.conformance import case_view, feasible_nodes
from tests.support.engine.simulator import move_all
from tests.support.engine.states import make_state, make_state_node, pod, solve
from unmoor.engine.kube_scheduler import filter as kube_filter
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.removal.simulator import RemovalSimulator

BIG = replace_fields(pod("big", cpu="6", priority=1000), status__nominated_node_name="n1")


def cluster(*bound: Any, nominated: Any = (BIG,), priority: int = 0) -> Any:
    return make_state(
        make_state_node("n0", "z", pod("a", cpu="3", node="n0", priority=priority), cpu="4"),
        make_state_node("n1", "z", *bound, cpu="8", nominated=nominated),
    )


@pytest.mark.parametrize(("priority", "fits"), [(0, False), (1000, False), (1001, True)])
def test_removal_leaves_capacity_to_the_nominated_pod(priority: int, *, fits: bool) -> None:
    simulator = RemovalSimulator(cluster(priority=priority), move_all)

    for plan in (
        simulator.simulate_removal(["n0"]),
        simulator.simulate_removal_with_scoring(["n0"]),
    ):
        assert bool(plan.placements) is fits


def test_failure_names_the_nominated_pod() -> None:
    ((failure,),) = (
        RemovalSimulator(cluster(), move_all).simulate_removal(["n0"]).unschedulable.values()
    )

    assert failure.subject == "cpu"
    assert "kube-scheduler has nominated default/big to this node" in failure.message


def test_pods_that_differ_only_in_priority_are_told_apart() -> None:
    low, high = pod("low", cpu="3"), pod("z-high", cpu="3", priority=2000)

    assert solve(cluster(), [low, high]).placements == {high.key: "n1"}


def test_nominated_pod_uses_its_own_capacity_once() -> None:
    twin, small = pod("a-twin", cpu="6", priority=1000), pod("small", cpu="2")

    assert solve(cluster(), [twin, BIG, small]).placements == {BIG.key: "n1", small.key: "n1"}


def test_cached_result_follows_changes_to_the_node() -> None:
    smaller = (pod("big", cpu="4", priority=1000),)
    simulator, fits = RemovalSimulator(cluster(nominated=()), move_all), []
    for state in (
        cluster(nominated=()),
        cluster(),
        cluster(nominated=smaller),
        cluster(pod("b", cpu="2", node="n1"), nominated=smaller),
    ):
        simulator.update(replace_fields(state, view=simulator.state.view))
        fits.append(bool(simulator.simulate_removal(["n0"]).placements))

    assert fits == [True, False, True, False]


@pytest.mark.parametrize("name", [n for n in CASES if "nominated_pods" in n or "in_tree" in n])
def test_kube_scheduler_model_matches_reference(name: str) -> None:
    case = CASES[name]()
    cache = Cache(case_view(case))
    cache.refresh(())
    info = build_required_pod_info(decoding.read_pod(case.pod), cache.view)

    failures = zip(cache.nodes, kube_filter.filter_all_nodes(info, cache), strict=True)

    assert {node.name for node in kube_filter.feasible_nodes(info, cache)} == feasible_nodes(case)
    assert {node for node, found in failures if not found} == feasible_nodes(case)
