"""A command that a user has only just deleted still justifies a node deletion."""

from collections.abc import Callable

import pytest

from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, STALENESS_S
from unmoor.model.kinds import DISRUPTIONS, INSTANCES, NODES
from unmoor.runtime.middleware import ApiCall

INVARIANT = "a-node-goes-for-a-reason"
NODE, COMMAND = NODES.ref("m"), DISRUPTIONS.ref("emptiness-1")


@pytest.fixture
def harness() -> InvariantHarness:
    """A managed node with its Machine and a running instance."""
    harness = InvariantHarness()
    harness.node_claim("m", DEFAULT_TYPE)
    harness.launched("m", cpu="4")
    harness.node("m")
    spec = {"cluster": "harbour", "token": "m-1", "instanceType": DEFAULT_TYPE}
    harness.server.create(INSTANCES.ref("m"), {"metadata": {"name": "m"}, "spec": spec})
    harness.time_s += 100.0
    return harness


def create_command(harness: InvariantHarness) -> None:
    """Create a command for the node."""
    node = harness.truth.get("Node", "m")
    assert node is not None
    nodes = [{"name": "m", "uid": node["metadata"]["uid"]}]
    body = {"metadata": {"name": COMMAND.name}, "spec": {"method": "emptiness", "nodes": nodes}}
    create = ApiCall("create", COMMAND, body=body)
    harness.write_as("unmoor-a", create, lambda: harness.server.create(COMMAND, body))


def delete_node(harness: InvariantHarness) -> None:
    """Delete the node as unmoor."""
    harness.write_as("unmoor-a", ApiCall("delete", NODE), lambda: harness.server.delete(NODE))


def command_exists(harness: InvariantHarness) -> None:
    create_command(harness)


def command_just_deleted(harness: InvariantHarness) -> None:
    create_command(harness)
    harness.server.delete(COMMAND)
    harness.time_s += STALENESS_S - 1


def command_deleted_long_ago(harness: InvariantHarness) -> None:
    create_command(harness)
    harness.server.delete(COMMAND)
    harness.time_s += STALENESS_S + 1


def command_deleted_by_unmoor(harness: InvariantHarness) -> None:
    create_command(harness)
    harness.write_as("unmoor-a", ApiCall("delete", COMMAND), lambda: harness.server.delete(COMMAND))


def no_command(harness: InvariantHarness) -> None:
    pass


@pytest.mark.parametrize("case", [command_exists, command_just_deleted])
def test_deletion_for_a_possibly_known_command_is_allowed(
    harness: InvariantHarness, case: Callable[[InvariantHarness], None]
) -> None:
    case(harness)
    delete_node(harness)

    assert harness.messages_for(INVARIANT) == []


@pytest.mark.parametrize("case", [command_deleted_long_ago, command_deleted_by_unmoor, no_command])
def test_deletion_without_a_command_is_reported(
    harness: InvariantHarness, case: Callable[[InvariantHarness], None]
) -> None:
    case(harness)
    delete_node(harness)

    assert harness.messages_for(INVARIANT) == ["no command includes the node"]


def test_deleted_emptiness_command_still_requires_an_empty_node(harness: InvariantHarness) -> None:
    harness.pod("app", on="m")
    harness.time_s += STALENESS_S + 1
    command_just_deleted(harness)
    delete_node(harness)

    assert harness.messages_for(INVARIANT) == ["the node is not empty: pod default/app"]
