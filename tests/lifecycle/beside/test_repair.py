"""Repair beside Karpenter."""

from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model import kinds, names
from unmoor.model.moment import rfc3339

NODE = kinds.NODES.ref("old")


async def start(cluster, key, value):
    cluster.add_pool()
    cluster.add_node("old", "small")
    cluster.deploy()
    cluster.server.patch(POOL, {"metadata": {"annotations": {names.REPAIR: "[]"}}})
    cluster.server.patch(NODE, {"metadata": {"annotations": {key: value}}})
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()


@in_virtual_time
async def test_a_requested_node_is_replaced_first(cluster):
    await start(cluster, names.REPLACE, "true")

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert (command["spec"]["method"], command["spec"]["action"]) == ("repair", "replace")


@in_virtual_time
async def test_a_node_that_recovers_during_the_launch_stays(cluster):
    await start(cluster, names.STATUS_CHECK_FAILED, rfc3339(cluster.clock.now().plus(-600)))
    await cluster.until(lambda: cluster.phases() == ["Launching"])

    cluster.server.patch(NODE, {"metadata": {"annotations": {names.STATUS_CHECK_FAILED: None}}})

    await cluster.until(lambda: cluster.phases()[0] == "Cancelled")
    assert "deletionTimestamp" not in cluster.server.get(NODE)["metadata"]
