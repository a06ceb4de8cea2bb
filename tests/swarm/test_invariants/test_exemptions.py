"""Each exemption excuses its own case, and the invariant still fires just outside it.

The tests make the checked write themselves, through the audited client of unmoor.
"""

import json

import pytest

from tests.support.sim.simulated_cluster import BESIDE, POOL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.sim import fixtures

NODE, CLAIM = kinds.NODES.ref("old"), kinds.NODE_CLAIMS.ref("old")
DEADLOCK = "KernelDeadlock"


async def violates(cluster, invariant, write):
    """Await the write. It may break other invariants too, since no controller has prepared it."""
    await write
    found = {violation.invariant for violation in cluster.checker.violations}
    cluster.checker.violations.clear()
    return invariant in found


async def launch(cluster, **pool_spec):
    """Let standalone unmoor launch the NodeClaim, stop it, and return the node."""
    cluster.add_pool(**pool_spec)
    cluster.add_node(CLAIM.name)
    await cluster.start()
    await cluster.until(lambda: CLAIM.name in cluster.node_names)
    await cluster.process.kill()
    return kinds.NODES.ref(cluster.node_names[CLAIM.name])


@pytest.mark.parametrize(("replicas", "is_reported"), [(2, False), (1, True), (None, True)])
@with_cluster(STANDALONE)
async def test_only_a_missing_replica_is_launched_without_a_pod(cluster, replicas, is_reported):
    cluster.add_pool(replicas=replicas)
    cluster.add_node(CLAIM.name)
    old = cluster.server.get(CLAIM)
    meta = {key: old["metadata"][key] for key in ("labels", "annotations")} | {"name": "new"}

    write = cluster.api.create(
        kinds.NODE_CLAIMS.ref("new"), {"metadata": meta, "spec": old["spec"]}
    )

    assert await violates(cluster, "a-machine-is-made-for-a-pod", write) is is_reported


@pytest.mark.parametrize(
    ("replicas", "command", "is_reported"), [(0, None, False), (1, None, True), (0, "c", True)]
)
@with_cluster(STANDALONE)
async def test_only_a_surplus_replica_is_deleted(cluster, replicas, command, is_reported):
    cluster.annotate(await launch(cluster, replicas=1), {names.DISRUPTION: command})
    cluster.server.patch(POOL, {"spec": {"replicas": replicas}})

    write = cluster.api.delete(CLAIM)

    assert await violates(cluster, "a-machine-goes-for-a-reason", write) is is_reported


@pytest.mark.parametrize(
    ("owner", "is_given", "is_reported"),
    [("", True, False), ("", False, True), ("other", True, True)],
)
@with_cluster(STANDALONE)
async def test_a_takeover_needs_the_claim_and_no_other_owner(cluster, owner, is_given, is_reported):
    await launch(cluster)
    [instance] = map(kinds.INSTANCES.ref, cluster.get_names(kinds.INSTANCES))
    cluster.server.patch(instance, {"spec": {"cluster": owner}})
    if not is_given:
        cluster.annotate(CLAIM, {names.MANAGED_BY: None})

    write = cluster.api.patch(instance, {"spec": {"cluster": cluster.truth.cluster}})

    assert await violates(cluster, "nothing-that-is-not-ours", write) is is_reported


async def add_repairable_node(cluster, **spec):
    cluster.add_pool()
    rule = {"type": DEADLOCK, "status": "True", "for": "1m"}
    cluster.annotate(POOL, {names.REPAIR: json.dumps([rule])})
    cluster.add_node(NODE.name, **spec)
    await cluster.run_for(5)


def build_repair(cluster):
    nodes = [{"name": NODE.name, "uid": cluster.server.get(NODE)["metadata"]["uid"]}]
    spec = {"method": "repair", "action": "delete", "nodes": nodes}
    return kinds.DISRUPTIONS.ref("repair"), {"metadata": {"name": "repair"}, "spec": spec}


@pytest.mark.parametrize(("failed_s", "is_reported"), [(300, False), (290, True)])
@with_cluster(BESIDE)
async def test_a_status_check_must_fail_for_five_minutes(cluster, failed_s, is_reported):
    await add_repairable_node(cluster)
    cluster.annotate(NODE, {names.STATUS_CHECK_FAILED: cluster.now()})
    await cluster.run_for(failed_s)

    write = cluster.api.create(*build_repair(cluster))

    assert await violates(cluster, "repair-takes-one-unhealthy-node", write) is is_reported


@pytest.mark.parametrize("unmet", ["", "overdue", "unhealthy node", "unhealthy PDB"])
@with_cluster(BESIDE)
async def test_a_repair_deletes_a_ready_pod_only_if_all_conditions_are_met(cluster, unmet):
    await add_repairable_node(cluster, terminationGracePeriod="1m")
    cluster.deploy(replicas=1 if unmet == "unhealthy PDB" else 2, cpu="5")  # Only one pod fits.
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    await cluster.until(cluster.count_ready)
    ref, body = build_repair(cluster)
    cluster.server.create(ref, body)
    cluster.server.patch(ref, {"status": {"phase": "Deleting"}}, subresource="status")
    await cluster.run_for(55 if unmet == "overdue" else 60)
    cluster.set_conditions(NODE, DEADLOCK, status=str(unmet != "unhealthy node"))
    [pod] = cluster.pods(on=NODE.name)

    write = cluster.api.delete(kinds.object_ref(pod))

    assert await violates(cluster, "a-pod-leaves-by-eviction", write) is bool(unmet)


@pytest.mark.parametrize(
    ("policy", "annotations", "invariant", "is_reported"),
    [
        ("Local", {}, "nothing-that-is-not-ours", False),
        ("Cluster", {}, "nothing-that-is-not-ours", True),
        ("Local", {}, "what-is-protected-stays", False),
        ("Local", {names.DO_NOT_EVICT: names.TRUE}, "what-is-protected-stays", True),
    ],
)
@with_cluster(BESIDE)
async def test_only_a_node_that_a_load_balancer_needs_drains_unannounced(
    cluster, policy, annotations, invariant, is_reported
):
    await add_repairable_node(cluster)
    cluster.deploy(annotations=annotations)
    spec = {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]}
    service = {"metadata": {"name": "web"}, "spec": spec | {"externalTrafficPolicy": policy}}
    cluster.server.create(kinds.SERVICES.ref("web", "default"), service)
    await cluster.run_for(30)
    ref, body = build_repair(cluster)
    cluster.server.create(ref, body)
    cluster.server.patch(ref, {"status": {"phase": "Deleting"}}, subresource="status")
    [pod] = cluster.pods()

    write = cluster.api.delete(kinds.object_ref(pod))

    assert await violates(cluster, invariant, write) is is_reported
