"""The liveness check for partly executed commands."""

from tests.invariants import liveness
from tests.support.sim.commands import (
    create_command,
    create_ready_node,
    create_replacement,
    delete_as_unmoor,
    set_phase,
)
from tests.support.sim.invariant_harness import InvariantHarness
from unmoor.model.kinds import DISRUPTIONS, MACHINES

INVARIANT = "no-command-is-half-done"


def violations(harness: InvariantHarness) -> list[str]:
    gaps = liveness.check_liveness(harness.truth, harness.checker.history)
    return [message for invariant, message, _ in gaps if invariant == INVARIANT]


def test_succeeded_command_must_leave_no_node() -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    create_command(harness)
    set_phase(harness, "Succeeded")
    assert violations(harness) == ["the command succeeded, but node a still exists"]

    status = {"status": {"leftOut": {"a": {"reason": "Unfit"}}}}
    harness.server.patch(DISRUPTIONS.ref("c"), status, subresource="status")
    assert violations(harness) == []


def test_unvalidated_command_must_delete_nothing() -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    create_command(harness)
    delete_as_unmoor(harness, "Node", "a")
    set_phase(harness, "Cancelled")

    assert violations(harness) == ["the command deleted a without passing validation"]


def test_cancelled_command_must_leave_no_replacement_in_flight() -> None:
    harness = InvariantHarness()
    create_ready_node(harness)
    create_command(harness)
    create_replacement(harness)
    set_phase(harness, "Cancelled")
    assert violations(harness) == ["the command was cancelled, but m is still in flight"]

    harness.server.delete(MACHINES.ref("m"))
    assert violations(harness) == []
