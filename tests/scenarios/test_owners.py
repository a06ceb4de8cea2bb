"""Commands keep the floor of Argo Rollouts and of unknown owners, and follow a scale-in."""

from contextlib import asynccontextmanager
from math import inf

import pytest

from tests.support.analysis.applications import owned_by
from tests.support.sim.custom_owner import CustomOwner
from tests.support.sim.simulated_cluster import BESIDE, LONG_DRAINS, with_cluster
from unmoor.model import kinds, names
from unmoor.model.disruption import NOT_RECOVERED
from unmoor.model.moment import HOUR, MINUTE
from unmoor.sim import fixtures

pytestmark = pytest.mark.slow


@asynccontextmanager
async def drift(cluster, replicas, **options):
    """Run the pods of an operator on the node ``old``, and let it drift."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.add_node("old")
    async with CustomOwner(cluster, replicas, **options).running() as owner:
        await cluster.start(**LONG_DRAINS)
        cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
        yield owner


def list_outcomes(cluster):
    return [(command.phase, command.status.outcome) for command in cluster.commands.values()]


@pytest.mark.parametrize(
    ("replicas", "options", "fewest"),
    [(3, {"delay_s": 45}, 2), (12, {}, 11), (20, {}, 18), (20, {"has_claims": True}, 19)],
)
@with_cluster(BESIDE)
async def test_an_unknown_owner_keeps_its_floor(cluster, replicas, options, fewest):
    async with drift(cluster, replicas, **options):
        await cluster.until(lambda: cluster.phases() == ["Succeeded"], HOUR)

        assert (cluster.fewest_ready, cluster.count_ready()) == (fewest, replicas)


@pytest.mark.parametrize(("limits", "fewest"), [({}, 6), ({"maxUnavailable": 0}, 7)])
@with_cluster(BESIDE)
async def test_an_argo_rollout_keeps_its_own_floor(cluster, limits, fewest):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.add_node("old")
    spec = {"replicas": 8, "strategy": {"canary": limits}}
    rollout = cluster.server.create(*fixtures.manifest(kinds.ROLLOUTS, "db", spec, "default"))
    template = fixtures.pod_template("db", {})
    ref, body = fixtures.workload(kinds.REPLICA_SETS, "db", "default", template, replicas=8)
    body["metadata"] |= owned_by(rollout)
    cluster.create((ref, body))
    await cluster.until(lambda: cluster.count_ready() == 8)
    cluster.watch_ready()

    cluster.set_conditions(kinds.NODE_CLAIMS.ref("old"), "Drifted")
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    assert cluster.fewest_ready == fewest


@pytest.mark.parametrize("replicas", [4, 2])
@with_cluster(BESIDE)
async def test_a_scale_in_is_no_failed_recovery(cluster, replicas):
    async with drift(cluster, 5) as owner:
        await cluster.until(lambda: cluster.count_ready() < 5)
        owner.replicas = replicas
        await cluster.until(lambda: cluster.phases() == ["Succeeded"], 10 * MINUTE)

        assert list_outcomes(cluster) == [("Succeeded", "")]
        assert cluster.fewest_ready == replicas - 1
        assert not cluster.events("WorkloadNotRecovered")


@pytest.mark.parametrize("replicas", [3, 5])
@with_cluster(BESIDE)
async def test_a_stopped_operator_keeps_its_floor(cluster, replicas):
    async with drift(cluster, replicas) as owner:
        owner.delay_s = inf
        await cluster.run_for(45 * MINUTE)
        assert cluster.fewest_ready == replicas - 1

        owner.delay_s = 0
        await cluster.until(lambda: "Succeeded" in cluster.phases(), HOUR)
        assert cluster.fewest_ready == replicas - 1


@pytest.mark.parametrize(("replicas", "fewest"), [(5, 3), (3, 2), (2, 1)])
@with_cluster(BESIDE)
async def test_the_end_of_a_wait_costs_a_stopped_operator_neither_its_majority_nor_its_last_pod(
    cluster, replicas, fewest
):
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.add_node("old")
    async with CustomOwner(cluster, replicas).running() as owner:
        owner.delay_s = inf
        await cluster.start(**LONG_DRAINS, unmoor__maxWait="5m")
        # Unlike drift, a replacement on request does not also wait for a canary.
        cluster.annotate(kinds.NODES.ref("old"), {names.REPLACE: "true"})
        await cluster.run_for(HOUR)

        assert cluster.fewest_ready == fewest
        assert "Succeeded" not in cluster.phases()


@with_cluster(BESIDE)
async def test_consolidation_takes_only_one_member_while_the_operator_is_down(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "0s", "budgets": [{"nodes": "100%"}]})
    cluster.add_node("old")
    async with CustomOwner(cluster, 3).running() as owner:
        owner.delay_s = inf
        await cluster.start(**LONG_DRAINS)
        await cluster.until(lambda: cluster.count_ready() == 2, HOUR)
        await cluster.run_for(HOUR)
        await cluster.process.kill()
        cluster.process = None
        await cluster.start(**LONG_DRAINS)
        await cluster.run_for(4 * HOUR)

        assert cluster.fewest_ready == 2
        assert "its owner has not replaced 1 evicted pod" in cluster.events("DeprovisioningBlocked")

        owner.delay_s = 0
        await cluster.until(lambda: "Succeeded" in cluster.phases(), HOUR)
        assert (cluster.fewest_ready, cluster.count_ready()) == (2, 3)


@with_cluster(BESIDE)
async def test_a_command_ends_and_reports_a_pod_that_is_never_replaced(cluster):
    async with drift(cluster, 2) as owner:
        await cluster.until(lambda: cluster.count_ready() == 1)
        await cluster.until(lambda: cluster.count_ready() == 2)
        owner.delay_s = inf
        await cluster.until(lambda: cluster.phases() == ["Succeeded"], 12 * MINUTE)

        assert list_outcomes(cluster) == [("Succeeded", NOT_RECOVERED)]
