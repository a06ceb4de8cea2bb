"""`unmoor rollout status --wait` and `resume` follow a standalone controller in virtual time."""

import asyncio

import pytest

from tests.support.scenarios import fleet
from tests.support.scenarios.fleet import BAKE_S, CRASHING, NEVER_READY, POOL
from tests.support.scenarios.virtual_cluster import NAMESPACE
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from unmoor.app import rollout
from unmoor.model import kinds
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

pytestmark = pytest.mark.slow


async def read(cluster):
    await cluster.run_for(4)  # A slow read makes the wait poll less often.
    inventory = Inventory((NAMESPACE, CONFIG_MAP_NAME))
    await live.read_cluster(cluster.env.api, cluster.env.clock, inventory)
    return loader.assemble(inventory, PriceSource())


async def wait(cluster, timeout_s=3600):
    lines = []
    waiter = rollout.RolloutWaiter(
        lambda: read(cluster), cluster.env.clock, rollout.StatusRequest([POOL]), lines.extend
    )
    _, report = await waiter.wait(timeout_s)
    return report, "\n".join(lines)


@with_cluster(STANDALONE)
async def test_a_wait_that_starts_before_the_controller_sees_the_edit_ends_after_the_last_bake(
    cluster,
):
    await fleet.start(cluster)
    old = fleet.get_nodes(cluster)
    await cluster.process.kill()
    fleet.edit(cluster, "2")
    waiting = asyncio.create_task(wait(cluster))
    await cluster.run_for(300)
    assert not waiting.done()
    await cluster.process.start()

    report, progress = await waiting

    assert (report.state, report.timed_out) == ("complete", False)
    assert old.isdisjoint(fleet.get_nodes(cluster))
    last = [*cluster.commands.values()][-1]
    assert cluster.env.clock.now().since_s(last.status.finished_at) >= BAKE_S
    assert "the controller has not read the latest edit of nodepool/shop" in progress
    assert "nodepool/shop: 0 done, 0 running, 5 waiting, 0 blocked" in progress
    assert "nodepool/shop: 5 done, 0 running, 0 waiting, 0 blocked" in progress


@with_cluster(STANDALONE)
async def test_a_halt_ends_the_wait_and_a_resume_starts_a_new_canary(cluster):
    await fleet.start(cluster)
    fleet.edit(cluster, "bad", **NEVER_READY)
    report, _ = await wait(cluster)
    assert (report.state, fleet.list_sizes(cluster)) == ("halted", [1])

    snapshot = await read(cluster)
    [pool] = snapshot.store.sorted(kinds.NODE_POOLS)
    result = await rollout.resume(cluster.env.api, snapshot, pool, dry_run=False)
    report, _ = await wait(cluster)
    assert (result.result, report.state, fleet.list_sizes(cluster)) == ("resumed", "halted", [1, 1])

    fleet.edit(cluster, "worse", **CRASHING)
    report, _ = await wait(cluster, timeout_s=30)
    assert (report.state, report.timed_out) == ("progressing", True)
