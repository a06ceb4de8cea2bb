"""A running command does not wait for a search, and a stale search starts no drain."""

import asyncio

import pytest

from tests.support.sim.simulated_cluster import BESIDE, POOL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.reconcile.reconciler import ExecutionMode


@with_cluster(BESIDE, STANDALONE)
async def test_a_command_passes_all_its_phases_during_one_search(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy("web", replicas=2, cpu="500m")
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Pending"])
    searches = []

    async def never_end():
        searches.append(cluster.phases())
        await asyncio.Event().wait()

    executors = cluster.process.controller.loop.executors
    executors[ExecutionMode.SEARCH_WORKER] = InlineExecutor(never_end)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    await cluster.until(lambda: "old" not in cluster.get_names(kinds.NODES))

    assert searches == [["Pending"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        {"metadata": {"annotations": {names.PAUSED: "true"}}},
        {"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}},
        {"spec": {"template": {"metadata": {"labels": {"image": "3"}}}}},
    ],
    ids=["pause", "budget", "template"],
)
@with_cluster(STANDALONE)
async def test_a_command_is_cancelled_if_its_pool_changed_during_the_search(cluster, change):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.deploy("web", replicas=4, cpu="100m")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 4)
    await cluster.run_for(60)
    executors = cluster.process.controller.loop.executors
    has_view, may_finish = asyncio.Event(), asyncio.Event()

    async def delay_once_drifted():
        if any(claim.has("Drifted") for claim in cluster.view.all(kinds.NODE_CLAIMS).values()):
            has_view.set()
            await may_finish.wait()

    executors[ExecutionMode.SEARCH_WORKER] = InlineExecutor(delay_once_drifted)
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"image": "2"}}}}})
    await has_view.wait()

    cluster.server.patch(POOL, change)
    cluster.checker.tolerances.staleness_s += 2  # The search's view becomes that much older.
    await cluster.run_for(2)
    may_finish.set()

    await cluster.until(lambda: cluster.phases()[:1] == ["Cancelled"], 900)
    assert not cluster.truth.evicted
