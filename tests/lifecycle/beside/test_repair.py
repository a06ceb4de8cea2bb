"""Repair beside Karpenter."""

from types import SimpleNamespace

from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model import kinds, names

NODE = kinds.NODES.ref("old")


async def start(cluster):
    cluster.add_pool()
    cluster.add_node("old", "small")
    cluster.deploy()
    cluster.server.patch(NODE, {"metadata": {"annotations": {names.REPLACE: "true"}}})
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()


@in_virtual_time
async def test_a_requested_node_is_replaced_first(cluster):
    await start(cluster)

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert (command["spec"]["method"], command["spec"]["action"]) == ("repair", "replace")


@in_virtual_time
async def test_a_request_can_be_withdrawn_during_the_launch(cluster):
    await start(cluster)
    await cluster.until(lambda: cluster.phases() == ["Launching"])

    cluster.server.patch(NODE, {"metadata": {"annotations": {names.REPLACE: None}}})

    await cluster.until(lambda: cluster.phases()[0] == "Cancelled")
    assert "deletionTimestamp" not in cluster.server.get(NODE)["metadata"]


@in_virtual_time
async def test_a_node_that_fails_a_status_check_is_replaced(cluster):
    failed = {"old": None, "recovers": None}

    async def list_failed():
        return dict(failed)

    def is_marked(name):
        annotations = cluster.server.get(kinds.NODES.ref(name))["metadata"].get("annotations")
        return names.STATUS_CHECK_FAILED in (annotations or {})

    cluster.status_checks = SimpleNamespace(list_failed_status_checks=list_failed)
    cluster.add_pool(disruption={"budgets": [{"nodes": "10%"}], "consolidateAfter": "Never"})
    cluster.server.patch(POOL, {"metadata": {"annotations": {names.REPAIR: "[]"}}})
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
