"""Soft taints are lifted whenever Karpenter has to see the room of their nodes."""

import pytest

from tests.support.capacity_buffers import capacity_buffer
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import handover, kinds, names
from unmoor.policy.soft_taints.ranks import read_ranks
from unmoor.sim import fixtures


async def start_ranked(cluster, **claim):
    """Node "used" is protected, and only one of the two empty nodes has room for its pod."""
    cluster.add_pool(disruption={"consolidateAfter": "1h"})
    cluster.add_node("used", "medium", **claim)
    cluster.annotate(kinds.NODES.ref("used"), {names.DO_NOT_DISRUPT: "true"})
    cluster.deploy(cpu="3")
    await cluster.run_for(5)
    cluster.add_node("large", "large")
    cluster.add_node("small", "small")
    await cluster.start(unmoor__softTaints="true")
    await cluster.run_for(50)
    assert read_ranks(cluster.env.ctx.store) == {}
    await cluster.until(lambda: read_ranks(cluster.env.ctx.store) == {"large": 2, "small": 2})
    await cluster.run_for(1)  # The pass that follows those writes ends.


@with_cluster(BESIDE)
async def test_room_for_the_pods_of_a_deleted_claim_is_opened_within_karpenters_batch(cluster):
    await start_ranked(cluster)
    cluster.karpenter.terminates = False

    cluster.server.delete(kinds.NODE_CLAIMS.ref("used"))
    await cluster.run_for(0.5)

    assert read_ranks(cluster.env.ctx.store) == {"small": 2}


@with_cluster(BESIDE)
async def test_room_is_opened_before_an_expiry(cluster):
    await start_ranked(cluster, expireAfter="4m")

    await cluster.run_for(230 - cluster.env.clock.now().mono)

    assert read_ranks(cluster.env.ctx.store) == {"small": 2}


@pytest.mark.parametrize("change", ["release", "opt-out", "buffer"])
@with_cluster(BESIDE)
async def test_all_taints_are_removed(cluster, change):
    await start_ranked(cluster)

    if change == "buffer":
        body = capacity_buffer() | {"metadata": {"name": "spare", "namespace": "default"}}
        cluster.server.create(kinds.CAPACITY_BUFFERS.ref("spare", "default"), body)
    elif change == "release":
        cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))
    else:
        cluster.annotate(POOL, {names.SOFT_TAINTS: "false"})
    await cluster.run_for(31)

    assert (read_ranks(cluster.env.ctx.store), cluster.events("SoftTaintRemoved")) == ({}, "")


@pytest.mark.parametrize("count", [3, pytest.param(8, marks=pytest.mark.slow)])
@with_cluster(BESIDE)
async def test_a_rollout_takes_each_database_down_once_and_lifts_the_taints_between(cluster, count):
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    old, bindings = [f"old-{index}" for index in range(count)], set()

    def record(kind, _, new):
        if kind == kinds.PODS.kind and new and new.node_name:
            bindings.add((new.name, new.node_name))

    cluster.env.ctx.store.subscribe(record)
    container = {"name": "db", "image": "db", "resources": {"requests": {"cpu": "1500m"}}}
    for name in old:
        cluster.add_node(name)
        await cluster.run_for(5)
        pod = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        cluster.create(fixtures.workload(kinds.STATEFUL_SETS, name, "default", pod))
        cluster.set_conditions(kinds.NODE_CLAIMS.ref(name), "Drifted")
    await cluster.run_for(70)

    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.run_for(5)
    assert read_ranks(cluster.env.ctx.store) == {}
    await cluster.until(lambda: cluster.phases() == ["Succeeded"] * count, 1200)

    assert len(bindings) == 2 * count
    assert sum(node in old for _, node in bindings) == count
