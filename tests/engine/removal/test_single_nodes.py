"""The matrix of single-node removals: stranded pods, their price, and blocking pods."""

import msgspec
import pytest

from tests.support.engine.simulator import move_all
from tests.support.engine.states import (
    WEB,
    ZONES,
    make_state,
    make_state_node,
    pod,
    spread,
    template,
)
from unmoor.engine.cluster_state import InFlightNodeClaim
from unmoor.engine.reasons import Constraint
from unmoor.engine.removal.simulator import RemovalSimulator
from unmoor.model import names
from unmoor.model.core.pod import Pod


def test_pod_that_fits_nowhere_else_blocks_its_node() -> None:
    wide = pod("wide", node="a", cpu="3")
    state = make_state(
        make_state_node("a", "", wide, cpu="4"),
        make_state_node("b", "", pod("web", node="b"), cpu="2"),
    )
    simulator = RemovalSimulator(state, move_all)

    blocking = simulator.find_unremovable(["a", "b", "nonexistent"])

    assert list(blocking) == ["a"]
    assert (blocking["a"].pod, blocking["a"].failure.constraint) == (wide.key, Constraint.RESOURCES)
    assert simulator.find_unremovable(["b"]) == {}
    assert not RemovalSimulator(make_state(*state.nodes, template()), move_all).find_unremovable(
        ["a"]
    )


def test_pod_that_would_exceed_max_skew_blocks_its_node() -> None:
    def web(name: str, node: str) -> Pod:
        spreads = [spread(names.ZONE)]
        return pod(name, cpu="1", node=node, labels=WEB, topologySpreadConstraints=spreads)

    crowded = make_state_node("b", ZONES[1], web("w1", "b"), web("w2", "b"), cpu="8")
    state_nodes = (make_state_node("a", ZONES[0], web("w0", "a"), cpu="2"), crowded)
    wide = RemovalSimulator(
        make_state(*state_nodes, make_state_node("c", ZONES[0], cpu="8")), move_all
    )
    full = RemovalSimulator(
        make_state(*state_nodes, make_state_node("c", ZONES[0], cpu="0")), move_all
    )

    blocking = full.find_unremovable(["a", "b"])

    assert list(blocking) == ["a"]
    assert blocking["a"].failure.constraint == Constraint.SPREAD
    assert full.simulate_removal(["a"]).unschedulable
    assert wide.find_unremovable(["a", "b"]) == {}
    assert not wide.simulate_removal(["a"]).unschedulable


def test_same_query_returns_same_result_object() -> None:
    state = make_state(make_state_node("a", "", pod("web", node="a")), make_state_node("b"))
    simulator = RemovalSimulator(state, move_all)
    plan = simulator.simulate_removal(["a"])

    assert simulator.simulate_removal(["a", "nonexistent"]) is plan
    assert simulator.simulate_removal(["a", "b"]) is not plan


def test_in_flight_node_claim_is_its_own_hostname_domain() -> None:
    base = template()
    in_flight = InFlightNodeClaim(
        name="new", node_pool="default", requirements=base.requirements, types=base.types
    )
    by_host = [spread(names.HOSTNAME)]
    mover = pod("p", node="a", cpu="1", labels=WEB, topologySpreadConstraints=by_host)
    state = make_state(
        make_state_node("a", ZONES[0], mover),
        make_state_node(
            "b", ZONES[1], pod("there", node="b", labels=WEB), pod("too", node="b", labels=WEB)
        ),
        make_state_node("full", ZONES[2], cpu="0"),
    )

    assert RemovalSimulator(state, move_all).find_unremovable(["a"]).keys() == {"a"}
    with_node_claim = msgspec.structs.replace(state, in_flight=(in_flight,))
    assert RemovalSimulator(with_node_claim, move_all).find_unremovable(["a"]) == {}
    assert RemovalSimulator(with_node_claim, move_all).simulate_removal(["a"]).placements == {
        ("default", "p"): "new"
    }


def test_partial_results_are_discarded_after_exception() -> None:
    failing = {"small"}

    def is_reschedulable(candidate: Pod) -> bool:
        if candidate.name in failing:
            raise RuntimeError(candidate.name)
        return True

    wide, small = pod("wide", node="a", cpu="3"), pod("small", node="b", cpu="1")
    state = make_state(
        make_state_node("a", "", wide, cpu="4"), make_state_node("b", "", small, cpu="2")
    )
    simulator = RemovalSimulator(state, is_reschedulable)
    with pytest.raises(RuntimeError, match="small"):
        simulator.find_unremovable(["a", "b"])
    failing.clear()

    assert list(simulator.find_unremovable(["b", "a"])) == ["a"]


@pytest.mark.parametrize(("free_cpu", "expected"), [("6", []), ("5", ["a"])])
def test_replicas_without_room_need_the_cheapest_node(free_cpu: str, expected: list[str]) -> None:
    replicas = [pod(f"web-{index}", node="a", cpu="3") for index in range(2)]
    nodes = make_state_node("a", "", *replicas), make_state_node("b", cpu=free_cpu)
    simulator = RemovalSimulator(make_state(*nodes, template()), move_all)

    stranded = simulator.find_stranded(["a", "b"])

    assert list(stranded) == expected
    price = simulator.simulate_removal(["a"]).price_usd_per_h
    assert sum(entry.usd_per_h for entry in stranded.values()) == price
