"""Scenarios in which a process restarts during a drain."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds

DISRUPTED_POD_TTL_S = 120
"""An interrupted eviction stays in the PDB's status.disruptedPods for two minutes."""


async def _deploy_on_both_nodes(cluster: ScenarioCluster, pool: str) -> None:
    """The drain of a node without pods would be over before the restart."""
    await cluster.deploy_across_nodes(pool, replicas=4, nodes=2)
    await cluster.apply(objects.pdb("web", namespace=pool, app="web", maxUnavailable=2))
    await cluster.wait_for_pdb(pool, "web")


async def controller_restart_during_drain(cluster: ScenarioCluster) -> None:
    """Unmoor is killed during a drain, and the next process finishes it."""
    pool = await cluster.create_pool("restart")
    first, _ = await cluster.create_nodes(pool, "restart-1", "restart-2")
    await _deploy_on_both_nodes(cluster, pool)
    await cluster.begin_drain(first)

    await cluster.unmoor.kill()
    await cluster.consistently(
        "nothing changes while unmoor is stopped", lambda: cluster.is_draining(first)
    )
    await cluster.unmoor.start()

    await cluster.wait_until_gone(
        kinds.NODES.ref(first),
        kinds.MACHINES.ref("restart-1"),
        within_s=DISRUPTED_POD_TTL_S + cluster.timeout_s,
    )
    await cluster.wait_for_pods(pool, "web", 4)
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("restart-1")
    )


async def api_server_restart_during_drain(cluster: ScenarioCluster) -> None:
    """The API server restarts during a drain; nothing is lost or done twice."""
    pool = await cluster.create_pool("outage")
    first, _ = await cluster.create_nodes(pool, "outage-1", "outage-2")
    await _deploy_on_both_nodes(cluster, pool)
    await cluster.begin_drain(first)

    await cluster.restart_server()

    await cluster.wait_until_gone(
        kinds.NODES.ref(first),
        kinds.MACHINES.ref("outage-1"),
        within_s=DISRUPTED_POD_TTL_S + cluster.timeout_s,
    )
    await cluster.wait_for_pods(pool, "web", 4)
    await cluster.eventually(
        "its instance was terminated", lambda: cluster.has_no_instance("outage-1")
    )
    assert len(await cluster.instances("outage-2")) == 1
