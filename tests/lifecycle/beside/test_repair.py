"""Repair beside Karpenter."""

from types import SimpleNamespace

import pytest

from tests.support.docs.maintenance import QUERY
from tests.support.scenarios import objects
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import kinds, names
from unmoor.runtime.ports import Unreachable
from unmoor.sim.node.kubelet import READY

NODE = kinds.NODES.ref("old")


async def start(cluster):
    cluster.add_pool()
    cluster.add_node("old", "small")
    cluster.deploy()
    cluster.annotate(NODE, {names.REPLACE: "true"})
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()


@with_cluster(BESIDE)
async def test_a_requested_node_is_replaced_first(cluster):
    await start(cluster)

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert (command["spec"]["method"], command["spec"]["action"]) == ("repair", "replace")


@with_cluster(BESIDE)
async def test_a_request_can_be_withdrawn_during_the_launch(cluster):
    await start(cluster)
    await cluster.until(lambda: cluster.phases() == ["Launching"])

    cluster.annotate(NODE, {names.REPLACE: None})

    await cluster.until(lambda: cluster.phases()[0] == "Cancelled")
    assert "deletionTimestamp" not in cluster.server.get(NODE)["metadata"]


@with_cluster(BESIDE)
async def test_a_node_that_fails_a_status_check_is_replaced(cluster):
    failed = {"old": None, "recovers": None}

    async def list_failed():
        return dict(failed)

    def is_marked(name):
        annotations = cluster.server.get(kinds.NODES.ref(name))["metadata"].get("annotations")
        return names.STATUS_CHECK_FAILED in (annotations or {})

    cluster.status_checks = SimpleNamespace(list_failed_status_checks=list_failed)
    cluster.add_pool(disruption={"budgets": [{"nodes": "10%"}], "consolidateAfter": "Never"})
    cluster.annotate(POOL, {names.REPAIR: "[]"})
    for name in (*failed, "a", "b", "c"):
        cluster.add_node(name, "small")
    cluster.deploy(replicas=5, cpu="1500m")
    await cluster.start()
    await cluster.until(lambda: is_marked("old") and is_marked("recovers"))
    del failed["recovers"]
    await cluster.run_for(290)

    assert (is_marked("recovers"), cluster.phases()) == (False, [])
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert (command["spec"]["action"], command["spec"]["nodes"][0]["name"]) == ("replace", "old")
    assert "status check" in command["spec"]["reason"]


@with_cluster(BESIDE)
async def test_an_event_says_that_status_checks_are_not_read(cluster):
    cluster.add_pool()
    cluster.annotate(POOL, {names.REPAIR: "[]"})
    await cluster.start()

    await cluster.until(lambda: "aws.statusChecks" in cluster.events("StatusChecksNotRead"))


@pytest.mark.parametrize("is_reachable", [True, False])
@with_cluster(BESIDE)
async def test_the_alert_query_holds_everything_but_a_repair(cluster, is_reachable):
    async def query(_expression):
        if not is_reachable:
            raise Unreachable("it ran on that node")
        return ('ALERTS{instance="10.0.0.7:9100"}',)

    cluster.prometheus = SimpleNamespace(query=query)
    cluster.add_pool()
    for name in ("old", "empty"):
        cluster.add_node(name, "small")
    cluster.annotate(NODE, {names.REPLACE: "true"})
    await cluster.start(unmoor__alertQuery=QUERY)
    await cluster.run_for(90)

    assert cluster.get_names(kinds.NODES) == ["empty"]
    assert "alertQuery" in cluster.events("DeprovisioningHeld")


def list_pods(cluster):
    pods = cluster.get_all(kinds.PODS)
    return [p["metadata"]["name"] for p in pods if p["spec"].get("nodeName") == "old"]


async def start_with_unready_pods(cluster, ready, unready, **claim_spec):
    """Put replicas of ``web``, whose PDB allows one to be unavailable, and ``db`` on the node."""
    cluster.karpenter.terminates = False
    cluster.add_pool()
    cluster.add_node("old", "medium", **claim_spec)
    cluster.deploy("db", priorityClassName=names.SYSTEM_CLUSTER_CRITICAL)
    cluster.deploy(replicas=ready)
    cluster.create(objects.pdb("web", namespace="default", app="web", maxUnavailable=1))
    await cluster.run_for(10)
    meta = {"labels": {READY: "false"}, "annotations": {names.REPLACE: "true"}}
    cluster.server.patch(NODE, {"metadata": meta})
    replicas = {"spec": {"replicas": ready + unready}}
    cluster.server.patch(kinds.DEPLOYMENTS.ref("web", "default"), replicas)
    await cluster.run_for(10)
    await cluster.start()


@with_cluster(BESIDE)
async def test_karpenter_gets_a_deadline_once_only_unready_pods_are_left(cluster):
    def get_meta():
        return cluster.server.get(kinds.NODE_CLAIMS.ref("old"))["metadata"]

    await start_with_unready_pods(cluster, 0, 2)

    await cluster.until(lambda: len(list_pods(cluster)) == 2)
    await cluster.run_for(50)
    assert "deletionTimestamp" not in get_meta()
    await cluster.until(
        lambda: names.KARPENTER_TERMINATION_TIME in get_meta().get("annotations", {})
    )
    assert get_meta()["annotations"][names.KARPENTER_TERMINATION_TIME] > cluster.now()
    assert [name.partition("-")[0] for name in list_pods(cluster)] == ["web", "web"]
    assert not cluster.events("DeletedBeforeDrain")


@with_cluster(BESIDE)
async def test_the_grace_period_ends_a_deadlock_of_ready_and_unready_pods(cluster):
    def get_meta():
        return cluster.server.get(kinds.NODE_CLAIMS.ref("old"))["metadata"]

    await start_with_unready_pods(cluster, 1, 2, terminationGracePeriod="3m")
    cluster.add_node("spare")
    cluster.annotate(kinds.NODE_CLAIMS.ref("spare"), {"karpenter.sh/do-not-disrupt": "true"})
    await cluster.run_for(10)
    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "10m"}]'
    cluster.annotate(POOL, {names.REPAIR: rules})
    cluster.set_conditions(NODE, "KernelDeadlock")

    await cluster.until(lambda: "Deleting" in cluster.phases())
    await cluster.run_for(170)
    assert "deletionTimestamp" not in get_meta()
    await cluster.until(
        lambda: names.KARPENTER_TERMINATION_TIME in get_meta().get("annotations", {})
    )
    assert len(list_pods(cluster)) == 3
    assert not cluster.events("DeletedBeforeDrain")


@with_cluster(BESIDE)
async def test_a_ready_pod_is_evicted_once_its_unready_sibling_is_replaced(cluster):
    await start_with_unready_pods(cluster, 1, 1)
    cluster.karpenter.terminates = True

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    assert sum(event["reason"] == "Evicted" for event in cluster.get_all(kinds.EVENTS)) == 3


@pytest.mark.parametrize("is_ready", [True, False])
@with_cluster(BESIDE)
async def test_a_node_that_fills_its_pools_limits_goes_first_if_no_pod_is_ready(cluster, is_ready):
    cluster.add_pool(limits={"cpu": "2"})
    cluster.add_node("old", "small")
    meta = {"labels": {READY: str(is_ready).lower()}, "annotations": {names.REPLACE: "true"}}
    cluster.server.patch(NODE, {"metadata": meta})
    cluster.deploy()
    await cluster.run_for(10)
    await cluster.start()
    await cluster.run_for(90)

    assert cluster.get_names(kinds.NODES) == ["old"] * is_ready
    assert cluster.created == []
