"""The invariants for concurrent commands: their number, and the capacity that they reserve."""

import pytest

from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model.kinds import DISRUPTIONS
from unmoor.runtime.middleware import ApiCall


def start_command(harness: InvariantHarness, node: str, cpu: str = "1", **status: object) -> None:
    """Start a command that moves the only pod of a new node to the node ``target``."""
    create_ready_node(harness, node)
    harness.pod(f"on-{node}", cpu, on=node)
    nodes = [{"name": node, "uid": harness.truth.get("Node", node)["metadata"]["uid"]}]
    moves = {status.pop("target", "node/target"): [f"default/on-{node}"]}
    spec = {"method": "drift", "nodes": nodes, "moves": moves}
    spec["moved"] = status.pop("owners", [])
    ref, body = DISRUPTIONS.ref(node), {"metadata": {"name": node}, "spec": spec}
    call = ApiCall("create", ref, body=body)
    harness.write_as("unmoor-a", call, lambda: harness.server.create(ref, body))
    harness.server.patch(ref, {"status": {"phase": "Launching", **status}}, subresource="status")
    harness.time_s += 10 * STALENESS_S


@pytest.mark.parametrize(
    ("limit", "status", "violations"),
    [
        (None, {}, 1),
        (1, {}, 1),
        (2, {}, 0),
        (None, {"phase": "Deleting", "stalled": {"reason": "Node"}}, 0),
    ],
)
def test_the_limit_counts_commands_that_are_not_stalled(
    limit: int | None, status: dict[str, object], violations: int
) -> None:
    harness = InvariantHarness()
    harness.node_pool()
    harness.checker.tolerances.max_concurrent_commands = limit
    start_command(harness, "a", **status)
    start_command(harness, "b")

    assert len(harness.messages_for("one-command-at-a-time")) == violations


@pytest.mark.parametrize(
    ("cpu", "messages"),
    [("1", []), ("2", ["the cpu of node target is reserved for another command"])],
)
def test_capacity_that_is_promised_twice_is_reported(cpu: str, messages: list[str]) -> None:
    harness = InvariantHarness()
    harness.node("target", cpu="4")
    start_command(harness, "a", "3")
    start_command(harness, "b", cpu)

    assert harness.messages_for("no-capacity-is-promised-twice") == messages


@pytest.mark.parametrize(("cooldown_s", "violations"), [(0.0, 0), (300.0, 1)])
def test_a_workload_is_shared_only_without_a_cooldown(cooldown_s: float, violations: int) -> None:
    harness = InvariantHarness()
    harness.checker.tolerances.cooldown_s = cooldown_s
    harness.node("target", cpu="4")
    owners = [{"kind": "ReplicaSet", "namespace": "default", "name": "web", "uid": "web"}]
    start_command(harness, "a", owners=owners)
    start_command(harness, "b", owners=owners)

    assert len(harness.messages_for("no-capacity-is-promised-twice")) == violations


@pytest.mark.parametrize("subresource", ["", "status"], ids=["new spec", "added replacement"])
@pytest.mark.parametrize(("cpu", "violations"), [("1", 0), ("2", 1)])
def test_a_new_plan_must_respect_reservations_too(subresource, cpu, violations):
    harness = InvariantHarness()
    harness.node("target", cpu="4")
    start_command(harness, "a", "3")
    start_command(harness, "b", cpu, target="node/other")
    ref = DISRUPTIONS.ref("b")
    plan = {"moves": {"node/other": None, "node/target": ["default/on-b"]}}
    body = {"status": {"added": plan}} if subresource else {"spec": plan}

    call = ApiCall("patch", ref, subresource)
    harness.write_as(
        "unmoor-a", call, lambda: harness.server.patch(ref, body, subresource=subresource)
    )

    assert len(harness.messages_for("no-capacity-is-promised-twice")) == violations


@pytest.mark.parametrize(
    ("age_s", "status", "violations"),
    [
        (0, {"phase": "Deleting"}, 1),
        (0, {"phase": "Deleting", "leftOut": {"b": {"reason": "Uncordoned"}}}, 0),
        (0, {"phase": "Cancelled"}, 0),
        (2 * STALENESS_S, {"phase": "Cancelled"}, 1),
    ],
)
def test_a_command_leaves_out_a_node_that_has_just_become_a_target(age_s, status, violations):
    harness = InvariantHarness()
    harness.node("target", cpu="4")
    start_command(harness, "a")
    create_ready_node(harness, "b")

    def patch_status(name, value):
        ref, body = DISRUPTIONS.ref(name), {"status": value}
        call = ApiCall("patch", ref, "status")
        harness.write_as(
            "unmoor-a", call, lambda: harness.server.patch(ref, body, subresource="status")
        )

    patch_status("a", {"added": {"moves": {"node/b": ["default/on-a"]}}})
    harness.time_s += age_s
    nodes = [{"name": "b", "uid": harness.truth.get("Node", "b")["metadata"]["uid"]}]
    ref = DISRUPTIONS.ref("b")
    body = {"metadata": {"name": "b"}, "spec": {"method": "drift", "nodes": nodes}}
    call = ApiCall("create", ref, body=body)
    harness.write_as("unmoor-a", call, lambda: harness.server.create(ref, body))
    patch_status("b", status)

    assert len(harness.messages_for("no-capacity-is-promised-twice")) == violations
