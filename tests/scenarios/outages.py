"""Scenarios in which a process restarts during a drain."""

from __future__ import annotations

from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds


async def controller_restart_during_drain(cluster: ScenarioCluster) -> None:
    """Unmoor is killed during a drain, and the next process finishes it."""
    pool = await cluster.create_pool("restart")
    first, _ = await cluster.create_nodes(pool, "restart-1", "restart-2")
    await cluster.deploy_with_pdb(pool, 4, maxUnavailable=2)
    await cluster.begin_drain(first)

    await cluster.unmoor.kill()
    await cluster.consistently(
        "nothing changes while unmoor is stopped", lambda: cluster.is_draining(first)
    )
    await cluster.unmoor.start()

    # An eviction interrupted by the kill stays in status.disruptedPods for two minutes.
    await cluster.wait_until_gone(
        kinds.NODES.ref(first), kinds.MACHINES.ref("restart-1"), within_s=180
    )
    await cluster.wait_for_pods(pool, "web", 4)
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("restart-1")
    )


async def api_server_restart_during_drain(cluster: ScenarioCluster) -> None:
    """The API server restarts during a drain; nothing is lost or done twice."""
    pool = await cluster.create_pool("outage")
    first, _ = await cluster.create_nodes(pool, "outage-1", "outage-2")
    await cluster.deploy_with_pdb(pool, 4, maxUnavailable=2)
    await cluster.begin_drain(first)

    await cluster.restart_server()

    await cluster.wait_until_gone(kinds.NODES.ref(first), kinds.MACHINES.ref("outage-1"))
    await cluster.wait_for_pods(pool, "web", 4)
    await cluster.eventually(
        "its instance was terminated", lambda: cluster.has_no_instance("outage-1")
    )
    assert len(await cluster.instances("outage-2")) == 1
