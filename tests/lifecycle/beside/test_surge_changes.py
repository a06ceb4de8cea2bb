"""A default surge keeps its workload and its neighbours running while things change around it."""

import pytest

from tests.support.lifecycle.rollout_pool import SHORT, add_nodes, annotate, edit_template, list_old
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import names
from unmoor.model.kinds import DEPLOYMENTS, PODS
from unmoor.model.moment import MINUTE
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import CRASH_LOOP, LOCK, START_SECONDS, STUCK, UNREADY

pytestmark = pytest.mark.slow


def has_released_pod(cluster):
    return any(pod.is_released for pod in cluster.pods())


async def start_surge(cluster):
    cluster.watch_ready()
    edit_template(cluster, "true")
    await cluster.start(**SHORT)
    await cluster.until(lambda: has_released_pod(cluster))


def deploy_version(cluster, name, annotations, **spec):
    template = {"metadata": {"annotations": annotations}}
    cluster.server.patch(DEPLOYMENTS.ref(name, "default"), {"spec": {"template": template, **spec}})


@pytest.mark.parametrize("replicas", [2, 3])
@with_cluster(BESIDE)
async def test_a_bad_deploy_costs_no_healthy_pod(cluster, replicas):
    await add_nodes(cluster, "a", (replicas,))
    annotate(cluster, "a0", {START_SECONDS: "20"})
    await start_surge(cluster)

    deploy_version(cluster, "a0", {STUCK: CRASH_LOOP})

    await cluster.run_for(10 * MINUTE)
    assert (list_old(cluster), cluster.fewest_ready) == ("", replicas)


@with_cluster(BESIDE)
async def test_an_annotation_ends_the_surge_of_a_lock_holder(cluster):
    await add_nodes(cluster, "a", ())
    cluster.deploy(annotations={LOCK: UNREADY})
    await cluster.until(cluster.count_ready)
    await start_surge(cluster)
    await cluster.run_for(10)

    annotate(cluster, "web", {names.SURGE: "false"})

    await cluster.until(lambda: cluster.count_ready() and not list_old(cluster), MINUTE)
    assert not cluster.events("SurgeFailed")


@pytest.mark.parametrize("start_s", [0, 20])
@with_cluster(BESIDE)
async def test_a_surge_does_not_pass_a_new_pdb_that_forbids_evictions(cluster, start_s):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {START_SECONDS: str(start_s)})
    [old] = cluster.pods()
    await start_surge(cluster)

    cluster.create(fixtures.pdb("a0", "default", "a0", maxUnavailable=0))

    await cluster.run_for(2 * MINUTE)
    assert [(pod.name, pod.is_released) for pod in cluster.pods()] == [(old.name, False)]


@with_cluster(BESIDE)
async def test_a_deploy_with_recreate_ends_the_released_pod(cluster):
    await add_nodes(cluster, "a")
    annotate(cluster, "a0", {START_SECONDS: "20"})
    [old] = cluster.pods()
    await start_surge(cluster)
    await cluster.run_for(5)

    strategy = {"type": "Recreate", "rollingUpdate": None}
    deploy_version(cluster, "a0", {"version": "2"}, strategy=strategy)

    await cluster.until(lambda: any("version" in p.metadata.annotations for p in cluster.pods()))
    assert old.name not in [pod.name for pod in cluster.pods()]


@with_cluster(BESIDE)
async def test_a_neighbour_is_evicted_only_after_the_successor_of_a_surge_exists(cluster):
    await add_nodes(cluster, "a", (1, 4))
    known = len(cluster.history[PODS.kind])
    await start_surge(cluster)

    await cluster.until(lambda: not list_old(cluster), 10 * MINUTE)

    pods = (cluster.truth.typed(record.obj) for record in cluster.history[PODS.kind][known:])
    first = next(pod for pod in pods if pod.is_deleting or not pod.node_name)
    assert (first.metadata.labels["app"], first.is_deleting) == ("a0", False)


@with_cluster(BESIDE)
async def test_a_single_pod_stays_while_the_surges_of_its_neighbours_fail(cluster):
    await add_nodes(cluster, "a", (1, 2))
    annotate(cluster, "a0", {names.SURGE: "false"})
    annotate(cluster, "a1", {STUCK: CRASH_LOOP})

    await start_surge(cluster)

    await cluster.run_for(10 * MINUTE)
    assert cluster.events("SurgeFailed")
    assert (list_old(cluster), cluster.fewest_ready) == ("a", 3)


@with_cluster(BESIDE)
async def test_a_surge_in_a_crash_loop_halts_no_rollout_on_which_other_pods_work(cluster):
    """On a real cluster, the timeout of a recovery may end just before the equal one of a surge."""
    await add_nodes(cluster, "a", (1, 3))
    annotate(cluster, "a1", {STUCK: CRASH_LOOP})
    cluster.watch_ready()
    edit_template(cluster, "true")

    await cluster.start(**SHORT | {"timing__workloadRecoveryTimeout": "120s"})

    await cluster.until(lambda: cluster.events("SurgeFailed"))
    await cluster.run_for(MINUTE)
    assert not cluster.events("RolloutHalted")
    assert cluster.fewest_ready == 4
