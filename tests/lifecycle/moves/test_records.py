"""Each pod that the controller moves leaves one record, by the simulated server's audit log."""

import pytest

from tests.support.sim.simulated_cluster import BESIDE, LONG_DRAINS, STANDALONE, with_cluster
from tests.support.sim.webhook_cluster import with_webhook_cluster
from unmoor.model import kinds, names
from unmoor.model.kinds import NODE_CLAIMS, NODES
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.reconcile.moves import subscribe_moves
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import RUN_SECONDS

NO_CONSOLIDATION = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}


class LossyApi(ApiMiddleware):
    """Loses the first request, or its response, of each eviction and of each write of records."""

    def __init__(self, api, lost):
        super().__init__(api)
        self._lost, self._seen = lost, set()

    async def _intercept(self, call, send):
        is_record = call.ref.kind == "Disruption" and "podMoves" in str(call.body)
        if not (call.subresource == "eviction" or is_record) or call.ref.name in self._seen:
            return await send()
        self._seen.add(call.ref.name)
        if self._lost == "response":
            await send()
        raise Unreachable("timed out")


async def add_old_node(cluster, **spec):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.add_node("old", **spec)
    if not cluster.is_beside:
        await cluster.start()
    await cluster.until(lambda: cluster.get_names(NODES))


async def replace_old_node(cluster, pods, **settings):
    """Return the records in the order of the log."""
    await cluster.until(lambda: cluster.count_ready() == pods)
    if cluster.mode == BESIDE:
        cluster.set_conditions(NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start(**LONG_DRAINS | settings)
    subscribe_moves(cluster.view, (logged := []).append)
    if cluster.mode != BESIDE:
        await cluster.run_for(10)
        template = {"metadata": {"labels": {"edition": "2"}}}
        cluster.server.patch(kinds.NODE_POOLS.ref("default"), {"spec": {"template": template}})
    await cluster.until(lambda: "old" not in cluster.get_names(NODE_CLAIMS), 900)
    await cluster.run_for(10)
    return logged


def list_removed(cluster):
    calls = (call for call in cluster.writes if call.ref.kind == "Pod")
    return sorted({c.ref.name for c in calls if c.subresource == "eviction" or c.verb == "delete"})


def list_stored(cluster):
    return [m for command in cluster.commands.values() for m in command.status.pod_moves.records]


@pytest.mark.parametrize("lost", ["nothing", "request", "response"])
@with_cluster(BESIDE)
async def test_the_records_are_the_evictions_of_the_audit_log(cluster, lost):
    await add_old_node(cluster)
    cluster.deploy("web", replicas=4, cpu="100m")
    cluster.deploy("single", cpu="100m")
    if lost != "nothing":
        cluster.api = LossyApi(cluster.api, lost)

    logged = await replace_old_node(cluster, 5)

    assert sorted(move.pod for move in logged) == list_removed(cluster)
    assert len(logged) == 5
    assert list_stored(cluster) == logged
    [single] = (move for move in logged if move.workload == "Deployment/single")
    assert (single.action, single.node, single.method) == ("Surged", "old", "drift")
    assert (single.command, single.overridden) == (cluster.last_command.name, ())
    [event] = cluster.list_events("PodMoved", on="single")
    assert event == (
        f"pod {single.pod} was evicted from node old after a surge: the node has drifted, Drifted "
        f"({single.command})"
    )


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_a_large_workload_gets_few_events(cluster):
    await add_old_node(cluster)
    cluster.deploy("web", replicas=30, cpu="10m")

    logged = await replace_old_node(cluster, 30)

    assert len(list_stored(cluster)) == len(logged) == 30
    assert len(cluster.list_events("PodMoved", on="web")) == 10


@pytest.mark.slow
@with_cluster(BESIDE, STANDALONE)
async def test_a_forced_drain_names_what_it_overrode(cluster):
    await add_old_node(cluster, terminationGracePeriod="3m")
    cluster.deploy("strict", cpu="100m")
    cluster.create(fixtures.pdb("strict", "default", "strict", maxUnavailable=0))
    cluster.annotate(kinds.DEPLOYMENTS.ref("strict", "default"), {names.SURGE: "false"})
    cluster.deploy("kept", cpu="100m", annotations={names.DO_NOT_DISRUPT: "true"})

    logged = await replace_old_node(cluster, 2)

    moves = {move.workload: move for move in logged}
    strict, kept = moves["Deployment/strict"], moves["Deployment/kept"]
    assert strict.action == ("LeftToKarpenter" if cluster.is_beside else "Deleted")
    assert "PDB strict" in strict.overridden
    assert names.DO_NOT_DISRUPT in kept.overridden
    assert {move.overridden_by for move in logged} == {"terminationGracePeriod"}
    own = sorted(move.pod for move in logged if move.action != "LeftToKarpenter")
    assert own == list_removed(cluster)
    assert list_stored(cluster) == logged
    assert "terminationGracePeriod overrode PDB strict" in cluster.events("PodMoved")


@with_cluster(BESIDE)
async def test_a_job_that_max_wait_ends_is_recorded(cluster):
    await add_old_node(cluster)
    ref, job = fixtures.job(
        "long", "default", fixtures.pod_template("long", {RUN_SECONDS: "9000"}), 1
    )
    job["spec"]["backoffLimit"] = 0
    cluster.create((ref, job))

    [move] = await replace_old_node(cluster, 1, unmoor__maxWait="1m")

    assert move.workload == "Job/long"
    assert move.describe_overrides() == "unmoor.maxWait overrode running work"


@with_cluster(STANDALONE)
async def test_the_pods_of_a_deleted_node_are_recorded_without_a_command(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.deploy("web", replicas=2, cpu="100m")
    await cluster.start()
    subscribe_moves(cluster.view, (logged := []).append)
    await cluster.until(lambda: cluster.count_ready() == 2)
    [node] = cluster.get_names(NODES)

    await cluster.env.api.delete(NODES.ref(node))

    await cluster.until(lambda: node not in cluster.get_names(NODES))
    assert sorted(move.pod for move in logged) == list_removed(cluster)
    assert [(m.cause, m.command) for m in logged] == [("the node was deleted", "")] * 2


@with_webhook_cluster
async def test_only_the_leader_records_the_surge_in_another_clients_drain(cluster):
    cluster.add_nodes("a")
    cluster.deploy("web")
    await cluster.settle(1)
    cluster.add_nodes("b")
    await cluster.start()
    logged = []
    for replica in cluster.replicas.values():
        subscribe_moves(replica.controller.store, logged.append)

    await cluster.time(cluster.drain("a"))

    assert [(m.workload, m.action, m.method) for m in logged] == [
        ("Deployment/web", "Surged", "eviction")
    ]
