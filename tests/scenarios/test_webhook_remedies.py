"""``unmoor status`` and the alerts report a held drain, and each remedy lets it finish."""

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.app.metrics import parse_metrics
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from tests.swarm.status import read_snapshot
from unmoor.analysis.status.report import build_status
from unmoor.app.observability.metrics import Metrics
from unmoor.model import kinds, names
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.sim import fixtures
from unmoor.sim.node import pod_start
from unmoor.snapshot.setup import get_setup

pytestmark = pytest.mark.slow

WEB = kinds.DEPLOYMENTS.ref("web", "default")
OPT_OUT = f"kubectl annotate --overwrite node a {names.WEBHOOK}=false"
IDLE = 'unmoor_webhook_held_seconds{node_name="a"}'
ENDING = 'unmoor_patience_ending{node_name="a"}'
BELOW_FLOOR = "unmoor_evictions_below_floor_total"
PARALLEL = {"podManagementPolicy": "Parallel"}


async def start_on_a(cluster, replicas=1, *, has_room=True, **workload):
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, **workload)
    await cluster.start("leader")
    await cluster.settle(replicas)
    if has_room:
        cluster.add_nodes("b")


async def start_with_lock(cluster, kind, **spec):
    """The first pod runs on the node a, and no other becomes ready until it has stopped."""
    cluster.add_nodes("a")
    pod = fixtures.pod_template("web", {pod_start.LOCK: pod_start.UNREADY})
    cluster.create(fixtures.workload(kind, "web", "default", pod, replicas=1, **spec))
    await cluster.start("leader")
    await cluster.settle(1)
    cluster.add_nodes("b")


def annotate(cluster, ref, key, value):
    cluster.server.patch(ref, {"metadata": {"annotations": {key: value}}})


async def read_status(cluster):
    snapshot = await read_snapshot(cluster.env)
    return build_status(snapshot.store, snapshot.moment, get_setup(snapshot))


async def read_remedy(cluster, cause):
    """Check that the headline names the cause, and return the remedy."""
    report = await read_status(cluster)
    assert cause in report.answer
    [drain] = report.webhook.drains
    return drain.remedy


async def scrape(cluster):
    controller = cluster.replicas["leader"].controller
    metrics = Metrics(controller.ports.clock)
    metrics.view = controller.store
    for record in cluster.records:
        metrics(record)
    return parse_metrics((await metrics.scrape(InlineExecutor())).decode())


@pytest.mark.parametrize("has_pdb", [False, True])
@with_webhook_cluster
async def test_fixing_the_image_ends_the_drain_without_downtime(cluster, has_pdb):
    await start_on_a(cluster)
    if has_pdb:
        cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    annotate(cluster, WEB, pod_start.STUCK, pod_start.IMAGE_PULL)
    client = cluster.drain("a")
    await cluster.run_for(60)
    remedy = await read_remedy(cluster, "ImagePullBackOff")
    assert remedy.startswith("fix")
    assert (OPT_OUT in remedy) is not has_pdb
    await cluster.run_for(560)
    assert (await read_remedy(cluster, "ImagePullBackOff")).startswith("fix the new pod's image")
    assert [text for text in cluster.refusals if f"{names.SURGE}=false" in text] == []
    assert (await scrape(cluster))[IDLE] > 600

    annotate(cluster, WEB, pod_start.STUCK, None)

    await cluster.time(client, timeout_s=300)
    assert cluster.fewest == {"web": 1}
    samples = await scrape(cluster)
    assert (samples.get(IDLE), samples[BELOW_FLOOR]) == (None, 0)


@with_webhook_cluster
async def test_the_opt_out_of_the_node_ends_the_drain(cluster):
    await start_on_a(cluster, 4)
    annotate(cluster, WEB, pod_start.STUCK, pod_start.IMAGE_PULL)
    client = cluster.drain("a")
    await cluster.run_for(60)
    assert OPT_OUT in await read_remedy(cluster, "ImagePullBackOff")

    annotate(cluster, kinds.NODES.ref("a"), names.WEBHOOK, "false")

    await cluster.time(client, timeout_s=60)


@with_webhook_cluster
async def test_turning_the_surge_off_moves_the_holder_of_a_lock(cluster):
    await start_with_lock(cluster, kinds.DEPLOYMENTS)
    client = cluster.drain("a")
    await cluster.run_for(300)
    assert f"deployment/web {names.SURGE}=false" in await read_remedy(cluster, "last pod")

    annotate(cluster, WEB, names.SURGE, "false")

    await cluster.time(client, timeout_s=60)
    await cluster.until(lambda: cluster.count_ready()["web"] == 1, 2 * START_S)


@with_webhook_cluster
async def test_the_opt_out_of_the_workload_moves_a_leader_whose_standby_is_never_ready(cluster):
    ref = kinds.STATEFUL_SETS.ref("web", "default")
    await start_with_lock(cluster, kinds.STATEFUL_SETS, **PARALLEL)
    cluster.cordon("a")
    cluster.server.patch(ref, {"spec": {"replicas": 2}})
    await cluster.run_for(60)
    client = cluster.drain("a")
    await cluster.run_for(300)
    assert f"{names.WORKLOAD_PROTECTION}=false" in await read_remedy(cluster, "web-1")

    annotate(cluster, ref, names.WORKLOAD_PROTECTION, "false")

    await cluster.time(client, timeout_s=60)
    await cluster.until(lambda: cluster.count_ready()["web"] == 1, 2 * START_S)


@with_webhook_cluster
async def test_relaxing_the_pdb_ends_the_drain(cluster):
    await start_on_a(cluster, 3, kind=kinds.STATEFUL_SETS, spec=PARALLEL)
    ref, body = fixtures.pdb("web", "default", "web", maxUnavailable=0)
    cluster.create((ref, body))
    await cluster.run_for(5)
    client = cluster.drain("a")
    await cluster.run_for(620)
    remedy = await read_remedy(cluster, "blocked by PDB default/web")
    assert "maxUnavailable" in remedy
    assert OPT_OUT not in remedy
    samples = await scrape(cluster)
    assert samples[IDLE] > 600
    assert ENDING not in samples

    cluster.server.patch(ref, {"spec": {"maxUnavailable": 1}})

    await cluster.run_for(2 * START_S)
    assert (await scrape(cluster))[IDLE] < 2 * START_S
    await cluster.time(client, timeout_s=300)
    assert cluster.fewest == {"web": 2}


@with_webhook_cluster
async def test_alerts_precede_and_follow_an_eviction_without_room(cluster):
    cluster.add_nodes("b", pods=1)
    await start_on_a(cluster, 2, has_room=False)
    assert len(cluster.pods(on="b")) == 1
    client = cluster.drain("a")
    await cluster.run_for(100)
    await read_remedy(cluster, "is unschedulable")
    assert ENDING not in await scrape(cluster)

    await cluster.run_for(40)
    samples = await scrape(cluster)
    assert (samples[ENDING], samples[BELOW_FLOOR]) == (1, 0)

    await cluster.time(client, timeout_s=150)
    samples = await scrape(cluster)
    assert (samples.get(ENDING), samples[BELOW_FLOOR]) == (None, 1)


@with_webhook_cluster
async def test_removing_a_finalizer_ends_the_drain(cluster):
    await start_on_a(cluster)
    ref = kinds.PODS.ref(name_of(cluster.pods()[0]), "default")
    cluster.server.patch(ref, {"metadata": {"finalizers": ["example.com/backup"]}})
    client = cluster.drain("a")
    await cluster.run_for(720)
    assert "example.com/backup" in (await read_status(cluster)).answer
    assert (await scrape(cluster))[IDLE] > 600

    cluster.server.patch(ref, {"metadata": {"finalizers": None}})

    await cluster.time(client, timeout_s=60)
