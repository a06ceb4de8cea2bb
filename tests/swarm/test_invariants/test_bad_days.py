"""Budgets at the start of a drain, last replicas under consolidation, and the causes of holds."""

import json
from datetime import timedelta

import pytest

from tests.invariants.availability import CONSOLIDATED_REPLICA
from tests.invariants.budgets import DrainBudgetInvariant
from tests.invariants.hold_causes import HoldCauseChecker
from tests.invariants.rollout_controls import DomainInvariant, PodWindowInvariant
from tests.support.builders import moment
from tests.support.sim.commands import create_ready_node, delete_as_unmoor
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS, PROVISIONERS, REPLICA_SETS
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.trace import StepRecord
from unmoor.sim import fixtures
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

LONG_S = 1000.0


def build_cluster(method="consolidation", replicas=2):
    """Return nodes a to c under a budget of one, with a validated command for a and b.

    Each of those two has a ready pod of one ReplicaSet.
    """
    harness = InvariantHarness()
    server = harness.server
    harness.node_pool()
    annotate(harness, PROVISIONERS.ref("default"), names.BUDGETS, json.dumps([{"nodes": "1"}]))
    template = fixtures.pod_template("web", {})
    web = server.create(
        *fixtures.workload(REPLICA_SETS, "web", "default", template, replicas=replicas)
    )
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "controller": True}
    owners = [owner | {"uid": web["metadata"]["uid"]}]
    for name in "abc":
        create_ready_node(harness, name)
        meta = {"labels": {names.ZONE: "one"}, "finalizers": [names.TERMINATION_FINALIZER]}
        server.patch(NODES.ref(name), {"metadata": meta})
    for name in "ab":
        harness.pod(name, on=name, app="web")
        server.patch(PODS.ref(name, "default"), {"metadata": {"ownerReferences": owners}})
        set_ready(harness, PODS.ref(name, "default"), "True")
        annotate(harness, NODES.ref(name), names.DISRUPTION, "c")
    harness.time_s += LONG_S
    nodes = [{"name": n, "uid": server.get(NODES.ref(n))["metadata"]["uid"]} for n in "ab"]
    server.create(*fixtures.manifest(DISRUPTIONS, "c", {"method": method, "nodes": nodes}))
    server.patch(DISRUPTIONS.ref("c"), {"status": {"phase": "Deleting"}}, subresource="status")
    harness.time_s += LONG_S
    return harness


def annotate(harness, ref, key, value):
    harness.server.patch(ref, {"metadata": {"annotations": {key: value}}})


def set_ready(harness, ref, status, then_s=0.0):
    conditions = [{"type": "Ready", "status": status}]
    harness.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")
    harness.time_s += then_s


def evict(harness, name):
    ref = PODS.ref(name, "default")
    call = ApiCall("create", ref, "eviction")
    harness.write_as("unmoor-a", call, lambda: harness.server.delete(ref))


@pytest.mark.parametrize(
    ("history", "is_reported"),
    [
        ([], True),
        ([("Unknown", LONG_S)], False),
        ([("Unknown", 2 * STALENESS_S)], True),
        ([("Unknown", LONG_S), ("True", 0)], False),
        ([("Unknown", LONG_S), ("True", 2 * STALENESS_S)], True),
    ],
    ids=["ready", "dead", "may-still-serve", "just-recovered", "recovered"],
)
def test_a_second_drain_needs_a_budget_unless_its_node_is_dead(history, is_reported):
    harness = build_cluster()
    delete_as_unmoor(harness, "Node", "a")
    assert not harness.messages_for(DrainBudgetInvariant.name)
    for status, then_s in history:
        set_ready(harness, NODES.ref("b"), status, then_s)

    delete_as_unmoor(harness, "Node", "b")

    assert bool(harness.messages_for(DrainBudgetInvariant.name)) == is_reported


@pytest.mark.parametrize(
    ("method", "down_s", "is_reported"),
    [("drift", LONG_S, True), ("drift", 0, False), ("repair", LONG_S, False)],
)
def test_a_node_that_fails_after_the_command_began_uses_the_budget(method, down_s, is_reported):
    harness = build_cluster(method)
    set_ready(harness, NODES.ref("c"), "Unknown", down_s)

    delete_as_unmoor(harness, "Node", "a")

    assert bool(harness.messages_for(DrainBudgetInvariant.name)) == is_reported


def test_a_drain_that_began_on_a_dead_node_starts_again_when_that_recovers():
    harness = build_cluster()
    for name in "bc":
        set_ready(harness, NODES.ref(name), "Unknown", LONG_S)
    evict(harness, "b")
    assert not harness.messages_for(DrainBudgetInvariant.name)
    set_ready(harness, NODES.ref("b"), "True", LONG_S)

    delete_as_unmoor(harness, "Node", "b")

    assert harness.messages_for(DrainBudgetInvariant.name)


@pytest.mark.parametrize(
    ("method", "replicas", "is_reported"),
    [("consolidation", 2, True), ("consolidation", 1, False), ("drift", 2, False)],
)
def test_no_wait_lets_consolidation_take_the_last_replica(method, replicas, is_reported):
    harness = build_cluster(method, replicas)
    evict(harness, "a")
    assert not harness.messages_for(CONSOLIDATED_REPLICA)
    harness.time_s += 100 * LONG_S

    evict(harness, "b")

    assert bool(harness.messages_for(CONSOLIDATED_REPLICA)) == is_reported


@pytest.mark.parametrize(
    ("failed", "back_for_s", "is_reported"),
    [("ab", None, False), ("ab", 290, False), ("ab", LONG_S, True), ("a", None, True)],
)
def test_a_hold_for_an_outage_needs_several_failed_nodes(failed, back_for_s, is_reported):
    harness = build_cluster()
    checker = HoldCauseChecker(harness.checker.history)
    for name in failed:
        set_ready(harness, NODES.ref(name), "Unknown", LONG_S)
    for name in () if back_for_s is None else failed:
        set_ready(harness, NODES.ref(name), "True")
    harness.time_s += back_for_s or 0

    assert lacks_cause(checker, NODES.ref("c"), Reason.ZONE_OUTAGE) == is_reported


@pytest.mark.parametrize("reason", [Reason.LAST_REPLICA, Reason.PODS_CANNOT_START])
@pytest.mark.parametrize(
    ("unready", "is_reported"), [("b", False), ("", True)], ids=["short", "healthy"]
)
def test_only_a_short_workload_keeps_its_node(reason, unready, is_reported):
    harness = build_cluster()
    checker = HoldCauseChecker(harness.checker.history)
    for name in unready:
        set_ready(harness, PODS.ref(name, "default"), "False", LONG_S)

    assert lacks_cause(checker, NODES.ref("a"), reason) == is_reported


@pytest.mark.parametrize(("refused", "is_reported"), [("True", False), ("False", True)])
def test_a_hold_for_a_quota_needs_a_workload_whose_pods_are_refused(refused, is_reported):
    harness, template = build_cluster(), fixtures.pod_template("api", {})
    checker = HoldCauseChecker(harness.checker.history)
    ref, body = fixtures.workload(REPLICA_SETS, "api", "default", template, replicas=1)
    harness.server.create(ref, body)
    status = {"conditions": [{"type": "ReplicaFailure", "status": refused}]}
    harness.server.patch(ref, {"status": status}, subresource="status")

    assert lacks_cause(checker, NODES.ref("a"), Reason.PODS_CANNOT_START) == is_reported


def lacks_cause(checker, subject, reason):
    held = Verdict(subject=subject, method=Method.CONSOLIDATION, reason=reason, message="held")
    step = Step(verdicts=(held,))
    return any(checker.check(StepRecord("deprovisioning", ("", ""), moment(), 0, step)))


@pytest.mark.parametrize(
    ("status", "is_reported"), [({}, True), ({"phase": "Succeeded"}, False)], ids=["runs", "ended"]
)
def test_a_stalled_drain_evicts_no_pod_while_another_domain_is_drained(status, is_reported):
    harness = build_cluster("drift")
    server = harness.server
    annotate(harness, PROVISIONERS.ref("default"), names.ROLLOUT_TOPOLOGY_KEY, names.ZONE)
    server.delete(DISRUPTIONS.ref("c"))
    stalled = {"stalled": {"reason": "Pod", "since": "2026-01-01T00:00:00Z"}}
    for name, later in (("a", stalled), ("b", status)):
        node = server.patch(NODES.ref(name), {"metadata": {"labels": {names.ZONE: name}}})
        annotate(harness, NODES.ref(name), names.DISRUPTION, name)
        spec = {"method": "drift", "nodes": [{"name": name, "uid": node["metadata"]["uid"]}]}
        server.create(*fixtures.manifest(DISRUPTIONS, name, spec))
        for update in ({"phase": "Deleting"}, later):
            server.patch(DISRUPTIONS.ref(name), {"status": update}, subresource="status")
        harness.time_s += LONG_S

    evict(harness, "a")

    assert bool(harness.messages_for(DomainInvariant.name)) == is_reported


@pytest.mark.parametrize(("opens_h", "is_reported"), [(-1, False), (1, True)])
def test_a_drain_evicts_no_pod_outside_its_window(opens_h, is_reported):
    harness = build_cluster("drift")
    start, end = (harness.truth.now() + timedelta(hours=opens_h + hours) for hours in (0, 2))
    window = json.dumps([{"start": f"{start:%H:%M}", "end": f"{end:%H:%M}"}])
    annotate(harness, PODS.ref("a", "default"), names.MAINTENANCE_WINDOWS, window)

    evict(harness, "a")

    assert bool(harness.messages_for(PodWindowInvariant.name)) == is_reported
