"""The eviction webhook in a controller that also runs commands."""

import asyncio

from tests.support.sim.simulated_cluster import (
    BESIDE,
    POOL,
    STANDALONE,
    with_cluster,
)
from tests.support.sim.webhook_cluster import register
from unmoor.model import kinds, names
from unmoor.sim.kubectl_drain import drain
from unmoor.sim.node.pod_start import START_SECONDS

SLOW_START = {START_SECONDS: "30"}


async def start(cluster, replicas, *claims):
    """Spread ``web`` over the nodes of these claims. Return the refusals and the nodes."""
    on_review = cluster.checker.judge.record_review
    refusals = register(cluster.server, lambda: [cluster.process.controller.webhook], on_review)
    cluster.has_webhook = True
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.annotate(POOL, {names.SURGE_BY_DEFAULT: "true"})
    for claim in claims:
        cluster.add_node(claim)
    await cluster.start()
    await cluster.until(lambda: len(cluster.node_names) == len(claims))
    await cluster.run_for(30)
    cluster.deploy(replicas=replicas, annotations=SLOW_START)
    await cluster.until(lambda: cluster.count_ready() == replicas)
    cluster.watch_ready()
    return refusals, [cluster.node_names[claim] for claim in claims]


async def drain_beside_command(cluster, replicas):
    refusals, (replaced, drained) = await start(cluster, replicas, "replaced", "drained")
    cluster.add_node("spare")
    cluster.annotate(kinds.NODES.ref(replaced), {names.REPLACE: "true"})
    on_replaced = len(cluster.pods(on=replaced))
    await cluster.until(lambda: len(cluster.pods()) > cluster.count_ready(), 600)
    assert on_replaced
    assert cluster.pods(on=drained)

    await asyncio.wait_for(drain(cluster.env.api, cluster.env.clock, drained), 400)
    await cluster.until(lambda: replaced not in cluster.get_names(kinds.NODES), 400)

    assert refusals
    assert not any(pod.has_surge_marks for pod in cluster.pods())
    assert not cluster.events("EvictionNotHeld")


@with_cluster(BESIDE, STANDALONE)
async def test_a_drain_and_a_command_share_the_spare_pods_of_a_workload(cluster):
    await drain_beside_command(cluster, replicas=8)

    assert cluster.fewest_ready == 6


@with_cluster(BESIDE, STANDALONE)
async def test_a_drain_and_a_command_take_turns_to_surge(cluster):
    await drain_beside_command(cluster, replicas=2)

    assert cluster.fewest_ready == 2


@with_cluster(STANDALONE)
async def test_the_drain_of_a_deleted_node_keeps_the_floor(cluster):
    _, [node] = await start(cluster, 3, "old")

    cluster.server.delete(kinds.NODES.ref(node))
    await cluster.until(lambda: node not in cluster.get_names(kinds.NODES), 500)

    assert cluster.fewest_ready == 3


@with_cluster(BESIDE)
async def test_a_scale_up_during_a_command_does_not_lower_the_floor(cluster):
    _, [node] = await start(cluster, 2, "old")
    cluster.annotate(kinds.NODES.ref(node), {names.REPLACE: "true"})
    await cluster.until(lambda: len(cluster.pods()) > 2, 600)

    cluster.server.patch(kinds.DEPLOYMENTS.ref("web", "default"), {"spec": {"replicas": 4}})
    cluster.add_node("spare")
    await cluster.until(lambda: node not in cluster.get_names(kinds.NODES), 600)

    assert cluster.fewest_ready == 2
