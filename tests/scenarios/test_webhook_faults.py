"""Slow, repeated and hopeless drains cost no floor, and those that can finish do."""

import asyncio

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.kubectl_drain import RETRY_S

pytestmark = pytest.mark.slow

CORDON_WAIT_S = 240
ELEVEN_MINUTES_S = 660
ONE_MOVE_S = START_S + 3 * RETRY_S
NODE, WEB = kinds.NODES.ref("a"), kinds.DEPLOYMENTS.ref("web", "default")
MEMBERS = {"kind": kinds.STATEFUL_SETS, "spec": {"podManagementPolicy": "Parallel"}}


async def start_on_a(cluster, ready):
    """Run the workloads on the node a, with the empty node b beside it."""
    cluster.add_nodes("a")
    await cluster.start("leader")
    await cluster.settle(ready)
    cluster.add_nodes("b")


async def drain_for(cluster, timeout_s):
    """Act as ``kubectl drain --timeout``, and return whether the drain has finished."""
    client = cluster.drain("a")
    await asyncio.wait([client], timeout=timeout_s)
    return not client.cancel()


# The client gives up and returns.


@with_webhook_cluster
async def test_the_time_without_a_client_does_not_use_up_the_patience(cluster):
    cluster.deploy("api", 3, start_s=60)
    cluster.deploy("broker", 3, start_s=60, **MEMBERS)
    await start_on_a(cluster, 6)
    assert not await drain_for(cluster, 30)
    await cluster.run_for(ELEVEN_MINUTES_S)

    assert await drain_for(cluster, 180)

    assert cluster.fewest == {"api": 3, "broker": 2}


@with_webhook_cluster
async def test_a_later_drain_still_gets_the_surge_that_a_pdb_needs(cluster):
    cluster.deploy("web", 2)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=2))
    await start_on_a(cluster, 2)
    assert not await drain_for(cluster, 20)
    await cluster.run_for(ELEVEN_MINUTES_S)

    assert await cluster.time(cluster.drain("a")) < ONE_MOVE_S

    assert cluster.fewest == {"web": 2}


@pytest.mark.parametrize("record", [None, "garbage{"])
@with_webhook_cluster
async def test_a_surge_outlasts_the_loss_of_the_record_of_waits(cluster, record):
    cluster.deploy("web", 3, start_s=120)
    await start_on_a(cluster, 3)
    client = cluster.drain("a")
    await cluster.run_for(30)
    [successor] = cluster.pods(on="b")

    cluster.server.patch(NODE, {"metadata": {"annotations": {names.WAITING_FOR: record}}})

    await cluster.time(client)
    assert cluster.fewest == {"web": 3}
    assert name_of(successor) in map(name_of, cluster.pods(on="b"))


async def scale_down(cluster, max_attempts=6):
    """Act as cluster-autoscaler, and return how many attempts it needs to remove the node a.

    It evicts for two minutes, removes its taint if pods remain, and looks again five minutes later.
    """
    taint = {"key": names.TO_BE_DELETED, "value": "1", "effect": "NoSchedule"}
    for attempt in range(1, max_attempts + 1):
        cluster.server.patch(NODE, {"spec": {"taints": [taint]}})
        if await drain_for(cluster, 120):
            return attempt
        cluster.server.patch(NODE, {"spec": {"taints": None, "unschedulable": None}})
        await cluster.run_for(300)
    return None


@pytest.mark.parametrize(
    ("replicas", "workload", "floor", "attempts"),
    [(1, {}, 1, 2), (2, {}, 2, 3), (3, {}, 3, 4), (3, MEMBERS, 2, 3)],
    ids=["single replica", "two replicas", "three replicas", "three members"],
)
@with_webhook_cluster
async def test_each_attempt_of_cluster_autoscaler_moves_a_slow_pod_for_good(
    cluster, replicas, workload, floor, attempts
):
    """A surge outlasts its attempt, so the last attempt finds a Deployment's node empty."""
    cluster.deploy("web", replicas, start_s=150, **workload)
    await start_on_a(cluster, replicas)
    uids = set()

    def record(resource, write):
        if resource.kind == kinds.PODS.kind:
            uids.add(write.obj["metadata"]["uid"])

    cluster.server.observers.append(record)

    assert await scale_down(cluster) == attempts

    await cluster.until(lambda: cluster.count_ready() == {"web": replicas})
    assert (cluster.fewest, len(uids)) == ({"web": floor}, 2 * replicas)


# A PDB holds the pods.


@pytest.mark.parametrize("workload", [{}, MEMBERS], ids=["Deployment", "StatefulSet"])
@with_webhook_cluster
async def test_no_event_says_that_a_pod_is_evicted_while_its_pdb_holds_it(cluster, workload):
    cluster.deploy("web", 2, **workload)
    cluster.create(fixtures.pdb("frozen", "default", "web", maxUnavailable=0))
    await start_on_a(cluster, 2)

    assert not await drain_for(cluster, ELEVEN_MINUTES_S)

    assert cluster.fewest == {"web": 2}
    assert "PDB default/frozen" in cluster.refusals[-1]
    assert not cluster.events("EvictionNotHeld")
    assert not [message for message in cluster.events("SurgeSkipped") if "is evicted" in message]


@with_webhook_cluster
async def test_a_pdb_does_not_use_up_the_patience(cluster):
    cluster.deploy("web", 3)
    ref, pdb = fixtures.pdb("web", "default", "web", maxUnavailable=0)
    cluster.create((ref, pdb))
    await start_on_a(cluster, 3)
    client = cluster.drain("a")
    await cluster.run_for(ELEVEN_MINUTES_S)

    cluster.server.delete(ref)

    assert await cluster.time(client) < 3 * ONE_MOVE_S
    assert cluster.fewest == {"web": 3}


# Waiting cannot help.


@with_webhook_cluster
async def test_a_single_replica_that_selects_its_node_goes_at_once(cluster):
    cluster.deploy(nodeSelector={names.HOSTNAME: "a"})
    await start_on_a(cluster, 1)

    assert await cluster.time(cluster.drain("a")) <= RETRY_S

    assert len(cluster.pods()) == 1


def add_local_volume(cluster, claim, node):
    on_node = {"key": names.HOSTNAME, "operator": "In", "values": [node]}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = common | {
        "capacity": {"storage": "1Gi"},
        "local": {"path": f"/mnt/{claim}"},
        "claimRef": {"name": claim, "namespace": "default"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    spec = common | {"resources": {"requests": {"storage": "1Gi"}}}
    cluster.create(
        fixtures.manifest(kinds.VOLUMES, claim, volume),
        fixtures.manifest(kinds.PVCS, claim, spec | {"volumeName": claim}, "default"),
    )
    return {"metadata": {"name": "data"}, "spec": spec}


async def start_with_local_volumes(cluster, nodes):
    templates = [add_local_volume(cluster, f"data-db-{i}", node) for i, node in enumerate(nodes)]
    spec = MEMBERS["spec"] | {"volumeClaimTemplates": templates[:1]}
    cluster.add_nodes("a", "b")
    cluster.deploy("db", len(nodes), kinds.STATEFUL_SETS, spec=spec)
    await cluster.start("leader")
    await cluster.settle(len(nodes))


@with_webhook_cluster
async def test_a_member_does_not_wait_for_one_that_can_only_return_to_its_node(cluster):
    await start_with_local_volumes(cluster, "aa")

    assert await cluster.time(cluster.drain("a")) < 60


@with_webhook_cluster
async def test_a_member_waits_for_one_whose_node_is_rebooting(cluster):
    await start_with_local_volumes(cluster, "ab")
    await cluster.time(cluster.drain("b"))
    client = cluster.drain("a")
    await cluster.run_for(ELEVEN_MINUTES_S)

    cluster.cordon("b", is_cordoned=False)

    assert await cluster.time(client) < ONE_MOVE_S
    assert cluster.fewest == {"db": 1}


@pytest.mark.parametrize("taint", [None, names.KARPENTER_DISRUPTED])
@with_webhook_cluster
async def test_a_full_quota_does_not_prolong_the_outage_of_a_single_replica(cluster, taint):
    cluster.deploy()
    await start_on_a(cluster, 1)
    [replica_set] = cluster.server.list(kinds.REPLICA_SETS).items
    quota = {"metadata": {"annotations": {"sim.unmoor.dev/pod-quota": "1"}}}
    cluster.server.patch(kinds.REPLICA_SETS.ref(name_of(replica_set), "default"), quota)
    await cluster.run_for(5)

    if taint:
        cluster.server.patch(NODE, {"spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]}})
    cluster.drain("a")
    await cluster.until(lambda: not cluster.count_ready(), CORDON_WAIT_S)

    # A ReplicaSet that is refused backs off, and only the loss of a pod that it owns wakes it.
    [evicted] = cluster.server.list(kinds.PODS).items
    owners = evicted["metadata"]["ownerReferences"]
    assert [owner["kind"] for owner in owners if owner.get("controller")] == ["ReplicaSet"]
    # The old pod uses the quota for the 10 seconds that it needs to stop.
    await cluster.until(cluster.count_ready, 2 * 10 + START_S)
    assert not cluster.list_marked()


@with_webhook_cluster
async def test_a_pod_without_room_that_stops_slowly_is_gone_within_15_minutes(cluster):
    cluster.allow_pending()
    cluster.add_nodes("a")
    annotations = {"sim.unmoor.dev/stop-seconds": "330"}
    pod = fixtures.pod_template("web", annotations, terminationGracePeriodSeconds=330)
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "web", "default", pod, replicas=1))
    await cluster.start("leader")
    await cluster.settle(1)

    assert not await drain_for(cluster, 45 + 300)
    assert await drain_for(cluster, 60)


# Every move succeeds.


@with_webhook_cluster
async def test_parallel_drains_move_slow_members_one_at_a_time(cluster):
    cluster.add_nodes(*"abcde", pods=1)
    cluster.deploy("db", 5, start_s=240, **MEMBERS)
    await cluster.start("leader")
    await cluster.settle(5)
    cluster.add_nodes(*"fghij", pods=1)

    assert await cluster.time(*map(cluster.drain, "abcde"), timeout_s=1200) < 18 * 60

    assert cluster.fewest == {"db": 4}


@pytest.mark.parametrize("replicas", [3, 5])
@with_webhook_cluster
async def test_members_that_start_more_slowly_than_the_patience_move_in_turn(cluster, replicas):
    cluster.deploy("db", replicas, start_s=360, **MEMBERS)
    cluster.add_nodes("a")
    await cluster.run_for(360)
    await cluster.start("leader")
    await cluster.settle(replicas)
    cluster.add_nodes("b")

    assert await drain_for(cluster, (replicas - 1) * 400)

    assert cluster.fewest == {"db": replicas - 1}


@with_webhook_cluster
async def test_the_upgrade_of_a_spot_node_keeps_the_floors(cluster):
    cluster.deploy("web", terminationGracePeriodSeconds=30)
    cluster.deploy("guarded", terminationGracePeriodSeconds=30)
    cluster.deploy("db", 3, terminationGracePeriodSeconds=30, **MEMBERS)
    cluster.create(fixtures.pdb("guarded", "default", "guarded", minAvailable=1))
    await start_on_a(cluster, 5)
    spot = {"labels": {"cloud.google.com/gke-spot": "true"}}
    cluster.server.patch(NODE, {"metadata": spot})

    assert await drain_for(cluster, 240)

    assert cluster.fewest == {"web": 1, "guarded": 1, "db": 2}


@with_webhook_cluster
async def test_a_scale_up_during_a_drain_does_not_lower_the_floor(cluster):
    cluster.deploy("web", 2, start_s=60)
    await start_on_a(cluster, 2)
    client = cluster.drain("a")
    await cluster.run_for(15)

    cluster.server.patch(WEB, {"spec": {"replicas": 4}})

    await cluster.time(client)
    assert cluster.fewest == {"web": 2}
