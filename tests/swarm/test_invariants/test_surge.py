"""A surge is given up only near a deadline, or if the workload then serves again."""

import pytest

from tests.invariants.availability import SURGING_POD
from tests.invariants.surge import RECOVERY_S, SurgeRecoveryInvariant
from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR
from unmoor.runtime.middleware import ApiCall
from unmoor.sim import fixtures

NODE, OLD, NEW = kinds.NODES.ref("a"), *(kinds.PODS.ref(name, "default") for name in ("old", "new"))


def owned_by(owner, *, is_controller=True):
    ref = {key: owner[key] for key in ("apiVersion", "kind")} | {"controller": is_controller}
    return {"ownerReferences": [ref | {key: owner["metadata"][key] for key in ("name", "uid")}]}


def set_ready(harness, ref):
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    harness.server.patch(ref, {"status": status}, subresource="status")


def start_surge(*, method="drift", is_bound=True, is_ready=False, request=None, waited_h=0):
    harness, template = InvariantHarness(), fixtures.pod_template("web", {})
    server = harness.server
    create_ready_node(harness)
    deployment, replica_set = (
        server.create(*fixtures.workload(kind, "web", "default", template, replicas=1))
        for kind in (kinds.DEPLOYMENTS, kinds.REPLICA_SETS)
    )
    server.patch(kinds.REPLICA_SETS.ref("web", "default"), {"metadata": owned_by(deployment)})
    harness.pod(OLD.name, on="a", app="web")
    meta = {"labels": {names.POD_TEMPLATE_HASH: "1"}, "annotations": {names.SURGE: request}}
    server.patch(OLD, {"metadata": owned_by(replica_set) | meta})
    set_ready(harness, OLD)

    node = server.patch(NODE, {"metadata": {"annotations": {names.DISRUPTION: "command"}}})
    spec = {"method": method, "nodes": [{"name": "a", "uid": node["metadata"]["uid"]}]}
    ref, body = fixtures.manifest(kinds.DISRUPTIONS, "command", spec)
    server.create(ref, body)
    server.patch(ref, {"status": {"phase": "Deleting"}}, subresource="status")

    labels = {names.SURGING: names.SURGED_BY_COMMAND, names.POD_TEMPLATE_HASH: None}
    server.patch(OLD, {"metadata": owned_by(deployment, is_controller=False) | {"labels": labels}})
    harness.pod(NEW.name, app="web")
    server.patch(NEW, {"metadata": owned_by(replica_set)})
    if is_bound:
        binding = {"metadata": {"name": NEW.name}, "target": {"kind": "Node", "name": "a"}}
        server.create(NEW, binding, subresource="binding")
    if is_ready:
        set_ready(harness, NEW)
    harness.time_s += 2 * STALENESS_S + 1 + waited_h * HOUR
    return harness


def evict(harness):
    call = ApiCall("create", OLD, "eviction")
    harness.write_as("unmoor-a", call, lambda: harness.server.delete(OLD))


@pytest.mark.parametrize(
    ("options", "is_reported"),
    [
        ({"is_ready": True}, False),
        ({"waited_h": 72}, True),
        ({"waited_h": 72, "method": "consolidation"}, True),
        ({"request": "best-effort"}, True),
        ({"request": "best-effort", "waited_h": 1}, False),
        ({"is_bound": False}, True),
        ({"is_bound": False, "request": "true"}, True),
        ({"is_bound": False, "method": "consolidation"}, True),
    ],
    ids=str,
)
def test_a_single_replica_waits_for_its_successor_unless_that_is_best_effort(options, is_reported):
    harness = start_surge(**options)

    evict(harness)

    assert bool(harness.messages_for(SURGING_POD)) == is_reported


def test_restoring_the_pod_does_not_hide_its_eviction():
    harness = start_surge(request="true")
    harness.checker.tolerances.may_refuse_surges = False
    harness.server.patch(OLD, {"metadata": {"labels": {names.POD_TEMPLATE_HASH: "1"}}})

    evict(harness)

    assert harness.messages_for(SURGING_POD)


@pytest.mark.parametrize(
    ("waited_h", "recovers", "is_reported"),
    [(0, True, False), (0, False, True), (1, False, False)],
)
def test_the_workload_must_serve_again_unless_its_patience_had_ended(
    waited_h, recovers, is_reported
):
    harness = start_surge(is_bound=False, request="best-effort", waited_h=waited_h)
    evict(harness)
    if recovers:
        set_ready(harness, NEW)

    harness.time_s += RECOVERY_S + 1
    harness.node_claim("later", "m5.large")

    assert bool(harness.messages_for(SurgeRecoveryInvariant.name)) == is_reported
