"""Whole commands move pods as gently as their workloads' own rolling updates do."""

import pytest

from tests.support.lifecycle.rollout_pool import (
    SHORT,
    add_nodes,
    annotate,
    edit_template,
    list_old,
)
from tests.support.sim.simulated_cluster import BESIDE, LONG_DRAINS, POOL, with_cluster
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ControllerState, ControllerStatus
from unmoor.analysis.status.setup import UNMOOR, Setup
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.node.pod_start import LOCK, START_SECONDS, STUCK

pytestmark = pytest.mark.slow


async def add_workload(cluster, kind, replicas, cpu="100m", start_s=20):
    template, ready = (
        fixtures.pod_template("db", {START_SECONDS: str(start_s)}),
        cluster.count_ready(),
    )
    template["spec"]["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
    cluster.create(fixtures.workload(kind, "db", "default", template, replicas=replicas))
    await cluster.until(lambda: cluster.count_ready() == ready + replicas, 10 * MINUTE)


async def add_lock_holder(cluster, state):
    template = fixtures.pod_template("web", {LOCK: state})
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "web", "default", template, replicas=1))
    await cluster.until(cluster.count_ready)


async def expect_replaced(cluster, ready, timeout_s=10 * MINUTE):
    await cluster.until(lambda: not list_old(cluster) and cluster.count_ready() == ready, timeout_s)


@pytest.mark.parametrize(("nodes", "cpu"), [("abc", "5"), ("a", "1")], ids=["apart", "together"])
@with_cluster(BESIDE)
async def test_a_rollout_keeps_the_majority_of_a_quorum(cluster, nodes, cpu):
    await add_nodes(cluster, nodes, (), budget="3")
    await add_workload(cluster, kinds.STATEFUL_SETS, 3, cpu)
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(**SHORT)

    await expect_replaced(cluster, 3)
    assert cluster.fewest_ready == 2


@with_cluster(BESIDE)
async def test_consolidation_keeps_the_majority_of_a_quorum(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    await add_workload(cluster, kinds.STATEFUL_SETS, 3)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("a"), "Consolidatable")
    cluster.watch_ready()

    await cluster.start()

    await expect_replaced(cluster, 3)
    assert cluster.fewest_ready == 2


@with_cluster(BESIDE)
async def test_a_drain_that_moves_one_replica_at_a_time_does_not_stall(cluster):
    await add_nodes(cluster, "a", ())
    await add_workload(cluster, kinds.DEPLOYMENTS, 7)
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(timing__drainStallTimeout="40s", timing__workloadRecoveryTimeout="40s")

    await expect_replaced(cluster, 7)
    assert (cluster.fewest_ready, len(cluster.phases())) == (6, 1)
    assert not any("stalled" in verdict.reason for verdict in cluster.verdicts)


@with_cluster(BESIDE)
async def test_a_bad_template_takes_nothing_down_under_a_grace_period(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("a", terminationGracePeriod="24h")
    for name in ("web", "api"):
        cluster.deploy(name)
    await cluster.until(lambda: cluster.count_ready() == 2)
    await add_workload(cluster, kinds.STATEFUL_SETS, 1)
    cluster.watch_ready()
    edit_template(cluster, "false")

    await cluster.start(**SHORT)

    await cluster.run_for(6 * MINUTE)
    assert cluster.events("RolloutHalted")
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 3)


@with_cluster(BESIDE)
async def test_the_deletion_of_a_slow_blocked_pod_waits_for_a_neighbouring_quorum(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("a", terminationGracePeriod="10m")
    cluster.deploy("web", terminationGracePeriodSeconds=600)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    await cluster.until(cluster.count_ready)
    # The blocked pod is due after five minutes, and the last member has its turn after six.
    await add_workload(cluster, kinds.STATEFUL_SETS, 3, start_s=180)
    cluster.watch_ready()
    edit_template(cluster, "true")
    cluster.karpenter.terminates = False
    await cluster.start()

    claim = kinds.NODE_CLAIMS.ref("a")
    await cluster.until(lambda: "deletionTimestamp" in cluster.server.get(claim)["metadata"], 500)

    pods = [p["metadata"] for p in cluster.get_all(kinds.PODS) if p["spec"].get("nodeName") == "a"]
    assert [pod["labels"]["app"] for pod in pods if "deletionTimestamp" not in pod] == ["web"]
    assert cluster.fewest_ready == 3


@with_cluster(BESIDE)
async def test_pods_whose_successors_stay_unready_keep_serving(cluster):
    await add_nodes(cluster, "abc")
    for name in ("b0", "c0"):
        annotate(cluster, name, {STUCK: "Unready"})
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(**SHORT | {"timing__surgeTimeout": "40s"})

    await cluster.until(lambda: cluster.phases().count("Cancelled") == 4, 15 * MINUTE)
    assert (list_old(cluster), cluster.fewest_ready) == ("bc", 3)


@with_cluster(BESIDE)
async def test_one_failure_does_not_use_up_the_attempt_of_another_pod(cluster):
    await add_nodes(cluster, "a", (1, 1))
    annotate(cluster, "a0", {REFUSE_PODS: "the webhook is down"})
    annotate(cluster, "a1", {STUCK: "Unready"})
    cluster.watch_ready()
    edit_template(cluster, "true")
    await cluster.start(unmoor__driftCanary="false", **SHORT)
    await cluster.until(lambda: cluster.events("SurgeFailed"))

    annotate(cluster, "a0", {REFUSE_PODS: None})
    annotate(cluster, "a1", {REFUSE_PODS: "the webhook is down"})

    await cluster.until(lambda: "pod default/a1" in cluster.events("SurgeFailed"))
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 2)


@pytest.mark.parametrize("state", ["Unready", "CrashLoopBackOff"])
@with_cluster(BESIDE)
async def test_a_lock_keeps_the_node_until_its_annotation_is_set(cluster, state):
    await add_nodes(cluster, "a", ())
    await add_lock_holder(cluster, state)
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(timing__surgeTimeout="40s", unmoor__maxWait="3m")

    await cluster.run_for(3 * MINUTE)
    assert cluster.events("RolloutHalted"), "with one workload, a lock looks like a bad image"
    cluster.annotate(POOL, {names.RESUME_ROLLOUT: cluster.last_command.name})
    assert cluster.fewest_ready == 1
    assert "deployment/web unmoor.dev/surge=false" in cluster.events("SurgeFailed")
    await cluster.run_for(4 * MINUTE)
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 1)

    annotate(cluster, "web", {names.SURGE: "false"})
    await expect_replaced(cluster, 1, 4 * MINUTE)


@with_cluster(BESIDE)
async def test_failed_surges_do_not_take_a_neighbouring_database_down(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    await add_lock_holder(cluster, "Unready")
    await add_workload(cluster, kinds.STATEFUL_SETS, 1, cpu="1")
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("a"), "Consolidatable")
    cluster.watch_ready()

    await cluster.start(
        timing__surgeTimeout="40s",
        timing__uncordonCooldown="20s",
        unmoor__workloadMoveCooldown="0s",
    )

    await cluster.until(lambda: cluster.phases().count("Cancelled") == 2, 30 * MINUTE)
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 2)


@with_cluster(BESIDE)
async def test_a_surge_outlasts_a_cold_image_pull(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {START_SECONDS: "960"})
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(**LONG_DRAINS)

    await expect_replaced(cluster, 1, 20 * MINUTE)
    assert (cluster.fewest_ready, cluster.events("SurgeFailed")) == (1, "")


@with_cluster(BESIDE)
async def test_the_status_gives_the_remedy_during_a_surge_and_after_its_failure(cluster):
    def get_status():
        setup = Setup(ControllerStatus(ControllerState.RUNNING, ""), UNMOOR)
        return build_status(cluster.view.freeze(), cluster.env.clock.now(), setup)

    await add_nodes(cluster, "a", ())
    await add_lock_holder(cluster, "CrashLoopBackOff")
    edit_template(cluster, "true")
    await cluster.start(timing__surgeTimeout="40s")
    await cluster.run_for(30)

    [problem] = get_status().problems
    assert "CrashLoopBackOff" in problem.cause
    assert problem.remedy.endswith("deployment/web unmoor.dev/surge=false")
    await cluster.run_for(MINUTE)
    [hold] = (hold for hold in get_status().holds if hold.rule == "failed-surge")
    # The rollout has halted. If the image is at fault, turning surges off would cause an outage.
    assert "unmoor.dev/surge=false" not in hold.remedy
    assert "revert it" in hold.remedy
    assert "unmoor rollout resume nodepool/default" in hold.remedy
    assert hold.ends == "with-cause"
