"""Node choice with kube-scheduler's default scores."""

from random import Random
from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.engine.simulator import move_all
from tests.support.engine.states import ZONES, make_state, make_state_node, pod, template
from unmoor.engine.binpacking import best_score
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.schedule_one import select_node
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.engine.results import SchedulingResult
from unmoor.model.config.settings import MOST_ALLOCATED, Settings
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet

WEB_OWNER = msgspec.convert(
    {
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}},
    },
    ReplicaSet,
)


def owned(name: str, kind: str = "ReplicaSet", **overrides: Any) -> Pod:
    """A pod whose owner is named after the prefix before the first dash."""
    result = pod(name, labels={"app": name.partition("-")[0]}, **overrides)
    owner = builders.owner(kind, name.partition("-")[0])
    return builders.replace_fields(result, metadata__owner_references=(owner,))


def scored_placements(*state_nodes: StateNode, removed: str = "gone") -> dict[str, str]:
    """Return the new node of each pod of the removed node."""
    return _by_name(
        RemovalSimulator(
            make_state(*state_nodes, template(), objects=[WEB_OWNER]), move_all
        ).simulate_removal_with_scoring([removed])
    )


def _by_name(plan: SchedulingResult) -> dict[str, str]:
    assert not plan.unschedulable
    return {name: target for (_, name), target in plan.placements.items()}


def removed_node(*pods: Pod) -> StateNode:
    return make_state_node("gone", ZONES[0], *pods)


def test_prefers_least_allocated_node() -> None:
    full = make_state_node("a", ZONES[0], owned("api-1", cpu="20", node="a"))
    assert scored_placements(full, make_state_node("b"), removed_node(owned("web-1", cpu="1"))) == {
        "web-1": "b"
    }


def test_prefers_most_allocated_node_once_the_strategy_changes() -> None:
    full = make_state_node("a", ZONES[0], owned("api-1", cpu="20", node="a"))
    state = make_state(full, make_state_node("b"), removed_node(owned("web-1", cpu="1")))
    simulator, view = RemovalSimulator(state, move_all), state.view.freeze()
    assert _by_name(simulator.simulate_removal_with_scoring(["gone"])) == {"web-1": "b"}

    view.settings = Settings(scheduler_scoring=MOST_ALLOCATED)
    simulator.update(msgspec.structs.replace(state, view=view))

    assert _by_name(simulator.simulate_removal_with_scoring(["gone"])) == {"web-1": "a"}


def test_prefers_balanced_allocation_on_tie() -> None:
    cores = make_state_node("a", ZONES[0], owned("api-1", cpu="16", node="a"))
    bytes_ = make_state_node("b", ZONES[0], owned("db-1", memory="64Gi", node="b"))
    assert scored_placements(cores, bytes_, removed_node(owned("web-1", cpu="8"))) == {"web-1": "b"}


def test_spreads_owner_across_nodes() -> None:
    with_sibling = make_state_node("a", ZONES[0], owned("web-2", cpu="100m", node="a"))
    fuller = make_state_node("b", ZONES[0], owned("api-1", cpu="2", node="b"))
    assert scored_placements(with_sibling, fuller, removed_node(owned("web-1", cpu="1"))) == {
        "web-1": "b"
    }


def test_spreads_owner_across_zones() -> None:
    existing = make_state_node("a", ZONES[0], owned("web-2", cpu="100m", node="a"))
    same_zone, other_zone = (
        make_state_node("b", ZONES[0]),
        make_state_node("c", ZONES[1], owned("api-1", cpu="2", node="c")),
    )
    assert scored_placements(
        existing, same_zone, other_zone, removed_node(owned("web-1", cpu="1"))
    ) == {"web-1": "c"}


def test_largest_pods_first_and_stateful_set_pods_last() -> None:
    only = make_state_node("a", ZONES[0], owned("api-1", cpu="25", node="a"))
    pods = [
        owned("a-1", cpu="3", kind="StatefulSet"),
        owned("b-1", cpu="3"),
        owned("c-1", cpu="4"),
        owned("d-1", cpu="100m"),
    ]
    result = scored_placements(only, removed_node(*pods))
    assert sorted(name for name, target in result.items() if target == "a") == ["b-1", "c-1"]


def test_scored_simulation_does_not_affect_other_results() -> None:
    state_nodes = [
        make_state_node("a", ZONES[0], owned("api-1", cpu="20", node="a")),
        make_state_node("b"),
    ]
    moving = owned("web-1", cpu="1")
    simulator = RemovalSimulator(
        make_state(*state_nodes, removed_node(moving, owned("web-2", cpu="2")), template()),
        move_all,
    )
    before, spread_ = (
        simulator.simulate_removal(["a"]),
        simulator.simulate_removal_with_scoring(["gone"]),
    )

    assert simulator.simulate_removal_with_scoring(["gone"]) == spread_
    fresh = RemovalSimulator(simulator.state, move_all)
    assert (
        simulator.simulate_removal(["gone"]).placements
        == fresh.simulate_removal(["gone"]).placements
    )
    assert simulator.simulate_removal(["a"]).placements == before.placements


def test_scoring_sees_pods_added_by_update() -> None:
    a, b = make_state_node("a"), make_state_node("b", ZONES[0], owned("api-1", cpu="2", node="b"))
    simulator = RemovalSimulator(
        make_state(a, b, removed_node(owned("web-1", cpu="1")), template()), move_all
    )
    assert _by_name(simulator.simulate_removal_with_scoring(["gone"])) == {"web-1": "a"}

    fuller = msgspec.structs.replace(a, pods=(owned("web-2", cpu="8", node="a"),))
    simulator.update(make_state(fuller, b, removed_node(owned("web-1", cpu="1")), template()))
    assert _by_name(simulator.simulate_removal_with_scoring(["gone"])) == {"web-1": "b"}


@pytest.mark.parametrize("seed", range(20))
def test_packer_and_prediction_choose_the_same_nodes(seed: int) -> None:
    node_count = best_score.MIN_NODES_TO_CACHE + 5 if seed % 2 else 5
    rng = Random(seed)

    def make_pods(node: str, count: int) -> list[Pod]:
        sizes = [{}, {"cpu": "300m"}, {"memory": "3Gi"}, {"cpu": "1", "memory": "1Gi"}]
        return [
            owned(f"{rng.choice(['web', 'api'])}-{node}{i}", node=node, requests=rng.choice(sizes))
            for i in range(count)
        ]

    nodes = [
        make_state_node(name, rng.choice([*ZONES, ""]), *make_pods(name, rng.randrange(5)), cpu="8")
        for name in (f"n{number:03}" for number in range(node_count))
    ]
    moved = {moving.name: moving for moving in make_pods("gone", 12)}
    cache = Cache.from_nodes(make_state(objects=[WEB_OWNER]).view, nodes, SchedulerPodCache())

    placements = scored_placements(*nodes, removed_node(*moved.values()))

    assert placements.keys() == moved.keys()
    for name, target in placements.items():
        info = cache.get_pod_info(moved[name])
        assert select_node(info, cache) == target
        cache.assume(target, info)
