"""A simulator follows changes to its state, and keeps the work that they do not affect."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.engine.simulator import move_all
from tests.support.engine.states import make_state, make_state_node, pod
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.removal.simulator import MAX_RETAINED_PODS_PER_NODE, RemovalSimulator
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


def simulate_after_change(movers: list[Pod], node: str, *pods: Pod) -> str:
    """Remove node d while a is full; return the placements after a change."""
    pods_by_node = {"a": [pod("big", cpu="8")], "b": [], "c": [], "d": movers}
    state = make_state(
        *(make_state_node(name, "", *bound, cpu="8") for name, bound in pods_by_node.items())
    )
    simulator = RemovalSimulator(state, move_all)
    assert set(simulator.simulate_removal(["d"]).placements.values()) == {"b"}
    simulator.update(with_pods(state, node, *pods))
    return "".join(simulator.simulate_removal(["d"]).placements.values())


@pytest.mark.parametrize(
    ("node", "cpu", "expected"),
    [
        pytest.param("c", "8", "bb", id="a later node fills"),
        pytest.param("b", "4", "bb", id="the destination still fits both"),
        pytest.param("a", "7", "bb", id="an earlier node gains too little"),
        pytest.param("b", "5", "bc", id="the destination still fits one"),
        pytest.param("a", "6", "ab", id="an earlier node gains enough"),
        pytest.param("d", "1", "b", id="the node itself has other pods"),
    ],
)
def test_capacity_change_is_seen(node: str, cpu: str, expected: str) -> None:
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
def test_affinity_and_port_changes_are_seen(mover: dict[str, Any], new: dict[str, Any]) -> None:
    result = simulate_after_change([pod("one", cpu="1", **mover)], "b", pod("new", cpu="1", **new))

    assert result == "c"


def test_packer_is_kept_when_nodes_come_and_go() -> None:
    a, b, source = make_state_node("a"), make_state_node("b"), make_state_node("c", "", pod("web"))
    state = make_state(b, source)
    simulator = RemovalSimulator(state, move_all)
    pricer = simulator.pricer

    for nodes, target in (((a, b), "a"), ((replace(a, is_cordoned=True), b), "b"), ((a,), "a")):
        simulator.update(replace(state, nodes=(*nodes, source)))

        assert [*simulator.simulate_removal(["c"]).placements.values()] == [target]
        assert simulator.pricer is pricer


def test_deleted_pods_are_released_while_nodes_change() -> None:
    simulator = RemovalSimulator(make_state(), move_all)
    for number in range(3 * MAX_RETAINED_PODS_PER_NODE):
        simulator.update(make_state(make_state_node(f"node-{number}", "", pod(f"pod-{number}"))))
        simulator.simulate_removal([f"node-{number}"])

    assert 0 < simulator.usage_cache.count <= 3 + MAX_RETAINED_PODS_PER_NODE
