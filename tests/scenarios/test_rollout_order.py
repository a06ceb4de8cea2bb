"""Three pools share a node class, and get a new image beside the model of Karpenter."""

import asyncio

import pytest

from tests.support.sim.simulated_cluster import BESIDE_MODEL, LONG_DRAINS, with_cluster
from unmoor.app import rollout
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.moment import HOUR, MINUTE
from unmoor.sim.node.pod_start import CRASH_LOOP, STUCK
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

pytestmark = pytest.mark.slow

POOLS = ("system", "apps", "data")
CLASS = kinds.NODE_CLASSES.ref("default")
FAST = LONG_DRAINS | {"unmoor__driftBakeTime": "30s", "timing__surgeTimeout": "3m"}


async def start(cluster, *, is_ordered):
    """Give each pool two nodes, with one single replica each."""
    for pool in POOLS:
        budgets = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}
        cluster.add_pool(pool, disruption=budgets)
        for index in range(2):
            cluster.deploy(f"{pool}-{index}", cpu="1500m", nodeSelector={names.NODE_POOL: pool})
    for earlier, pool in zip(POOLS, POOLS[1:] if is_ordered else (), strict=False):
        cluster.annotate(kinds.NODE_POOLS.ref(pool), {names.ROLLOUT_AFTER: earlier})
    await cluster.start(**FAST)
    await cluster.until(lambda: cluster.count_ready() == 6)
    cluster.watch_ready()


def pin(cluster, image):
    spec = {"amiFamily": "AL2023", "amiSelectorTerms": [{"id": image}]}
    cluster.server.patch(CLASS, {"spec": spec})


async def break_new_nodes(cluster, pools):
    """Make the pods crash on each further node of these pools."""
    known = set(cluster.get_names(kinds.NODES))
    while True:
        await cluster.until(lambda: set(cluster.get_names(kinds.NODES)) - known, 24 * HOUR)
        for node in map(cluster.truth.typed, cluster.get_all(kinds.NODES)):
            if node.name not in known and node.node_pool_name in pools:
                labels = {"metadata": {"labels": {STUCK: CRASH_LOOP}}}
                cluster.server.patch(kinds.NODES.ref(node.name), labels)
            known.add(node.name)


def list_pools(cluster):
    """Return the pool of each node that a command has chosen, in order."""
    shares = (c.spec.node_pools.items() for c in cluster.commands.values())
    return [pool for share in shares for pool, own in share for _ in own.nodes]


@pytest.mark.parametrize(
    ("is_ordered", "broken", "canaries"),
    [(True, POOLS, ["system"]), (False, POOLS, POOLS), (False, ["system"], POOLS)],
    ids=["ordered", "unordered", "bad for one pool"],
)
@with_cluster(BESIDE_MODEL, types=("m5.large",))
async def test_a_bad_image_costs_only_canaries(cluster, is_ordered, broken, canaries):
    await start(cluster, is_ordered=is_ordered)
    breaking = asyncio.create_task(break_new_nodes(cluster, broken))

    pin(cluster, "ami-bad")
    await cluster.until(lambda: cluster.list_events("RolloutHalted", on="system"), 15 * MINUTE)
    await cluster.run_for(3 * MINUTE)

    breaking.cancel()
    assert sorted(list_pools(cluster)) == sorted(canaries)
    assert cluster.fewest_ready == 6


@with_cluster(BESIDE_MODEL, types=("m5.large",))
async def test_a_resumed_pool_goes_on_despite_the_halt_of_another(cluster):
    await start(cluster, is_ordered=False)
    breaking = asyncio.create_task(break_new_nodes(cluster, ["system"]))
    pin(cluster, "ami-bad")
    await cluster.until(lambda: cluster.list_events("RolloutHalted", on="system"), 15 * MINUTE)
    breaking.cancel()
    inventory = Inventory((NAMESPACE, CONFIG_MAP_NAME))
    await live.read_cluster(cluster.env.api, cluster.env.clock, inventory)
    snapshot = loader.assemble(inventory, PriceSource())

    pool = snapshot.store.node_pool("apps")
    result = await rollout.resume(cluster.env.api, snapshot, pool, dry_run=False)
    await cluster.run_for(MINUTE)

    assert "has halted NodePool system" in result.halt
    assert sorted(list_pools(cluster)) == ["apps", "apps", "data", "system"]


@with_cluster(BESIDE_MODEL, types=("m5.large",))
async def test_a_good_image_reaches_each_pool_after_the_one_before_has_baked(cluster):
    await start(cluster, is_ordered=True)

    pin(cluster, "ami-good")
    await cluster.until(lambda: len(list_pools(cluster)) == 6, 30 * MINUTE)

    assert list_pools(cluster) == [pool for pool in POOLS for _ in range(2)]
    commands = [*cluster.commands.values()]
    for last, first in zip(commands[1::2], commands[2::2], strict=False):
        assert (first.created_at - last.ended_at).total_seconds() >= 29


@with_cluster(BESIDE_MODEL, types=("m5.large", "m5.2xlarge"))
async def test_a_waiting_pool_is_not_consolidated_onto_the_new_image_but_is_repaired(cluster):
    for pool in POOLS[:2]:
        cluster.add_pool(pool, disruption={"consolidateAfter": "Never"})
        cluster.add_node(pool, pool=pool)
    await cluster.start(**FAST)
    await cluster.until(lambda: len(cluster.get_names(kinds.NODES)) == 2)
    for pool in POOLS[:2]:
        cluster.deploy(pool, nodeSelector={names.NODE_POOL: pool})
    await cluster.until(lambda: cluster.count_ready() == 2)
    cluster.annotate(kinds.NODE_POOLS.ref("system"), {names.PAUSED: "true"})
    cluster.annotate(kinds.NODE_POOLS.ref("apps"), {names.ROLLOUT_AFTER: "system"})
    pin(cluster, "ami-new")
    await cluster.until(lambda: any(v.reason == "rollout-order" for v in cluster.verdicts))

    consolidating = {"spec": {"disruption": {"consolidateAfter": "0s"}}}
    cluster.server.patch(kinds.NODE_POOLS.ref("apps"), consolidating)
    await cluster.until(
        lambda: (
            ("consolidation", "rollout-order") in {(v.method, v.reason) for v in cluster.verdicts}
        )
    )
    assert not cluster.commands

    cluster.annotate(kinds.NODES.ref(cluster.node_names["apps"]), {names.REPLACE: "true"})
    await cluster.until(lambda: cluster.commands)
    assert cluster.last_command.spec.method == "repair"
