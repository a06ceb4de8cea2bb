"""An observer and a controller that acts share a cluster, pool by pool."""

import pytest

from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.lifecycle.disruption.observe_mode import OBSERVER_TIMEOUT_S
from unmoor.model import handover, kinds, names

LEASE = kinds.LEASES.ref(names.OBSERVER_LEASE, "karpenter")


async def start_both(cluster, **settings):
    """Start an observer and, once it has had time to decide, a controller. Return the observer."""
    await cluster.start(is_observing=True, **settings)
    observer, cluster.process = cluster.process, None
    await cluster.run_for(90)
    await cluster.start()
    return observer


def list_commands(cluster):
    """Return the node and the phase of each command, and whether the observer made it."""
    return sorted(
        (
            command["spec"]["nodes"][0]["name"],
            command["status"]["phase"],
            names.OBSERVER in command["metadata"].get("labels", {}),
        )
        for command in cluster.get_all(kinds.DISRUPTIONS)
    )


def add_unadopted_pool(cluster):
    cluster.add_pool(is_adopted=False)
    cluster.add_node("a")


@with_cluster(BESIDE)
async def test_each_process_keeps_to_its_pools_and_an_adoption_moves_a_pool(cluster):
    add_unadopted_pool(cluster)
    cluster.add_pool("batch")
    cluster.add_node("b", pool="batch")
    observer = await start_both(cluster)
    await cluster.run_for(120)
    assert list_commands(cluster) == [("a", "Observed", True), ("b", "Succeeded", False)]

    cluster.server.patch(POOL, handover.adopt_patch(cluster.server.get(POOL)))
    await cluster.run_for(120)
    assert list_commands(cluster)[:-1] == [("a", "Cancelled", True), ("a", "Succeeded", False)]
    await observer.stop()


@with_cluster(BESIDE)
async def test_a_pool_that_both_observe_gets_one_command(cluster):
    add_unadopted_pool(cluster)
    cluster.annotate(POOL, {names.OBSERVE: "true"})
    observer = await start_both(cluster)
    await cluster.run_for(90)
    assert list_commands(cluster) == [("a", "Observed", True)]
    await observer.stop()


@with_cluster(BESIDE)
async def test_the_observer_leaves_what_the_controller_observes_in_an_adopted_pool(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    observer = await start_both(cluster, unmoor__observe="emptiness,consolidation")
    await cluster.run_for(90)
    assert list_commands(cluster) == [("a", "Observed", False)]
    await observer.stop()


@pytest.mark.parametrize(
    ("lease", "phase"), [("own", "Cancelled"), ("earlier", "Observed"), ("none", "Observed")]
)
@with_cluster(BESIDE)
async def test_commands_end_once_the_lease_shows_that_their_observer_stopped(cluster, lease, phase):
    add_unadopted_pool(cluster)
    await (await start_both(cluster)).stop()
    if lease != "none":
        renewed = cluster.now() if lease == "own" else "2020-01-01T00:00:00Z"
        spec = {"renewTime": renewed.replace("Z", ".000000Z")}
        cluster.server.create(LEASE, {"metadata": {"name": LEASE.name}, "spec": spec})
    await cluster.run_for(OBSERVER_TIMEOUT_S - 10)
    assert cluster.phases() == ["Observed"]
    await cluster.run_for(100)
    assert cluster.phases() == [phase]
