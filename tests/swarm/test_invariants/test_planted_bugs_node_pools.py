"""Planted bugs in the launch, rollout and termination of a NodePool's nodes.

Each has a short scenario, which violates an invariant with the bug and passes without it.
"""

import json
from random import Random

import pytest
from msgspec.structs import replace

from tests.invariants import deadlines
from tests.invariants.liveness import check_liveness
from tests.support.builders import moment
from tests.support.devices import POD_CLAIMS, resource_slice
from tests.support.engine import mutants
from tests.support.engine.states import required, spread, term
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim import (
    disruption_bugs,
    handover_bugs,
    planted_bugs,
    provisioning_bugs,
    replacement_bugs,
)
from tests.support.sim.engine_bugs import BuggyEngine
from tests.support.sim.simulated_cluster import (
    BESIDE,
    LONG_DRAINS,
    POOL,
    STANDALONE,
    SimulatedCluster,
)
from tests.swarm import claims
from unmoor.model import handover, kinds, names
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import ALL
from unmoor.runtime.trace import StepRecord
from unmoor.sim import fixtures
from unmoor.sim.faults.injectors import ALWAYS, CloudFaults, FaultyCloud
from unmoor.sim.node.kubelet import STOP_SECONDS
from unmoor.sim.virtual_time import run
from unmoor.steps.step import Step

SLOW_BOOT = replace(FAST_DELAYS, kubelet=replace(FAST_DELAYS.kubelet, boot_s=(20.0, 20.0)))
SMALL = "m5.large"
NO_CONSOLIDATION = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}


async def start(cluster, nodes="", **settings):
    """Start unmoor with a small node for each letter, and wait for those."""
    cluster.add_pool(disruption=NO_CONSOLIDATION)
    await cluster.start(**LONG_DRAINS, **settings)
    for name in nodes:
        cluster.add_node(name, SMALL)
    await cluster.run_for(30)


async def deploy(cluster, name="web", **options):
    cluster.deploy(name, **options)
    await cluster.until(lambda: any(pod.is_ready for pod in cluster.pods(name)))
    await cluster.run_for(5)


def drift_small_nodes(cluster):
    allowed = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.xlarge"]}]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": allowed}}}})


def inject_cloud_faults(cluster, **faults):
    make_cloud, clock = cluster.make_cloud, cluster.env.clock
    cluster.make_cloud = lambda api: FaultyCloud(
        make_cloud(api), Random(0), clock, CloudFaults(**faults)
    )


def build_closed_window(cluster):
    hour = (cluster.truth.now().hour + 6) % 24
    return {
        names.MAINTENANCE_WINDOWS: json.dumps([{"start": f"{hour:02}:00", "end": f"{hour:02}:30"}])
    }


# Launches.


async def pod_needs_a_node(cluster):
    await start(cluster)
    cluster.deploy()


async def pod_must_run_soon(cluster):
    await pod_needs_a_node(cluster)
    await cluster.run_for(40)
    for gap in check_liveness(cluster.truth):
        cluster.checker.report(*gap)


async def launch_responses_are_lost(cluster):
    inject_cloud_faults(cluster, lost_answer=(1, 2))
    await start(cluster, "abcd")


async def launches_fail_after_they_took_effect(cluster):
    inject_cloud_faults(cluster, keeps_token=ALWAYS)
    await start(cluster, "abcdef")


async def new_instance_is_invisible(cluster):
    inject_cloud_faults(cluster, invisible=ALWAYS, invisible_s=(200.0, 200.0))
    await start(cluster, "a")


async def pod_exceeds_the_limit(cluster):
    await pod_needs_a_node(cluster)
    cluster.server.patch(POOL, {"spec": {"limits": {"cpu": "1"}}})


async def replicas_spread_over_hosts(cluster):
    await start(cluster, "a")
    constraint = spread(names.HOSTNAME) | {"minDomains": 3}
    cluster.deploy(replicas=3, cpu="100m", topologySpreadConstraints=[constraint])


async def running_pod_repels_a_new_one(cluster):
    await start(cluster, "a")
    await deploy(cluster, "db", cpu="100m", affinity={"podAntiAffinity": required(term())})
    cluster.deploy(cpu="100m")


async def replicas_need_one_host_port(cluster):
    await start(cluster)
    ports = [{"containerPort": 80, "hostPort": 80}]
    cluster.deploy(replicas=2, containers=[{"name": "main", "image": "app", "ports": ports}])


async def daemon_set_needs_room_too(cluster):
    pod = fixtures.pod_template("logs", {})
    cluster.create(fixtures.workload(kinds.DAEMON_SETS, "logs", "default", pod))
    await start(cluster)
    cluster.deploy(cpu="1850m")


# Terminations.


async def node_with_a_pod_is_deleted(cluster):
    await start(cluster, "ab")
    await deploy(cluster, annotations={STOP_SECONDS: "20"})
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    await cluster.run_for(2)
    cluster.server.delete(kinds.NODES.ref(cluster.pods()[0].node_name))
    await cluster.run_for(15)
    cluster.server.delete(kinds.PDBS.ref("web", "default"))


class PodEventsLost(ApiMiddleware):
    async def watch(self, resource, query=ALL, *, since):
        async for event in super().watch(resource, query, since=since):
            if resource.kind != "Pod":
                yield event


async def node_with_an_unseen_pod_is_deleted(cluster):
    cluster.api = PodEventsLost(cluster.api)
    await start(cluster, "a")
    await deploy(cluster)
    cluster.server.delete(kinds.NODE_CLAIMS.ref("a"))


async def pool_removes_empty_nodes(cluster):
    await start(cluster, "a")
    await deploy(cluster)
    when_empty = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1s"}
    cluster.server.patch(POOL, {"spec": {"disruption": when_empty}})


# Rollouts.


async def replacement_is_deleted(cluster):
    await start(cluster, "a")
    await deploy(cluster)
    drift_small_nodes(cluster)
    await cluster.until(lambda: cluster.commands and cluster.last_command.status.launched)
    [name] = cluster.last_command.status.launched
    cluster.server.patch(kinds.NODE_CLAIMS.ref(name), {"metadata": {"finalizers": None}})
    cluster.server.delete(kinds.NODE_CLAIMS.ref(name))


async def window_of_the_pool_is_closed(cluster):
    await start(cluster, "a")
    cluster.annotate(POOL, build_closed_window(cluster))
    drift_small_nodes(cluster)


async def window_of_a_pod_is_closed(cluster):
    await start(cluster, "a")
    await deploy(cluster, annotations=build_closed_window(cluster))
    drift_small_nodes(cluster)


async def pool_has_a_pace(cluster):
    await start(cluster, "ab")
    cluster.annotate(POOL, {names.PACE: "10m"})
    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": [{"nodes": "1"}]}}})
    drift_small_nodes(cluster)


async def work_would_not_be_retried(cluster):
    await start(cluster, "a")
    ref, job = fixtures.job("work", "default", fixtures.pod_template("work", {}), 1)
    job["spec"]["backoffLimit"] = 0
    cluster.create((ref, job))
    await cluster.run_for(5)
    drift_small_nodes(cluster)


async def rollout_has_a_week(cluster):
    await work_would_not_be_retried(cluster)
    cluster.annotate(POOL, {names.ROLLOUT_DEADLINE: "7d"})


async def work_outlasts_max_wait(cluster):
    cluster.configure(unmoor__maxWait="1m")
    await work_would_not_be_retried(cluster)
    tracker = deadlines.DeadlineTracker(cluster.checker.history)
    for _ in range(8):
        cluster.verdicts.clear()
        await cluster.run_for(30)
        step = Step(verdicts=tuple(cluster.verdicts))
        for message in tracker.check(StepRecord("deprovisioning", ("", ""), moment(), 0, step)):
            cluster.checker.report(deadlines.INVARIANT, message)
    if tracker.list_remaining():
        cluster.checker.report(deadlines.INVARIANT, "the drifted node is still there")


async def only_one_node_has_devices(cluster):
    await start(cluster, "a")
    cluster.add_node("b", "m5.xlarge")
    selectors = [{"cel": {"expression": f"device.driver == '{claims.DRIVER}'"}}]
    request = {"name": "gpu", "exactly": {"deviceClassName": claims.DRIVER}}
    published = resource_slice(cluster.node_names["a"], 1)["spec"] | {"driver": claims.DRIVER}
    cluster.create(
        fixtures.manifest(kinds.DEVICE_CLASSES, claims.DRIVER, {"selectors": selectors}),
        fixtures.manifest(
            kinds.CLAIM_TEMPLATES, "gpus", {"spec": {"devices": {"requests": [request]}}}, "default"
        ),
        fixtures.manifest(kinds.RESOURCE_SLICES, "a", published),
    )
    await deploy(cluster, resourceClaims=POD_CLAIMS)
    await cluster.run_for(30)
    drift_small_nodes(cluster)


async def released_pool_drifts(cluster):
    await start(cluster)
    cluster.add_node("a")
    await deploy(cluster)
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))
    await cluster.run_for(5)
    cluster.set_conditions(kinds.NODE_CLAIMS.ref("a"), "Drifted")


LAUNCHED_ONCE, NO_ROOM = "a-machine-is-launched-once", "a-machine-is-made-for-want-of-room"
DRAINED_FIRST = "no-machine-ended-under-a-pod"
BUGS = [
    (planted_bugs.AttemptNotPersisted, pod_needs_a_node, LAUNCHED_ONCE),
    (planted_bugs.InFlightNodeClaimsIgnored, pod_needs_a_node, NO_ROOM),
    (planted_bugs.BatchNeverEnds, pod_must_run_soon, "pods-find-a-place"),
    (planted_bugs.LostResponseTreatedAsFailure, launch_responses_are_lost, LAUNCHED_ONCE),
    (planted_bugs.KeepsTokenIgnored, launches_fail_after_they_took_effect, LAUNCHED_ONCE),
    (planted_bugs.NotFoundTrusted, new_instance_is_invisible, "the-finalizer-holds"),
    (planted_bugs.LimitIgnored, pod_exceeds_the_limit, "limits-hold"),
    (planted_bugs.DeleteInsteadOfEvict, node_with_a_pod_is_deleted, "a-pod-leaves-by-eviction"),
    (planted_bugs.FinalizerRemovedFirst, node_with_a_pod_is_deleted, "the-finalizer-holds"),
    (planted_bugs.TerminatingPodsIgnored, node_with_a_pod_is_deleted, DRAINED_FIRST),
    (provisioning_bugs.ExistingCapacityIgnored, node_with_a_pod_is_deleted, NO_ROOM),
    (planted_bugs.WatchTrusted, node_with_an_unseen_pod_is_deleted, DRAINED_FIRST),
    (planted_bugs.NodesAssumedEmpty, pool_removes_empty_nodes, "a-node-goes-for-a-reason"),
    (replacement_bugs.ReplacementRecreated, replacement_is_deleted, "a-machine-is-made-for-a-pod"),
    (disruption_bugs.WindowsIgnored, window_of_the_pool_is_closed, "maintenance-windows-hold"),
    (
        disruption_bugs.PodWindowsIgnored,
        window_of_a_pod_is_closed,
        "pods-stay-outside-their-windows",
    ),
    (disruption_bugs.PaceIgnored, pool_has_a_pace, "the-pace-holds"),
    (disruption_bugs.RunningWorkIgnored, work_would_not_be_retried, "running-work-finishes"),
    (disruption_bugs.DeadlineMissed, work_outlasts_max_wait, deadlines.INVARIANT),
    (disruption_bugs.WaitNeverEnds, work_outlasts_max_wait, deadlines.INVARIANT),
    (
        disruption_bugs.RolloutDeadlineShortened,
        rollout_has_a_week,
        "protections-give-way-only-to-a-deadline",
    ),
    (disruption_bugs.DevicesAssumed, only_one_node_has_devices, "claims-find-devices"),
    (handover_bugs.ReleaseMissed, released_pool_drifts, "only-adopted-pools-are-disrupted"),
]
ENGINE_BUGS = [
    (mutants.SPREAD, replicas_spread_over_hosts, "promises-are-kept"),
    (mutants.ANTI_AFFINITY, running_pod_repels_a_new_one, "promises-are-kept"),
    (mutants.PORT, replicas_need_one_host_port, "promises-are-kept"),
    (mutants.DAEMONS, daemon_set_needs_room_too, "a-machine-has-room-for-its-pods"),
    (mutants.LIMIT, pod_exceeds_the_limit, "limits-hold"),
]


@pytest.mark.parametrize(("bug", "scenario", "invariant"), BUGS)
def test_a_planted_bug_is_found(bug, scenario, invariant):
    assert invariant in run(list_violated(scenario, bug()))


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenario", "invariant"), ENGINE_BUGS)
def test_a_bug_planted_in_the_engine_is_found(bug, scenario, invariant, tmp_path):
    with mutants.mutated_bin_packer(bug, tmp_path) as engine:
        assert invariant in run(list_violated(scenario, BuggyEngine(engine)))


@pytest.mark.parametrize("scenario", dict.fromkeys(row[1] for row in (*BUGS, *ENGINE_BUGS)))
def test_scenario_passes_without_a_bug(scenario):
    assert not run(list_violated(scenario))


async def list_violated(scenario, bug=None):
    mode = BESIDE if scenario is released_pool_drifts else STANDALONE
    async with SimulatedCluster(mode, delays=SLOW_BOOT) as cluster:
        if bug is not None:
            cluster.plant(bug)
        await scenario(cluster)
        await cluster.run_for(120)
    return {violation.invariant for violation in cluster.checker.violations}
