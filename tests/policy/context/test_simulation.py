"""Tests the scheduling simulation: placement priority, moved pods and caching."""

from math import inf
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import make_view, moment
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.policy.priced_cluster import (
    SMALL,
    TYPES,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from unmoor.engine.cluster_state import NodePoolHold
from unmoor.engine.results import SchedulingResult
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import (
    SchedulingSimulation,
    SimulationCache,
    diagnose,
)
from unmoor.policy.provisioning import pending_pods

NODES = (node("a", SMALL), node("b", SMALL))


def make_simulation(*objects: Any) -> SchedulingSimulation:
    result = make_context(*objects).simulation
    assert result is not None
    return result


def simulate_removal(removed: str, *objects: Any) -> SchedulingResult:
    return make_simulation(*objects).simulate_removal([removed])


def test_pods_move_to_node_with_capacity() -> None:
    outcome = simulate_removal("a", *NODES, pod("web-1", "a"))

    assert outcome.is_feasible
    assert outcome.node_claims == ()
    assert outcome.placements == {("shop", "web-1"): "b"}
    assert str(diagnose(outcome)) == ""


def test_pods_are_priced_again_when_the_hold_on_their_pool_ends() -> None:
    simulation = make_simulation(*NODES, pod("web-1", "a"))
    templates = simulation.state.templates
    held = simulation.with_templates(replace(t, hold=NodePoolHold("failing")) for t in templates)

    assert held.estimate_pod_cost("a") == inf
    assert held.with_templates(templates).estimate_pod_cost("a") < inf


def test_pending_pods_are_placed_first() -> None:
    outcome = simulate_removal("a", *NODES, pod("web-1", "a"), pending_pod("first", cpu="1500m"))

    assert len(outcome.node_claims) == 1  # the pending pod fills b


def test_displaced_pods_are_placed_first() -> None:
    removed = node("c", SMALL, deleted_at=builders.at(0))

    outcome = simulate_removal("a", *NODES, removed, pod("web-1", "a"), pod("api-1", "c", "1500m"))

    assert len(outcome.node_claims) == 1


@pytest.mark.parametrize(
    "state",
    [{"is_ready": False}, {"is_cordoned": True}, {"labels": {"karpenter.sh/initialized": ""}}],
)
def test_pods_do_not_move_to_unavailable_nodes(state: dict[str, Any]) -> None:
    outcome = simulate_removal("a", node("a", SMALL), node("b", SMALL, **state), pod("web-1", "a"))

    assert len(outcome.node_claims) == 1


def test_bare_pods_are_not_rescheduled() -> None:
    """Covers R7."""
    full = (pod("api-1", "b", "1800m"),)
    bare = pod("web-1", "a", owners=[])

    assert simulate_removal("a", *NODES, *full, bare).placements == {}


def test_diagnosis_names_unschedulable_pods() -> None:
    pods = [
        pod(f"web-{i}", "a", spec={"nodeSelector": {"kubernetes.io/os": "beos"}}) for i in range(7)
    ]

    outcome = simulate_removal("a", *NODES, *pods)

    assert not outcome.is_feasible
    assert len(outcome.unschedulable) == 7
    assert diagnose(outcome).cause.startswith("pod shop/web-0: ")
    assert diagnose(outcome).detail.endswith(" and 2 others")


def test_node_load_and_free_capacity() -> None:
    simulation = make_simulation(*NODES, pod("web-1", "a", "950m"), builders.daemon_pod(on="a"))

    assert simulation.get_load("a").used["cpu"] == 950
    assert [simulation.get_load(name).free["cpu"] for name in "ab"] == [1_900 - 950, 1_900]
    assert simulation.get_load("nowhere").used == {}


def test_load_is_recomputed_only_for_changed_nodes() -> None:
    live = make_context(*NODES, pod("web-1", "a"), pod("api-1", "b", "500m")).view
    simulator = SimulationCache()
    first = simulator.get_simulation(live.freeze(), TYPES)
    before = {name: first.get_load(name) for name in ("a", "b")}

    live._put(pod("job-1", "a", "250m"))
    second = simulator.get_simulation(live.freeze(), TYPES)
    assert second.get_load("a").used["cpu"] == before["a"].used["cpu"] + 250
    assert second.get_load("b") is before["b"]

    live._drop("Pod", ("shop", "job-1"))
    live._put(pod("web-1", "b"))
    third = simulator.get_simulation(live.freeze(), TYPES)
    assert third.get_load("a").used.get("cpu", 0) == 0
    assert third.get_load("b").used["cpu"] == 1_500
    fresh = SimulationCache().get_simulation(live.freeze(), TYPES)
    assert [*map(third.get_load, "ab")] == [*map(fresh.get_load, "ab")]


def test_simulation_is_reused_for_same_inputs() -> None:
    view = make_context(*NODES, pod("web-1", "a"), pending_pod("w-1")).view
    simulator = SimulationCache()
    pending = pending_pods.get_pending_pods(view, moment())

    first = simulator.get_simulation(view, TYPES, pending)
    again = simulator.get_simulation(view, TYPES, pending)
    fewer = simulator.get_simulation(view, TYPES)

    assert again is first
    assert fewer is not first


def test_no_simulation_without_instance_types() -> None:
    ctx = DisruptionContext(make_view(consolidating_pool(), *NODES[0]), moment())

    before, result = ctx.is_simulated, ctx.simulation

    assert result is None
    assert (before, ctx.is_simulated) == (False, True)
