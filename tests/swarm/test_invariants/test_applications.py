"""The swarm's applications in fixed scenarios, each of which reveals a planted bug."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.invariants.availability import ANY_EVICTION, MAJORITY, SURGING_POD
from tests.invariants.rollout_majority import RolloutMajorityInvariant
from tests.invariants.surge import RECOVERY_S, SurgeRecoveryInvariant
from tests.support.scenarios import objects
from tests.support.sim import disruption_bugs
from tests.support.sim.simulated_cluster import BESIDE_MODEL, STANDALONE, SimulatedCluster
from tests.swarm import applications, versions, work
from tests.swarm.applications import CAPPED, GUARDED, LOCK, NAME, QUORUM
from tests.swarm.chaos import Interceptor
from tests.swarm.scenario import generate_scenario
from tests.swarm.user_actions import UserClient
from unmoor.model import handover, kinds, names
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import RUN_SECONDS, STOP_SECONDS
from unmoor.sim.virtual_time import run

TYPES = ("m5.large", "m5.xlarge")
SETTINGS = {
    "timing__surgeTimeout": "90s",
    "timing__drainPollInterval": "10s",
    "timing__disruptionInterval": "20s",
}


async def deploy(cluster, user, app, **spec):
    ref, body = applications.draw_workload(Random(0), app)
    body["spec"] |= spec
    await user.apply(applications.build_pool(budget=3), (ref, body))
    await cluster.until(
        lambda: sum(pod.is_ready for pod in cluster.pods(app)) == body["spec"]["replicas"]
    )
    return ref


async def drift(user):
    await user.patch_pool(NAME, {"annotations": {"example.org/edition": "2"}})


async def roll_out(cluster, user):
    await drift(user)
    await cluster.run_for(30)
    await applications.check_waits_end(user, cluster.checker, limit_s=1500)


async def quorum_drifts(cluster, user):
    await deploy(cluster, user, QUORUM, replicas=5, podManagementPolicy="Parallel")
    await roll_out(cluster, user)


async def quorum_claims_a_week_to_stop(cluster, user):
    user.grace_periods[NAME] = "20m"
    _, body = applications.draw_workload(Random(0), QUORUM)
    template = body["spec"]["template"]
    template["spec"]["terminationGracePeriodSeconds"] = applications.WEEK_S
    await deploy(cluster, user, QUORUM, replicas=3, template=template)
    await roll_out(cluster, user)


async def quorum_has_a_loose_pdb_and_a_load_balancer(cluster, user):
    pdb = fixtures.pdb(QUORUM, NAME, QUORUM, minAvailable=1)
    await user.apply(pdb, applications.build_load_balancer(QUORUM))
    await quorum_drifts(cluster, user)


async def neighbour_needs_the_whole_grace_period(cluster, user):
    user.grace_periods[NAME] = "10m"
    ref, body = applications.draw_workload(Random(0), applications.RECREATED)
    body["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 600
    body["spec"]["template"]["metadata"]["annotations"][STOP_SECONDS] = "30"
    await user.apply((ref, body))
    await deploy(cluster, user, applications.REPLICATED)
    await roll_out(cluster, user)


async def quorum_lacks_a_member(cluster, user):
    ref = await deploy(cluster, user, QUORUM, replicas=3, podManagementPolicy="Parallel")
    cluster.annotate(ref, {pod_start.STUCK: pod_start.UNREADY})
    await user.api.delete(kinds.PODS.ref(f"{QUORUM}-2", NAME))
    await cluster.run_for(30)
    await drift(user)
    await cluster.run_for(200)


async def image_is_bad_long_before_the_deadline(cluster, user):
    user.grace_periods[NAME] = "24h"
    cluster.annotate(await deploy(cluster, user, GUARDED), {pod_start.STUCK: pod_start.IMAGE_PULL})
    await drift(user)
    await cluster.run_for(300)


async def new_pods_are_refused(cluster, user):
    cluster.annotate(await deploy(cluster, user, GUARDED), {REFUSE_PODS: "denied by a policy"})
    await drift(user)
    await cluster.run_for(RECOVERY_S + 200)


async def job_outlasts_max_wait(cluster, user):
    await work.set_max_wait(user, "400s")
    placement = {
        "nodeSelector": {names.PROVISIONER_NAME: NAME},
        "tolerations": [applications.TAINT],
    }
    pod = fixtures.pod_template("job", {RUN_SECONDS: "100000"}, **placement)
    ref, job = fixtures.job("job", NAME, pod, 1)
    job["spec"]["backoffLimit"] = 0
    await user.apply(applications.build_pool(budget=3), (ref, job))
    await cluster.until(lambda: cluster.count_ready() == 1)
    await roll_out(cluster, user)


async def lock_outlasts_the_grace_period(cluster, user):
    user.grace_periods[NAME] = "8m"
    await deploy(cluster, user, LOCK)
    await roll_out(cluster, user)


async def old_pod_uses_up_the_quota(cluster, user):
    await deploy(cluster, user, CAPPED)
    await roll_out(cluster, user)


async def replicas_surge_behind_a_load_balancer(cluster, user):
    cluster.checker.tolerances.may_refuse_surges = False
    app = applications.REPLICATED
    await user.apply(
        applications.build_load_balancer(app), fixtures.pdb(app, NAME, app, minAvailable=4)
    )
    await deploy(
        cluster, user, app, strategy={"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 2}}
    )
    await roll_out(cluster, user)


async def replicas_have_no_quota_for_a_surge(cluster, user):
    cluster.checker.tolerances.may_refuse_surges = False
    ref = await deploy(cluster, user, GUARDED, replicas=3)
    cluster.annotate(ref, {POD_QUOTA: "3"})
    await roll_out(cluster, user)


BUGS = [
    (
        disruption_bugs.WorkloadLimitIgnored,
        quorum_claims_a_week_to_stop,
        RolloutMajorityInvariant.name,
    ),
    (
        disruption_bugs.WorkloadLimitIgnored,
        quorum_has_a_loose_pdb_and_a_load_balancer,
        ANY_EVICTION,
    ),
    (disruption_bugs.WorkloadLimitIgnored, quorum_drifts, ANY_EVICTION),
    (disruption_bugs.WorkloadLimitIgnored, quorum_lacks_a_member, MAJORITY),
    (disruption_bugs.SurgeGivenUp, image_is_bad_long_before_the_deadline, SURGING_POD),
    (disruption_bugs.SurgeGivenUp, new_pods_are_refused, SurgeRecoveryInvariant.name),
    (disruption_bugs.WaitNeverEnds, job_outlasts_max_wait, applications.INVARIANT),
]


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenario", "invariant"), BUGS)
def test_a_planted_bug_is_found(bug, scenario, invariant):
    violations = run(list_violations(scenario, bug(), is_beside=False))

    assert invariant in {violation.invariant for violation in violations}


@pytest.mark.slow
@pytest.mark.parametrize("is_beside", [True, False], ids=["beside", "standalone"])
@pytest.mark.parametrize(
    "scenario",
    [
        *(row[1] for row in BUGS),
        lock_outlasts_the_grace_period,
        old_pod_uses_up_the_quota,
        replicas_surge_behind_a_load_balancer,
        replicas_have_no_quota_for_a_surge,
    ],
)
def test_scenario_passes_without_a_bug(scenario, is_beside):
    violations = run(list_violations(scenario, Interceptor(), is_beside=is_beside))

    assert not violations, str(violations[0])


@pytest.mark.parametrize("is_beside", [True, False], ids=["beside", "standalone"])
def test_a_pod_that_must_stop_at_once_does_not_hurry_its_neighbours(is_beside):
    scenario = neighbour_needs_the_whole_grace_period

    assert not run(list_violations(scenario, Interceptor(), is_beside=is_beside))


async def list_violations(scenario, interceptor, *, is_beside):
    cluster = SimulatedCluster(BESIDE_MODEL if is_beside else STANDALONE, types=TYPES)
    cluster.plant(interceptor)
    drawn = replace(
        generate_scenario(1, sorted(TYPES)),
        settings={},
        karpenter_api=KarpenterApi.V1,
        is_beside=is_beside,
        surge_marks=handover.get_new_marks({}),
    )
    user = UserClient(cluster.env.api, cluster.env.clock, drawn, cluster.checker.tolerances)
    async with cluster:
        await user.apply(objects.namespace(NAME), versions.NODE_CLASS)
        await cluster.start(**SETTINGS)
        await scenario(cluster, user)
    return cluster.checker.violations
