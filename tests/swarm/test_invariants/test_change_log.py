"""A recent change excuses an infeasible nomination only if it is relevant."""

from collections.abc import Callable

import pytest

from tests.invariants.nominations import NOMINATION_IS_FEASIBLE
from tests.support.engine.states import required, term
from tests.support.sim.nomination_harness import (
    AFFINITY_TO_LEADER,
    DEFAULT_TYPE,
    HOST_ANTI_AFFINITY,
    HOST_SPREAD,
    SMALL_TYPE,
    NominationHarness,
)
from unmoor.model import names
from unmoor.model.kinds import MACHINES, NODES, PODS

Case = Callable[[NominationHarness], None]


def advance_time(harness: NominationHarness) -> None:
    harness.time_s += 100.0


def add_unrelated_pod(harness: NominationHarness) -> None:
    harness.pod("stranger", on="elsewhere", cpu="100m")


def two_nodes_in_a_zone(harness: NominationHarness) -> None:
    harness.node("a")
    harness.node("b")
    patch = {"metadata": {"labels": {names.ZONE: "zone-of-a"}}}
    harness.server.patch(NODES.ref("b"), patch)


def node_just_became_full(harness: NominationHarness) -> None:
    harness.node("a", cpu="1")
    harness.pod("p")
    harness.time_s += 100.0
    harness.pod("q", on="a")
    harness.nominate_now(p="node/a")


def spread_and_other_process_just_created_node_claim(harness: NominationHarness) -> None:
    """The new Machine is another empty domain."""
    harness.node("a")
    harness.pod("q", on="a", app="web")
    harness.pod("p", app="web", **HOST_SPREAD)
    advance_time(harness)
    harness.node_claim("m", writer="unmoor-b")
    harness.nominate_now(p="node/a")


def spread_and_matching_pod_just_bound(harness: NominationHarness) -> None:
    harness.node("a")
    harness.node("b")
    harness.pod("p", app="web", **HOST_SPREAD)
    advance_time(harness)
    harness.pod("q", on="a", app="web")
    harness.nominate_now(p="node/a")


def spread_and_node_just_added(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("q", on="a", app="web")
    harness.pod("p", app="web", **HOST_SPREAD)
    advance_time(harness)
    harness.node("b")
    harness.nominate_now(p="node/a")


def affinity_target_just_deleted(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("leader", on="a")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    advance_time(harness)
    harness.server.delete(PODS.ref("leader", "default"))
    harness.nominate_now(follower="node/a")


def pending_affinity_target_just_deleted(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("leader")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    advance_time(harness)
    harness.server.delete(PODS.ref("leader", "default"))
    harness.nominate_now(follower="node/a", leader="node/a")


def affinity_target_just_lost_its_node(harness: NominationHarness) -> None:
    two_nodes_in_a_zone(harness)
    harness.pod("leader", cpu="3")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    advance_time(harness)
    harness.pod("q", cpu="2", on="b")
    harness.nominate_now(follower="node/a", leader="node/b")


def zone_anti_affinity_pod_just_bound(harness: NominationHarness) -> None:
    two_nodes_in_a_zone(harness)
    harness.pod("p", app="web")
    advance_time(harness)
    anti_affinity = required(term(names.ZONE))
    harness.pod("q", on="b", app="db", affinity={"podAntiAffinity": anti_affinity})
    harness.nominate_now(p="node/a")


def node_just_deleted(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("p")
    advance_time(harness)
    harness.server.delete(NODES.ref("a"))
    harness.nominate_now(p="node/a")


def host_anti_affinity_pod_just_bound(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("p", app="web")
    advance_time(harness)
    harness.pod("q", on="a", app="web", **HOST_ANTI_AFFINITY)
    harness.nominate_now(p="node/a")


def node_claim_just_launched_as_its_smaller_type(harness: NominationHarness) -> None:
    harness.node_claim("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.pod("p", cpu="3")
    advance_time(harness)
    patch = {"metadata": {"labels": {names.INSTANCE_TYPE: SMALL_TYPE}}}
    harness.server.patch(MACHINES.ref("m"), patch)
    harness.nominate_now(p="machine/m")


@pytest.mark.parametrize(
    "case",
    [
        node_just_became_full,
        spread_and_other_process_just_created_node_claim,
        spread_and_matching_pod_just_bound,
        spread_and_node_just_added,
        affinity_target_just_deleted,
        pending_affinity_target_just_deleted,
        affinity_target_just_lost_its_node,
        zone_anti_affinity_pod_just_bound,
        node_just_deleted,
        host_anti_affinity_pod_just_bound,
        node_claim_just_launched_as_its_smaller_type,
    ],
)
def test_recent_relevant_change_excuses_the_nomination(case: Case) -> None:
    harness = NominationHarness()
    case(harness)

    assert harness.violations == []


def full_node_with_unrelated_changes(harness: NominationHarness) -> None:
    harness.node("a", cpu="500m")
    harness.pod("p")
    advance_time(harness)
    harness.node("b", cpu="100m")
    add_unrelated_pod(harness)
    harness.node_claim("m", writer="unmoor-b")
    harness.nominate_now(p="node/a")


def spread_violation_with_unrelated_pod(harness: NominationHarness) -> None:
    harness.node("b")
    harness.node("a")
    harness.pod("q", on="a", app="web")
    harness.pod("p", app="web", **HOST_SPREAD)
    advance_time(harness)
    add_unrelated_pod(harness)
    harness.nominate_now(p="node/a")


def anti_affinity_with_unrelated_changes(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("q", on="a", app="web", **HOST_ANTI_AFFINITY)
    harness.pod("p", app="web")
    advance_time(harness)
    harness.node("b")
    harness.pod("r", on="b", app="web", **HOST_ANTI_AFFINITY)
    harness.nominate_now(p="node/a")


def full_node_with_recent_topology_change(harness: NominationHarness) -> None:
    """One known failure is enough, even if the affinity failure is excused."""
    harness.node("a", cpu="500m")
    harness.pod("p", **AFFINITY_TO_LEADER)
    advance_time(harness)
    harness.node("b")
    harness.nominate_now(p="node/a")


VIOLATIONS: dict[Case, str] = {
    full_node_with_unrelated_changes: "insufficient cpu (",
    spread_violation_with_unrelated_pod: "topology spread ",
    anti_affinity_with_unrelated_changes: "pod anti-affinity ",
    full_node_with_recent_topology_change: "insufficient cpu (",
}


@pytest.mark.parametrize("case", VIOLATIONS)
def test_unrelated_change_does_not_excuse_the_nomination(case: Case) -> None:
    harness = NominationHarness()
    case(harness)

    [(invariant, message)] = harness.violations
    assert invariant == NOMINATION_IS_FEASIBLE
    assert message.startswith(f"unmoor-a: pod p was nominated to node/a: {VIOLATIONS[case]}")
