"""A pod whose surge has failed twice may be evicted only while the new template is proven."""

from datetime import timedelta

import pytest

from tests.support.sim.commands import create_ready_node
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import kinds, names
from unmoor.model.moment import rfc3339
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


def set_condition(harness, ref, kind, status="True", **fields):
    conditions = [{"type": kind, "status": status, **fields}]
    harness.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")


def start_default_surge(*results, drifted_h=1):
    harness = start_second_surge(*results)
    harness.node_pool()
    mark = {"metadata": {"annotations": {names.SURGE_SINGLE_REPLICAS: "true"}}}
    harness.server.patch(kinds.PROVISIONERS.ref("default"), mark)
    for name in "bc":
        create_ready_node(harness, name)
    since = rfc3339(harness.truth.now() - timedelta(hours=drifted_h))
    set_condition(harness, kinds.MACHINES.ref("a"), "MachineDrifted", lastTransitionTime=since)
    return harness


def add_ready_pod(harness, node):
    harness.pod("api", on=node)
    set_condition(harness, ref := kinds.PODS.ref("api", "default"), "Ready")
    return ref


@pytest.mark.parametrize(
    ("node", "drifted_h", "is_reported"),
    [("a", 71, True), ("a", 73, False), ("b", 1, False), ("c", 1, False)],
)
def test_without_a_canary_another_workload_must_prove_the_template(node, drifted_h, is_reported):
    harness = start_default_surge(drifted_h=drifted_h)
    add_ready_pod(harness, node)

    assert is_eviction_reported(harness) == is_reported


@pytest.mark.parametrize("after_s", [STALENESS_S - 1, STALENESS_S + 1])
def test_a_workload_is_proof_until_its_failure_must_be_known(after_s):
    harness = start_default_surge()
    ref = add_ready_pod(harness, "b")
    harness.time_s += 2 * STALENESS_S
    set_condition(harness, ref, "Ready", "False")

    assert is_eviction_reported(harness, after_s) == (after_s > STALENESS_S)


SPREAD = "1 node(s) didn't match pod topology spread constraints"


@pytest.mark.parametrize(
    ("messages", "app", "is_reported"),
    [
        ([SPREAD], "web", False),
        ([SPREAD], "api", True),
        ([f"{SPREAD} (missing required label)"], "web", True),
        ([SPREAD, "1 Insufficient cpu"], "web", False),
        ([SPREAD, "1 Insufficient cpu", "2 Insufficient cpu"], "web", True),
    ],
    ids=["named", "counts others", "missing label", "just changed", "changed earlier"],
)
def test_the_scheduler_must_name_a_constraint_that_counts_the_pod(messages, app, is_reported):
    harness, ref = start_default_surge("Healthy"), kinds.PODS.ref("pending", "default")
    owner = harness.server.get(kinds.REPLICA_SETS.ref("web", "default"))
    harness.server.patch(NEW, {"status": {"phase": "Failed"}}, subresource="status")
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": app}}}
    spread = term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    harness.pod(ref.name, app="web", topologySpreadConstraints=[spread])
    harness.server.patch(ref, {"metadata": owned_by(owner)})
    for message in messages:
        harness.time_s += 2 * STALENESS_S
        fields = {"reason": "Unschedulable", "message": f"{message}."}
        set_condition(harness, ref, "PodScheduled", "False", **fields)

    assert is_eviction_reported(harness, after_s=1) == is_reported
