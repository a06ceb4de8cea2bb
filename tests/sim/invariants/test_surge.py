"""A pod whose surge has failed twice may be evicted only while the new template is proven."""

import pytest

from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiCall
from unmoor.sim import fixtures
from unmoor.sim.invariants.surge import SurgeInvariant

NODE, OLD, NEW = kinds.NODES.ref("a"), *(kinds.PODS.ref(name, "default") for name in ("old", "new"))


def owned_by(owner, *, is_controller=True):
    ref = {key: owner[key] for key in ("apiVersion", "kind")} | {"controller": is_controller}
    return {"ownerReferences": [ref | {key: owner["metadata"][key] for key in ("name", "uid")}]}


def add_command(harness, name, revision="2", **status):
    harness.time_s += 2 * STALENESS_S
    nodes = [{"name": "a", "uid": harness.server.get(NODE)["metadata"]["uid"]}]
    spec = {"method": "drift", "nodes": nodes, "revisions": {"default": revision}}
    harness.server.create(*fixtures.manifest(kinds.DISRUPTIONS, name, spec))
    harness.server.patch(kinds.DISRUPTIONS.ref(name), {"status": status}, subresource="status")


def add_result(harness, result, revision="2"):
    health = {"default": {"result": result}}
    add_command(harness, result.lower(), revision, phase="Succeeded", health=health)


def start_second_surge(*results):
    """The replacement runs but is not ready, and other commands have had these results."""
    harness, template = InvariantHarness(), fixtures.pod_template("web", {})
    server = harness.server
    create_ready_node(harness)
    deployment, replica_set = (
        server.create(*fixtures.workload(kind, "web", "default", template, replicas=1))
        for kind in (kinds.DEPLOYMENTS, kinds.REPLICA_SETS)
    )
    server.patch(kinds.REPLICA_SETS.ref("web", "default"), {"metadata": owned_by(deployment)})
    released = owned_by(deployment, is_controller=False)
    released["labels"] = {names.SURGING: names.SURGED_BY_COMMAND}
    for ref, node, meta, ready in (
        (OLD, "a", released, "True"),
        (NEW, "b", owned_by(replica_set), "False"),
    ):
        harness.pod(ref.name, on=node, app="web")
        server.patch(ref, {"metadata": meta})
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}
        server.patch(ref, {"status": status}, subresource="status")
    add_command(harness, "first", phase="Cancelled", leftOut={"a": {"reason": "SurgeFailed"}})
    server.patch(NODE, {"metadata": {"annotations": {names.DISRUPTION: "second"}}})
    add_command(harness, "second", phase="Deleting")
    for result in results:
        add_result(harness, result)
    return harness


def is_eviction_reported(harness, after_s=STALENESS_S + 1):
    harness.time_s += after_s
    call = ApiCall("create", OLD, "eviction")
    harness.write_as("unmoor-a", call, lambda: harness.server.delete(OLD))
    return bool(harness.messages_for(SurgeInvariant.name))


@pytest.mark.parametrize(
    ("results", "is_reported"),
    [
        (["Inconclusive"], True),
        (["Healthy", "Inconclusive"], False),
        (["Healthy", "PodNotReady"], True),
        (["Healthy", "AlertFiring", "Inconclusive"], True),
        (["NodeNotReady", "Healthy"], False),
    ],
)
def test_the_newest_conclusive_result_decides(results, is_reported):
    assert is_eviction_reported(start_second_surge(*results)) == is_reported


def test_a_failure_that_may_be_unknown_does_not_count():
    assert not is_eviction_reported(start_second_surge("Healthy", "PodNotReady"), STALENESS_S - 1)


def test_a_deleted_failure_does_not_count():
    harness = start_second_surge("Healthy", "PodNotReady")
    harness.server.delete(kinds.DISRUPTIONS.ref("podnotready"))

    assert not is_eviction_reported(harness)


def test_a_failure_of_another_revision_does_not_count():
    harness = start_second_surge("Healthy")
    add_result(harness, "PodNotReady", revision="1")

    assert not is_eviction_reported(harness)
