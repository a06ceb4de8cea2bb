"""Soft taints must be on leaving nodes, and must not concentrate pods."""

import pytest

from tests.invariants import liveness
from tests.invariants.soft_taints import SoftTaintInvariant
from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS, NODES, PROVISIONERS
from unmoor.runtime.middleware import ApiCall

TAINTS = {
    "spec": {"taints": [{"key": names.SOFT_TAINT, "value": "true", "effect": "PreferNoSchedule"}]}
}
READY = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}


def taint_first_node(zones, *, is_due=True, choice="auto", command=None):
    """Return the messages of the check of the write, and of the check at rest."""
    harness = InvariantHarness()
    harness.node_pool()
    server, ref = harness.server, NODES.ref("n0")
    server.patch(
        PROVISIONERS.ref("default"), {"metadata": {"annotations": {names.SOFT_TAINTS: choice}}}
    )
    for index, zone in enumerate(zones):
        create_ready_node(harness, f"n{index}")
        server.patch(NODES.ref(f"n{index}"), READY, subresource="status")
        server.patch(NODES.ref(f"n{index}"), {"metadata": {"labels": {names.ZONE: zone}}})
    server.patch(ref, {"metadata": {"annotations": {names.REPLACE: str(is_due).lower()}}})
    if command:
        server.create(DISRUPTIONS.ref("c"), {"metadata": {"name": "c"}, "spec": command})
    harness.time_s += 1_000.0
    harness.write_as("unmoor-a", ApiCall("patch", ref), lambda: server.patch(ref, TAINTS))
    gaps = liveness.check_liveness(harness.truth)
    at_rest = [message for _, message, _ in gaps if "soft taints" in message]
    return [*harness.messages_for(SoftTaintInvariant.name), *at_rest]


@pytest.mark.parametrize(
    ("zones", "is_due", "cause"),
    [
        ("aab", False, "is not"),
        ("aa", True, "fewer than two"),
        ("abb", True, "only one of its zones"),
    ],
)
def test_a_breach_is_found_at_the_write_and_at_rest(zones, is_due, cause):
    assert [cause in message for message in taint_first_node(zones, is_due=is_due)] == [True, True]
    assert taint_first_node(zones, is_due=is_due, choice="true") == []


@pytest.mark.parametrize("zones", ["aaa", "aab"])
def test_a_leaving_node_may_be_tainted_beside_two_open_ones(zones):
    assert taint_first_node(zones) == []


def test_a_running_command_may_steer_its_pods():
    assert taint_first_node("aa", command={"method": "drift", "nodes": []}) == []


@pytest.mark.parametrize(("method", "is_due"), [("drift", False), ("consolidation", True)])
def test_only_a_rollout_may_steer_and_only_away_from_leaving_nodes(method, is_due):
    assert taint_first_node("aa", is_due=is_due, command={"method": method, "nodes": []})
