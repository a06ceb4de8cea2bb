"""The single replicas of a newly adopted pool surge, and its rollouts end despite faults."""

import pytest

from tests.support.lifecycle.rollout_pool import (
    FULL_QUOTA,
    SHORT,
    add_nodes,
    annotate,
    count_ready,
    edit_template,
    list_old,
)
from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model import handover, names
from unmoor.model.kinds import DEPLOYMENTS, NODE_CLAIMS, NODES, PODS, SURGE_RESOURCES
from unmoor.model.moment import MINUTE
from unmoor.policy.disruption.concurrency import list_running
from unmoor.policy.pod_moves.surge_eligibility import will_surge
from unmoor.policy.provisioning.reservations import find_pending_moves
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.node.kubelet import READY
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

pytestmark = pytest.mark.slow

LISTS = {("list", resource.kind) for resource in SURGE_RESOURCES}
PATCHES = {("patch", PODS.kind)}


class RefusingApi(ApiMiddleware):
    def __init__(self, api, refused, message="cannot patch or list that resource"):
        super().__init__(api)
        self.refused, self._message = refused, message

    async def _intercept(self, call, send):
        if (call.verb, call.ref.kind) in self.refused:
            raise ApiError(403, "Forbidden", self._message)
        return await send()


def mark_pool(cluster):
    """Add the mark of a new adoption, and return the numbers of ready pods from now on."""
    cluster.server.patch(POOL, {"metadata": {"annotations": {names.SURGE_SINGLE_REPLICAS: "true"}}})
    counts = {count_ready(cluster)}
    cluster.env.ctx.store.subscribe(lambda *_: counts.add(count_ready(cluster)))
    return counts


async def roll(cluster, ready="true", **settings):
    counts = mark_pool(cluster)
    edit_template(cluster, ready)
    await cluster.start(**SHORT | settings)
    return counts


def has_released_pod(cluster):
    return any(pod.has_surge_marks for pod in cluster.env.ctx.store.sorted(PODS))


async def expect_done(cluster, timeout_s=10 * MINUTE):
    await cluster.until(lambda: not (list_old(cluster) or has_released_pod(cluster)), timeout_s)


@pytest.mark.parametrize(
    ("annotations", "settings", "fewest"),
    [
        ({}, {}, 1),
        ({}, {"unmoor__surge": "annotated"}, 0),
        ({names.SURGE: "false"}, {}, 0),
        ({names.WORKLOAD_PROTECTION: "false"}, {}, 0),
    ],
)
@in_virtual_time
async def test_a_single_replica_stays_up_unless_declined(cluster, annotations, settings, fewest):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", annotations)
    await cluster.start(**settings)
    await cluster.run_for(5)

    counts = mark_pool(cluster)
    edit_template(cluster, "true")

    await expect_done(cluster)
    assert min(counts) == fewest


@in_virtual_time
async def test_an_observer_assumes_the_surges_of_an_adoption(cluster):
    await add_nodes(cluster, "a")
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))

    await cluster.start(is_observing=True)

    await cluster.run_for(5)
    view = cluster.process.controller.store
    assert [will_surge(view, pod) for pod in view.pods_on("a")] == [True]


@pytest.mark.parametrize(("pdb", "left"), [({"minAvailable": 1}, ""), ({"maxUnavailable": 0}, "a")])
@in_virtual_time
async def test_the_default_passes_a_pdb_unless_it_forbids_evictions(cluster, pdb, left):
    await add_nodes(cluster, "a")
    cluster.server.create(*fixtures.pdb("a0", "default", "a0", **pdb))

    counts = await roll(cluster)

    await cluster.run_for(MINUTE)
    assert (list_old(cluster), min(counts), bool(cluster.phases())) == (left, 1, not left)


@in_virtual_time
async def test_pods_are_evicted_as_usual_until_the_permission_is_granted(cluster):
    await add_nodes(cluster, "ab")
    cluster.api = RefusingApi(cluster.env.api, LISTS | PATCHES)
    counts = await roll(cluster, unmoor__driftBakeTime="2m")
    await cluster.until(lambda: list_old(cluster) == "b" and count_ready(cluster) == 2)
    assert min(counts) == 1
    await cluster.run_for(20)
    assert cluster.events("SurgeNotPermitted").count("surge.enabled=true") == 1

    cluster.api.refused = ()
    counts.clear()

    await expect_done(cluster)
    assert min(counts) == 2


@pytest.mark.parametrize("message", ["cannot patch pods", "a policy denied the request"])
@in_virtual_time
async def test_a_denied_patch_does_not_keep_a_drifted_node(cluster, message):
    await add_nodes(cluster, "a")
    cluster.api = RefusingApi(cluster.env.api, PATCHES, message)

    await roll(cluster, unmoor__disruptionHistoryLimit="10")

    await expect_done(cluster)
    assert "Cancelled" not in cluster.phases()
    assert cluster.events("SurgeSkipped")


@pytest.mark.parametrize(
    ("replicas", "fault", "max_wait", "left"),
    [
        ((1, 1), {STUCK: "Unready"}, "72h", "a"),
        ((1,), {REFUSE_PODS: FULL_QUOTA}, "72h", ""),
        ((1,), {STUCK: "Unready"}, "72h", "a"),
        ((1,), {STUCK: "Unready"}, "2m", ""),
        ((1, 1), {STUCK: "CrashLoopBackOff"}, "2m", ""),
    ],
    ids=["proven", "quota", "unproven", "wait-ends", "crash"],
)
@in_virtual_time
async def test_the_surge_on_a_lone_node_fails(cluster, replicas, fault, max_wait, left):
    await add_nodes(cluster, "a", replicas)
    annotate(cluster, "a0", fault)
    counts = await roll(cluster, unmoor__maxWait=max_wait)
    await cluster.until(lambda: cluster.events("SurgeFailed"))
    assert min(counts) == len(replicas)

    await cluster.run_for(5 * MINUTE)

    assert list_old(cluster) == left
    assert (min(counts) == len(replicas)) is bool(left)
    await cluster.until(lambda: not has_released_pod(cluster))


@in_virtual_time
async def test_a_pod_that_keeps_its_replacement_out_of_the_only_zone_is_evicted(cluster):
    await add_nodes(cluster, "a", ())
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    cluster.deploy(affinity={"podAntiAffinity": required})
    await cluster.until(lambda: count_ready(cluster))

    await roll(cluster, unmoor__maxWait="1m")

    await expect_done(cluster)
    await cluster.until(lambda: count_ready(cluster))


@pytest.mark.parametrize(("annotations", "left"), [({}, ""), ({names.SURGE: "true"}, "a")])
@in_virtual_time
async def test_a_stuck_rollout_keeps_the_node_until_the_wait_ends(cluster, annotations, left):
    await add_nodes(cluster, "a", ())
    cluster.deploy()
    await cluster.until(lambda: count_ready(cluster))
    annotate(cluster, "web", annotations)
    unready = {"metadata": {"annotations": {READY: "false"}}}
    cluster.server.patch(DEPLOYMENTS.ref("web", "default"), {"spec": {"template": unready}})

    await roll(cluster, unmoor__maxWait="3m")

    await cluster.run_for(2 * MINUTE)
    assert cluster.phases() == []
    await cluster.run_for(8 * MINUTE)
    assert (list_old(cluster), count_ready(cluster)) == (left, 1)


@in_virtual_time
async def test_a_pod_with_a_zonal_spread_surges_into_another_zone(cluster):
    cluster.offer_zones("zone-a", "zone-b")
    await add_nodes(cluster, "a", ())
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    spread = term | {"maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}
    cluster.deploy(topologySpreadConstraints=[spread])
    await cluster.until(lambda: count_ready(cluster))

    counts = await roll(cluster)

    await expect_done(cluster, 2 * MINUTE)
    assert min(counts) == 1


@in_virtual_time
async def test_consolidation_leaves_a_pod_whose_surge_fails(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    cluster.deploy()
    await cluster.until(lambda: count_ready(cluster))
    annotate(cluster, "web", {REFUSE_PODS: FULL_QUOTA})
    cluster.set_conditions(NODE_CLAIMS.ref("a"), "Consolidatable")
    counts = mark_pool(cluster)

    await cluster.start(timing__uncordonCooldown="20s", unmoor__workloadMoveCooldown="0s")

    await cluster.until(lambda: cluster.phases().count("Cancelled") == 2, 30 * MINUTE)
    assert "exceeded quota" in cluster.events("SurgeFailed")
    assert (list_old(cluster), min(counts)) == ("a", 1)


@in_virtual_time
async def test_a_bad_template_takes_nothing_down_even_after_the_wait(cluster):
    await add_nodes(cluster, "ab")

    counts = await roll(cluster, "false", unmoor__maxWait="1m")

    await cluster.run_for(25 * MINUTE)
    assert cluster.events("RolloutHalted")
    assert (list_old(cluster), min(counts)) == ("ab", 2)


@pytest.mark.parametrize("first", ["false", "yes"], ids=["bad", "good"])
@in_virtual_time
async def test_the_template_changes_again_during_a_surge(cluster, first):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {START_SECONDS: "30"})
    counts = await roll(cluster, first)
    await cluster.until(lambda: has_released_pod(cluster))

    edit_template(cluster, "true")

    def list_templates():
        return {node["metadata"]["labels"].get(READY) for node in cluster.get_all(NODES)}

    await cluster.until(lambda: list_templates() == {"true"}, 10 * MINUTE)
    await expect_done(cluster)
    assert min(counts) == 2


@pytest.mark.parametrize("down_s", [0, 4 * MINUTE])
@in_virtual_time
async def test_the_controller_is_killed_during_a_surge(cluster, down_s):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {START_SECONDS: "30"})
    counts = await roll(cluster)
    await cluster.until(lambda: has_released_pod(cluster))

    await cluster.process.kill()
    await cluster.run_for(down_s)
    await cluster.process.start()

    await expect_done(cluster)
    assert min(counts) == 2


@in_virtual_time
async def test_a_rollout_ends_under_a_full_quota(cluster):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {REFUSE_PODS: FULL_QUOTA})

    await roll(cluster)

    await expect_done(cluster)
    assert "exceeded quota" in cluster.events("SurgeFailed")


@in_virtual_time
async def test_no_room_is_reserved_for_a_pod_whose_successor_has_a_node(cluster):
    await add_nodes(cluster, "a")
    await roll(cluster, "false")
    await cluster.until(lambda: has_released_pod(cluster))
    await cluster.run_for(5)

    view = cluster.process.controller.store.freeze()
    moves = find_pending_moves(view, list_running(view))

    assert (moves.sources, moves.pods) == ({"a"}, ())


@in_virtual_time
async def test_a_release_during_a_surge_restores_the_pod(cluster):
    await add_nodes(cluster, "a")
    counts = await roll(cluster, "false")
    await cluster.until(lambda: has_released_pod(cluster))

    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))

    await cluster.until(lambda: not has_released_pod(cluster), MINUTE)
    assert (list_old(cluster), min(counts)) == ("a", 1)


@in_virtual_time
async def test_spot_capacity_runs_out_during_a_rollout(cluster):
    await add_nodes(cluster, "ab")
    spot = [{"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.SPOT]}]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": spot}}}})
    counts = await roll(cluster)
    await cluster.until(lambda: has_released_pod(cluster))

    cluster.sold_out = {names.SPOT}

    await cluster.until(lambda: cluster.events("InsufficientCapacity"))
    assert (list_old(cluster), has_released_pod(cluster)) == ("b", False)
    cluster.sold_out = set()
    await expect_done(cluster)
    assert min(counts) == 2
