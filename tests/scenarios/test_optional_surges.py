"""A drain moves as many pods at once as the Deployment's own rolling update, and never more.

Kubernetes rounds the default ``maxUnavailable`` of 25 % down and ``maxSurge`` up. So the update of
12 replicas keeps 9 available, and has up to 6 starting.
"""

from collections import Counter

import pytest

from tests.invariants.ground_truth import is_deleting, is_serving, uid_of
from tests.support.scenarios.floor import (
    WEB,
    add_workload,
    apart,
    drift,
    expect_gone,
    provision,
    until_released,
)
from tests.support.scenarios.surge import count_most_released
from tests.support.sim.simulated_cluster import BESIDE_MODEL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS

pytestmark = pytest.mark.slow

NO_CANARY = {"unmoor__driftCanary": "false"}


def add_pdb(cluster):
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=1))


def count_most_starting(cluster, first_pods):
    """Return the highest number of new pods that existed and were not ready at the same time."""
    starting, highest = set(), 0
    for record in cluster.history["Pod"]:
        pod = record.obj
        is_over = record.type == "DELETED" or is_deleting(pod) or is_serving(pod)
        (starting.discard if is_over else starting.add)(uid_of(pod))
        highest = max(highest, len(starting - first_pods))
    return highest


def list_uids(cluster):
    return {pod.uid for pod in cluster.pods()}


def expect_no_failure(cluster):
    assert "Cancelled" not in cluster.phases()
    assert not cluster.events("SurgeFailed") + cluster.events("RolloutHalted")


@pytest.mark.parametrize(("has_pdb", "fewest", "starting"), [(False, 9, 6), (True, 11, 4)])
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_spare_pods_are_evicted_while_others_surge(cluster, has_pdb, fewest, starting):
    add_workload(cluster, 12)
    if has_pdb:
        add_pdb(cluster)
    old = await provision(cluster, 12)
    first = list_uids(cluster)

    drift(cluster)

    await expect_gone(cluster, old)
    assert (cluster.fewest_ready, count_most_starting(cluster, first)) == (fewest, starting)


@with_cluster(BESIDE_MODEL)
async def test_nodes_that_drain_together_share_max_surge(cluster):
    add_workload(cluster, 8, pod=apart(names.HOSTNAME))
    old = await provision(cluster, 8, **NO_CANARY)
    first = list_uids(cluster)

    drift(cluster)

    await expect_gone(cluster, old, 10)
    assert (count_most_released(cluster), count_most_starting(cluster, first)) == (2, 4)
    assert cluster.fewest_ready == 6


@with_cluster(BESIDE_MODEL)
async def test_a_deployment_that_declines_moves_one_pod_at_a_time(cluster):
    add_workload(cluster, 5)
    add_pdb(cluster)
    cluster.annotate(WEB, {names.SURGE: "false"})
    old = await provision(cluster, 5)

    drift(cluster)

    await expect_gone(cluster, old)
    assert (cluster.fewest_ready, count_most_released(cluster)) == (4, 0)


@with_cluster(BESIDE_MODEL)
async def test_an_autoscaler_that_counts_the_released_pods_costs_no_floor(cluster):
    """An HPA multiplies by the ready pods that it selects, and scales back once they have gone."""
    add_workload(cluster, 12)
    old = await provision(cluster, 12)
    drift(cluster)
    await until_released(cluster)

    cluster.scale("web", 15)
    await cluster.until(lambda: cluster.count_ready() >= 12)
    await until_released(cluster)
    cluster.scale("web", 12)

    await expect_gone(cluster, old)
    await cluster.until(lambda: cluster.count_ready() == len(cluster.pods()) == 12)
    assert cluster.fewest_ready == 9
    expect_no_failure(cluster)


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_under_a_full_quota_the_pods_wait_for_their_turn(cluster):
    add_workload(cluster, 12)
    old = await provision(cluster, 12)
    quota = "exceeded quota: pods, requested: pods=1, used: pods=12, limited: pods=12"
    cluster.annotate(WEB, {REFUSE_PODS: quota})
    drift(cluster)
    await cluster.until(lambda: cluster.count_ready() == 9)
    await cluster.run_for(10)
    assert not any(pod.is_released for pod in cluster.pods())

    cluster.annotate(WEB, {REFUSE_PODS: None})

    await expect_gone(cluster, old)
    assert cluster.fewest_ready == 9
    expect_no_failure(cluster)


@pytest.mark.parametrize(("keys", "surges"), [([], False), ([names.POD_TEMPLATE_HASH], True)])
@with_cluster(BESIDE_MODEL)
async def test_a_hard_spread_stays_even(cluster, keys, surges):
    """With ``matchLabelKeys``, the spread does not count a released pod."""
    spread = {
        "topologyKey": names.ZONE,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
        "matchLabelKeys": keys,
    }
    add_workload(cluster, 9, pod={"topologySpreadConstraints": [spread]})
    old = await provision(cluster, 9)

    drift(cluster)

    await expect_gone(cluster, old, 10)
    await cluster.until(lambda: cluster.count_ready() == len(cluster.pods()) == 9)
    nodes = (cluster.server.get(kinds.NODES.ref(pod.node_name)) for pod in cluster.pods())
    zones = Counter(node["metadata"]["labels"][names.ZONE] for node in nodes)
    assert (sorted(zones.values()), cluster.fewest_ready) == ([3, 3, 3], 7)
    assert bool(count_most_released(cluster)) == surges
    expect_no_failure(cluster)


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_deploy_during_many_surges_keeps_the_floor(cluster):
    add_workload(cluster, 20)
    old = await provision(cluster, 20)
    drift(cluster)
    await cluster.until(lambda: sum(pod.is_released for pod in cluster.pods()) == 5)

    cluster.server.patch(WEB, {"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}})

    await expect_gone(cluster, old)
    await cluster.until(lambda: cluster.count_ready() == len(cluster.pods()) == 20)
    assert all("version" in pod.metadata.labels for pod in cluster.pods())
    assert cluster.fewest_ready == 15
    expect_no_failure(cluster)


@pytest.mark.parametrize(("has_pdb", "fewest"), [(False, 6), (True, 7)])
@with_cluster(BESIDE_MODEL)
async def test_a_failing_image_halts_at_the_first_node(cluster, has_pdb, fewest):
    add_workload(cluster, 8)
    if has_pdb:
        add_pdb(cluster)
    await provision(cluster, 8, timing__surgeTimeout="1m", timing__workloadRecoveryTimeout="1m")

    drift(cluster, ready="false")

    await cluster.until(lambda: cluster.events("RolloutHalted"), 10 * MINUTE)
    await cluster.until(lambda: not any(pod.is_released for pod in cluster.pods()))
    assert (cluster.fewest_ready, count_most_released(cluster)) == (fewest, 2)
    assert (len(cluster.commands), cluster.events("SurgeFailed")) == (1, "")
