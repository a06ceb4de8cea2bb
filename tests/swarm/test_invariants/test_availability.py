"""The invariants of a workload's floor and majority. The tests remove the pods in unmoor's name."""

import pytest

from tests.invariants import availability
from tests.invariants.rollout_majority import RolloutMajorityInvariant
from tests.support.sim.custom_owner import OWNER
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from tests.swarm.applications import WEEK_S
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import START_SECONDS

LIMIT = availability.ANY_EVICTION
MAJORITY = availability.MAJORITY
ROLLOUT = RolloutMajorityInvariant.name
SURGE = availability.POD_WITHOUT_SURGE
START_S = 20
PERIOD_S = 1200


async def start_drain(
    cluster, *, method="drift", nodes="a", replicas=3, kind=kinds.STATEFUL_SETS, **pod_spec
):
    """Run a workload on the nodes, let a command take them, and return the pods.

    Without a ``kind``, the test has created the workload.
    """
    cluster.add_pool()
    for name in nodes:
        cluster.add_node(name, terminationGracePeriod=f"{PERIOD_S}s")
    await cluster.run_for(5)
    template = fixtures.pod_template("db", {START_SECONDS: str(START_S)}, **pod_spec)
    spec = {"podManagementPolicy": "Parallel"} if kind is kinds.STATEFUL_SETS else {}
    if kind:
        cluster.create(
            fixtures.workload(kind, "db", "default", template, replicas=replicas, **spec)
        )
    await cluster.until(lambda: cluster.count_ready() == replicas)
    cluster.add_node("new")
    await cluster.run_for(5)
    marks = {"metadata": {"annotations": {names.DISRUPTION: "c"}}, "spec": {"unschedulable": True}}
    drained = [cluster.server.patch(kinds.NODES.ref(name), marks)["metadata"] for name in nodes]
    listed = [{"name": node["name"], "uid": node["uid"]} for node in drained]
    ref, body = fixtures.manifest(kinds.DISRUPTIONS, "c", {"method": method, "nodes": listed})
    cluster.server.create(ref, body)
    cluster.server.patch(ref, {"status": {"phase": "Deleting"}}, subresource="status")
    await cluster.run_for(5)
    return cluster.pods()


async def remove(cluster, *pods):
    """Return which of these invariants were violated. The bare writes violate others too."""
    for pod in pods:
        await cluster.api.delete(kinds.object_ref(pod))
    violated = {violation.invariant for violation in cluster.checker.violations}
    cluster.checker.violations.clear()
    return violated & {LIMIT, MAJORITY, ROLLOUT, SURGE}


@pytest.mark.parametrize(
    ("kind", "pdb", "allowed"),
    [
        (kinds.STATEFUL_SETS, {"minAvailable": 1}, 1),
        (kinds.STATEFUL_SETS, {"maxUnavailable": 2}, 2),
        (kinds.STATEFUL_SETS, {"maxUnavailable": "30%"}, 3),
        (kinds.STATEFUL_SETS, {"minAvailable": "70%"}, 2),
        (kinds.STATEFUL_SETS, {"maxUnavailable": "100%"}, 3),
        (kinds.DEPLOYMENTS, {"maxUnavailable": "100%"}, 2),
        (kinds.REPLICA_SETS, {"maxUnavailable": "100%"}, 2),
    ],
)
@with_cluster(BESIDE)
async def test_the_floor_of_eight_replicas_holds_under_a_pdb(cluster, kind, pdb, allowed):
    cluster.create(fixtures.pdb("db", "default", "db", **pdb))
    pods = await start_drain(cluster, kind=kind, replicas=8)

    assert not await remove(cluster, *pods[:allowed])
    assert await remove(cluster, pods[allowed])


@pytest.mark.parametrize(("limit", "allowed"), [(0, 1), ("50%", 4)])
@with_cluster(BESIDE)
async def test_a_rollout_has_its_own_limit(cluster, limit, allowed):
    pods = await start_drain(cluster, kind=kinds.REPLICA_SETS, replicas=8)
    spec = {"replicas": 8, "strategy": {"canary": {"maxUnavailable": limit}}}
    rollout = cluster.server.create(*fixtures.manifest(kinds.ROLLOUTS, "db", spec, "default"))
    owner = OWNER | {key: rollout[key] for key in ("apiVersion", "kind")}
    owners = [owner | {"uid": rollout["metadata"]["uid"]}]
    cluster.server.patch(
        kinds.REPLICA_SETS.ref("db", "default"), {"metadata": {"ownerReferences": owners}}
    )

    assert not await remove(cluster, *pods[:allowed])
    assert await remove(cluster, pods[allowed]) == {LIMIT}


@pytest.mark.parametrize("has_stateful_sets", [False, True])
@with_cluster(BESIDE)
async def test_the_members_of_an_operator_are_a_quorum(cluster, has_stateful_sets):
    for name in ("x", "y", "z"):
        template = fixtures.pod_template(name, {}, nodeSelector={names.HOSTNAME: "a"})
        ref, body = fixtures.manifest(kinds.PODS, name, template["spec"], "default")
        if has_stateful_sets:
            ref, body = fixtures.workload(kinds.STATEFUL_SETS, name, "default", template)
        body["metadata"]["ownerReferences"] = [OWNER]
        cluster.create((ref, body))
    first, second, _ = await start_drain(cluster, kind=None)

    assert not await remove(cluster, first)
    assert await remove(cluster, second) == {LIMIT, MAJORITY}


@pytest.mark.parametrize(
    ("waited_s", "expected"),
    [(PERIOD_S / 2 - 30, {LIMIT, MAJORITY, ROLLOUT}), (PERIOD_S / 2, set())],
)
@with_cluster(BESIDE)
async def test_a_grace_period_claims_only_half_of_the_period(cluster, waited_s, expected):
    pods = await start_drain(cluster, terminationGracePeriodSeconds=WEEK_S)
    await cluster.run_for(waited_s)

    assert await remove(cluster, *pods[:2]) == expected


@with_cluster(BESIDE)
async def test_a_deadline_is_no_excuse_if_the_rollout_made_the_node_wait(cluster):
    first, *others = await start_drain(cluster, nodes="abc")
    await remove(cluster, first)
    await cluster.run_for(PERIOD_S)

    assert await remove(cluster, *others) == {ROLLOUT}


@with_cluster(BESIDE)
async def test_the_evictions_of_karpenter_count_once_unmoor_has_deleted_the_claim(cluster):
    pods = await start_drain(cluster)
    await cluster.api.delete(kinds.NODE_CLAIMS.ref("a"))
    for pod in pods:
        cluster.server.delete(kinds.object_ref(pod))

    assert await remove(cluster) == {ROLLOUT}


@pytest.mark.parametrize(("has_returned", "expected"), [(False, True), (True, False)])
@with_cluster(BESIDE)
async def test_a_toleration_is_no_excuse_until_a_member_returns(cluster, has_returned, expected):
    pinned = {"nodeSelector": {names.HOSTNAME: "a"}} if has_returned else {}
    pods = await start_drain(cluster, tolerations=[{"operator": "Exists"}], **pinned)
    await remove(cluster, pods[0])
    await cluster.run_for(START_S / 2)

    assert (ROLLOUT in await remove(cluster, pods[1])) == expected


@pytest.mark.parametrize(("wait", "expected"), [(None, {LIMIT}), ("1m", set())])
@with_cluster(BESIDE)
async def test_a_set_wait_may_evict_one_more_member_but_not_the_majority(cluster, wait, expected):
    pods = await start_drain(cluster, replicas=5, nodeSelector={names.HOSTNAME: "a"})
    cluster.configure(unmoor__lastReplicaWait=wait)
    await remove(cluster, pods[0])
    await cluster.run_for(400)

    assert await remove(cluster, pods[1]) == expected
    assert await remove(cluster, pods[2]) == {LIMIT, MAJORITY}


@pytest.mark.parametrize(
    ("annotation", "expected"), [(names.REPLACE, {LIMIT}), (names.STATUS_CHECK_FAILED, set())]
)
@with_cluster(BESIDE)
async def test_only_the_repair_of_an_unhealthy_node_has_a_short_patience(
    cluster, annotation, expected
):
    pods = await start_drain(
        cluster, method="repair", replicas=5, nodeSelector={names.HOSTNAME: "a"}
    )
    cluster.annotate(kinds.NODES.ref("a"), {annotation: names.TRUE})
    await remove(cluster, pods[0])
    await cluster.run_for(400)

    assert await remove(cluster, pods[1]) == expected


@pytest.mark.parametrize(
    ("replicas", "mark", "expected"),
    [(3, names.TRUE, {LIMIT, SURGE}), (4, names.TRUE, set()), (3, None, set())],
)
@with_cluster(BESIDE)
async def test_a_deployment_that_needs_all_its_pods_must_surge(cluster, replicas, mark, expected):
    """Kubernetes rounds the default ``maxUnavailable`` of 25 % down."""
    cluster.checker.tolerances.may_refuse_surges = False
    pods = await start_drain(cluster, kind=kinds.DEPLOYMENTS, replicas=replicas)
    cluster.annotate(POOL, {names.SURGE_BY_DEFAULT: mark, names.SURGE_SINGLE_REPLICAS: names.TRUE})

    assert await remove(cluster, pods[0]) == expected
