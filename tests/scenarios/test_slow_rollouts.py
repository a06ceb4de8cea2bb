"""Rollouts whose pods start slowly, late or never, in standalone mode and in virtual time."""

import pytest

from tests.support.scenarios.fleet import POOL, REPLICAS, TIMEOUT_S, running_fleet
from unmoor.model import kinds
from unmoor.model.disruption import DisruptionPhase, HealthResult
from unmoor.policy.disruption.health.rollout import Stage
from unmoor.sim.node.pod_start import START_SECONDS, STUCK
from unmoor.sim.virtual_time import run

pytestmark = pytest.mark.slow

WEB = kinds.DEPLOYMENTS.ref("web", POOL)


def run_fleet(scenario, **options):
    async def main():
        async with running_fleet(**options) as fleet:
            await scenario(fleet)

    run(main())


async def annotate(fleet, annotations):
    await fleet.env.api.patch(WEB, {"metadata": {"annotations": annotations}})


def list_results(fleet):
    return [h.result for c in fleet.commands.values() for h in c.status.health.values()]


def test_a_command_is_not_blamed_for_the_pods_of_later_ones():
    async def scenario(fleet):
        # Each pod starts in time, but together they stay unready for longer than the timeout.
        await fleet.patch({"spec": {"disruption": {"budgets": [{"nodes": "1"}]}}})
        await annotate(fleet, {START_SECONDS: str(TIMEOUT_S // 2 - 5)})
        await fleet.edit("2")
        await fleet.wait_until_rolled("2")
        await fleet.idle(300)

        assert list_results(fleet) == [HealthResult.HEALTHY] * REPLICAS
        assert [c.status.outcome for c in fleet.commands.values()] == [""] * REPLICAS

    run_fleet(scenario)


def test_a_canary_does_not_fail_within_its_startup_probe():
    probe = {"httpGet": {"port": 80}, "periodSeconds": 10, "failureThreshold": 180}
    resources = {"requests": {"cpu": "1500m"}}
    container = {"name": "web", "image": "web", "resources": resources, "startupProbe": probe}

    async def scenario(fleet):
        await annotate(fleet, {START_SECONDS: "900"})
        await fleet.edit("2")
        await fleet.wait(lambda: list_results(fleet))

        assert list_results(fleet) == [HealthResult.HEALTHY]

    run_fleet(scenario, pod_spec={"containers": [container]}, timing__workloadRecoveryTimeout=None)


def test_a_pod_that_becomes_ready_late_ends_the_halt():
    async def scenario(fleet):
        await annotate(fleet, {START_SECONDS: str(2 * TIMEOUT_S)})
        await fleet.edit("2")
        await fleet.wait(lambda: fleet.stage is Stage.HALTED)
        await fleet.wait(lambda: len(fleet.commands) > 1, within_s=3 * TIMEOUT_S)

        canary, _ = fleet.commands.values()
        assert "became ready late" in canary.status.health[POOL].message

    run_fleet(scenario)


def test_a_node_is_not_deleted_while_it_has_the_last_replica():
    async def scenario(fleet):
        small = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "100m"}}}
        patch = {"replicas": 2, "template": {"spec": {"containers": [small]}}}
        await fleet.env.api.patch(WEB, {"spec": patch})
        await fleet.wait(lambda: len(fleet.nodes) == 1)
        await fleet.cluster.wait_for_pods(POOL, "web", 2)
        [old], earlier = fleet.nodes, set(fleet.commands)
        await annotate(fleet, {STUCK: "ImagePullBackOff"})
        await fleet.edit("2")
        await fleet.idle(400)

        [drift] = (
            c
            for uid, c in fleet.commands.items()
            if uid not in earlier and c.spec.method == "drift"
        )
        assert drift.phase is DisruptionPhase.CANCELLED
        assert not (fleet.store.node(old).is_deleting)
        assert not (fleet.store.node(old).is_cordoned)
        assert sum(pod.is_ready for pod in fleet.store.pods_on(old)) == 1

    run_fleet(scenario)
