"""When all nodes drift, each pod is moved only once."""

from tests.support.sim.machines import create_node_with_pod, machine
from tests.support.sim.simulated_cluster import V1ALPHA5, with_cluster
from unmoor.model import kinds


@with_cluster(V1ALPHA5)
async def test_each_pod_moves_once_when_all_nodes_drift(cluster) -> None:
    await cluster.start()
    await create_node_with_pod(cluster, "m5.large")
    cluster.create(machine("m2"), machine("m3"))
    await cluster.run_for(30)
    cluster.scale("web", 3)
    await cluster.run_for(30)

    cluster.server.patch(kinds.PROVISIONERS.ref("red"), {"spec": {"annotations": {"edition": "2"}}})
    await cluster.until(lambda: cluster.phases() == ["Succeeded"] * 3)
    await cluster.run_for(30)

    assert [command.spec.moved_pods for command in cluster.commands.values()] == [1] * 3
