"""The provisioning invariants: cases that pass and cases that violate them."""

from __future__ import annotations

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
    harness.provisioner(cpu="6")
    harness.machine("m", DEFAULT_TYPE)
    harness.machine("n", SMALL_TYPE)


def first_launched_small(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="6")
    harness.machine("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.launched("m", cpu="2")
    harness.machine("n", DEFAULT_TYPE)


def each_launches_as_largest_type(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="8")
    harness.machine("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.machine("n", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.launched("n", cpu="4")


def first_machine_deleted(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE)
    harness.server.delete(MACHINES.ref("m"))
    harness.machine("n", DEFAULT_TYPE)


def first_node_deleted(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.node("m")
    patch = {"metadata": {"finalizers": ["example.org/hold"]}}
    harness.server.patch(NODES.ref("m"), patch)
    harness.server.delete(NODES.ref("m"))
    harness.machine("n", DEFAULT_TYPE)


def first_just_created_by_other_process(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE, writer="unmoor-b")
    harness.machine("n", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.launched("n", cpu="4")


def unlaunched_user_machine(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.user_machine("m", DEFAULT_TYPE)
    harness.time_s += 100.0
    harness.machine("n", DEFAULT_TYPE)


def user_machine_created_later(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE)
    harness.user_machine("n", DEFAULT_TYPE)
    harness.launched("n", cpu="4")
    harness.launched("m", cpu="4")


def create_node_without_machine(harness: InvariantHarness) -> None:
    """Its Machine was force deleted."""
    harness.machine("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.node("m")
    labels = {"metadata": {"labels": {names.PROVISIONER_NAME: "default"}}}
    harness.server.patch(NODES.ref("m"), labels)
    harness.server.delete(MACHINES.ref("m"))


def node_just_lost_its_machine(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    create_node_without_machine(harness)
    harness.machine("n", DEFAULT_TYPE)


def node_without_machine_is_deleting(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    create_node_without_machine(harness)
    harness.time_s += STALENESS_S + 1.0
    harness.start_node_deletion("m")
    harness.machine("n", DEFAULT_TYPE)


def no_limits(harness: InvariantHarness) -> None:
    harness.provisioner()
    harness.machine("m", DEFAULT_TYPE)
    harness.launched("m", cpu="400")


@pytest.mark.parametrize(
    "case",
    [
        exactly_at_limit,
        first_launched_small,
        each_launches_as_largest_type,
        first_machine_deleted,
        first_node_deleted,
        first_just_created_by_other_process,
        unlaunched_user_machine,
        user_machine_created_later,
        node_just_lost_its_machine,
        node_without_machine_is_deleting,
        no_limits,
    ],
)
def test_provisioner_within_limits_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(LIMITS) == []


def largest_type_exceeds_limit(harness: InvariantHarness) -> None:
    """A smaller type would do, but the cloud chooses."""
    harness.provisioner(cpu="2")
    harness.machine("m", SMALL_TYPE, DEFAULT_TYPE)


def unlaunched_first_may_exceed_limit(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="6")
    harness.machine("m", SMALL_TYPE, DEFAULT_TYPE)
    harness.machine("n", DEFAULT_TYPE)


def launches_larger_than_expected(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE)
    harness.launched("m", cpu="16")


def first_launches_larger_than_expected(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="6")
    harness.machine("m", SMALL_TYPE)
    harness.machine("n", DEFAULT_TYPE)
    harness.launched("n", cpu="4")
    harness.launched("m", cpu="4")


def first_created_long_ago_by_other_process(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE, writer="unmoor-b")
    harness.time_s += STALENESS_S + 1.0
    harness.machine("n", DEFAULT_TYPE)


def first_just_created_by_same_process(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.machine("m", DEFAULT_TYPE)
    harness.machine("n", DEFAULT_TYPE)


def launched_user_machine(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    harness.user_machine("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.time_s += 100.0
    harness.machine("n", SMALL_TYPE)


def node_without_machine_remains(harness: InvariantHarness) -> None:
    harness.provisioner(cpu="4")
    create_node_without_machine(harness)
    harness.time_s += STALENESS_S + 1.0
    harness.machine("n", SMALL_TYPE)


LIMIT_VIOLATIONS: dict[Case, str] = {
    largest_type_exceeds_limit: "4 of cpu, over its limit of 2",
    unlaunched_first_may_exceed_limit: "8 of cpu, over its limit of 6",
    launches_larger_than_expected: "16 of cpu, over its limit of 4",
    first_launches_larger_than_expected: "8 of cpu, over its limit of 6",
    first_created_long_ago_by_other_process: "8 of cpu, over its limit of 4",
    first_just_created_by_same_process: "8 of cpu, over its limit of 4",
    node_without_machine_remains: "6 of cpu, over its limit of 4",
    launched_user_machine: "6 of cpu, over its limit of 4",
}


@pytest.mark.parametrize("case", LIMIT_VIOLATIONS)
def test_provisioner_over_limits_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(LIMITS) == [
        f"Provisioner default would have {LIMIT_VIOLATIONS[case]}"
    ]


# Need.


NEED = "a-machine-is-made-for-a-pod"
ZONE_SELECTOR: dict[str, Any] = {"nodeSelector": {names.ZONE: "test-zone-1"}}


def two_machines_for_two_pods(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.pending_pod("q")
    harness.machine("m")
    harness.machine("n")


def create_in_flight_machine(
    harness: InvariantHarness, *pods: str, writer: str = "unmoor-a", **constraints: Any
) -> None:
    for name in pods:
        harness.pending_pod(name, **constraints)
    harness.machine("m", writer=writer)
    targets: dict[str, Any] = dict.fromkeys(pods, "machine/m")
    harness.nominate_now("m", writer=writer, **targets)


def second_for_new_pod(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", "q")
    harness.pending_pod("r")
    harness.machine("n")


def second_after_first_is_deleted(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p")
    harness.server.delete(MACHINES.ref("m"))
    harness.machine("n")


def second_when_first_is_too_small(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", "q")
    harness.launched("m", cpu="1500m")
    harness.machine("n")


def second_while_other_process_is_unseen(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", writer="unmoor-b")
    harness.machine("n")


def second_for_constrained_pod(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", "q", **ZONE_SELECTOR)
    harness.machine("n")


def second_for_zone_spread_pod(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", topologySpreadConstraints=[spread(names.ZONE)])
    harness.machine("n")


def machine_for_just_deleted_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.server.delete(PODS.ref("p", "default"))
    harness.machine("m")


@pytest.mark.parametrize(
    "case",
    [
        two_machines_for_two_pods,
        second_for_new_pod,
        second_after_first_is_deleted,
        second_when_first_is_too_small,
        second_while_other_process_is_unseen,
        second_for_constrained_pod,
        second_for_zone_spread_pod,
        machine_for_just_deleted_pod,
    ],
)
def test_needed_machine_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(NEED) == []


def machine_without_pods(harness: InvariantHarness) -> None:
    harness.machine("m")


def machine_for_long_deleted_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.server.delete(PODS.ref("p", "default"))
    harness.time_s += STALENESS_S + 1.0
    harness.machine("m")


def two_machines_for_one_pod(harness: InvariantHarness) -> None:
    harness.pending_pod("p")
    harness.machine("m")
    harness.machine("n")


def second_for_covered_pods(harness: InvariantHarness) -> None:
    """There are more pods than Machines, but all of them are covered."""
    create_in_flight_machine(harness, "p", "q", "r")
    harness.machine("n")


def second_after_other_process_is_seen(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", writer="unmoor-b")
    harness.time_s += STALENESS_S + 1.0
    harness.machine("n")


def more_machines_than_constrained_pods(harness: InvariantHarness) -> None:
    create_in_flight_machine(harness, "p", **ZONE_SELECTOR)
    harness.machine("n")


NEED_VIOLATIONS: dict[Case, str] = {
    machine_without_pods: "none, covering 0 pods; created in the same batch: 0",
    machine_for_long_deleted_pod: "none, covering 0 pods; created in the same batch: 0",
    two_machines_for_one_pod: "none, covering 0 pods; created in the same batch: 1",
    second_for_covered_pods: "m, covering 3 pods; created in the same batch: 0",
    second_after_other_process_is_seen: "m, covering 1 pods; created in the same batch: 0",
    more_machines_than_constrained_pods: "m, covering 1 pods; created in the same batch: 0",
}


@pytest.mark.parametrize("case", NEED_VIOLATIONS)
def test_unneeded_machine_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    [message] = harness.messages_for(NEED)
    assert message.endswith(f"in-flight machines: {NEED_VIOLATIONS[case]}")
