"""Drifted nodes wait for their work beside Karpenter, in virtual time."""

from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model import names
from unmoor.model.kinds import DEPLOYMENTS, EVENTS, NODE_CLAIMS, NODES, PODS
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import RUN_SECONDS

NO_CONSOLIDATION = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}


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
    cluster.server.create(*fixtures.bare_pod("keep", "default", spec, annotations=annotations))


def list_waiting(cluster):
    return [
        node["metadata"]["name"]
        for node in cluster.get_all(NODES)
        if any(taint["key"] == names.WAITING for taint in node["spec"].get("taints", ()))
    ]


def get_outcome(cluster, job):
    status = cluster.server.get(job)["status"]
    return status["succeeded"], status["failed"]


@in_virtual_time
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


@in_virtual_time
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


@in_virtual_time
async def test_an_expiring_node_waits_until_shortly_before_karpenter_deletes_it(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.add_node("old", expireAfter="1h", terminationGracePeriod="1m")
    job = submit(cluster, "long", 9000)
    await cluster.run_for(44 * 60)
    await cluster.start()

    await cluster.run_for(5 * 60)
    assert (list_waiting(cluster), cluster.phases()) == (["old"], [])
    await cluster.until(lambda: get_outcome(cluster, job) == (0, 1), 180)


@in_virtual_time
async def test_a_forced_drain_lets_work_finish_while_it_waits_for_a_protected_pod(cluster):
    add_drifted(cluster, "old", terminationGracePeriod="6m")
    job = submit(cluster, "short", 240)
    protect(cluster, "old")
    await cluster.run_for(20)
    await cluster.start()

    await cluster.until(lambda: cluster.phases() == ["Deleting"])
    assert get_outcome(cluster, job) == (0, 0)
    await cluster.until(lambda: "old" not in cluster.get_names(NODES), 480)
    assert get_outcome(cluster, job) == (1, 0)


@in_virtual_time
async def test_work_that_ends_gets_the_last_place_and_a_pause_removes_the_taint(cluster):
    add_drifted(cluster, "a", "b")
    protect(cluster, "a")
    submit(cluster, "job", 9000, nodeSelector={names.HOSTNAME: "b"})
    await cluster.run_for(20)
    await cluster.start()
    await cluster.run_for(90)
    assert list_waiting(cluster) == ["b"]

    cluster.server.patch(POOL, {"metadata": {"annotations": {names.PAUSED: "true"}}})
    await cluster.until(lambda: not list_waiting(cluster), 30)


@in_virtual_time
async def test_a_malformed_restart_cost_gives_one_event_for_its_workload(cluster):
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    cluster.add_node("a")
    pod = fixtures.pod_template("web", {names.RESTART_COST: "5 USD"})
    cluster.server.create(*fixtures.workload(DEPLOYMENTS, "web", "default", pod, replicas=3))
    await cluster.start()
    await cluster.run_for(200)

    (event,) = (e for e in cluster.get_all(EVENTS) if e["reason"] == "InvalidRestartCost")
    assert (event["type"], event.get("count", 1)) == ("Warning", 1)
    assert "unmoor.dev/restart-cost is '5 USD'" in event["message"]
