"""unmoor restarts while a single replica surges and two under a PDB leave the same drifted node."""

from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, STANDALONE, with_cluster
from unmoor.model import kinds
from unmoor.sim import fixtures


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_the_next_process_finishes_the_same_command(cluster):
    cluster.add_pool()
    cluster.deploy("web", replicas=2, cpu="300m")
    cluster.deploy("single", cpu="300m")
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: cluster.count_ready() == 3)
    cluster.watch_ready()

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"image": "new"}}}}})
    await cluster.until(lambda: len(cluster.pods("single")) == 2)
    assert cluster.phases() == ["Deleting"]
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.until(lambda: len(cluster.get_all(kinds.NODES)) == 1)

    assert cluster.fewest_ready == (3 if cluster.view.identity.is_beside else 2)
    assert len(cluster.pods("single")) == 1
    assert len(cluster.commands) == 1
    assert len(cluster.node_names) == 2, "only one replacement is launched"
