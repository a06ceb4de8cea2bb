"""The invariants for replacement Machines."""

from collections.abc import Callable

import pytest

from tests.invariants import liveness
from tests.support.sim.commands import (
    create_command,
    create_instance,
    create_replacement,
    delete_as_unmoor,
    initialize_replacement,
    set_phase,
)
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, STALENESS_S
from unmoor.model.kinds import DISRUPTIONS, MACHINES
from unmoor.runtime.middleware import ApiCall

NEED = "a-machine-is-made-for-a-pod"
NODE = "a-node-goes-for-a-reason"
MACHINE = "a-machine-goes-for-a-reason"
LIMITS = "limits-hold"

Case = Callable[[InvariantHarness], None]


# Creating a replacement.


def requested_by_command(harness: InvariantHarness) -> None:
    create_command(harness)
    create_replacement(harness)


def command_just_ended(harness: InvariantHarness) -> None:
    create_command(harness)
    set_phase(harness, "Cancelled")
    create_replacement(harness)


@pytest.mark.parametrize("case", [requested_by_command, command_just_ended])
def test_requested_replacement_is_not_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(NEED) == []


def no_command(harness: InvariantHarness) -> None:
    create_replacement(harness)


def command_ended_long_ago(harness: InvariantHarness) -> None:
    create_command(harness)
    set_phase(harness, "Cancelled")
    harness.time_s += STALENESS_S + 1.0
    create_replacement(harness)


def not_listed_in_command(harness: InvariantHarness) -> None:
    create_command(harness)
    create_replacement(harness, "n")


def command_still_pending(harness: InvariantHarness) -> None:
    create_command(harness, "Pending")
    create_replacement(harness)


def already_launched(harness: InvariantHarness) -> None:
    create_command(harness, launched={"m": "uid"})
    create_replacement(harness)


VIOLATIONS: dict[Case, str] = {
    no_command: "command c is not active",
    command_ended_long_ago: "command c is not active",
    not_listed_in_command: "command c does not list this replacement",
    command_still_pending: "command c is Pending",
    already_launched: "command c has already launched this replacement",
}


@pytest.mark.parametrize("case", VIOLATIONS)
def test_unrequested_replacement_is_reported(case: Case) -> None:
    harness = InvariantHarness()
    case(harness)

    assert harness.messages_for(NEED) == [VIOLATIONS[case]]


@pytest.mark.parametrize(
    ("recorder", "after_s", "is_reported"),
    [("unmoor-b", 1.0, False), ("unmoor-b", STALENESS_S, True), ("unmoor-a", 1.0, True)],
)
def test_second_launch_is_excused_only_if_another_process_just_recorded_the_first(
    recorder: str, after_s: float, *, is_reported: bool
) -> None:
    harness = InvariantHarness()
    create_command(harness)
    ref, body = DISRUPTIONS.ref("c"), {"status": {"launched": {"m": "uid"}}}
    harness.write_as(
        recorder,
        ApiCall("patch", ref, "status"),
        lambda: harness.server.patch(ref, body, subresource="status"),
    )
    harness.time_s += after_s
    create_replacement(harness)

    assert harness.messages_for(NEED) == [VIOLATIONS[already_launched]] * is_reported


def test_limits_exclude_the_replaced_node() -> None:
    """Covers R41."""
    harness = InvariantHarness()
    harness.node_pool(cpu="4")
    harness.user_node_claim("a", DEFAULT_TYPE)
    harness.launched("a", cpu="4")
    harness.node("a")
    create_command(harness)
    harness.time_s += 100.0
    create_replacement(harness, "m", DEFAULT_TYPE)

    assert harness.messages_for(LIMITS) == []


# Deleting the replaced node.


def start_replacement(harness: InvariantHarness) -> None:
    harness.node("a")
    harness.user_node_claim("a", DEFAULT_TYPE)
    harness.launched("a", cpu="4")
    create_instance(harness, "a")
    create_command(harness)
    create_replacement(harness)


def test_node_may_be_deleted_after_its_replacement_initialized() -> None:
    harness = InvariantHarness()
    start_replacement(harness)
    initialize_replacement(harness)
    delete_as_unmoor(harness, "Node", "a")

    assert harness.messages_for(NODE) == []


def test_node_deleted_before_its_replacement_initialized_is_reported() -> None:
    harness = InvariantHarness()
    start_replacement(harness)
    delete_as_unmoor(harness, "Node", "a")

    assert harness.messages_for(NODE) == ["replacement m was never initialized"]


def test_only_a_command_that_dropped_a_node_may_skip_a_replacement() -> None:
    for left_out, violations in (({}, 1), ({"b": {"reason": "Unfit"}}, 0)):
        harness = InvariantHarness()
        start_replacement(harness)
        status = {"status": {"skipped": ["m"], "leftOut": left_out}}
        harness.server.patch(DISRUPTIONS.ref("c"), status, subresource="status")
        delete_as_unmoor(harness, "Node", "a")

        assert len(harness.messages_for(NODE)) == violations


@pytest.mark.parametrize(
    ("method", "name", "violations"),
    [("drift", "y", 0), ("drift", "z", 1), ("consolidation", "x", 1)],
)
def test_only_a_rollout_may_add_a_few_replacements(method, name, violations) -> None:
    harness = InvariantHarness()
    create_command(harness, added={"replacements": [{"name": added} for added in "xyz"]})
    harness.server.patch(DISRUPTIONS.ref("c"), {"spec": {"method": method}})

    create_replacement(harness, name)

    assert len(harness.messages_for(NEED)) == violations


def restart_replacement(harness: InvariantHarness) -> None:
    """A user has just deleted a command before its replacement initialized."""
    start_replacement(harness)
    harness.server.delete(DISRUPTIONS.ref("c"))
    harness.server.delete(MACHINES.ref("m"))
    create_command(harness)
    create_replacement(harness)


def test_deleted_command_is_ignored_when_another_has_a_ready_replacement() -> None:
    harness = InvariantHarness()
    restart_replacement(harness)
    initialize_replacement(harness)
    delete_as_unmoor(harness, "Node", "a")

    assert harness.messages_for(NODE) == []


def test_one_of_two_commands_must_have_a_ready_replacement() -> None:
    harness = InvariantHarness()
    restart_replacement(harness)
    delete_as_unmoor(harness, "Node", "a")

    assert harness.messages_for(NODE) == ["replacement m was never initialized"]


# Deleting the replacement.


def create_ready_replacement(harness: InvariantHarness) -> None:
    create_command(harness)
    create_replacement(harness)
    harness.launched("m", cpu="4")
    harness.node("m")
    create_instance(harness, "m")
    initialize_replacement(harness)


def test_replacement_of_cancelled_command_may_be_deleted() -> None:
    harness = InvariantHarness()
    create_ready_replacement(harness)
    set_phase(harness, "Cancelled")
    delete_as_unmoor(harness, "Machine", "m")

    assert harness.messages_for(MACHINE) == []


def test_deleting_replacement_of_active_command_is_reported() -> None:
    harness = InvariantHarness()
    create_ready_replacement(harness)
    delete_as_unmoor(harness, "Machine", "m")

    assert harness.messages_for(MACHINE) == [
        "its node is not being deleted and its instance is running"
    ]


def test_deleting_replacement_with_a_pod_is_reported() -> None:
    harness = InvariantHarness()
    create_ready_replacement(harness)
    harness.pod("p", on="m")
    harness.time_s += 100.0
    set_phase(harness, "Cancelled")
    delete_as_unmoor(harness, "Machine", "m")

    assert harness.messages_for(MACHINE) == ["pod p is on its node"]


def test_leftover_replacement_annotation_is_a_liveness_gap() -> None:
    harness = InvariantHarness()
    create_ready_replacement(harness)
    invariant = "no-machine-waits-for-a-command"
    assert [gap for gap in liveness.check_liveness(harness.truth) if gap[0] == invariant] == []

    set_phase(harness, "Cancelled")
    [(_, message, _)] = [
        gap for gap in liveness.check_liveness(harness.truth) if gap[0] == invariant
    ]
    assert message == "machine m is still a replacement for c"
