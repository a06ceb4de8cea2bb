"""What the controller does, and says, while it has no real spot prices."""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
from msgspec.structs import replace

from tests.support.e2e.karpenter import requirement
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from tests.support.sim.stand_in import TYPES
from unmoor.app.operator.beside import BesideOptions
from unmoor.app.operator.live_prices import MAX_STALE_S, LiveCatalog
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.lifecycle.beside.prices import EVENT
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.config.timing import Timing
from unmoor.model.names import ON_DEMAND, SPOT
from unmoor.sim.virtual_time import EPOCH
from unmoor.snapshot.instance_types import PriceSource

ESTIMATED_TYPES = tuple(
    replace(
        it, offerings=tuple(replace(o, is_estimate=o.capacity_type == SPOT) for o in it.offerings)
    )
    for it in TYPES.values()
)
REAL_PRICES = PriceBook(
    name="real",
    listed={
        (it.name, o.zone, o.capacity_type): o.price_usd_per_h
        for it in TYPES.values()
        for o in it.offerings
    },
)


class Catalog(LiveCatalog):
    """Virtual time has no sockets, so the metrics answer unless ``is_blocked`` is set."""

    is_blocked, delay_s = True, 0

    async def _read_metrics(self):
        await self._clock.sleep(self.delay_s)
        if self.is_blocked:
            raise Failure("the port is blocked")
        return REAL_PRICES


@asynccontextmanager
async def run_unmoor(cluster, *, is_blocked=True, **options):
    env, source = cluster.env, BesideOptions(PriceSource(), metrics="leader")
    cluster.catalog = Catalog(env.api, env.clock, source, SimulatedCloud(None, ESTIMATED_TYPES))
    cluster.catalog.is_blocked = is_blocked
    await cluster.start(**options)
    task = asyncio.create_task(cluster.catalog.run())
    yield cluster.catalog
    task.cancel()


def add_pool(cluster, *capacity_types, name="default", **options):
    def allow(pool):
        [_, capacity] = pool["spec"]["template"]["spec"]["requirements"]
        capacity.update(requirement(names.CAPACITY_TYPE, *capacity_types))

    cluster.add_pool(name, edit=allow, **options)


def add_node(cluster, name, instance_type="large", capacity_type=ON_DEMAND):
    cluster.karpenter.launch_labels = {names.CAPACITY_TYPE: capacity_type}
    cluster.add_node(name, instance_type)
    cluster.karpenter.launch_labels = {}


def list_offerings(cluster):
    labels = (node["metadata"]["labels"] for node in cluster.get_all(kinds.NODES))
    return [(own[names.INSTANCE_TYPE], own[names.CAPACITY_TYPE]) for own in labels]


def list_events(cluster):
    return [event for event in cluster.get_all(kinds.EVENTS) if event["reason"] == EVENT]


@pytest.mark.parametrize("has_spot_pool", [False, True])
@with_cluster(BESIDE)
async def test_a_node_is_replaced_with_a_cheaper_on_demand_one(cluster, has_spot_pool):
    if has_spot_pool:
        add_pool(cluster, SPOT, name="spot", weight=50)
    add_pool(cluster, ON_DEMAND, *([] if has_spot_pool else [SPOT]))
    add_node(cluster, "old")
    cluster.deploy()

    async with run_unmoor(cluster):
        await cluster.until(lambda: "old" not in cluster.get_names(kinds.NODES))

    assert [capacity_type for _, capacity_type in list_offerings(cluster)] == [ON_DEMAND]


@with_cluster(BESIDE)
async def test_a_move_to_spot_waits_for_real_prices_and_one_event_says_why(cluster):
    add_pool(cluster, ON_DEMAND, SPOT)
    add_pool(cluster, SPOT, name="karpenters", is_adopted=False)
    add_node(cluster, "old", "small")
    cluster.deploy()

    async with run_unmoor(cluster) as catalog:
        await cluster.run_for(400)
        assert not cluster.created
        [event] = list_events(cluster)
        assert (event["involvedObject"]["name"], event["count"]) == ("default", 1)
        assert "the port is blocked" in event["message"]
        assert "spot prices are only estimated" in cluster.events("Unconsolidatable")

        catalog.is_blocked = False
        await cluster.until(lambda: [c for _, c in list_offerings(cluster)] == [SPOT])


@with_cluster(BESIDE)
async def test_a_spot_node_is_deleted_but_not_replaced(cluster):
    add_pool(cluster, ON_DEMAND, SPOT)
    for name in ("a", "b"):
        add_node(cluster, name, capacity_type=SPOT)
    cluster.deploy(replicas=2, cpu="500m")

    async with run_unmoor(cluster, unmoor__spotToSpot="true"):
        await cluster.run_for(400)

    assert (list_offerings(cluster), cluster.created) == ([("large", SPOT)], [])


@pytest.mark.parametrize("delay_s", [0, 10_000], ids=["blocked", "hanging"])
@with_cluster(BESIDE)
async def test_drift_goes_on_in_a_spot_pool(cluster, delay_s):
    add_pool(cluster, SPOT)
    add_node(cluster, "old", capacity_type=SPOT)
    cluster.deploy()

    async with run_unmoor(cluster) as catalog:
        await cluster.run_for(5)
        catalog.delay_s = delay_s
        await cluster.run_for(400)
        cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
        await cluster.until(lambda: "old" not in cluster.get_names(kinds.NODES))

    assert [capacity_type for _, capacity_type in list_offerings(cluster)] == [SPOT]


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_an_observer_states_how_long_the_last_prices_apply(cluster):
    add_pool(cluster, ON_DEMAND, SPOT, is_adopted=False)

    async with run_unmoor(cluster, is_blocked=False, is_observing=True) as catalog:
        await cluster.run_for(60)
        assert not list_events(cluster)
        catalog.is_blocked = True
        await cluster.run_for(4200)

    [event] = list_events(cluster)
    until = EPOCH + timedelta(seconds=Timing().instance_types_ttl_s + MAX_STALE_S)
    assert f"the last real prices apply until {until:%Y-%m-%dT%H:%M}" in event["message"]
    assert event["count"] == 3
