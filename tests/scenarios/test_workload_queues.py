"""A rollout starts no deadline that the queue of a workload would outlast."""

from itertools import pairwise

import pytest

from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, STANDALONE, with_cluster
from unmoor.model import kinds
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import START_SECONDS

pytestmark = pytest.mark.slow


async def roll_out(cluster, start_s, **spec):
    template = fixtures.pod_template("db", {START_SECONDS: str(start_s)})
    # The port gives each member its own node. An anti-affinity would also keep commands apart.
    template["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    spec |= {"replicas": 5, "podManagementPolicy": "Parallel"}
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, "db", "default", template, **spec))
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"terminationGracePeriod": "5m"}}}})
    await cluster.start(unmoor__driftBakeTime="10s")
    await cluster.until(lambda: cluster.count_ready() == 5, 10 * MINUTE)
    await cluster.run_for(spec.get("minReadySeconds", 0))
    cluster.watch_ready()
    old = set(cluster.get_names(kinds.NODES))

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"image": "2"}}}}})

    await cluster.until(lambda: old.isdisjoint(cluster.get_names(kinds.NODES)), 35 * MINUTE)


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_one_member_is_away_at_a_time_despite_a_short_period(cluster):
    await roll_out(cluster, 180)

    assert cluster.fewest_ready == 4


@with_cluster(BESIDE_MODEL)
async def test_no_period_starts_during_the_min_ready_seconds_of_a_moved_member(cluster):
    await roll_out(cluster, 5, minReadySeconds=360)

    created = sorted(pod.created_at.timestamp() for pod in cluster.pods())
    assert min(later - earlier for earlier, later in pairwise(created)) >= 360


@with_cluster(BESIDE_MODEL)
async def test_slow_members_do_not_move_to_nodes_that_go_later(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]})
    spacer = fixtures.pod_template("spacer", {})
    spacer["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "spacer", "default", spacer, replicas=3))
    await cluster.start(unmoor__driftCanary="false")
    await cluster.until(lambda: cluster.count_ready() == 3)
    template = fixtures.pod_template("db", {START_SECONDS: "120"})
    template["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "10m"}}
    spec = {"replicas": 6, "podManagementPolicy": "Parallel"}
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, "db", "default", template, **spec))
    cluster.server.patch(kinds.DEPLOYMENTS.ref("spacer", "default"), {"spec": {"replicas": 0}})
    await cluster.until(lambda: cluster.count_ready() == 6)
    old = set(cluster.get_names(kinds.NODES))
    seen = set()

    def is_done():
        seen.update(pod.uid for pod in cluster.pods("db"))
        return old.isdisjoint(cluster.get_names(kinds.NODES)) and cluster.count_ready() == 6

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"image": "2"}}}}})

    await cluster.until(is_done, 35 * MINUTE)
    assert len(seen) == 2 * 6
