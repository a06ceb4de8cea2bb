"""Deleting a pod without eviction is allowed only after the drain deadline."""

import pytest

from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.middleware import ApiCall

INVARIANT = "a-pod-leaves-by-eviction"
DEADLINE_S = 300.0


def delete_pod_after_drain(
    harness: InvariantHarness, *, for_s: float, gone_for_s: float | None
) -> None:
    """Drain a node for ``for_s``, optionally remove it, then delete its pod as unmoor."""
    harness.checker.tolerances.deadline_s = DEADLINE_S
    harness.node("a")
    harness.pod("p", on="a")
    harness.start_node_deletion("a")
    harness.time_s += for_s
    if gone_for_s is not None:
        harness.server.patch(NODES.ref("a"), {"metadata": {"finalizers": None}})
        harness.time_s += gone_for_s
    ref = PODS.ref("p", "default")
    harness.write_as("unmoor-a", ApiCall("delete", ref), lambda: harness.server.delete(ref))


@pytest.mark.parametrize("gone_for_s", [None, STALENESS_S - 1.0])
def test_deletion_after_the_deadline_is_allowed(gone_for_s: float | None) -> None:
    harness = InvariantHarness()
    delete_pod_after_drain(harness, for_s=DEADLINE_S + 10.0, gone_for_s=gone_for_s)

    assert harness.messages_for(INVARIANT) == []


@pytest.mark.parametrize(
    ("for_s", "gone_for_s"),
    [(DEADLINE_S - 10.0, None), (DEADLINE_S - 10.0, 1.0), (DEADLINE_S + 10.0, STALENESS_S + 1.0)],
    ids=["before the deadline", "before the deadline, node deleted", "node deleted long ago"],
)
def test_deletion_before_the_deadline_or_long_after_the_node_is_a_violation(
    for_s: float, gone_for_s: float | None
) -> None:
    harness = InvariantHarness()
    delete_pod_after_drain(harness, for_s=for_s, gone_for_s=gone_for_s)

    assert harness.messages_for(INVARIANT) == [
        "the pod was deleted without an eviction, and no drain deadline has passed"
    ]
