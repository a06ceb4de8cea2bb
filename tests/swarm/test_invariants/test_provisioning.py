"""The provisioning invariants: cases that pass and cases that violate them."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.engine.states import spread
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, SMALL_TYPE, STALENESS_S
from unmoor.model import names
from unmoor.model.kinds import MACHINES, NODES, PODS

LIMITS = "limits-hold"

Case = Callable[[InvariantHarness], None]


# Limits.


def exactly_at_limit(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="6")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.node_claim("n", SMALL_TYPE)


def first_launched_small(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="6")
    harness.node_claim("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.launched("m", cpu="2")
    harness.node_claim("n", DEFAULT_TYPE)


def each_launches_as_largest_type(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="8")
    harness.node_claim("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.node_claim("n", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.launched("n", cpu="4")


def first_node_claim_deleted(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.server.delete(MACHINES.ref("m"))
    harness.node_claim("n", DEFAULT_TYPE)


def first_node_deleted(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.node("m")
    patch = {"metadata": {"finalizers": ["example.org/hold"]}}
    harness.server.patch(NODES.ref("m"), patch)
    harness.server.delete(NODES.ref("m"))
    harness.node_claim("n", DEFAULT_TYPE)


def first_just_created_by_other_process(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE, writer="unmoor-b")
    harness.node_claim("n", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.launched("n", cpu="4")


def unlaunched_user_node_claim(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.user_node_claim("m", DEFAULT_TYPE)
    harness.time_s += 100.0
    harness.node_claim("n", DEFAULT_TYPE)


def user_node_claim_created_later(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.user_node_claim("n", DEFAULT_TYPE)
    harness.launched("n", cpu="4")
    harness.launched("m", cpu="4")


def create_node_without_node_claim(harness: InvariantHarness) -> None:
    """Its Machine was force deleted."""
    harness.node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.node("m")
    labels = {"metadata": {"labels": {names.PROVISIONER_NAME: "default"}}}
    harness.server.patch(NODES.ref("m"), labels)
    harness.server.delete(MACHINES.ref("m"))


def node_just_lost_its_node_claim(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    create_node_without_node_claim(harness)
    harness.node_claim("n", DEFAULT_TYPE)


def node_without_node_claim_is_deleting(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    create_node_without_node_claim(harness)
    harness.time_s += STALENESS_S + 1.0
    harness.start_node_deletion("m")
    harness.node_claim("n", DEFAULT_TYPE)


def no_limits(harness: InvariantHarness) -> None:
    harness.node_pool()
    harness.node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="400")


@pytest.mark.parametrize(
    "case",
    [
        exactly_at_limit,
        first_launched_small,
        each_launches_as_largest_type,
        first_node_claim_deleted,
        first_node_deleted,
        first_just_created_by_other_process,
        unlaunched_user_node_claim,
        user_node_claim_created_later,
        node_just_lost_its_node_claim,
        node_without_node_claim_is_deleting,
        no_limits,
    ],
)
def test_node_pool_within_limits_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(LIMITS) == []


def largest_type_exceeds_limit(harness: InvariantHarness) -> None:
    """A smaller type would do, but the cloud chooses."""
    harness.node_pool(cpu="2")
    harness.node_claim("m", SMALL_TYPE, DEFAULT_TYPE)


def unlaunched_first_may_exceed_limit(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="6")
    harness.node_claim("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.node_claim("n", DEFAULT_TYPE)


def launches_larger_than_expected(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="16")


def first_launches_larger_than_expected(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="6")
    harness.node_claim("m", SMALL_TYPE)
    harness.node_claim("n", DEFAULT_TYPE)
    harness.launched("n", cpu="4")
    harness.launched("m", cpu="4")


def first_created_long_ago_by_other_process(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE, writer="unmoor-b")
    harness.time_s += STALENESS_S + 1.0
    harness.node_claim("n", DEFAULT_TYPE)


def first_just_created_by_same_process(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.node_claim("m", DEFAULT_TYPE)
    harness.node_claim("n", DEFAULT_TYPE)


def launched_user_node_claim(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    harness.user_node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.time_s += 100.0
    harness.node_claim("n", SMALL_TYPE)


def node_without_node_claim_remains(harness: InvariantHarness) -> None:
    harness.node_pool(cpu="4")
    create_node_without_node_claim(harness)
    harness.time_s += STALENESS_S + 1.0
    harness.node_claim("n", SMALL_TYPE)


LIMIT_VIOLATIONS: dict[Case, str] = {
    largest_type_exceeds_limit: "4 of cpu, over its limit of 2",
    unlaunched_first_may_exceed_limit: "8 of cpu, over its limit of 6",
    launches_larger_than_expected: "16 of cpu, over its limit of 4",
    first_launches_larger_than_expected: "8 of cpu, over its limit of 6",
    first_created_long_ago_by_other_process: "8 of cpu, over its limit of 4",
    first_just_created_by_same_process: "8 of cpu, over its limit of 4",
    node_without_node_claim_remains: "6 of cpu, over its limit of 4",
    launched_user_node_claim: "6 of cpu, over its limit of 4",
}


@pytest.mark.parametrize("case", LIMIT_VIOLATIONS)
def test_node_pool_over_limits_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(LIMITS) == [
        f"Provisioner default would have {LIMIT_VIOLATIONS[case]}"
    ]


# Need.


NEED = "a-machine-is-made-for-a-pod"
ZONE_SELECTOR: dict[str, Any] = {"nodeSelector": {names.ZONE: "test-zone-1"}}


def two_node_claims_for_two_pods(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.pending_pod("q")
    harness.node_claim("m")
    harness.node_claim("n")


def create_in_flight_node_claim(
    harness: InvariantHarness, *pods: str, writer: str = "unmoor-a", **constraints: Any
) -> None:
    for name in pods:
        harness.pending_pod(name, **constraints)
    harness.node_claim("m", writer=writer)
    targets: dict[str, Any] = dict.fromkeys(pods, "machine/m")
    harness.nominate_now("m", writer=writer, **targets)


def second_for_new_pod(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", "q")
    harness.pending_pod("r")
    harness.node_claim("n")


def second_after_first_is_deleted(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p")
    harness.server.delete(MACHINES.ref("m"))
    harness.node_claim("n")


def second_when_first_is_too_small(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", "q")
    harness.launched("m", cpu="1500m")
    harness.node_claim("n")


def second_while_other_process_is_unseen(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", writer="unmoor-b")
    harness.node_claim("n")


def second_for_constrained_pod(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", "q", **ZONE_SELECTOR)
    harness.node_claim("n")


def second_for_zone_spread_pod(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", topologySpreadConstraints=[spread(names.ZONE)])
    harness.node_claim("n")


def node_claim_for_just_deleted_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.server.delete(PODS.ref("p", "default"))
    harness.node_claim("m")


@pytest.mark.parametrize(
    "case",
    [
        two_node_claims_for_two_pods,
        second_for_new_pod,
        second_after_first_is_deleted,
        second_when_first_is_too_small,
        second_while_other_process_is_unseen,
        second_for_constrained_pod,
        second_for_zone_spread_pod,
        node_claim_for_just_deleted_pod,
    ],
)
def test_needed_node_claim_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(NEED) == []


def node_claim_without_pods(harness: InvariantHarness) -> None:
    harness.node_claim("m")


def node_claim_for_long_deleted_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.server.delete(PODS.ref("p", "default"))
    harness.time_s += STALENESS_S + 1.0
    harness.node_claim("m")


def two_node_claims_for_one_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.node_claim("m")
    harness.node_claim("n")


def second_for_covered_pods(harness: InvariantHarness) -> None:
    """There are more pods than Machines, but all of them are covered."""
    create_in_flight_node_claim(harness, "p", "q", "r")
    harness.node_claim("n")


def second_after_other_process_is_seen(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", writer="unmoor-b")
    harness.time_s += STALENESS_S + 1.0
    harness.node_claim("n")


def more_node_claims_than_constrained_pods(harness: InvariantHarness) -> None:
    create_in_flight_node_claim(harness, "p", **ZONE_SELECTOR)
    harness.node_claim("n")


NEED_VIOLATIONS: dict[Case, str] = {
    node_claim_without_pods: "1 NodeClaim for 0 pods",
    node_claim_for_long_deleted_pod: "1 NodeClaim for 0 pods",
    two_node_claims_for_one_pod: "2 NodeClaims for 1 pod",
    second_for_covered_pods: "p on m, q on m, r on m",
    second_after_other_process_is_seen: "p on m",
    more_node_claims_than_constrained_pods: "p on m",
}


@pytest.mark.parametrize("case", NEED_VIOLATIONS)
def test_unneeded_node_claim_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    [violation] = harness.checker.violations
    assert violation.message.endswith(NEED_VIOLATIONS[case])
