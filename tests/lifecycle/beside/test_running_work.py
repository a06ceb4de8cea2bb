"""Drifted nodes wait for their work beside Karpenter, in virtual time."""

from datetime import datetime, timedelta

import msgspec
import pytest

from tests.support.sim.simulated_cluster import BESIDE, LONG_DRAINS, POOL, with_cluster
from unmoor.drain.clients import waits
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.kinds import DAEMON_SETS, DEPLOYMENTS, EVENTS, NODE_CLAIMS, NODES, PODS
from unmoor.model.moment import rfc3339
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import RUN_SECONDS

NO_CONSOLIDATION = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}
SHARED_CLAIM = {"name": "gpu", "resourceClaimName": "shared"}
BROKEN_RULE = '[{"type": "Broken", "status": "True", "for": "1s"}]'


def add_drifted(cluster, *node_names, **spec):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    for name in node_names:
        cluster.add_node(name, **spec)
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")


def submit(cluster, name, run_s, **spec):
    pod = fixtures.pod_template(name, {RUN_SECONDS: str(run_s)}, **spec)
    ref, body = fixtures.job(name, "default", pod, 1)
    body["spec"]["backoffLimit"] = 0
    cluster.server.create(ref, body)
    return ref


def protect(cluster, node_name):
    spec, annotations = fixtures.pod_spec(nodeName=node_name), {names.DO_NOT_DISRUPT: "true"}
    cluster.create(fixtures.bare_pod("keep", "default", spec, annotations=annotations))


def list_waiting(cluster):
    return [
        node["metadata"]["name"]
        for node in cluster.get_all(NODES)
        if any(taint["key"] == names.WAITING for taint in node["spec"].get("taints", ()))
    ]


def get_outcome(cluster, job):
    status = cluster.server.get(job)["status"]
    return status["succeeded"], status["failed"]


@with_cluster(BESIDE)
async def test_a_waiting_node_takes_no_new_job_and_goes_when_its_own_has_finished(cluster):
    add_drifted(cluster, "old")
    first = submit(cluster, "first", 200)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: list_waiting(cluster) == ["old"])
    assert "pod default/first" in cluster.events("WaitingForPods")

    submit(cluster, "second", 2000)
    await cluster.run_for(30)
    await cluster.start()
    assert [pod["spec"].get("nodeName") for pod in cluster.get_all(PODS)] == ["old", None]
    assert cluster.phases() == []

    cluster.add_node("new")
    await cluster.until(lambda: cluster.get_names(NODES) == ["new"])
    assert get_outcome(cluster, first) == (1, 0)


@with_cluster(BESIDE)
async def test_the_wait_ends_at_the_deadline_across_a_restart(cluster):
    add_drifted(cluster, "old", terminationGracePeriod="4m")
    job = submit(cluster, "long", 9000)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: list_waiting(cluster))

    await cluster.run_for(200)
    await cluster.start()
    assert cluster.phases() == []
    await cluster.until(lambda: get_outcome(cluster, job) == (0, 1), 120)


def get_start(cluster):
    start = waits.get_start(msgspec.convert(cluster.server.get(NODES.ref("old")), Node))
    return start and rfc3339(start)


def set_pause(cluster, scope, value):
    if scope == "cluster":
        cluster.configure(unmoor__maxWait="10m", unmoor__paused=value)
    else:
        cluster.annotate(POOL if scope == "pool" else NODES.ref("old"), {names.PAUSED: value})


@pytest.mark.parametrize("scope", ["cluster", "pool", "node"])
@with_cluster(BESIDE)
async def test_a_job_that_arrives_during_a_pause_gets_a_whole_wait(cluster, scope):
    add_drifted(cluster, "old")
    submit(cluster, "first", 200)
    await cluster.run_for(20)
    await cluster.start(unmoor__maxWait="10m")
    await cluster.until(lambda: get_start(cluster))
    set_pause(cluster, scope, "true")
    await cluster.run_for(1200)
    second = submit(cluster, "second", 300)
    await cluster.run_for(30)

    resumed_at = cluster.now()
    set_pause(cluster, scope, "false")
    await cluster.until(lambda: any(get_outcome(cluster, second)))

    assert get_outcome(cluster, second) == (1, 0)
    assert datetime.fromisoformat(get_start(cluster)) >= datetime.fromisoformat(resumed_at)
    await cluster.until(lambda: "old" not in cluster.get_names(NODES))


@pytest.mark.parametrize(
    "spec",
    [{"restartPolicy": "Never"}, {"schedulerName": "volcano"}, {"resourceClaims": [SHARED_CLAIM]}],
    ids=["work", "scheduler", "device"],
)
@with_cluster(BESIDE)
async def test_max_wait_counts_from_its_event_across_a_restart(cluster, spec):
    add_drifted(cluster, "old")
    owner = {"apiVersion": "a.io/v1", "kind": "Stream", "name": "s", "uid": "s", "controller": True}
    spec = fixtures.pod_spec(nodeName="old", **spec)
    cluster.create(fixtures.bare_pod("worker", "default", spec, ownerReferences=[owner]))
    await cluster.start(unmoor__maxWait="4m")
    await cluster.until(lambda: get_start(cluster))
    start = get_start(cluster)

    await cluster.run_for(200)
    await cluster.start()
    assert (cluster.phases(), get_start(cluster)) == ([], start)
    deadline = rfc3339(datetime.fromisoformat(start) + timedelta(minutes=4))
    assert f"drift waits for node old until {deadline}" in cluster.events("WaitDeadlineSet")
    cluster.karpenter.launches = False
    await cluster.until(lambda: cluster.phases() == ["Launching"], 90)
    assert cluster.get_names(PODS) == ["worker"]
    cluster.karpenter.launches = True
    await cluster.until(lambda: "old" not in cluster.get_names(NODES))


@with_cluster(BESIDE)
async def test_a_node_that_is_no_longer_due_forgets_its_wait(cluster):
    add_drifted(cluster, "old")
    submit(cluster, "long", 9000)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: get_start(cluster))

    cluster.set_conditions(NODE_CLAIMS.ref("old"), "Drifted", status="False")
    await cluster.until(lambda: not (get_start(cluster) or list_waiting(cluster)), 60)


@with_cluster(BESIDE)
async def test_an_expiring_node_waits_until_shortly_before_karpenter_deletes_it(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.add_node("old", expireAfter="1h", terminationGracePeriod="1m")
    job = submit(cluster, "long", 9000)
    await cluster.run_for(44 * 60)
    await cluster.start()

    await cluster.run_for(5 * 60)
    assert (list_waiting(cluster), cluster.phases()) == (["old"], [])
    await cluster.until(lambda: get_outcome(cluster, job) == (0, 1), 180)


@with_cluster(BESIDE)
async def test_a_forced_drain_lets_work_finish_while_it_waits_for_a_protected_pod(cluster):
    add_drifted(cluster, "old", terminationGracePeriod="6m")
    job = submit(cluster, "short", 240)
    protect(cluster, "old")
    await cluster.run_for(20)
    await cluster.start(**LONG_DRAINS)

    await cluster.until(lambda: cluster.phases() == ["Deleting"])
    assert get_outcome(cluster, job) == (0, 0)
    await cluster.until(lambda: "old" not in cluster.get_names(NODES), 480)
    assert get_outcome(cluster, job) == (1, 0)


@with_cluster(BESIDE)
async def test_work_that_ends_gets_the_last_place_and_a_pause_removes_the_taint(cluster):
    add_drifted(cluster, "a", "b")
    protect(cluster, "a")
    submit(cluster, "job", 9000, nodeSelector={names.HOSTNAME: "b"})
    await cluster.run_for(20)
    await cluster.start()
    await cluster.run_for(90)
    assert list_waiting(cluster) == ["b"]

    cluster.annotate(POOL, {names.PAUSED: "true"})
    await cluster.until(lambda: not list_waiting(cluster), 30)


@with_cluster(BESIDE)
async def test_a_malformed_restart_cost_gives_one_event_for_its_workload(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.add_node("a")
    pod = fixtures.pod_template("web", {names.RESTART_COST: "5 USD"})
    cluster.create(fixtures.workload(DEPLOYMENTS, "web", "default", pod, replicas=3))
    await cluster.start()
    await cluster.run_for(200)

    (event,) = (e for e in cluster.get_all(EVENTS) if e["reason"] == "InvalidRestartCost")
    assert (event["type"], event.get("count", 1)) == ("Warning", 1)
    assert "unmoor.dev/restart-cost is '5 USD'" in event["message"]


def get_waiting_taint(cluster):
    (taint,) = cluster.server.get(NODES.ref("old"))["spec"]["taints"]
    return taint


def list_agents(cluster):
    pods = (pod["metadata"] for pod in cluster.get_all(PODS))
    return [meta["uid"] for meta in pods if meta["name"].startswith("logs")]


def add_agent(cluster):
    ref, body = fixtures.workload(DAEMON_SETS, "logs", "default", fixtures.pod_template("logs", {}))
    cluster.server.create(ref, body)
    return ref


@with_cluster(BESIDE)
async def test_a_daemon_set_is_updated_on_a_waiting_node_whose_deadline_stays(cluster):
    add_drifted(cluster, "old")
    submit(cluster, "long", 9000)
    agent = add_agent(cluster)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: list_waiting(cluster))
    taint, (first,) = get_waiting_taint(cluster), list_agents(cluster)

    cluster.server.patch(agent, {"spec": {"template": {"metadata": {"annotations": {"v": "2"}}}}})
    await cluster.run_for(30)

    (second,) = list_agents(cluster)
    assert second != first
    assert get_waiting_taint(cluster) == taint
    assert taint["effect"] == "NoSchedule"


NEAR_JOB = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "long"}}}


@pytest.mark.parametrize(
    ("spec", "delay_s"),
    [
        (
            {
                "affinity": {
                    "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [NEAR_JOB]}
                }
            },
            0,
        ),
        ({"nodeSelector": {names.HOSTNAME: "old"}}, 0),
        ({}, 590),
    ],
    ids=["pod affinity", "hostname", "no new node"],
)
@with_cluster(BESIDE)
async def test_a_pod_that_can_run_only_on_a_waiting_node_is_let_in(cluster, spec, delay_s):
    add_drifted(cluster, "old")
    submit(cluster, "long", 9000)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: list_waiting(cluster))
    taint = get_waiting_taint(cluster)

    task = submit(cluster, "next", 5, **spec)
    await cluster.run_for(delay_s)
    assert cluster.server.get(task).get("status", {}).get("succeeded", 0) == 0
    await cluster.run_for(70)

    assert (get_outcome(cluster, task), get_waiting_taint(cluster)) == ((1, 0), taint)


@with_cluster(BESIDE)
async def test_a_daemon_set_that_creates_no_pod_opens_a_waiting_node_once(cluster):
    add_drifted(cluster, "old")
    submit(cluster, "long", 9000)
    await cluster.run_for(20)
    await cluster.start()
    await cluster.until(lambda: list_waiting(cluster))
    taint = get_waiting_taint(cluster)

    # The API server refuses a pod whose PriorityClass does not exist.
    pod = fixtures.pod_template("logs", {}, priorityClassName="missing")
    cluster.create(fixtures.workload(DAEMON_SETS, "logs", "default", pod))
    await cluster.run_for(30)
    assert get_waiting_taint(cluster) == taint | {"effect": "PreferNoSchedule"}

    for _ in range(4):
        await cluster.run_for(40)
        assert get_waiting_taint(cluster) == taint
    assert "DaemonSet default/logs has no pod" in cluster.events("DaemonSetPodMissing")


@with_cluster(BESIDE)
async def test_an_unhealthy_node_goes_after_max_wait_although_a_pod_fits_nowhere(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.annotate(POOL, {names.REPAIR: BROKEN_RULE})
    cluster.add_node("old")
    for name in "abcd":  # The stand-in's new nodes start NotReady, which holds a small pool.
        cluster.add_node(name)
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": True}})
    cluster.server.patch(NODES.ref("old"), {"metadata": {"labels": {"by-hand": "yes"}}})
    submit(cluster, "pinned", 9000, nodeSelector={"by-hand": "yes"})
    cluster.deploy()
    await cluster.run_for(20)
    cluster.set_conditions(NODES.ref("old"), "Broken")
    await cluster.start(unmoor__maxWait="2m", unmoor__runningJobs="evict")
    await cluster.until(lambda: get_start(cluster))

    await cluster.run_for(100)
    assert cluster.phases() == []
    await cluster.until(lambda: "old" not in cluster.get_names(NODES))
    assert len(cluster.get_names(NODES)) == 5
