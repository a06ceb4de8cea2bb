"""A cached result survives a change only if a new simulation would give the same."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders import replace_fields
from tests.support.engine.random_states import ByteChooser
from tests.support.engine.simulator import move_all, random_full_state, with_other_pods
from tests.support.engine.states import make_state, make_state_node, pod
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.model import names
from unmoor.model.core.pod import Pod

WEB_TERM = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
ANTI_AFFINITY = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [WEB_TERM]}}
PORT = [{"name": "c", "restartPolicy": "Always", "ports": [{"containerPort": 80, "hostPort": 80}]}]


def with_pods(state: ClusterState, node: str, *pods: Pod) -> ClusterState:
    state_nodes = (
        replace(state_node, pods=pods) if state_node.name == node else state_node
        for state_node in state.nodes
    )
    return replace(state, nodes=tuple(state_nodes))


def simulate_after_change(movers: list[Pod], node: str, *pods: Pod) -> tuple[str, bool]:
    """Remove node d while a is full; return the placements after a change, and if cached."""
    pods_by_node = {"a": [pod("big", cpu="8")], "b": [], "c": [], "d": movers}
    state = make_state(
        *(make_state_node(name, "", *bound, cpu="8") for name, bound in pods_by_node.items())
    )
    simulator = RemovalSimulator(state, move_all)
    assert set(simulator.simulate_removal(["d"]).placements.values()) == {"b"}
    simulator.update(with_pods(state, node, *pods))
    return "".join(
        simulator.simulate_removal(["d"]).placements.values()
    ), simulator.simulation_count == 1


@pytest.mark.parametrize(
    ("node", "cpu", "expected"),
    [
        pytest.param("c", "8", ("bb", True), id="a later node fills"),
        pytest.param("b", "4", ("bb", True), id="the destination still fits both"),
        pytest.param("a", "7", ("bb", True), id="an earlier node gains too little"),
        pytest.param("b", "5", ("bc", False), id="the destination still fits one"),
        pytest.param("a", "6", ("ab", False), id="an earlier node gains enough"),
        pytest.param("d", "1", ("b", False), id="the node itself has other pods"),
    ],
)
def test_capacity_change_invalidates_only_affected_results(
    node: str, cpu: str, expected: tuple[str, bool]
) -> None:
    movers = [pod("one", cpu="2"), pod("two", cpu="2")]

    assert simulate_after_change(movers, node, pod("new", cpu=cpu)) == expected


@pytest.mark.parametrize(
    ("mover", "new"),
    [
        pytest.param(
            {"affinity": ANTI_AFFINITY},
            {"labels": {"app": "web"}},
            id="anti-affinity to the new pod",
        ),
        pytest.param(
            {"labels": {"app": "web"}},
            {"affinity": ANTI_AFFINITY},
            id="anti-affinity from the new pod",
        ),
        pytest.param({"initContainers": PORT}, {"initContainers": PORT}, id="the same host port"),
    ],
)
def test_affinity_and_port_changes_invalidate(mover: dict[str, Any], new: dict[str, Any]) -> None:
    result = simulate_after_change([pod("one", cpu="1", **mover)], "b", pod("new", cpu="1", **new))

    assert result == ("c", False)


def test_irrelevant_pod_update_keeps_result() -> None:
    mover = pod("one", cpu="1")

    assert simulate_after_change(
        [mover], "d", replace_fields(mover, metadata__annotations={"a": "b"})
    ) == (
        "b",
        True,
    )


def test_cached_results_match_fresh_simulator() -> None:
    hits = 0
    for seed in range(40):
        rng = ByteChooser(Random(seed).randbytes(3000))
        state = random_full_state(rng)
        simulator = RemovalSimulator(state, move_all)
        for _ in range(4 if state.nodes else 0):
            for state_node in state.nodes:
                before = simulator.simulation_count
                result = simulator.simulate_removal([state_node.name])
                if simulator.simulation_count == before:
                    hits += bool(state_node.pods)
                    assert result == RemovalSimulator(state, move_all).simulate_removal(
                        [state_node.name]
                    ), (seed, state_node.name)
            state = with_other_pods(state, rng)
            simulator.update(state)

    assert hits >= 20


def test_deleted_pods_are_released_while_nodes_change() -> None:
    simulator = RemovalSimulator(make_state(), move_all)
    for number in range(20):
        simulator.update(make_state(make_state_node(f"node-{number}", "", pod(f"pod-{number}"))))
        simulator.simulate_removal([f"node-{number}"])

    assert 0 < simulator.usage_cache.count <= 3
