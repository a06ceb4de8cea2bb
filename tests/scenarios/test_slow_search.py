"""A running command does not wait for a search."""

import asyncio

from tests.support.sim.simulated_cluster import BESIDE, STANDALONE, with_cluster
from unmoor.model import kinds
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
