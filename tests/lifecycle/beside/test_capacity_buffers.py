"""The controller keeps the room of CapacityBuffers from a command's proposal to its end."""

import pytest

from tests.support.capacity_buffers import capacity_buffer, pod_template
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import kinds, names


def add_buffer(cluster, replicas):
    for body in (capacity_buffer(replicas=replicas), pod_template()):
        name = body["metadata"]["name"]
        ref = kinds.KINDS[body["kind"]].ref(name, "default")
        cluster.server.create(ref, body | {"metadata": {"name": name, "namespace": "default"}})


@pytest.mark.parametrize("replicas", [2, 50])
@with_cluster(BESIDE)
async def test_a_drifted_node_with_only_a_buffer_is_replaced_once(cluster, replicas):
    cluster.add_pool()
    cluster.add_node("old")
    add_buffer(cluster, replicas)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start()

    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(120)

    [node] = cluster.get_all(kinds.NODES)
    assert node["metadata"]["labels"][names.INSTANCE_TYPE] == "large"
    assert (len(cluster.created), cluster.phases()) == (1, ["Succeeded"])


@with_cluster(BESIDE)
async def test_a_buffer_that_appears_before_validation_keeps_its_node(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    await cluster.start()
    await cluster.until(cluster.tainted)

    add_buffer(cluster, 2)
    await cluster.run_for(120)

    assert "CapacityBuffer default/spare would lose" in cluster.events("DeprovisioningCancelled")
    assert (cluster.get_names(kinds.NODES), cluster.tainted()) == (["old"], [])

    cluster.server.patch(kinds.CAPACITY_BUFFERS.ref("spare", "default"), {"spec": {"replicas": 0}})
    await cluster.until(lambda: not cluster.get_names(kinds.NODES), 900)
