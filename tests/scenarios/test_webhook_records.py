"""The webhook records each pod that leaves a drained node, and counts the outages it prevents."""

from collections import Counter

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.builders import pod_manifest
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from unmoor.drain.webhook import prevented
from unmoor.model import kinds, names
from unmoor.runtime.reconcile.moves import subscribe_moves
from unmoor.sim import fixtures
from unmoor.sim.node import pod_start

pytestmark = pytest.mark.slow

WEB = kinds.DEPLOYMENTS.ref("web", "default")
DATABASE = {"kind": kinds.STATEFUL_SETS, "spec": {"podManagementPolicy": "Parallel"}}
DOWNTIME = "webhook_downtime_seconds_total"


async def start_on_a(cluster, replicas=1, *, has_room=True, options=None, **workload):
    """Return the list that receives the records which the leader logs."""
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, **workload)
    await cluster.start(**options or {})
    await cluster.settle(replicas)
    if has_room:
        cluster.add_nodes("b")
    moves = []
    subscribe_moves(cluster.replicas["leader"].controller.store, moves.append)
    return moves


def annotate(cluster, ref, key, value):
    cluster.server.patch(ref, {"metadata": {"annotations": {key: value}}})


def list_samples(cluster, name):
    return [s for record in cluster.records for s in record.step.metrics if s.name == name]


def count_prevented(cluster):
    return Counter(sample.labels["loss"] for sample in list_samples(cluster, prevented.METRIC))


@with_webhook_cluster
async def test_each_pod_gets_one_record_with_its_client_and_its_hold(cluster):
    moves = await start_on_a(cluster)
    # The replicas take turns, so the standby answers for one of the bare pods.
    for name in ("bare-1", "bare-2"):
        body = pod_manifest(name, nodeName="a")
        body["metadata"]["labels"] = {"app": name}
        cluster.create((kinds.PODS.ref(name, "default"), body))
    cluster.create(fixtures.workload(kinds.JOBS, "job", "default", job_template()))
    await cluster.run_for(10)

    await cluster.time(cluster.drain("a", force=True))
    await cluster.run_for(5)

    found = sorted((m.workload, m.action, m.held_seconds >= START_S) for m in moves)
    assert found == [
        ("", "Evicted", False),
        ("", "Evicted", False),
        ("Deployment/web", "Surged", True),
        ("Job/job", "Evicted", False),
    ]
    [client] = {move.client for move in moves}
    assert client
    assert len(cluster.events("Evicted")) == 4
    job, web = sorted(cluster.events("PodMoved"))
    assert job.endswith(f"drained after a cordon; requested by {client}, and not held")
    assert f"requested by {client}, and held for {moves[-1].held_seconds}s" in web


def job_template():
    selector = {"kubernetes.io/hostname": "a"}
    return fixtures.pod_template("job", {}, restartPolicy="Never", nodeSelector=selector)


@with_webhook_cluster
async def test_pods_that_no_drain_removes_get_no_record(cluster):
    moves = await start_on_a(cluster, 4)
    assert await cluster.evict(cluster.pods()[0])
    await cluster.run_for(2 * START_S)

    cluster.cordon("a")
    cluster.server.patch(WEB, {"spec": {"replicas": 0}})
    await cluster.run_for(10)

    assert (cluster.pods(), moves) == ([], [])


@with_webhook_cluster
async def test_a_pod_that_is_deleted_after_a_refusal_is_recorded(cluster):
    moves = await start_on_a(cluster, has_room=False)
    [pod] = cluster.pods()
    cluster.drain("a")
    await cluster.run_for(60)

    cluster.server.delete(kinds.PODS.ref(name_of(pod), "default"))
    await cluster.run_for(5)

    assert [(move.action, move.held_seconds // 10) for move in moves] == [("Deleted", 6)]
    assert count_prevented(cluster) == {}


@pytest.mark.parametrize(
    ("replicas", "workload", "pdb", "expected"),
    [
        (1, {}, None, {"last-pod": 1}),
        (4, {}, None, {"last-pod": 1}),
        (3, DATABASE, None, {"last-pod": 1}),
        (4, {}, {"minAvailable": 1}, {"floor": 1}),
        (5, DATABASE, {"minAvailable": 2}, {"majority": 1}),
        (1, {}, {"minAvailable": 1}, {}),
        (3, DATABASE, {"maxUnavailable": 1}, {}),
        (1, DATABASE, None, {}),
    ],
)
@with_webhook_cluster
async def test_a_drain_counts_once_for_what_no_pdb_would_have_kept(
    cluster, replicas, workload, pdb, expected
):
    moves = await start_on_a(cluster, replicas, **workload)
    if pdb:
        cluster.create(fixtures.pdb("web", "default", "web", **pdb))
        await cluster.run_for(5)

    client = cluster.drain("a")
    await cluster.run_for(START_S / 2)
    assert count_prevented(cluster) == {}
    await cluster.time(client)

    assert count_prevented(cluster) == expected
    assert len(moves) == replicas


@with_webhook_cluster
async def test_a_hold_that_an_opt_out_ends_has_prevented_nothing(cluster):
    moves = await start_on_a(cluster)
    annotate(cluster, WEB, pod_start.STUCK, pod_start.IMAGE_PULL)
    client = cluster.drain("a")
    await cluster.run_for(60)

    annotate(cluster, kinds.NODES.ref("a"), names.WEBHOOK, "false")
    await cluster.time(client)

    assert count_prevented(cluster) == {}
    assert f"{names.WEBHOOK}=false" in moves[0].cause


@with_webhook_cluster
async def test_a_drain_that_is_given_up_has_prevented_nothing(cluster):
    await start_on_a(cluster)
    client = cluster.drain("a")
    await cluster.run_for(10)

    client.cancel()
    cluster.cordon("a", is_cordoned=False)
    await cluster.run_for(2 * START_S)
    cluster.server.patch(WEB, {"spec": {"template": {"metadata": {"labels": {"v": "2"}}}}})
    await cluster.run_for(3 * START_S)

    assert count_prevented(cluster) == {}


@with_webhook_cluster
async def test_the_downtime_rises_during_an_outage(cluster):
    cluster.allow_pending()
    moves = await start_on_a(cluster, has_room=False)
    await cluster.time(cluster.drain("a"))
    before_s = sum(sample.value for sample in list_samples(cluster, DOWNTIME))

    await cluster.run_for(70)

    during_s = sum(sample.value for sample in list_samples(cluster, DOWNTIME))
    assert during_s - before_s == pytest.approx(70, abs=2)
    cluster.cordon("a", is_cordoned=False)
    await cluster.until(lambda: cluster.events("EvictionDowntime"))
    after_s = sum(sample.value for sample in list_samples(cluster, DOWNTIME))
    assert START_S <= after_s - during_s < 2 * START_S
    assert (moves[0].overridden, count_prevented(cluster)) == (("availability floor",), {})


@with_webhook_cluster
async def test_an_observer_records_what_it_would_have_held(cluster):
    moves = await start_on_a(cluster, options={"is_observing": True})

    await cluster.time(cluster.drain("a"))

    assert "without --observe, this eviction would be refused" in moves[0].cause
    assert count_prevented(cluster) == {}
