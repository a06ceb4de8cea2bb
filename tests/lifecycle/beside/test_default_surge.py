"""The single replicas of a newly adopted pool surge, and its rollouts end despite faults."""

import pytest

from tests.support.lifecycle.rollout_pool import (
    SHORT,
    add_nodes,
    annotate,
    edit_template,
    list_old,
)
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.drain.surges.surge_eligibility import will_surge
from unmoor.model import handover, names
from unmoor.model.kinds import DEPLOYMENTS, NODE_CLAIMS, NODES, PODS, SURGE_RESOURCES
from unmoor.model.moment import MINUTE
from unmoor.policy.context.concurrency import list_running
from unmoor.policy.provisioning.reservations import find_pending_moves
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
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


async def roll(cluster, ready="true", **settings):
    cluster.watch_ready()
    edit_template(cluster, ready)
    await cluster.start(**SHORT | settings)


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
@with_cluster(BESIDE)
async def test_a_single_replica_stays_up_unless_declined(cluster, annotations, settings, fewest):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", annotations)
    await cluster.start(**settings)
    await cluster.run_for(5)

    cluster.watch_ready()
    edit_template(cluster, "true")

    await expect_done(cluster)
    assert cluster.fewest_ready == fewest


@with_cluster(BESIDE)
async def test_an_observer_assumes_the_surges_of_an_adoption(cluster):
    await add_nodes(cluster, "a")
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))

    await cluster.start(is_observing=True)

    await cluster.run_for(5)
    view = cluster.view
    assert [will_surge(view, pod) for pod in view.pods_on("a")] == [True]


@pytest.mark.parametrize(("pdb", "left"), [({"minAvailable": 1}, ""), ({"maxUnavailable": 0}, "a")])
@with_cluster(BESIDE)
async def test_the_default_passes_a_pdb_unless_it_forbids_evictions(cluster, pdb, left):
    await add_nodes(cluster, "a")
    cluster.create(fixtures.pdb("a0", "default", "a0", **pdb))

    await roll(cluster)

    await cluster.run_for(MINUTE)
    assert (list_old(cluster), cluster.fewest_ready, bool(cluster.phases())) == (left, 1, not left)


@with_cluster(BESIDE)
async def test_pods_are_evicted_as_usual_until_the_permission_is_granted(cluster):
    await add_nodes(cluster, "ab")
    cluster.api = RefusingApi(cluster.api, LISTS | PATCHES)
    await roll(cluster, unmoor__driftBakeTime="2m")
    await cluster.until(lambda: list_old(cluster) == "b" and cluster.count_ready() == 2)
    assert cluster.fewest_ready == 1
    await cluster.run_for(20)
    assert cluster.events("SurgeNotPermitted").count("surge.enabled=true") == 1

    cluster.api.refused = ()
    cluster.watch_ready()

    await expect_done(cluster)
    assert cluster.fewest_ready == 2


@pytest.mark.parametrize("message", ["cannot patch pods", "a policy denied the request"])
@with_cluster(BESIDE)
async def test_a_denied_patch_does_not_keep_a_drifted_node(cluster, message):
    await add_nodes(cluster, "a")
    cluster.api = RefusingApi(cluster.api, PATCHES, message)

    await roll(cluster, unmoor__disruptionHistoryLimit="10")

    await expect_done(cluster)
    assert "Cancelled" not in cluster.phases()
    assert cluster.events("SurgeSkipped")


@pytest.mark.parametrize(
    ("replicas", "max_wait"),
    [((1, 1), "72h"), ((1, 1), "2m"), ((1,), "2m")],
    ids=["proven", "wait-ends", "unproven"],
)
@with_cluster(BESIDE)
async def test_the_surge_on_a_lone_node_fails(cluster, replicas, max_wait):
    """``tests/drain/test_decision.py`` has the other causes of a failure."""
    await add_nodes(cluster, "a", replicas)
    annotate(cluster, "a0", {STUCK: "Unready"})
    await roll(cluster, unmoor__maxWait=max_wait)
    await cluster.until(lambda: cluster.events("SurgeFailed"))
    assert cluster.fewest_ready == len(replicas)

    await cluster.run_for(5 * MINUTE)

    assert (list_old(cluster), cluster.fewest_ready) == ("a", len(replicas))
    await cluster.until(lambda: not has_released_pod(cluster))


@with_cluster(BESIDE)
async def test_a_pod_that_keeps_its_replacement_out_of_the_only_zone_is_evicted(cluster):
    await add_nodes(cluster, "a", ())
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    cluster.deploy(affinity={"podAntiAffinity": required})
    await cluster.until(cluster.count_ready)

    await roll(cluster, unmoor__maxWait="1m")

    await expect_done(cluster)
    await cluster.until(cluster.count_ready)


@pytest.mark.parametrize("annotations", [{}, {names.SURGE: "true"}])
@with_cluster(BESIDE)
async def test_a_stuck_rollout_keeps_its_single_replica_after_the_wait(cluster, annotations):
    """The other node is the canary, without which no wait would end."""
    await add_nodes(cluster, "b")
    cluster.add_node("a")
    cluster.deploy()
    await cluster.until(lambda: cluster.count_ready() == 2)
    annotate(cluster, "web", annotations)
    unready = {"metadata": {"annotations": {READY: "false"}}}
    cluster.server.patch(DEPLOYMENTS.ref("web", "default"), {"spec": {"template": unready}})

    await roll(cluster, unmoor__maxWait="3m")

    await cluster.run_for(2 * MINUTE)
    assert not any(c.nodes[0].name == "a" for c in cluster.commands.values())
    await cluster.run_for(8 * MINUTE)
    assert (list_old(cluster), cluster.count_ready()) == ("a", 2)


@with_cluster(BESIDE)
async def test_a_pod_with_a_zonal_spread_surges_into_another_zone(cluster):
    cluster.karpenter.offer_zones("zone-a", "zone-b")
    await add_nodes(cluster, "a", ())
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    spread = term | {"maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}
    cluster.deploy(topologySpreadConstraints=[spread])
    await cluster.until(cluster.count_ready)

    await roll(cluster)

    await expect_done(cluster, 2 * MINUTE)
    assert cluster.fewest_ready == 1


@with_cluster(BESIDE)
async def test_consolidation_leaves_a_pod_whose_surge_fails(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    cluster.deploy()
    await cluster.until(cluster.count_ready)
    annotate(cluster, "web", {REFUSE_PODS: "the webhook is down"})
    cluster.set_conditions(NODE_CLAIMS.ref("a"), "Consolidatable")
    cluster.watch_ready()

    await cluster.start(timing__uncordonCooldown="20s", unmoor__workloadMoveCooldown="0s")

    await cluster.until(lambda: cluster.phases().count("Cancelled") == 2, 30 * MINUTE)
    assert "the webhook is down" in cluster.events("SurgeFailed")
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 1)


@with_cluster(BESIDE)
async def test_a_bad_template_takes_nothing_down_even_after_the_wait(cluster):
    await add_nodes(cluster, "ab")

    await roll(cluster, "false", unmoor__maxWait="1m")

    await cluster.run_for(25 * MINUTE)
    assert cluster.events("RolloutHalted")
    assert (list_old(cluster), cluster.fewest_ready) == ("ab", 2)


@pytest.mark.parametrize("first", ["false", "yes"], ids=["bad", "good"])
@with_cluster(BESIDE)
async def test_the_template_changes_again_during_a_surge(cluster, first):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {START_SECONDS: "30"})
    await roll(cluster, first)
    await cluster.until(lambda: has_released_pod(cluster))

    edit_template(cluster, "true")

    def list_templates():
        return {node["metadata"]["labels"].get(READY) for node in cluster.get_all(NODES)}

    await cluster.until(lambda: list_templates() == {"true"}, 10 * MINUTE)
    await expect_done(cluster)
    assert cluster.fewest_ready == 2


@pytest.mark.parametrize("down_s", [0, 4 * MINUTE])
@with_cluster(BESIDE)
async def test_the_controller_is_killed_during_a_surge(cluster, down_s):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {START_SECONDS: "30"})
    await roll(cluster)
    await cluster.until(lambda: has_released_pod(cluster))

    await cluster.process.kill()
    await cluster.run_for(down_s)
    await cluster.process.start()

    await expect_done(cluster)
    assert cluster.fewest_ready == 2


@with_cluster(BESIDE)
async def test_a_rollout_ends_under_a_full_quota(cluster):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {POD_QUOTA: "1"})

    await roll(cluster)

    await expect_done(cluster)
    assert "a quota or a topology constraint had no room" in cluster.events("SurgeSkipped")
    await cluster.until(lambda: cluster.count_ready() == 2, MINUTE)


@with_cluster(BESIDE)
async def test_no_room_is_reserved_for_a_pod_whose_successor_has_a_node(cluster):
    await add_nodes(cluster, "a")
    await roll(cluster, "false")
    await cluster.until(lambda: has_released_pod(cluster))
    await cluster.run_for(5)

    view = cluster.view.freeze()
    moves = find_pending_moves(view, list_running(view))

    assert (moves.sources, moves.pods) == ({"a"}, ())


@with_cluster(BESIDE)
async def test_a_release_during_a_surge_restores_the_pod(cluster):
    await add_nodes(cluster, "a")
    await roll(cluster, "false")
    await cluster.until(lambda: has_released_pod(cluster))

    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))

    await cluster.until(lambda: not has_released_pod(cluster), MINUTE)
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 1)


@with_cluster(BESIDE)
async def test_spot_capacity_runs_out_during_a_rollout(cluster):
    await add_nodes(cluster, "ab")
    spot = [{"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.SPOT]}]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": spot}}}})
    await roll(cluster)
    await cluster.until(lambda: has_released_pod(cluster))

    cluster.karpenter.sold_out = {names.SPOT}

    await cluster.until(lambda: cluster.events("InsufficientCapacity"))
    assert (list_old(cluster), has_released_pod(cluster)) == ("b", False)
    cluster.karpenter.sold_out = set()
    await expect_done(cluster)
    assert cluster.fewest_ready == 2
