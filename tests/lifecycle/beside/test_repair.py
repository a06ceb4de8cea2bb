"""Repair beside Karpenter."""

from tests.support.sim.beside import in_virtual_time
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
