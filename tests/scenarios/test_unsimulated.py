"""Causes that the simulation cannot see cost a workload the pods of one command, and no more."""

import pytest

from tests.support.scenarios import fleet
from tests.support.scenarios.fleet import CRASHING, REPLICAS, TIMEOUT_S
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from unmoor.model import kinds

pytestmark = pytest.mark.slow

PRIORITY = kinds.PRIORITY_CLASSES.ref("web"), {"metadata": {"name": "web"}, "value": 1}


async def _expect_one_eviction(cluster, cause):
    """Check that only one pod is evicted, even after a restart, and that events name the cause."""
    await cluster.until(lambda: any(c.phase.is_final for c in cluster.commands.values()))
    await cluster.run_for(2 * TIMEOUT_S)
    await cluster.start()
    await cluster.run_for(TIMEOUT_S)

    assert (len(cluster.truth.evicted), cluster.count_ready()) == (1, REPLICAS - 1)
    kept = next(pod.node_name for pod in cluster.view.sorted(kinds.PODS) if pod.is_ready)
    events = cluster.list_events("DeprovisioningBlocked", kept)
    assert any(cause in event for event in events), events


@with_cluster(STANDALONE)
async def test_expiration_stops_while_admission_refuses_new_pods_and_then_goes_on(cluster):
    cluster.create(PRIORITY)
    await fleet.start(cluster, pod_spec={"priorityClassName": "web"})
    old = fleet.get_nodes(cluster)
    cluster.server.delete(PRIORITY[0])
    for claim in cluster.view.sorted(kinds.NODE_CLAIMS):
        cluster.server.patch(kinds.object_ref(claim), {"spec": {"expireAfter": "1s"}})
    await _expect_one_eviction(cluster, "no PriorityClass with name web was found")

    cluster.create(PRIORITY)
    await cluster.until(lambda: not old & fleet.get_nodes(cluster), 2400)
    await cluster.until(lambda: cluster.count_ready() == REPLICAS, 60)


@with_cluster(STANDALONE)
async def test_drift_without_a_canary_stops_at_crashing_pods_even_if_the_command_is_deleted(
    cluster,
):
    await fleet.start(cluster, unmoor__driftCanary="false")
    fleet.edit(cluster, "bad", **CRASHING)
    await _expect_one_eviction(cluster, "has not become ready within")

    for name in cluster.get_names(kinds.DISRUPTIONS):
        cluster.server.delete(kinds.DISRUPTIONS.ref(name))
    await cluster.run_for(2 * TIMEOUT_S)

    assert cluster.count_ready() == REPLICAS - 1
