"""A drain keeps as many pods available as the workload's own rolling update does.

Kubernetes rounds the default ``maxUnavailable`` of 25 % down, and updates a StatefulSet one member
at a time, whatever PDBs there are.
"""

from datetime import datetime

import msgspec
import pytest

from tests.support.scenarios.floor import (
    WEB,
    add_workload,
    apart,
    drift,
    expect_gone,
    provision,
    until_released,
)
from tests.support.sim.simulated_cluster import (
    BESIDE,
    BESIDE_MODEL,
    LONG_DRAINS,
    STANDALONE,
    with_cluster,
)
from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.moment import MINUTE, rfc3339
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.controllers.statefulset import OLDER_UPDATES
from unmoor.sim.node.kubelet import READY
from unmoor.sim.node.pod_start import START_SECONDS, STUCK
from unmoor.sim.replay.load_balancers import REGISTRATION_S

pytestmark = pytest.mark.slow

WEEK_S = 7 * 24 * 3600
STOPS_FIRST = {"rollingUpdate": {"maxUnavailable": 1}}


@pytest.mark.parametrize(
    ("kind", "replicas", "spec", "fewest"),
    [
        (kinds.DEPLOYMENTS, 3, {}, 3),
        (kinds.DEPLOYMENTS, 8, {}, 6),
        (kinds.DEPLOYMENTS, 16, {"strategy": {"rollingUpdate": {"maxUnavailable": 0}}}, 16),
        (kinds.STATEFUL_SETS, 5, {}, 4),
    ],
)
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_loose_pdb_does_not_lower_the_floor(cluster, kind, replicas, spec, fewest):
    add_workload(cluster, replicas, kind, **spec)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    old = await provision(cluster, replicas)

    drift(cluster)

    await expect_gone(cluster, old)
    assert cluster.fewest_ready == fewest


@pytest.mark.parametrize(
    ("kind", "replicas", "fewest"),
    [(kinds.STATEFUL_SETS, 3, 2), (kinds.DEPLOYMENTS, 1, 1), (kinds.DEPLOYMENTS, 5, 4)],
)
@pytest.mark.parametrize("has_pdb", [False, True])
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_long_grace_period_does_not_lift_the_floor(
    cluster, kind, replicas, fewest, has_pdb
):
    add_workload(cluster, replicas, kind, pod={"terminationGracePeriodSeconds": WEEK_S})
    if has_pdb:
        cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    old = await provision(cluster, replicas, period="24h")

    drift(cluster)

    await expect_gone(cluster, old)
    assert cluster.fewest_ready == fewest


@with_cluster(BESIDE_MODEL)
async def test_a_long_grace_period_does_not_extend_that_of_the_node(cluster):
    add_workload(cluster, 1, pod={"terminationGracePeriodSeconds": WEEK_S})
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    await provision(cluster, 1, period="4m")
    [claim] = map(kinds.NODE_CLAIMS.ref, cluster.get_names(kinds.NODE_CLAIMS))

    def get_end():
        annotations = cluster.server.get(claim)["metadata"]["annotations"]
        return annotations.get(names.KARPENTER_TERMINATION_TIME)

    drift(cluster)
    await cluster.until(lambda: "Deleting" in cluster.phases())
    started = cluster.env.clock.now().wall
    await cluster.until(get_end)

    assert (datetime.fromisoformat(get_end()) - started).total_seconds() == pytest.approx(
        240, abs=5
    )


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_replacing_a_healthy_node_costs_no_majority(cluster):
    add_workload(
        cluster, 3, kinds.STATEFUL_SETS, pod=apart(names.HOSTNAME), podManagementPolicy="Parallel"
    )
    await provision(cluster, 3, timing__workloadRecoveryTimeout="1m")
    await cluster.run_for(15 * MINUTE)
    first, _, last = cluster.pods()
    cluster.annotate(kinds.object_ref(last), {READY: "false"})
    cluster.set_conditions(kinds.object_ref(last), "Ready", status="False")
    await cluster.until(lambda: cluster.count_ready() == 2)

    cluster.annotate(kinds.NODES.ref(first.node_name), {names.REPLACE: "true"})

    await cluster.run_for(4 * MINUTE)
    assert cluster.fewest_ready == 2
    assert "must keep its majority" in cluster.events("DeprovisioningBlocked")


@pytest.mark.parametrize("min_ready_s", [0, 5], ids=["left-to-the-pdb", "stalled"])
@with_cluster(STANDALONE)
async def test_the_floor_holds_on_a_node_that_its_command_has_deleted(cluster, min_ready_s):
    add_workload(cluster, 6, minReadySeconds=min_ready_s)
    settings = {"unmoor__drainDeadline": "1h", "timing__drainStallTimeout": "1m"}
    [old] = await provision(cluster, 6, **settings)
    drift(cluster)
    await cluster.until(lambda: len(cluster.pods(on=old)) < 6)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=100))
    await cluster.until(lambda: cluster.view.node(old).is_deleting)

    cluster.server.delete(kinds.PDBS.ref("web", "default"))

    await expect_gone(cluster, {old})
    assert cluster.fewest_ready == 5


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_quota_leaves_one_eviction_at_a_time(cluster):
    add_workload(cluster, 3)
    old = await provision(cluster, 3)
    quota = "exceeded quota: pods, requested: pods=1, used: pods=3, limited: pods=3"
    cluster.annotate(WEB, {REFUSE_PODS: quota})
    drift(cluster)
    await cluster.until(lambda: "Deleting" in cluster.phases())

    await cluster.run_for(55)
    assert cluster.fewest_ready == 3
    await cluster.until(lambda: cluster.count_ready() == 2, MINUTE)

    cluster.annotate(WEB, {REFUSE_PODS: None})
    await expect_gone(cluster, old)
    assert (cluster.fewest_ready, cluster.events("SurgeFailed")) == (2, "")


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_replica_in_every_zone_leaves_one_eviction_at_a_time(cluster):
    add_workload(cluster, 3, pod=apart(names.ZONE))
    old = await provision(cluster, 3)

    drift(cluster)

    await expect_gone(cluster, old, 6)
    assert (cluster.fewest_ready, cluster.events("SurgeFailed")) == (2, "")


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_surge_uses_a_zone_that_has_no_replica(cluster):
    add_workload(cluster, 2, pod=apart(names.ZONE))
    old = await provision(cluster, 2)

    drift(cluster)

    await expect_gone(cluster, old, 10)
    assert cluster.fewest_ready == 2


@pytest.mark.parametrize(
    "spec",
    [{}, {"template": {"metadata": {"labels": {"version": "2"}}}}, {"replicas": 6}],
    ids=["restart", "deploy", "scale-up"],
)
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_change_and_a_restart_during_a_surge_cost_no_replica(cluster, spec):
    add_workload(cluster, 3)
    old = await provision(cluster, 3)
    drift(cluster)
    await until_released(cluster)

    cluster.server.patch(WEB, {"spec": spec})
    await cluster.start()

    await expect_gone(cluster, old)
    assert cluster.fewest_ready == 3


@with_cluster(BESIDE_MODEL)
async def test_a_protected_pod_does_not_hold_up_the_surges_of_other_nodes(cluster):
    add_workload(cluster, 3, pod=apart(names.HOSTNAME))
    old = await provision(cluster, 3, period="1h", unmoor__driftCanary="false")
    drift(cluster)
    await cluster.until(lambda: "Launching" in cluster.phases())
    first = cluster.last_command.nodes[0].name
    [protected] = cluster.pods("web", on=first)

    cluster.annotate(kinds.object_ref(protected), {names.DO_NOT_DISRUPT: "true"})

    await expect_gone(cluster, old - {first})
    assert cluster.fewest_ready == 3


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_bad_template_costs_no_replica(cluster):
    add_workload(cluster, 3)
    add_workload(cluster, 2, name="api")
    await provision(cluster, 5, timing__surgeTimeout="1m", timing__workloadRecoveryTimeout="1m")

    drift(cluster, ready="false")

    await cluster.until(lambda: cluster.events("RolloutHalted") and cluster.events("SurgeFailed"))
    await cluster.until(lambda: not any(pod.has_surge_marks for pod in cluster.pods()))
    assert cluster.fewest_ready == 5


@with_cluster(BESIDE_MODEL)
async def test_a_stuck_rollout_keeps_its_floor_but_not_its_node(cluster):
    add_workload(cluster, 8)
    old = await provision(cluster, 8)
    template = {"metadata": {"annotations": {STUCK: "CrashLoopBackOff"}}}
    cluster.server.patch(WEB, {"spec": {"template": template}})
    await cluster.run_for(2 * MINUTE)
    assert cluster.fewest_ready == 6

    drift(cluster)

    await cluster.until(lambda: old.isdisjoint(cluster.get_names(kinds.NODES)))
    assert cluster.fewest_ready == 6


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_member_that_fails_on_its_own_volume_delays_a_rollout_by_an_hour(cluster):
    template = fixtures.pod_template("web", {START_SECONDS: "20"}, **apart(names.HOSTNAME))
    ref, members = fixtures.stateful_set("web", "default", 5, template)
    members["spec"]["podManagementPolicy"] = "Parallel"
    cluster.create(fixtures.storage_class(), (ref, members))
    # The sick member cannot show that the new template works, so another pod must.
    add_workload(cluster, 1, name="neighbour")
    old = await provision(cluster, 6, **LONG_DRAINS)
    sick = kinds.PODS.ref("web-1", "default")

    def keep_failing():
        for pod in cluster.pods("web"):
            if pod.name == sick.name and STUCK not in pod.metadata.annotations:
                cluster.annotate(sick, {STUCK: "CrashLoopBackOff", READY: "false"})
                cluster.set_conditions(sick, "Ready", status="False")
        return old.isdisjoint(cluster.get_names(kinds.NODES))

    keep_failing()
    await cluster.run_for(15 * MINUTE)
    drift(cluster)

    end_s = cluster.now_s() + 40 * MINUTE
    await cluster.until(lambda: keep_failing() or cluster.now_s() >= end_s, 45 * MINUTE)
    assert cluster.fewest_ready == 4 + 1
    await cluster.until(keep_failing, 90 * MINUTE)
    await cluster.until(lambda: cluster.count_ready() == 4 + 1)
    assert cluster.fewest_ready == 3 + 1


@with_cluster(BESIDE)
async def test_a_scale_up_does_not_lower_the_floor_when_moves_fail(cluster):
    """The rolling update of 16 replicas keeps 12."""
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("old")
    add_workload(cluster, 8)
    cluster.annotate(WEB, {names.SURGE: "false"})  # All pods would have moved before the failure.
    await cluster.until(lambda: cluster.count_ready() == 8)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: cluster.count_ready() == 6)
    cluster.scale("web", 16)
    await cluster.until(lambda: sum(bool(pod.node_name) for pod in cluster.pods()) >= 16)
    await cluster.run_for(10)

    [new] = set(cluster.get_names(kinds.NODES)) - {"old"}
    cluster.server.patch(kinds.NODES.ref(new), {"spec": {"unschedulable": True}})

    await cluster.until(lambda: cluster.phases()[0] != "Deleting", 30 * MINUTE)
    assert (cluster.phases()[0], cluster.count_ready()) == ("Cancelled", 12)


@with_cluster(BESIDE)
async def test_a_scale_up_does_not_hide_a_bad_template(cluster):
    """The added replicas start on old nodes, while the moved ones fail on the canary."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    old = [f"old-{number}" for number in range(6)]
    for name in old:
        cluster.add_node(name)
    cluster.deploy("web", replicas=12, cpu="500m")
    await cluster.until(lambda: cluster.count_ready() == 12)
    cluster.karpenter.launch_labels = {READY: "false"}
    for name in old:
        cluster.set_conditions(kinds.NODE_CLAIMS.ref(name), "Drifted")
    await cluster.start(timing__workloadRecoveryTimeout="1m")
    await cluster.until(lambda: cluster.count_ready() < 12)

    cluster.scale("web", 18)

    await cluster.until(lambda: cluster.events("RolloutHalted"), 10 * MINUTE)
    assert len(cluster.commands) == 1


async def count_fewest_reachable(cluster, is_done):
    """Put "web" behind a load balancer, and count its reachable pods whenever one is ready."""
    spec = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": {"app": "web"}}
    service = {"metadata": {"name": "web"}, "spec": spec | {"ports": [{"port": 80}]}}
    cluster.server.create(kinds.SERVICES.ref("web", "default"), service)
    counts, registered = [], set(cluster.get_names(kinds.NODES))

    def record():
        nodes = [msgspec.convert(node, Node) for node in cluster.get_all(kinds.NODES)]
        now = cluster.env.clock.now()
        outside = {n.name for n in nodes if names.EXCLUDE_FROM_LOAD_BALANCERS in n.metadata.labels}
        registering = (n for n in nodes if now.is_recent(n.ready_changed_at, REGISTRATION_S))
        outside |= {n.name for n in registering} - registered
        ready = [pod for pod in cluster.pods("web") if pod.is_ready and not pod.is_deleting]
        if ready:
            counts.append(sum(pod.node_name not in outside for pod in ready))
        return is_done()

    await cluster.until(record, 30 * MINUTE)
    return min(counts)


@pytest.mark.parametrize(
    ("replicas", "options", "fewest"),
    [
        (1, {"strategy": STOPS_FIRST}, 1),
        (2, {"strategy": {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}}, 1),
        (3, {}, 3),
        (4, {"pod": apart(names.HOSTNAME)}, 3),
        (8, {}, 6),
    ],
)
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_node_stays_in_the_load_balancer_that_needs_it(cluster, replicas, options, fewest):
    add_workload(cluster, replicas, **options)
    add_workload(cluster, 1, name="neighbour")
    old = await provision(cluster, replicas + 1, unmoor__loadBalancerWait="10s")

    drift(cluster)

    def is_done():
        return old.isdisjoint(cluster.get_names(kinds.NODES))

    assert await count_fewest_reachable(cluster, is_done) == fewest


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_daemon_set_behind_a_load_balancer_starts_before_the_old_node_leaves(cluster):
    template = fixtures.pod_template("web", {START_SECONDS: "60"})
    cluster.create(fixtures.workload(kinds.DAEMON_SETS, "web", "default", template))
    add_workload(cluster, 4, name="neighbour")
    [old] = await provision(cluster, 5)

    drift(cluster)

    assert await count_fewest_reachable(cluster, lambda: not cluster.view.node(old)) == 1


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_last_replica_stays_reachable_during_a_bad_rollout(cluster):
    add_workload(cluster, 2, strategy=STOPS_FIRST)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    [old] = await provision(cluster, 2)

    drift(cluster, ready="false")

    assert await count_fewest_reachable(cluster, lambda: "Cancelled" in cluster.phases()) == 1
    await cluster.until(lambda: names.DRAINING not in cluster.view.node(old).metadata.annotations)


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_single_replica_stays_reachable_while_a_neighbours_surge_fails(cluster):
    add_workload(cluster, 1, strategy=STOPS_FIRST)
    add_workload(cluster, 1, name="neighbour")
    await provision(cluster, 2, timing__surgeTimeout="2m")
    cluster.annotate(kinds.DEPLOYMENTS.ref("neighbour", "default"), {STUCK: "CrashLoopBackOff"})

    drift(cluster)

    assert await count_fewest_reachable(cluster, lambda: cluster.events("SurgeFailed")) == 1
    assert cluster.fewest_ready == 2


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_as_many_pods_stay_reachable_as_a_pdb_requires(cluster):
    add_workload(cluster, 8)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=7))
    [old] = await provision(cluster, 8)

    drift(cluster)

    assert await count_fewest_reachable(cluster, lambda: not cluster.view.node(old)) == 7


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_node_that_leaves_its_load_balancers_late_still_waits_for_them(cluster):
    add_workload(cluster, 1, strategy={"type": "Recreate"})
    [old] = await provision(cluster, 1, unmoor__loadBalancerWait="2m")
    drift(cluster)
    await count_fewest_reachable(cluster, lambda: not cluster.count_ready())
    evicted_s = cluster.now_s()

    await expect_gone(cluster, {old})

    assert cluster.now_s() - evicted_s >= 2 * MINUTE


def list_members(cluster):
    return [kinds.PODS.ref(pod.name, "default") for pod in cluster.pods()]


@with_cluster(BESIDE_MODEL)
async def test_members_whose_containers_restart_keep_their_majority(cluster):
    add_workload(cluster, 3, kinds.STATEFUL_SETS)
    old = await provision(cluster, 3)
    now = cluster.env.clock.now()
    times = {"startedAt": now.plus(-75 * MINUTE), "finishedAt": now.plus(-30 * MINUTE)}
    crash = {"exitCode": 137} | {key: rfc3339(at) for key, at in times.items()}
    for ref in list_members(cluster):
        [container] = cluster.server.get(ref)["status"]["containerStatuses"]
        restarted = container | {"restartCount": 3, "lastState": {"terminated": crash}}
        body = {"status": {"containerStatuses": [restarted]}}
        cluster.server.patch(ref, body, subresource="status")

    drift(cluster)
    await expect_gone(cluster, old)

    assert cluster.fewest_ready == 2


@with_cluster(BESIDE_MODEL)
async def test_independent_gangs_move_one_at_a_time(cluster):
    add_workload(cluster, 4, kinds.STATEFUL_SETS)
    old = await provision(cluster, 4)
    for ref in list_members(cluster):
        cluster.server.patch(ref, {"metadata": {"labels": {names.GANG_LABELS[0]: ref.name}}})

    drift(cluster)
    await expect_gone(cluster, old)

    assert cluster.fewest_ready == 3


@pytest.mark.parametrize("has_pdb", [False, True])
@with_cluster(BESIDE_MODEL)
async def test_a_drain_and_an_update_take_one_member_together(cluster, has_pdb):
    add_workload(
        cluster, 3, kinds.STATEFUL_SETS, podManagementPolicy="Parallel", minReadySeconds=10
    )
    members = kinds.STATEFUL_SETS.ref("web", "default")
    cluster.annotate(members, {OLDER_UPDATES: "true"})
    if has_pdb:
        cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))
    old = await provision(cluster, 3, timing__drainPollInterval="500ms")
    await cluster.run_for(15)
    drift(cluster)
    await cluster.until(lambda: "Launching" in cluster.phases())

    slower = {"metadata": {"annotations": {START_SECONDS: "60"}}}
    cluster.server.patch(members, {"spec": {"template": slower}})
    await expect_gone(cluster, old, minutes=10)

    assert cluster.fewest_ready == 2
