"""The whole controller carries out the schedule of expiration, and reports what it will miss."""

import pytest

from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import kinds, names


def add_paced_pool(cluster, interval):
    cluster.add_pool(disruption={"budgets": [{"nodes": "1"}], "consolidateAfter": "Never"})
    cluster.annotate(POOL, {names.PACE: interval})
    for name in "abc":
        cluster.add_node(name, "small", expireAfter="1h")
    cluster.deploy(replicas=3, cpu="1500m")


def list_missed(cluster):
    return [s.value for s in cluster.metrics if s.name == "nodes_expiring_unreplaced"]


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_commands_that_start_before_the_lead_time_finish(cluster):
    add_paced_pool(cluster, "10m")
    await cluster.start()
    await cluster.run_for(1790)
    assert cluster.phases() == []

    await cluster.run_for(1700)

    assert cluster.phases() == ["Succeeded"] * 3
    assert not {*"abc"} & {*cluster.get_names(kinds.NODES)}
    assert set(list_missed(cluster)) == {None}


@with_cluster(BESIDE)
async def test_a_gauge_counts_the_nodes_until_the_pace_leaves_enough_time(cluster):
    add_paced_pool(cluster, "1h")
    await cluster.start()
    await cluster.run_for(20)
    assert list_missed(cluster)[-1] == 2

    cluster.annotate(POOL, {names.PACE: "1m"})
    await cluster.run_for(310)

    assert list_missed(cluster)[-1] is None
