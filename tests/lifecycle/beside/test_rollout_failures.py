"""Rollouts beside Karpenter with a bad template, a broken workload or a surge that fails."""

import pytest

from tests.support.lifecycle.rollout_pool import (
    FULL_QUOTA,
    SHORT,
    add_nodes,
    annotate,
    edit_template,
    list_old,
    use_recreate,
)
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.analysis.rollout.status import get_status
from unmoor.drain.facts.successor import Successors
from unmoor.model import names
from unmoor.model.kinds import DEPLOYMENTS, DISRUPTIONS, NODE_CLAIMS, NODES, PODS
from unmoor.model.moment import MINUTE
from unmoor.policy.drift.rollout import find_halt
from unmoor.policy.holds.replicas import name_halted_pool
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("fix", [None, "true"], ids=["reverted", "corrected"])
@pytest.mark.parametrize("replicas", [(1, 1), (1, 2)], ids=["settling", "draining"])
@with_cluster(BESIDE)
async def test_a_fix_repairs_the_canary_at_once(cluster, replicas, fix):
    await add_nodes(cluster, "abcd", replicas)
    use_recreate(cluster)
    total = cluster.count_ready()
    edit_template(cluster, "false")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() < total)
    await cluster.run_for(2 * MINUTE)
    assert cluster.count_ready() == total - 2

    edit_template(cluster, fix)

    await cluster.until(lambda: cluster.count_ready() != total - 2, MINUTE)
    await cluster.until(lambda: cluster.count_ready() == total, 5)


@pytest.mark.parametrize("replicas", [(1,), (1, 1)])
@with_cluster(BESIDE)
async def test_a_second_bad_node_does_not_wait_for_the_next_canary(cluster, replicas):
    await add_nodes(cluster, "ab", replicas)
    use_recreate(cluster)
    total = cluster.count_ready()
    edit_template(cluster, "false")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() < total)
    cluster.add_node("second")
    cluster.scale("a0", 2)
    await cluster.run_for(2 * MINUTE)

    edit_template(cluster, "true")

    await cluster.until(lambda: cluster.count_ready() == total + 1, MINUTE)
    await cluster.run_for(MINUTE)
    assert list_old(cluster) == "b", "a node that works still waits for the bake time"


@pytest.mark.parametrize(("broken", "left"), [("b", ""), ("bcde", "de"), ("a", "bcde")])
@with_cluster(BESIDE)
async def test_one_broken_workload_does_not_halt_a_proven_template(cluster, broken, left):
    await add_nodes(cluster, "abcde")
    use_recreate(cluster)
    for name in broken:
        annotate(cluster, f"{name}0", {STUCK: "ImagePullBackOff"})
    paced = {names.PACE: "1m"}
    cluster.annotate(POOL, paced)
    edit_template(cluster, "true")
    await cluster.start(**SHORT)

    await cluster.run_for(8 * MINUTE)

    assert list_old(cluster) == left
    assert bool(cluster.events("RolloutHalted")) is bool(left)
    view = cluster.view.freeze()
    status = get_status(view, cluster.env.clock.now(), view.node_pool(POOL.name))
    assert status.state == ("halted" if left else "progressing")
    assert "is not ready on the new node" in status.waits_for[0]


@pytest.mark.parametrize(
    "fault", [{STUCK: "Unready"}, {REFUSE_PODS: "the webhook is down"}], ids=["lock", "webhook"]
)
@with_cluster(BESIDE)
async def test_after_a_failed_surge_the_other_nodes_go_first(cluster, fault):
    await add_nodes(cluster, "abc")
    annotate(cluster, "a0", fault)
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all", timing__failedOfferingTTL="30s", **SHORT)

    await cluster.until(lambda: list_old(cluster) == "a", 12 * MINUTE)
    assert cluster.count_ready() == 3
    await cluster.run_for(5 * MINUTE)

    assert (list_old(cluster), cluster.count_ready()) == ("a", 3)
    # Until a second canary has run, a lock looks like a bad image.
    assert bool(cluster.events("RolloutHalted")) is (STUCK in fault)
    view = cluster.view.freeze()
    assert not find_halt(view, view.node_pool(POOL.name), cluster.env.clock.now())


@pytest.mark.parametrize("replicas", [(1,), (1, 1)])
@with_cluster(BESIDE)
async def test_the_failed_surges_of_two_workloads_halt_a_bad_template(cluster, replicas):
    await add_nodes(cluster, "abc", replicas)
    edit_template(cluster, "false")
    await cluster.start(unmoor__surge="all", **SHORT)

    await cluster.until(lambda: cluster.events("RolloutHalted"), 8 * MINUTE / len(replicas))

    assert (list_old(cluster), cluster.count_ready()) == ("abc", 3 * len(replicas))


@with_cluster(BESIDE)
async def test_a_failing_surge_is_not_reported_as_an_eviction(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {STUCK: "ImagePullBackOff"})
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all")

    await cluster.until(lambda: cluster.events("WorkloadNotRecovered"), 5 * MINUTE)

    message = cluster.events("WorkloadNotRecovered")
    assert "started a surge whose new pods are not ready" in message
    assert "keep serving; pod default/a0" in message
    assert cluster.count_ready() == 1


@with_cluster(BESIDE)
async def test_a_hold_for_a_failed_pull_names_the_halted_pool(cluster):
    await add_nodes(cluster, "a")
    use_recreate(cluster)
    cluster.add_node("b", "small")
    cluster.deploy("other", replicas=1, containers=[{"name": "main", "image": "a0"}])
    await cluster.until(lambda: cluster.count_ready() == 2)
    cluster.annotate(NODES.ref("b"), {names.DO_NOT_DISRUPT: "true"})
    cluster.server.patch(
        POOL, {"spec": {"template": {"metadata": {"labels": {STUCK: "ImagePullBackOff"}}}}}
    )
    edit_template(cluster, "true")
    await cluster.start(**SHORT)

    await cluster.until(lambda: cluster.events("RolloutHalted"), 8 * MINUTE)
    await cluster.run_for(MINUTE)

    view = cluster.view.freeze()
    [serving] = view.pods_on("b")
    now = cluster.env.clock.now()
    failure = name_halted_pool(view, Successors(view, now).get_failure(serving), now)
    assert failure.cause.endswith(f"of NodePool {POOL.name}, whose rollout is halted")
    assert failure.remedy.startswith(f"fix the template of nodepool/{POOL.name} if")


@with_cluster(BESIDE)
async def test_a_surge_under_a_full_quota_is_undone_after_a_minute(cluster):
    await add_nodes(cluster, "ab")
    annotate(cluster, "a0", {POD_QUOTA: "1"})
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: cluster.events("Surging"))

    await cluster.until(lambda: "a" not in list_old(cluster), 2 * MINUTE)

    await cluster.until(lambda: cluster.count_ready() == 2, MINUTE)
    assert not cluster.events("SurgeFailed")


@with_cluster(BESIDE)
async def test_a_refused_surge_does_not_hold_another_pool(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {REFUSE_PODS: "the webhook is down"})
    edit_template(cluster, "true")
    cluster.add_pool("other", disruption={"consolidateAfter": "Never"})
    cluster.add_node("b", pool="other")
    cluster.deploy(cpu="7")
    selector = {"nodeSelector": {names.NODE_POOL: "other"}}
    cluster.server.patch(
        DEPLOYMENTS.ref("web", "default"), {"spec": {"template": {"spec": selector}}}
    )
    await cluster.run_for(MINUTE)
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: cluster.events("Surging"))
    await cluster.run_for(5)

    cluster.set_conditions(NODE_CLAIMS.ref("b"), "Drifted")

    await cluster.until(lambda: "b" in cluster.tainted(), 15)
    assert "a" in cluster.tainted()


@with_cluster(BESIDE)
async def test_a_surge_outlasts_the_restart_of_a_webhook(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {REFUSE_PODS: "the webhook is down"})
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: cluster.events("Surging"))
    await cluster.run_for(30)

    annotate(cluster, "a0", {REFUSE_PODS: None})

    await cluster.until(lambda: not list_old(cluster))
    assert not cluster.events("SurgeFailed")


@with_cluster(BESIDE)
async def test_surges_take_turns_under_a_quota(cluster):
    await add_nodes(cluster, "a", (1, 1))
    annotate(cluster, "a0", {REFUSE_PODS: FULL_QUOTA})
    annotate(cluster, "a1", {START_SECONDS: "30"})
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: cluster.events("Surged"))
    await cluster.run_for(20)

    annotate(cluster, "a0", {REFUSE_PODS: None})

    await cluster.until(lambda: not list_old(cluster))
    assert not cluster.events("SurgeFailed")


@with_cluster(BESIDE)
async def test_a_surge_ignores_the_refusal_of_an_added_replica(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {START_SECONDS: "60"})
    edit_template(cluster, "true")
    await cluster.start(unmoor__surge="all")
    await cluster.until(lambda: len(cluster.get_all(PODS)) == 2)

    annotate(cluster, "a0", {REFUSE_PODS: FULL_QUOTA})
    cluster.scale("a0", 3)

    await cluster.until(lambda: not list_old(cluster))
    assert not cluster.events("SurgeFailed")


@with_cluster(BESIDE)
async def test_a_paused_command_is_not_blamed_for_the_next_eviction(cluster):
    await add_nodes(cluster, "a", (2,))
    annotate(cluster, "a0", {START_SECONDS: "30", names.SURGE: "false"})
    edit_template(cluster, "true")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 1)
    cluster.annotate(POOL, {names.PAUSED: "true"})
    await cluster.run_for(2 * MINUTE)
    assert (cluster.phases(), cluster.count_ready()) == (["Cancelled"], 2)

    annotate(cluster, "a0", {REFUSE_PODS: FULL_QUOTA})
    cluster.annotate(POOL, {names.PAUSED: None})
    await cluster.until(lambda: cluster.count_ready() == 1)
    await cluster.run_for(20)

    assert not any(command["status"].get("outcome") for command in cluster.get_all(DISRUPTIONS))
    assert not cluster.events("WorkloadNotRecovered")


@with_cluster(BESIDE)
async def test_consolidation_does_not_undo_a_blocked_rollout(cluster):
    await add_nodes(cluster, "ab", (2, 4))
    annotate(cluster, "b0", {REFUSE_PODS: "the webhook is down"})
    cluster.scale("b0", 3)
    edit_template(cluster, "true")
    await cluster.start(**SHORT)
    await cluster.until(lambda: list_old(cluster) == "b")

    for name in ("a1", "b1"):
        cluster.scale(name, 0)
    cluster.server.patch(POOL, {"spec": {"disruption": {"consolidateAfter": "0s"}}})
    await cluster.until(lambda: "drifted node b" in cluster.events("Unconsolidatable"), 20 * MINUTE)
    await cluster.run_for(MINUTE)

    assert "would return to the drifted node b" in cluster.events("Unconsolidatable")
    assert {pod.name[:2] for pod in cluster.env.ctx.store.pods_on("b")} == {"b0"}
