"""Rollouts whose pods start slowly, late or never, in standalone mode and in virtual time."""

import pytest

from tests.support.scenarios import fleet
from tests.support.scenarios.fleet import POOL, REPLICAS, TIMEOUT_S
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from unmoor.model import kinds
from unmoor.model.disruption import DisruptionPhase, HealthResult
from unmoor.policy.drift.rollout import Stage
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

pytestmark = pytest.mark.slow

WEB = kinds.DEPLOYMENTS.ref("web", POOL)


def list_results(cluster):
    return [h.result for c in cluster.commands.values() for h in c.status.health.values()]


@with_cluster(STANDALONE)
async def test_a_command_is_not_blamed_for_the_pods_of_later_ones(cluster):
    await fleet.start(cluster)
    # Each pod starts in time, but together they stay unready for longer than the timeout.
    fleet.patch(cluster, {"spec": {"disruption": {"budgets": [{"nodes": "1"}]}}})
    cluster.annotate(WEB, {START_SECONDS: str(TIMEOUT_S // 2 - 5)})
    fleet.edit(cluster, "2")
    await fleet.expect_rolled(cluster, "2")
    await cluster.run_for(300)

    assert list_results(cluster) == [HealthResult.HEALTHY] * REPLICAS
    assert [c.status.outcome for c in cluster.commands.values()] == [""] * REPLICAS


@with_cluster(STANDALONE)
async def test_a_canary_does_not_fail_within_its_startup_probe(cluster):
    probe = {"httpGet": {"port": 80}, "periodSeconds": 10, "failureThreshold": 180}
    resources = {"requests": {"cpu": "1500m"}}
    container = {"name": "web", "image": "web", "resources": resources, "startupProbe": probe}

    await fleet.start(
        cluster, pod_spec={"containers": [container]}, timing__workloadRecoveryTimeout=None
    )
    cluster.annotate(WEB, {START_SECONDS: "900"})
    fleet.edit(cluster, "2")
    await cluster.until(lambda: list_results(cluster), 1200)

    assert list_results(cluster) == [HealthResult.HEALTHY]


@with_cluster(STANDALONE)
async def test_a_pod_that_becomes_ready_late_ends_the_halt(cluster):
    await fleet.start(cluster)
    cluster.annotate(WEB, {START_SECONDS: str(2 * TIMEOUT_S)})
    fleet.edit(cluster, "2")
    await cluster.until(lambda: fleet.get_stage(cluster) is Stage.HALTED)
    await cluster.until(lambda: len(cluster.commands) > 1, 3 * TIMEOUT_S)

    canary, _ = cluster.commands.values()
    assert "became ready late" in canary.status.health[POOL].message


@with_cluster(STANDALONE)
async def test_a_node_is_not_deleted_while_it_has_the_last_replica(cluster):
    await fleet.start(cluster)
    small = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "100m"}}}
    patch = {"replicas": 2, "template": {"spec": {"containers": [small]}}}
    cluster.server.patch(WEB, {"spec": patch})
    await cluster.until(lambda: len(fleet.get_nodes(cluster)) == 1)
    await cluster.until(lambda: cluster.count_ready() == 2, 60)
    [old], earlier = fleet.get_nodes(cluster), set(cluster.commands)
    cluster.annotate(WEB, {STUCK: "ImagePullBackOff"})
    fleet.edit(cluster, "2")
    await cluster.run_for(400)

    [drift] = (
        c for uid, c in cluster.commands.items() if uid not in earlier and c.spec.method == "drift"
    )
    assert drift.phase is DisruptionPhase.CANCELLED
    assert not (cluster.view.node(old).is_deleting)
    assert not (cluster.view.node(old).is_cordoned)
    assert sum(pod.is_ready for pod in cluster.view.pods_on(old)) == 1
