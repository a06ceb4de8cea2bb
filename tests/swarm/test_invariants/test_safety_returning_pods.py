"""A pod may go with its instance once it has kept returning, whichever client evicted it."""

import pytest

from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model.kinds import PODS

OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web"}


def add_replica(harness, name):
    harness.pod(name)
    owners = [OWNER | {"controller": True}]
    harness.server.patch(PODS.ref(name, "default"), {"metadata": {"ownerReferences": owners}})
    harness.bind(name, "a")


@pytest.mark.parametrize(
    ("evictions", "is_cordoned", "may_go"), [(4, True, True), (3, True, False), (4, False, False)]
)
def test_another_clients_evictions_count_during_a_drain(evictions, is_cordoned, may_go):
    harness = InvariantHarness()
    harness.node("a", unschedulable=is_cordoned)
    for name in (f"web-{index}" for index in range(evictions)):
        add_replica(harness, name)
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        harness.server.create(PODS.ref(name, "default"), body, subresource="eviction")
    add_replica(harness, "last")
    harness.time_s += STALENESS_S

    node, pod = harness.truth.get("Node", "a"), harness.truth.get("Pod", "last", "default")
    assert harness.checker.may_terminate_under(node, pod) is may_go
