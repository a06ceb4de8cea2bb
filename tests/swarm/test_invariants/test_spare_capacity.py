"""The spare capacity invariant: what excuses a new NodeClaim and what does not."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.engine.states import spread
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, SMALL_TYPE, STALENESS_S
from unmoor.model import names
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.ports import DeleteOptions

INVARIANT = "a-machine-is-made-for-want-of-room"
SELECTOR: dict[str, Any] = {"nodeSelector": {names.HOSTNAME: "a"}}

Case = Callable[[InvariantHarness], None]


def advance_time(harness: InvariantHarness) -> None:
    harness.time_s += 100.0


def no_spare_capacity(harness: InvariantHarness) -> None:
    harness.node("a", cpu="500m")
    advance_time(harness)
    harness.pending_pod("p")
    harness.node_claim("m")


def node_just_added(harness: InvariantHarness) -> None:
    harness.node("a")
    harness.pending_pod("p")
    harness.node_claim("m")


def pod_just_deleted(harness: InvariantHarness) -> None:
    harness.node("a")
    harness.pod("q", "3500m", on="a")
    advance_time(harness)
    harness.pending_pod("p")
    harness.server.delete(PODS.ref("q", "default"))
    harness.node_claim("m")


def node_claim_just_created_by_other_process(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.node_claim("m", writer="unmoor-b")
    harness.node_claim("n")


def earlier_node_claim_of_same_batch(harness: InvariantHarness) -> None:
    harness.pending_pod("p", "500m")
    harness.pending_pod("q", "500m")
    harness.node_claim("m")
    harness.node_claim("n")


def in_flight_node_claim_may_launch_small(harness: InvariantHarness) -> None:
    harness.truth.has_unlimited_capacity = False
    create_in_flight_node_claim(harness, SMALL_TYPE, DEFAULT_TYPE)
    harness.pending_pod("p", "1500m")
    harness.node_claim("n")


def capacity_is_nominated_to_others(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, DEFAULT_TYPE)
    harness.pending_pod("p", "3")
    harness.node_claim("n")


def nominations_were_forgotten(harness: InvariantHarness) -> None:
    """A pod that tolerates cordons was nominated to one; a fresh solve takes the other node."""
    harness.node("a", cpu="1", unschedulable=True)
    labels = {names.PROVISIONER_NAME: "default"}
    harness.server.patch(NODES.ref("a"), {"metadata": {"labels": labels}})
    harness.node("b", cpu="1")
    advance_time(harness)
    harness.pending_pod("p", tolerations=[{"operator": "Exists"}])
    harness.nominate(p="node/a")
    harness.pending_pod("q")
    harness.node_claim("m")


def recreated_pod_keeps_its_node(harness: InvariantHarness) -> None:
    harness.node("a")
    harness.node("b", cpu="2")
    harness.node("c")
    harness.pod("s", "2", on="c")
    harness.start_node_deletion("c")
    advance_time(harness)
    harness.pending_pod("p", "3")
    harness.server.delete(PODS.ref("s", "default"), DeleteOptions(grace_s=0))
    harness.pod("s", "2", on="a")
    harness.node_claim("m")


def constrained_pod_and_recent_change(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.node("b", cpu="100m")
    harness.pending_pod("p", **SELECTOR)
    harness.node_claim("m")


def constrained_pod_and_pending_pod_deleted(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.pending_pod("p", **SELECTOR)
    harness.pending_pod("q", **SELECTOR)
    harness.server.delete(PODS.ref("q", "default"))
    harness.node_claim("m")


def create_in_flight_node_claim(harness: InvariantHarness, *types: str) -> None:
    """Create an in-flight NodeClaim with a nominated pod."""
    harness.pending_pod("w")
    harness.node_claim("m", *types)
    harness.nominate("m", w="machine/m")
    advance_time(harness)


@pytest.mark.parametrize(
    "case",
    [
        no_spare_capacity,
        node_just_added,
        pod_just_deleted,
        node_claim_just_created_by_other_process,
        earlier_node_claim_of_same_batch,
        in_flight_node_claim_may_launch_small,
        capacity_is_nominated_to_others,
        nominations_were_forgotten,
        recreated_pod_keeps_its_node,
        constrained_pod_and_recent_change,
        constrained_pod_and_pending_pod_deleted,
    ],
)
def test_node_claim_without_certain_spare_capacity_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(INVARIANT) == []


def fits_on_node(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.pending_pod("p")
    harness.node_claim("m")


def fits_despite_new_node(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.node("b")
    harness.pending_pod("p")
    harness.node_claim("m")


def fits_despite_other_process(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.pending_pod("p")
    harness.node_claim("m", writer="unmoor-b")
    harness.time_s += STALENESS_S / 2
    harness.node_claim("n")


def fits_on_node_claim_of_previous_batch(harness: InvariantHarness) -> None:
    harness.pending_pod("w")
    harness.node_claim("m")
    harness.nominate("m", w="machine/m")
    harness.pending_pod("p")
    harness.node_claim("n")


def fits_on_smallest_type(harness: InvariantHarness) -> None:
    harness.truth.has_unlimited_capacity = False
    create_in_flight_node_claim(harness, SMALL_TYPE, DEFAULT_TYPE)
    harness.pending_pod("p", "500m")
    harness.node_claim("n")


def fits_on_only_type(harness: InvariantHarness) -> None:
    harness.truth.has_unlimited_capacity = False
    create_in_flight_node_claim(harness, DEFAULT_TYPE)
    harness.pending_pod("p", "500m")
    harness.node_claim("n")


def constrained_pod_fits(harness: InvariantHarness) -> None:
    harness.node("a")
    advance_time(harness)
    harness.pending_pod("p", **SELECTOR)
    harness.node_claim("m")


VIOLATIONS: dict[Case, str] = {
    fits_on_node: "p on a",
    fits_despite_new_node: "p on a",
    fits_despite_other_process: "p on a",
    fits_on_node_claim_of_previous_batch: "p on m, w on m",
    fits_on_smallest_type: "p on m, w on m",
    fits_on_only_type: "p on m, w on m",
    constrained_pod_fits: "p on a",
}


@pytest.mark.parametrize("case", VIOLATIONS)
def test_node_claim_despite_spare_capacity_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(INVARIANT)[-1:] == [
        f"the pods fit on existing capacity: {VIOLATIONS[case]}"
    ]


@pytest.mark.parametrize("key", [names.HOSTNAME, names.ZONE])
@pytest.mark.parametrize(("max_skew", "is_reported"), [(1, False), (2, True)])
def test_a_spread_excuses_a_node_claim_only_beyond_its_skew(key, max_skew, is_reported):
    harness = InvariantHarness()
    harness.node("a")
    harness.pod("q", on="a", app="web")
    advance_time(harness)
    constraint = spread(key, max_skew, {"app": "web"})
    harness.pending_pod("p", app="web", topologySpreadConstraints=[constraint])

    harness.node_claim("m")

    assert bool(harness.messages_for(INVARIANT)) == is_reported
