"""Commands beside Karpenter while new pods are refused, fail or start slowly."""

import pytest

from tests.support.sim.beside import POOL, in_virtual_time
from unmoor.model.kinds import (
    DAEMON_SETS,
    DEPLOYMENTS,
    DISRUPTIONS,
    NAMESPACES,
    NODE_CLAIMS,
    NODES,
    PODS,
    STATEFUL_SETS,
)
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.names import HOSTNAME, SIM_GROUP, WORKLOAD_PROTECTION
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

pytestmark = pytest.mark.slow

WEB, DEFAULT = DEPLOYMENTS.ref("web", "default"), NAMESPACES.ref("default")
FAULTS = {
    "refused": {REFUSE_PODS: "the webhook is down"},
    "image": {STUCK: "ImagePullBackOff"},
    "unready": {STUCK: "Unready"},
}


@pytest.fixture(
    autouse=True, params=["default", pytest.param("no-surge", marks=pytest.mark.soak_slow)]
)
def adoption(request):
    """``in_virtual_time`` adopts the pools in this way."""
    return request.param


def annotate(cluster, ref, annotations):
    cluster.server.patch(ref, {"metadata": {"annotations": annotations}})


def count_ready(cluster):
    pods = cluster.env.ctx.store.sorted(PODS)
    return sum(pod.is_ready and not pod.is_deleting for pod in pods)


def read_gauge(cluster, name, **labels):
    return [s.value for s in cluster.metrics if s.name == name and s.labels == labels][-1]


def list_outcomes(cluster):
    return [
        (c["status"]["phase"], c["status"].get("outcome")) for c in cluster.get_all(DISRUPTIONS)
    ]


async def watch_fewest(cluster, duration_s):
    fewest = count_ready(cluster)
    for _ in range(int(duration_s / 2)):
        await cluster.run_for(2)
        fewest = min(fewest, count_ready(cluster))
    return fewest


async def add_two_replicas(cluster, *, is_drifted=False):
    cluster.add_pool(disruption={"budgets": [{"nodes": "1"}]})
    cluster.add_node("old")
    cluster.deploy(replicas=2, cpu="500m")
    await cluster.until(lambda: count_ready(cluster) == 2)
    if is_drifted:
        cluster.server.patch(POOL, {"spec": {"disruption": {"consolidateAfter": "Never"}}})
        cluster.set_conditions(NODE_CLAIMS.ref("old"), "Drifted")


async def add_single_replicas(cluster, budget):
    """Put two single replicas on each of four oversized nodes."""
    cluster.add_pool(disruption={"budgets": [{"nodes": budget}]})
    for index, name in enumerate("abcd"):
        cluster.add_node(name)
        cluster.deploy(f"{name}1", cpu="1500m")
        cluster.deploy(f"{name}2", cpu="1500m")
        await cluster.until(lambda count=2 * index + 2: count_ready(cluster) == count)
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": True}})
    for name in "abcd":
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": None}})


async def add_replicas_that_do_not_surge(cluster):
    await add_single_replicas(cluster, budget="1")
    if cluster.surges:
        cluster.use_recreate()


@pytest.mark.parametrize("adoption", ["default"], indirect=True)
@pytest.mark.parametrize("fault", FAULTS)
@in_virtual_time
async def test_single_replicas_that_surge_stay_up_and_move_after_the_fault(cluster, fault):
    await add_single_replicas(cluster, budget="1")
    deployments = [DEPLOYMENTS.ref(name, "default") for name in cluster.get_names(DEPLOYMENTS)]
    for ref in deployments:
        annotate(cluster, ref, FAULTS[fault])
    await cluster.start(timing__surgeTimeout="1m")

    await cluster.until(lambda: cluster.events("SurgeFailed") or count_ready(cluster) < 8, HOUR)
    assert await watch_fewest(cluster, MINUTE) == 8

    for ref in deployments:
        annotate(cluster, ref, dict.fromkeys(FAULTS[fault]))
    await cluster.until(lambda: not {*"abcd"} <= {*cluster.get_names(NODES)}, HOUR)


@pytest.mark.parametrize("is_drifted", [False, True])
@pytest.mark.parametrize("fault", FAULTS)
@in_virtual_time
async def test_a_command_is_cancelled_instead_of_taking_the_last_replica(
    cluster, fault, is_drifted
):
    await add_two_replicas(cluster, is_drifted=is_drifted)
    annotate(cluster, WEB, FAULTS[fault])
    await cluster.start()

    assert await watch_fewest(cluster, 8 * MINUTE) == 1
    await cluster.start()
    assert await watch_fewest(cluster, 4 * MINUTE) == 1

    assert ("Cancelled", "NotRecovered") in list_outcomes(cluster)
    assert "old" in cluster.get_names(NODES)
    assert cluster.tainted() == []
    assert "keeps node old" in cluster.events("DeprovisioningCancelled")
    assert read_gauge(cluster, "workloads_not_recovered") == 1

    annotate(cluster, WEB, dict.fromkeys(FAULTS[fault]))
    await cluster.until(lambda: "old" not in cluster.get_names(NODES), HOUR)
    assert ("Cancelled", "RecoveredLate") in list_outcomes(cluster)
    assert read_gauge(cluster, "workloads_not_recovered") == 0


@in_virtual_time
async def test_the_last_replica_waits_for_as_long_as_its_siblings_needed(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy(replicas=2, cpu="500m")
    annotate(cluster, WEB, {START_SECONDS: "720"})
    await cluster.until(lambda: count_ready(cluster) == 2, HOUR)
    await cluster.start()

    assert await watch_fewest(cluster, 30 * MINUTE) == 1
    assert list_outcomes(cluster) == [("Succeeded", None)]
    assert not cluster.events("WorkloadNotRecovered") + cluster.events("DeprovisioningStalled")


@pytest.mark.parametrize("fault", FAULTS)
@in_virtual_time
async def test_consolidation_stops_once_evicted_pods_do_not_come_back(cluster, fault):
    await add_replicas_that_do_not_surge(cluster)
    for name in cluster.get_names(DEPLOYMENTS):
        annotate(cluster, DEPLOYMENTS.ref(name, "default"), FAULTS[fault])
    await cluster.start()

    await cluster.until(lambda: count_ready(cluster) < 8)
    warning_s = {"refused": 20, "image": 80, "unready": 330}[fault]
    await cluster.until(lambda: cluster.events("WorkloadNotRecovered"), warning_s)
    assert await watch_fewest(cluster, 13 * MINUTE) == 6

    assert ("Succeeded", "NotRecovered") in list_outcomes(cluster)
    assert read_gauge(cluster, "deprovisioning_braked", brake="workloads-not-recovered") == 1
    assert "2 workloads have not recovered" in cluster.events("DeprovisioningHeld")


@in_virtual_time
async def test_a_pull_that_succeeds_on_its_retry_raises_no_alarm(cluster):
    await add_replicas_that_do_not_surge(cluster)
    deployments = [DEPLOYMENTS.ref(name, "default") for name in cluster.get_names(DEPLOYMENTS)]
    for ref in deployments:
        annotate(cluster, ref, {STUCK: "ErrImagePull"})
    await cluster.start()
    await cluster.until(lambda: count_ready(cluster) < 8)

    assert await watch_fewest(cluster, 40) == 6
    for ref in deployments:
        annotate(cluster, ref, {STUCK: None})
    await cluster.until(lambda: ("Succeeded", None) in list_outcomes(cluster))

    assert not cluster.events("WorkloadNotRecovered")
    assert "have not recovered" not in cluster.events("DeprovisioningHeld")


@in_virtual_time
async def test_the_breaker_stays_open_while_no_pod_can_be_created_and_then_closes(cluster):
    await add_replicas_that_do_not_surge(cluster)
    annotate(cluster, DEFAULT, FAULTS["refused"])
    await cluster.start()

    assert await watch_fewest(cluster, 45 * MINUTE) == 6

    annotate(cluster, DEFAULT, {REFUSE_PODS: None})
    await cluster.until(lambda: ("Succeeded", None) in list_outcomes(cluster), HOUR)
    assert ("Succeeded", "RecoveredLate") in list_outcomes(cluster)


@in_virtual_time
async def test_a_scale_in_during_a_command_is_no_missing_pod(cluster):
    await add_two_replicas(cluster)
    annotate(cluster, WEB, {START_SECONDS: "100"})
    await cluster.start()
    await cluster.until(lambda: count_ready(cluster) == 1)

    cluster.server.patch(WEB, {"spec": {"replicas": 0}})

    await cluster.until(lambda: "old" not in cluster.get_names(NODES))
    await cluster.run_for(60)
    assert ("Succeeded", None) in list_outcomes(cluster)
    assert not cluster.events("WorkloadNotRecovered")


@in_virtual_time
async def test_replicas_that_would_return_to_their_node_are_not_consolidated_together(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    siblings = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    preferred = [{"weight": 100, "podAffinityTerm": siblings}]
    together = {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    cluster.deploy(replicas=2, cpu="500m", tolerations=[{"operator": "Exists"}], affinity=together)
    await cluster.until(lambda: count_ready(cluster) == 2)
    annotate(cluster, WEB, {START_SECONDS: "20"})
    await cluster.start()

    assert await watch_fewest(cluster, 5 * MINUTE) == 2
    assert "all serving replicas" in cluster.events("Unconsolidatable")


@pytest.mark.parametrize("worked_before", [True, False])
@in_virtual_time
async def test_a_daemon_set_that_crashes_only_on_the_canary_halts_the_rollout(
    cluster, worked_before
):
    crash = {STUCK: "CrashLoopBackOff"}
    pod = fixtures.pod_template("logs", {} if worked_before else crash)
    agent, body = fixtures.workload(DAEMON_SETS, "logs", "default", pod)
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    cluster.server.create(agent, body)
    for name in "ab":
        cluster.add_node(name)
    siblings = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [siblings]}}
    cluster.deploy(replicas=2, affinity=apart)
    await cluster.until(lambda: count_ready(cluster) == (4 if worked_before else 2))
    annotate(cluster, agent, crash)
    for name in "ab":
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")
    await cluster.start()

    await cluster.run_for(16 * MINUTE)

    assert len({"a", "b"}.intersection(cluster.get_names(NODES))) == worked_before
    assert ("DaemonSet default/logs" in cluster.events("RolloutHalted")) is worked_before


@in_virtual_time
async def test_the_wait_for_a_replica_begins_once_the_evicted_one_has_stopped(cluster):
    cluster.add_pool()
    cluster.add_node("old")
    slow = {f"{SIM_GROUP}/stop-seconds": "480"}
    pod = fixtures.pod_template("db", slow, terminationGracePeriodSeconds=600)
    cluster.server.create(*fixtures.workload(STATEFUL_SETS, "db", "default", pod, replicas=2))
    await cluster.until(lambda: count_ready(cluster) == 2)
    await cluster.start()

    assert await watch_fewest(cluster, 20 * MINUTE) == 1
    assert list_outcomes(cluster) == [("Succeeded", None)]


@in_virtual_time
async def test_opting_out_releases_the_node_of_a_workload_that_has_not_recovered(cluster):
    await add_two_replicas(cluster)
    annotate(cluster, WEB, FAULTS["image"])
    await cluster.start()
    await cluster.until(lambda: ("Cancelled", "NotRecovered") in list_outcomes(cluster), HOUR)

    annotate(cluster, WEB, {WORKLOAD_PROTECTION: "false"})

    await cluster.until(lambda: "old" not in cluster.get_names(NODES), 20 * MINUTE)
    assert read_gauge(cluster, "workloads_not_recovered") == 0
