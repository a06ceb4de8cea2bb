"""A pool's deadline ends the protections of its pods in time, and no earlier than it must."""

import pytest

from tests.support.policy.rollout_controls import window
from tests.support.sim.simulated_cluster import BESIDE, BESIDE_MODEL, POOL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures

pytestmark = pytest.mark.slow

NEW_IMAGE = {"spec": {"template": {"metadata": {"labels": {"image": "new"}}}}}
PROTECTED = {names.DO_NOT_DISRUPT: names.TRUE}
DELETES = {"unmoor__deadlineDeletesPods": "true"}


def build_template(name, cpu, **spec):
    container = {"name": "main", "image": name, "resources": {"requests": {"cpu": cpu}}}
    return fixtures.pod_template(name, {}, containers=[container], **spec)


def add_database(cluster, replicas, cpu="1", **spec):
    pod = build_template("db", cpu, **spec)
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, "db", "default", pod, replicas=replicas))


def add_strict_pdb(cluster, app, **meta):
    ref, body = fixtures.pdb(app, "default", app, maxUnavailable=0)
    cluster.create((ref, body | {"metadata": body["metadata"] | meta}))


def add_pool(cluster, **spec):
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]}, **spec)
    if cluster.mode == BESIDE:
        cluster.add_node("old")


async def drift(cluster, pods, deadline, **settings):
    """Drift the pool once its pods are ready, and return the names of its nodes."""
    await cluster.start(unmoor__driftBakeTime="30s", **settings)
    await cluster.until(lambda: cluster.count_ready() == pods)
    await cluster.run_for(5)
    cluster.watch_ready()
    cluster.annotate(POOL, {names.ROLLOUT_DEADLINE: deadline})
    if cluster.mode == BESIDE:
        cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    else:
        cluster.server.patch(POOL, NEW_IMAGE)
    return set(cluster.get_names(kinds.NODES))


async def wait_until_replaced(cluster, old, timeout_s):
    await cluster.until(lambda: old.isdisjoint(cluster.get_names(kinds.NODES)), timeout_s)


def list_deleted_pods(cluster):
    return [
        call.ref.name for call in cluster.writes if (call.verb, call.ref.kind) == ("delete", "Pod")
    ]


def list_overrides(cluster):
    """Return the distinct workloads, actions and protections in the records of the moved pods."""
    moves = [m for command in cluster.commands.values() for m in command.status.pod_moves.records]
    assert {move.overridden_by for move in moves if move.overridden} == {names.ROLLOUT_DEADLINE}
    return {(move.workload, move.action, *move.overridden) for move in moves if move.overridden}


def list_enforced(cluster):
    nodes = cluster.get_all(kinds.NODES)
    return [n for n in nodes if names.ENFORCED_DEADLINE in n["metadata"].get("annotations", {})]


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_blocked_nodes_go_late_but_in_time_despite_restarts(cluster):
    add_pool(cluster)
    add_database(cluster, 2, cpu="5")
    add_strict_pdb(cluster, "db")
    cluster.deploy("pinned", cpu="5", annotations=PROTECTED)
    ref, job = fixtures.job("batch", "default", build_template("batch", "5"), 1)
    job["spec"]["backoffLimit"] = 0
    cluster.create((ref, job))
    old = await drift(cluster, 4, "15m", **DELETES)
    deadline_s = cluster.now_s() + 15 * MINUTE

    await cluster.run_for(4 * MINUTE)
    assert (cluster.phases(), list_enforced(cluster)) == ([], [])
    for phase in ("Launching", "Deleting"):
        await cluster.until(lambda phase=phase: phase in cluster.phases(), 10 * MINUTE)
        await cluster.start()
    await wait_until_replaced(cluster, old, deadline_s - cluster.now_s())

    assert sorted(list_deleted_pods(cluster)) == ["db-0", "db-1"]
    assert "Cancelled" not in cluster.phases()
    assert {
        ("StatefulSet/db", "Deleted", "PDB db"),
        ("Job/batch", "Evicted", "running work"),
    } < list_overrides(cluster)


@pytest.mark.parametrize("replicas", [1, 8])
@pytest.mark.parametrize("settings", [{}, DELETES])
@with_cluster(BESIDE)
async def test_a_deployment_surges_past_a_strict_pdb(cluster, replicas, settings):
    add_pool(cluster)
    cluster.deploy("web", replicas=replicas, cpu="200m", annotations=PROTECTED)
    add_strict_pdb(cluster, "web")
    old = await drift(cluster, replicas, "6m", **settings)

    await cluster.run_for(30)
    assert cluster.phases() == []
    await wait_until_replaced(cluster, old, 330)

    assert (cluster.fewest_ready, list_deleted_pods(cluster)) == (replicas, [])
    assert list_overrides(cluster) == {("Deployment/web", "Surged", "PDB web", *PROTECTED)}


@with_cluster(BESIDE, STANDALONE)
async def test_a_deadline_that_is_over_moves_one_pod_at_a_time(cluster):
    add_pool(cluster)
    add_database(cluster, 4, terminationGracePeriodSeconds=3600)
    add_strict_pdb(cluster, "db")
    old = await drift(cluster, 4, "1s", **DELETES)

    await wait_until_replaced(cluster, old, 10 * MINUTE)

    assert cluster.fewest_ready == 3
    pods = (record.obj["metadata"] for record in cluster.history["Pod"])
    assert {meta.get("deletionGracePeriodSeconds") for meta in pods} - {None, 0} == {60}
    assert list_overrides(cluster) == {("StatefulSet/db", "Deleted", "PDB db", "grace period")}


@with_cluster(BESIDE)
async def test_a_pdb_that_allows_evictions_is_waited_for(cluster):
    add_pool(cluster)
    cluster.deploy("web", replicas=8, cpu="200m")
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    old = await drift(cluster, 8, "1s", **DELETES)

    await wait_until_replaced(cluster, old, 10 * MINUTE)

    assert (cluster.fewest_ready, list_deleted_pods(cluster)) == (7, [])


@with_cluster(BESIDE)
async def test_a_closed_window_of_a_pod_gives_way(cluster):
    add_pool(cluster)
    cluster.deploy("nightly", annotations=window("01:00", "02:00"))
    old = await drift(cluster, 1, "4m")

    await cluster.run_for(MINUTE)
    assert cluster.phases() == []

    await wait_until_replaced(cluster, old, 3 * MINUTE)


@with_cluster(BESIDE)
async def test_no_pod_is_deleted_without_the_request(cluster):
    add_pool(cluster)
    add_database(cluster, 3)
    add_strict_pdb(cluster, "db")
    await drift(cluster, 3, "1s")

    await cluster.run_for(MINUTE)

    assert cluster.phases() == []
    assert "deadline.deletePods" in cluster.events("DeprovisioningBlocked")


@with_cluster(BESIDE)
async def test_the_pdb_of_a_controller_never_gives_way(cluster):
    add_pool(cluster)
    add_database(cluster, 3)
    uid = cluster.server.get(kinds.STATEFUL_SETS.ref("db", "default"))["metadata"]["uid"]
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": uid}
    add_strict_pdb(cluster, "db", ownerReferences=[owner | {"controller": True}])
    await drift(cluster, 3, "1s", **DELETES)

    await cluster.run_for(MINUTE)

    assert cluster.phases() == []
    assert "PDB default/db belongs to StatefulSet db" in cluster.events("DeprovisioningBlocked")


@pytest.mark.parametrize("deadline", ["2001-01-01T00:00:00Z", "soon"])
@with_cluster(BESIDE)
async def test_an_old_time_or_an_invalid_value_forces_nothing(cluster, deadline):
    add_pool(cluster)
    cluster.deploy("pinned", annotations=PROTECTED)
    old = await drift(cluster, 1, deadline)

    await cluster.run_for(MINUTE)
    assert cluster.phases() == []

    cluster.annotate(kinds.PODS.ref(cluster.pods()[0].name, "default"), dict.fromkeys(PROTECTED))
    await wait_until_replaced(cluster, old, 3 * MINUTE)


@with_cluster(BESIDE)
async def test_an_extension_brings_the_protections_back(cluster):
    add_pool(cluster)
    cluster.deploy("pinned", annotations=PROTECTED)
    await drift(cluster, 1, "1s")
    await cluster.until(cluster.phases)

    cluster.annotate(POOL, {names.ROLLOUT_DEADLINE: "7d"})
    await cluster.until(lambda: cluster.phases() == ["Cancelled"] and not list_enforced(cluster))

    assert [pod.node_name for pod in cluster.pods()] == ["old"]


@with_cluster(BESIDE)
async def test_a_forced_drain_does_not_wait_beyond_the_deadline(cluster):
    add_pool(cluster)
    claim = kinds.NODE_CLAIMS.ref("old")
    cluster.server.patch(claim, {"spec": {"terminationGracePeriod": "48h"}})
    cluster.deploy("pinned", annotations=PROTECTED)
    add_database(cluster, 2)
    add_strict_pdb(cluster, "db")
    old = await drift(cluster, 3, "6m", **DELETES)

    await cluster.run_for(90)
    assert (cluster.phases(), len(cluster.pods(on="old"))) == (["Deleting"], 3)
    await wait_until_replaced(cluster, old, 270)

    assert cluster.fewest_ready == 2
