"""A drain keeps both the floor of a Deployment and its required zone spread."""

import pytest

from tests.support.e2e.karpenter import requirement
from tests.support.lifecycle.rollout_pool import SHORT, annotate, list_old
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.app.surge_undo import SurgeUndoer
from unmoor.model import names
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, NODES, object_ref
from unmoor.model.moment import MINUTE
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import CRASH_LOOP, START_SECONDS, STUCK

pytestmark = pytest.mark.slow

ZONES = ["zone-a", "zone-b", "zone-c"]


async def deploy_one_in_each_zone(cluster, start_s=20, keys=()):
    """kube-scheduler prefers the nodes of the other zones, which are larger than a new one."""
    cluster.karpenter.offer_zones(*ZONES)
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    for zone in ZONES:
        cluster.add_node(zone[-1], requirements=[requirement(names.ZONE, zone)])
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    spread = term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "matchLabelKeys": [*keys]}
    slow = {START_SECONDS: str(start_s)}
    cluster.deploy(replicas=3, annotations=slow, topologySpreadConstraints=[spread])
    await cluster.until(lambda: cluster.count_ready() == 3)
    await cluster.run_for(MINUTE)
    cluster.watch_ready()


async def start_drift(cluster):
    cluster.set_conditions(NODE_CLAIMS.ref("a"), "Drifted")
    await cluster.start(**SHORT)


def list_zones(cluster):
    nodes = (node["metadata"] for node in cluster.get_all(NODES))
    zones = {node["name"]: node["labels"][names.ZONE] for node in nodes}
    return sorted(zones[pod.node_name] for pod in cluster.pods() if not pod.is_deleting)


def is_in_second_surge(cluster):
    return any(pod.has_surge_target and pod.is_released for pod in cluster.pods())


def has_marks(cluster):
    return any(pod.has_surge_target or pod.has_surge_marks for pod in cluster.pods())


async def build_drainer(cluster):
    """Nothing provisions for a manual drain here, so the zone gets a small node first."""
    cluster.add_node(
        "small", next(iter(cluster.types)), requirements=[requirement(names.ZONE, ZONES[0])]
    )
    await cluster.run_for(MINUTE)
    env = cluster.env
    ports = DrainPorts(env.api, env.clock, EventRecorder(env.api, env.clock))
    drainer = NodeDrainer(ports, "a", lambda _event: None)
    drainer.enable_surges("all", 10 * MINUTE)
    return drainer


@pytest.mark.parametrize("start_s", [0, 20])
@pytest.mark.parametrize("keys", [[], [names.POD_TEMPLATE_HASH]])
@with_cluster(BESIDE)
async def test_a_required_zone_spread_ends_as_even_as_it_began(cluster, start_s, keys):
    await deploy_one_in_each_zone(cluster, start_s, keys)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))

    await start_drift(cluster)

    await cluster.until(lambda: list_old(cluster) == "bc")
    await cluster.run_for(2 * MINUTE)
    assert (list_zones(cluster), cluster.fewest_ready, has_marks(cluster)) == (ZONES, 3, False)
    assert ("its topology spread needs a pod there" in cluster.events("Surging")) == (not keys)


@with_cluster(BESIDE)
async def test_the_successor_is_restored_if_the_next_pod_fails(cluster):
    await deploy_one_in_each_zone(cluster)
    await start_drift(cluster)
    await cluster.until(lambda: any(pod.has_surge_target for pod in cluster.pods()))

    annotate(cluster, "web", {STUCK: CRASH_LOOP})

    await cluster.until(lambda: is_in_second_surge(cluster))
    await cluster.until(lambda: not has_marks(cluster))
    await cluster.run_for(MINUTE)
    assert (len(cluster.pods()), cluster.count_ready(), cluster.fewest_ready) == (3, 3, 3)


@pytest.mark.parametrize("has_controller", [False, True])
@with_cluster(BESIDE)
async def test_a_manual_drain_ends_after_its_second_surge(cluster, has_controller):
    await deploy_one_in_each_zone(cluster)
    if has_controller:
        await cluster.start(**SHORT)
    drainer = await build_drainer(cluster)

    result = await drainer.run(deadline_s=None, timeout_s=15 * MINUTE)

    assert result.is_drained
    assert (list_zones(cluster), cluster.fewest_ready, has_marks(cluster)) == (ZONES, 3, False)


@with_cluster(BESIDE)
async def test_a_manual_drain_that_times_out_undoes_its_second_surge(cluster):
    await deploy_one_in_each_zone(cluster, start_s=60)
    drainer = await build_drainer(cluster)

    result = await drainer.run(deadline_s=None, timeout_s=100)

    assert not cluster.pods(on="a")
    assert not result.is_drained
    assert (cluster.fewest_ready, has_marks(cluster)) == (3, False)


@with_cluster(BESIDE)
async def test_a_second_surge_passes_the_pdb_that_the_first_one_passed(cluster):
    """After a drain under the webhook or by hand, no pool needs to have ``surge-by-default``."""
    await deploy_one_in_each_zone(cluster)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=3))
    await start_drift(cluster)
    await cluster.until(lambda: is_in_second_surge(cluster))

    cluster.annotate(NODE_POOLS.ref("default"), {names.SURGE_BY_DEFAULT: None})

    await cluster.run_for(3 * MINUTE)
    assert (list_zones(cluster), cluster.fewest_ready, has_marks(cluster)) == (ZONES, 3, False)


@with_cluster(BESIDE)
async def test_an_undo_without_a_controller_leaves_no_successor_marked(cluster):
    await deploy_one_in_each_zone(cluster)
    await start_drift(cluster)
    await cluster.until(lambda: any(pod.is_released for pod in cluster.pods()))
    await cluster.process.kill()
    await cluster.until(lambda: cluster.count_ready() == 4)
    new = max(cluster.pods(), key=lambda pod: pod.created_at)
    mark = {names.SURGE_TARGET: f"{names.ZONE}={ZONES[0]},uid={new.uid}"}
    cluster.annotate(object_ref(new), mark)

    results = [result async for result in SurgeUndoer(cluster.env.api, cluster.env.clock).run()]

    await cluster.run_for(MINUTE)
    assert len(results) == 1
    assert (list_zones(cluster), cluster.fewest_ready, has_marks(cluster)) == (ZONES, 3, False)
