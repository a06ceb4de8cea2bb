"""The liveness checks for overdue nodes, the soft taint and unschedulable pods."""

import pytest

from tests.invariants import liveness
from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DISRUPTIONS, NODES, PROVISIONERS

OVERDUE = "nodes-go-in-time"
FAILED = "ReplacementFailed"


def harness_with_overdue_node() -> InvariantHarness:
    harness = InvariantHarness()
    harness.node_pool()
    spec = {"spec": {"ttlSecondsAfterEmpty": 30}}
    harness.server.patch(PROVISIONERS.ref("default"), spec)
    create_ready_node(harness)
    harness.time_s += 1_000.0
    return harness


def add_command(harness: InvariantHarness, number: int, phase: str, reason: str) -> None:
    """Add a command with this phase and left-out reason."""
    ref = DISRUPTIONS.ref(f"c{number}")
    spec: JSON = {"method": "drift", "nodes": [], "replacements": [{"name": f"new-{number}"}]}
    harness.server.create(ref, {"metadata": {"name": ref.name}, "spec": spec})
    status: JSON = {"phase": phase, "finishedAt": f"2026-01-05T10:00:{number:02}Z"}
    if reason:
        status["leftOut"] = {"b": {"reason": reason, "message": "so"}}
    harness.server.patch(ref, {"status": status}, subresource="status")
    harness.time_s += 1.0


@pytest.mark.parametrize("failures", [0, 5])
def test_overdue_node_is_reported_however_many_replacements_failed(failures: int) -> None:
    harness = harness_with_overdue_node()
    for number in range(failures):
        add_command(harness, number, "Cancelled", FAILED)
    messages = [
        message
        for invariant, message, _ in liveness.check_liveness(harness.truth)
        if invariant == OVERDUE
    ]

    assert messages == (
        ["node a is overdue for removal by emptiness: it has been empty for longer than 30 s"]
    )


@pytest.mark.parametrize("value", ["true", "by hand"])
def test_soft_taint_must_be_gone_from_a_pool_that_is_not_ranked(value: str) -> None:
    """A taint with another value belongs to a user."""
    harness = harness_with_overdue_node()
    taint = {"key": names.SOFT_TAINT, "value": value, "effect": "PreferNoSchedule"}
    harness.server.patch(NODES.ref("a"), {"spec": {"taints": [taint]}})

    def messages() -> list[str]:
        return [
            message
            for _, message, _ in liveness.check_liveness(harness.truth)
            if "taint" in message
        ]

    needless = "node a has soft taints, although it is not leaving"
    assert messages()[-1:] == [needless] * (value == "true")
    ranked = {"metadata": {"annotations": {names.SOFT_TAINTS: "true"}}}
    harness.server.patch(PROVISIONERS.ref("default"), ranked)
    assert messages() == []
    opt_out = {"metadata": {"annotations": {names.SOFT_TAINTS: "false"}}}
    harness.server.patch(PROVISIONERS.ref("default"), opt_out)
    assert messages()[:1] == ["node a still has the unmoor.dev/going-soon taint"] * (
        value == "true"
    )


@pytest.mark.parametrize("effect", ["PreferNoSchedule", "NoSchedule"])
def test_ranking_must_not_filter_pods(effect: str) -> None:
    harness = harness_with_overdue_node()
    taint = {"key": names.LESS_PREFERRED, "value": "true", "effect": effect}
    harness.server.patch(NODES.ref("a"), {"spec": {"taints": [taint]}})

    violated = [name for name, *_ in liveness.check_liveness(harness.truth)]

    assert ("the-ranking-leaves-no-pod-pending" in violated) == (effect == "NoSchedule")


@pytest.mark.parametrize(("pool", "is_reported"), [("default", True), ("deleted", False)])
def test_pod_needs_a_place_unless_it_selects_a_deleted_pool(
    pool: str, *, is_reported: bool
) -> None:
    harness = InvariantHarness()
    harness.node_pool()
    harness.pending_pod("web", nodeSelector={names.PROVISIONER_NAME: pool})

    gaps = list(liveness.select_checks(harness.truth)["pods-find-a-place"](harness.truth))

    assert bool(gaps) is is_reported
