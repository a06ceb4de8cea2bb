"""The surges that the webhook starts outlast slow controllers and impatient clients."""

import pytest

from tests.support.scenarios.surge import stop_replica_set_controller
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from unmoor.sim import fixtures
from unmoor.sim.kubectl_drain import RETRY_S

ONE_MOVE_S = START_S + 3 * RETRY_S


async def start_on_a(cluster, replicas=1, **deployment):
    """Run ``web`` on the node a, with the empty node b beside it."""
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, **deployment)
    await cluster.start()
    await cluster.settle(replicas)
    cluster.add_nodes("b")


@with_webhook_cluster
async def test_a_second_drain_needs_no_force(cluster):
    await start_on_a(cluster)
    first = cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2)
    first.cancel()

    assert await cluster.time(cluster.drain("a")) < ONE_MOVE_S

    assert cluster.fewest == {"web": 1}


@pytest.mark.parametrize("replicas", [1, 2])
@with_webhook_cluster
async def test_a_slow_replica_set_controller_only_delays_a_drain(cluster, replicas):
    await start_on_a(cluster, replicas)
    resume = stop_replica_set_controller(cluster.env)
    client = cluster.drain("a")

    await cluster.run_for(90)
    resume()

    assert await cluster.time(client) < replicas * ONE_MOVE_S
    assert cluster.fewest == {"web": replicas}


@with_webhook_cluster
async def test_a_pdb_counts_a_released_pod_that_has_no_successor_yet(cluster):
    await start_on_a(cluster)
    ref, body = fixtures.pdb("web", "default", "web", maxUnavailable=1)
    cluster.create((ref, body))
    stop_replica_set_controller(cluster.env)

    cluster.drain("a")
    await cluster.until(cluster.list_marked)
    await cluster.run_for(5)

    status = cluster.server.get(ref)["status"]
    assert (status["expectedPods"], status["disruptionsAllowed"]) == (1, 1)
