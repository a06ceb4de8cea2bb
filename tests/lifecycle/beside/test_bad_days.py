"""Commands beside Karpenter while new pods are refused, fail or start slowly."""

import pytest

from tests.support.lifecycle.rollout_pool import use_recreate
from tests.support.sim.simulated_cluster import (
    BESIDE,
    LONG_DRAINS,
    POOL,
    with_cluster,
)
from unmoor.model.kinds import (
    DAEMON_SETS,
    DEPLOYMENTS,
    DISRUPTIONS,
    NAMESPACES,
    NODE_CLAIMS,
    NODES,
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


@pytest.fixture(params=["default", pytest.param("no-surge", marks=pytest.mark.soak_slow)])
def surges(request):
    return request.param == "default"


def read_gauge(cluster, name, **labels):
    return [s.value for s in cluster.metrics if s.name == name and s.labels == labels][-1]


def list_outcomes(cluster):
    return [
        (c["status"]["phase"], c["status"].get("outcome")) for c in cluster.get_all(DISRUPTIONS)
    ]


async def watch_fewest(cluster, duration_s):
    cluster.watch_ready()
    await cluster.run_for(duration_s)
    return cluster.fewest_ready


async def add_two_replicas(cluster, *, is_drifted=False):
    cluster.add_pool(disruption={"budgets": [{"nodes": "1"}]})
    cluster.add_node("old")
    cluster.deploy(replicas=2, cpu="500m")
    # With the default strategy they would surge, and neither would become the last replica.
    update = {"maxUnavailable": 1, "maxSurge": 0}
    cluster.server.patch(WEB, {"spec": {"strategy": {"rollingUpdate": update}}})
    await cluster.until(lambda: cluster.count_ready() == 2)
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
        await cluster.until(lambda count=2 * index + 2: cluster.count_ready() == count)
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": True}})
    for name in "abcd":
        cluster.server.patch(NODES.ref(name), {"spec": {"unschedulable": None}})


async def add_replicas_that_do_not_surge(cluster):
    await add_single_replicas(cluster, budget="1")
    if cluster.surges:
        use_recreate(cluster)


@pytest.mark.parametrize("fault", FAULTS)
@with_cluster(BESIDE)
async def test_single_replicas_that_surge_stay_up_and_move_after_the_fault(cluster, fault):
    await add_single_replicas(cluster, budget="1")
    deployments = [DEPLOYMENTS.ref(name, "default") for name in cluster.get_names(DEPLOYMENTS)]
    for ref in deployments:
        cluster.annotate(ref, FAULTS[fault])
    await cluster.start(timing__surgeTimeout="1m")

    await cluster.until(lambda: cluster.events("SurgeFailed") or cluster.count_ready() < 8, HOUR)
    assert await watch_fewest(cluster, MINUTE) == 8

    for ref in deployments:
        cluster.annotate(ref, dict.fromkeys(FAULTS[fault]))
    await cluster.until(lambda: not {*"abcd"} <= {*cluster.get_names(NODES)}, HOUR)


@pytest.mark.parametrize("is_drifted", [False, True])
@pytest.mark.parametrize("fault", FAULTS)
@with_cluster(BESIDE)
async def test_a_command_is_cancelled_instead_of_taking_the_last_replica(
    cluster, surges, fault, is_drifted
):
    cluster.surges = surges
    await add_two_replicas(cluster, is_drifted=is_drifted)
    cluster.annotate(WEB, FAULTS[fault])
    await cluster.start(**LONG_DRAINS)

    assert await watch_fewest(cluster, 8 * MINUTE) == 1
    await cluster.start(**LONG_DRAINS)
    assert await watch_fewest(cluster, 4 * MINUTE) == 1

    assert ("Cancelled", "NotRecovered") in list_outcomes(cluster)
    assert "old" in cluster.get_names(NODES)
    assert cluster.tainted() == []
    assert "keeps node old" in cluster.events("DeprovisioningCancelled")
    assert read_gauge(cluster, "workloads_not_recovered") == 1

    cluster.annotate(WEB, dict.fromkeys(FAULTS[fault]))
    await cluster.until(lambda: "old" not in cluster.get_names(NODES), HOUR)
    assert ("Cancelled", "RecoveredLate") in list_outcomes(cluster)
    assert read_gauge(cluster, "workloads_not_recovered") == 0


@with_cluster(BESIDE)
async def test_the_last_replica_waits_for_as_long_as_its_siblings_needed(cluster, surges):
    cluster.surges = surges
    cluster.add_pool()
    cluster.add_node("old")
    cluster.deploy(replicas=2, cpu="500m")
    cluster.annotate(WEB, {START_SECONDS: "720"})
    await cluster.until(lambda: cluster.count_ready() == 2, HOUR)
    await cluster.start(**LONG_DRAINS)

    cluster.watch_ready()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 30 * MINUTE)

    assert cluster.fewest_ready == (2 if surges else 1)
    assert list_outcomes(cluster) == [("Succeeded", None)]
    assert not cluster.events("WorkloadNotRecovered") + cluster.events("DeprovisioningStalled")


@pytest.mark.parametrize("fault", FAULTS)
@with_cluster(BESIDE)
async def test_consolidation_stops_once_evicted_pods_do_not_come_back(cluster, surges, fault):
    cluster.surges = surges
    await add_replicas_that_do_not_surge(cluster)
    for name in cluster.get_names(DEPLOYMENTS):
        cluster.annotate(DEPLOYMENTS.ref(name, "default"), FAULTS[fault])
    await cluster.start(**LONG_DRAINS)

    await cluster.until(lambda: cluster.count_ready() < 8)
    warning_s = {"refused": 20, "image": 80, "unready": 330}[fault]
    await cluster.until(lambda: cluster.events("WorkloadNotRecovered"), warning_s)
    assert await watch_fewest(cluster, 13 * MINUTE) == 6

    assert ("Succeeded", "NotRecovered") in list_outcomes(cluster)
    assert read_gauge(cluster, "deprovisioning_braked", brake="workloads-not-recovered") == 1
    assert "2 workloads have not recovered" in cluster.events("DeprovisioningHeld")


@with_cluster(BESIDE)
async def test_a_pull_that_succeeds_on_its_retry_raises_no_alarm(cluster, surges):
    cluster.surges = surges
    await add_replicas_that_do_not_surge(cluster)
    deployments = [DEPLOYMENTS.ref(name, "default") for name in cluster.get_names(DEPLOYMENTS)]
    for ref in deployments:
        cluster.annotate(ref, {STUCK: "ErrImagePull"})
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: cluster.count_ready() < 8)

    assert await watch_fewest(cluster, 40) == 6
    for ref in deployments:
        cluster.annotate(ref, {STUCK: None})
    await cluster.until(lambda: ("Succeeded", None) in list_outcomes(cluster))

    assert not cluster.events("WorkloadNotRecovered")
    assert "have not recovered" not in cluster.events("DeprovisioningHeld")


@with_cluster(BESIDE)
async def test_the_breaker_stays_open_while_no_pod_can_be_created_and_then_closes(cluster, surges):
    cluster.surges = surges
    await add_replicas_that_do_not_surge(cluster)
    cluster.annotate(DEFAULT, FAULTS["refused"])
    await cluster.start(**LONG_DRAINS)

    assert await watch_fewest(cluster, 45 * MINUTE) == 6

    cluster.annotate(DEFAULT, {REFUSE_PODS: None})
    await cluster.until(lambda: ("Succeeded", None) in list_outcomes(cluster), HOUR)
    assert ("Succeeded", "RecoveredLate") in list_outcomes(cluster)


@pytest.mark.slow
@with_cluster(BESIDE)
async def test_the_history_limit_does_not_close_the_breaker(cluster):
    await add_replicas_that_do_not_surge(cluster)
    cluster.annotate(DEFAULT, FAULTS["refused"])
    await cluster.start(unmoor__disruptionHistoryLimit="0", **LONG_DRAINS)

    assert await watch_fewest(cluster, HOUR) == 6

    [failed] = cluster.get_names(DISRUPTIONS)
    cluster.annotate(DEFAULT, {REFUSE_PODS: None})
    await cluster.until(lambda: failed not in cluster.get_names(DISRUPTIONS), 2 * HOUR)


@with_cluster(BESIDE)
async def test_a_scale_in_during_a_command_is_no_missing_pod(cluster, surges):
    cluster.surges = surges
    await add_two_replicas(cluster)
    cluster.annotate(WEB, {START_SECONDS: "100"})
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: cluster.count_ready() == 1)

    cluster.server.patch(WEB, {"spec": {"replicas": 0}})

    await cluster.until(lambda: "old" not in cluster.get_names(NODES))
    await cluster.run_for(60)
    assert ("Succeeded", None) in list_outcomes(cluster)
    assert not cluster.events("WorkloadNotRecovered")


@with_cluster(BESIDE)
async def test_replicas_that_would_return_to_their_node_are_not_consolidated_together(
    cluster, surges
):
    cluster.surges = surges
    cluster.add_pool()
    cluster.add_node("old")
    siblings = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    preferred = [{"weight": 100, "podAffinityTerm": siblings}]
    together = {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    cluster.deploy(replicas=2, cpu="500m", tolerations=[{"operator": "Exists"}], affinity=together)
    await cluster.until(lambda: cluster.count_ready() == 2)
    cluster.annotate(WEB, {START_SECONDS: "20"})
    await cluster.start(**LONG_DRAINS)

    assert await watch_fewest(cluster, 2 * MINUTE) == 2
    assert "all serving replicas" in cluster.events("Unconsolidatable")


@pytest.mark.parametrize("worked_before", [True, False])
@with_cluster(BESIDE)
async def test_a_daemon_set_that_crashes_only_on_the_canary_halts_the_rollout(
    cluster, surges, worked_before
):
    cluster.surges = surges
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
    await cluster.until(lambda: cluster.count_ready() == (4 if worked_before else 2))
    cluster.annotate(agent, crash)
    for name in "ab":
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")
    await cluster.start(**LONG_DRAINS)

    await cluster.run_for(16 * MINUTE)

    assert len({"a", "b"}.intersection(cluster.get_names(NODES))) == worked_before
    assert ("DaemonSet default/logs" in cluster.events("RolloutHalted")) is worked_before


@with_cluster(BESIDE)
async def test_the_wait_for_a_replica_begins_once_the_evicted_one_has_stopped(cluster, surges):
    cluster.surges = surges
    cluster.add_pool()
    cluster.add_node("old")
    slow = {f"{SIM_GROUP}/stop-seconds": "480"}
    pod = fixtures.pod_template("db", slow, terminationGracePeriodSeconds=600)
    cluster.create(fixtures.workload(STATEFUL_SETS, "db", "default", pod, replicas=2))
    await cluster.until(lambda: cluster.count_ready() == 2)
    await cluster.start(**LONG_DRAINS)

    assert await watch_fewest(cluster, 20 * MINUTE) == 1
    assert list_outcomes(cluster) == [("Succeeded", None)]


@with_cluster(BESIDE)
async def test_opting_out_releases_the_node_of_a_workload_that_has_not_recovered(cluster, surges):
    cluster.surges = surges
    await add_two_replicas(cluster)
    cluster.annotate(WEB, FAULTS["image"])
    await cluster.start(**LONG_DRAINS)
    await cluster.until(lambda: ("Cancelled", "NotRecovered") in list_outcomes(cluster), HOUR)

    cluster.annotate(WEB, {WORKLOAD_PROTECTION: "false"})

    await cluster.until(lambda: "old" not in cluster.get_names(NODES), 20 * MINUTE)
    assert read_gauge(cluster, "workloads_not_recovered") == 0
