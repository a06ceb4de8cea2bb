"""A rollout uses its whole budget, and does not end with its slowest workload alone."""

import pytest

from tests.support.scenarios.floor import add_workload, drift, expect_gone, provision
from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, with_cluster
from unmoor.model import names

pytestmark = pytest.mark.slow

ALONE = {
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": names.HOSTNAME, "labelSelector": {}}
            ]
        }
    }
}


@with_cluster(BESIDE_MODEL)
async def test_a_fast_node_is_the_canary_and_the_slowest_follows(cluster):
    probe = {"tcpSocket": {"port": 80}, "periodSeconds": 10, "failureThreshold": 60}
    for name in ("a", "b", "c"):
        add_workload(cluster, 1, name=name, pod=ALONE)
    add_workload(cluster, 1, name="slow", pod=ALONE, container={"startupProbe": probe})
    old = await provision(cluster, 4)
    [slow] = cluster.pods("slow")
    budgets = [*cluster.server.get(POOL)["spec"]["disruption"]["budgets"], {"nodes": "1"}]
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": budgets}}})

    drift(cluster)

    await expect_gone(cluster, old, 15)
    commands = sorted(cluster.commands.values(), key=lambda command: command.created_at)
    assert [command.nodes[0].name for command in commands].index(slow.node_name) == 1
