"""What a rollout does when new pods fail, with the defaults of a new adoption.

A rolling update keeps its floor for ever if its new pods fail, so that is the right value here.
"""

import pytest
from msgspec.structs import replace

from tests.support.sim.simulated_cluster import BESIDE_MODEL, POOL, with_cluster
from unmoor.drain.clients import waits
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR, MINUTE, add_seconds
from unmoor.policy.drift import rollout
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import CRASH_LOOP, IMAGE_PULL, LOCK, STUCK, UNREADY

pytestmark = pytest.mark.slow
SETTINGS = {"timing__drainPollInterval": "15s", "unmoor__startupDelay": "0s"}
SHORT_WAIT = {"unmoor__maxWait": "8m"}


async def start(cluster, pods, *nodes, **settings):
    """Start the pods on nodes that only drift removes."""
    never = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "30s"}
    cluster.add_pool(disruption=never)
    for name in nodes:
        cluster.add_node(name, "m5.large")
    await cluster.until(lambda: cluster.count_ready() == pods)
    await cluster.start(**SETTINGS | settings)
    cluster.watch_ready()


def change_image(cluster, stuck=None):
    labels = {"image": f"at-{cluster.now_s():.0f}", STUCK: stuck}
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": labels}}}})


def break_new_pods(cluster, name, reason):
    cluster.annotate(kinds.DEPLOYMENTS.ref(name, "default"), {STUCK: reason})


def deploy_members(cluster, name="db", replicas=3):
    container = {"name": "main", "image": name, "resources": {"requests": {"cpu": "100m"}}}
    pod = fixtures.pod_template(name, {}, containers=[container])
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, name, "default", pod, replicas=replicas))


def list_waiting(cluster):
    nodes = map(cluster.truth.typed, cluster.get_all(kinds.NODES))
    return [node for node in nodes if waits.read(node)]


async def end_waits(cluster):
    """Move the start of each wait back, since three simulated days would take too long."""
    await cluster.until(lambda: list_waiting(cluster), HOUR)
    for node in list_waiting(cluster):
        earlier = {
            cause: replace(wait, since=add_seconds(wait.since, -73 * HOUR))
            for cause, wait in waits.read(node).items()
        }
        cluster.annotate(kinds.NODES.ref(node.name), waits.build_annotations(node, earlier))


def find_halt(cluster):
    view = cluster.view.freeze()
    return rollout.find_halt(view, view.node_pool(POOL.name), cluster.env.clock.now())


def is_replaced(cluster):
    claims = map(cluster.truth.typed, cluster.get_all(kinds.NODE_CLAIMS))
    return not any(claim.has("Drifted") for claim in claims)


@pytest.mark.parametrize("reason", [CRASH_LOOP, IMAGE_PULL, UNREADY])
@with_cluster(BESIDE_MODEL)
async def test_a_bad_image_halts_at_its_first_node_if_replicas_share_it(cluster, reason):
    for name in "abc":
        cluster.deploy(name, replicas=3, cpu="300m")
    await start(cluster, 9, "one", "two")

    change_image(cluster, reason)

    await cluster.until(lambda: cluster.events("RolloutHalted"), 14 * MINUTE)
    assert len(cluster.commands) == 1
    assert cluster.fewest_ready == 9


@with_cluster(BESIDE_MODEL)
async def test_a_canary_that_is_paused_while_its_pods_fail_halts(cluster):
    cluster.deploy(cpu="300m")
    await start(cluster, 1, "one")
    change_image(cluster, CRASH_LOOP)
    await cluster.until(lambda: len(cluster.pods()) == 2)
    await cluster.run_for(3 * MINUTE)

    old = next(pod.node_name for pod in cluster.pods() if pod.is_ready)
    cluster.annotate(kinds.NODES.ref(old), {names.DO_NOT_DISRUPT: "true"})

    await cluster.until(lambda: cluster.events("RolloutHalted"), MINUTE)


@pytest.mark.parametrize("settings", [{}, SHORT_WAIT], ids=["default", "set"])
@pytest.mark.parametrize("replicas", [1, 3])
@with_cluster(BESIDE_MODEL)
async def test_the_end_of_a_wait_takes_no_pod_for_a_bad_image(cluster, replicas, settings):
    cluster.deploy(replicas=replicas, cpu="300m")
    await start(cluster, replicas, "one", **settings)
    change_image(cluster, CRASH_LOOP)

    await end_waits(cluster)
    await cluster.run_for(HOUR)

    assert len(cluster.commands) > 1, "the rollout was tried again"
    assert cluster.fewest_ready == replicas
    change_image(cluster)
    await cluster.run_for(MINUTE)
    await cluster.until(lambda: is_replaced(cluster), 12 * MINUTE)
    assert cluster.fewest_ready == replicas


@with_cluster(BESIDE_MODEL)
async def test_a_broken_workload_loses_one_pod_and_its_neighbor_none(cluster):
    cluster.deploy("broken", replicas=3, cpu="100m")
    deploy_members(cluster)
    cluster.deploy("other", cpu="100m")
    await start(cluster, 7, "one", **SHORT_WAIT)
    break_new_pods(cluster, "broken", CRASH_LOOP)
    change_image(cluster)

    await cluster.run_for(HOUR)

    assert not cluster.events("RolloutHalted")
    assert [sum(p.is_ready for p in cluster.pods(app)) for app in ("broken", "db")] == [2, 3]
    assert "below its floor already" in cluster.events("SurgeFailed")


@with_cluster(BESIDE_MODEL)
async def test_no_wait_ends_for_an_image_that_cannot_be_pulled(cluster):
    cluster.deploy("gone", replicas=3, cpu="100m")
    cluster.deploy("other", cpu="100m")
    await start(cluster, 4, "one", **SHORT_WAIT)
    break_new_pods(cluster, "gone", IMAGE_PULL)
    change_image(cluster)

    await cluster.run_for(45 * MINUTE)

    assert cluster.fewest_ready == 4
    assert "no new pod can be created, or get its image" in cluster.events("SurgeFailed")


@with_cluster(BESIDE_MODEL)
async def test_a_user_can_overrule_a_halt_that_a_lock_may_have_caused(cluster):
    cluster.deploy(cpu="100m", annotations={LOCK: UNREADY})
    await start(cluster, 1, "one")
    change_image(cluster)
    await cluster.until(lambda: cluster.events("RolloutHalted"), 14 * MINUTE)
    assert "fix the template; otherwise the workload is at fault" in cluster.events("RolloutHalted")
    await cluster.until(lambda: cluster.phases() == ["Cancelled"], 14 * MINUTE)
    assert f"deployment/web {names.SURGE}=false" in cluster.events("SurgeFailed")

    cluster.annotate(kinds.DEPLOYMENTS.ref("web", "default"), {names.SURGE: "false"})
    cluster.annotate(POOL, {names.RESUME_ROLLOUT: cluster.last_command.name})

    await cluster.until(lambda: is_replaced(cluster) and cluster.count_ready() == 1, HOUR)
    assert find_halt(cluster) is None


@with_cluster(BESIDE_MODEL)
async def test_a_halt_ends_when_other_pods_work_on_the_template(cluster):
    cluster.deploy(cpu="100m", annotations={LOCK: UNREADY})
    await start(cluster, 1, "one")
    change_image(cluster)
    await cluster.until(lambda: cluster.events("RolloutHalted"), 14 * MINUTE)

    cluster.deploy("other", cpu="1")
    await cluster.run_for(3 * MINUTE)

    assert find_halt(cluster) is None


@with_cluster(BESIDE_MODEL)
async def test_a_leader_whose_standbys_are_never_ready_needs_its_annotation(cluster):
    cluster.deploy(replicas=3, cpu="100m", annotations={LOCK: UNREADY})
    await start(cluster, 1, "one", **SHORT_WAIT)
    await cluster.run_for(6 * MINUTE)
    change_image(cluster)

    await cluster.run_for(25 * MINUTE)
    assert cluster.fewest_ready == 1
    assert f"{names.WORKLOAD_PROTECTION}=false" in cluster.events("SurgeFailed")

    cluster.annotate(kinds.DEPLOYMENTS.ref("web", "default"), {names.WORKLOAD_PROTECTION: "false"})
    await cluster.until(lambda: is_replaced(cluster) and cluster.count_ready() == 1, HOUR)
    assert not cluster.events("RolloutHalted")


@with_cluster(BESIDE_MODEL)
async def test_a_wait_is_forgotten_when_its_workload_recovers(cluster):
    cluster.deploy(replicas=3, cpu="100m")
    await start(cluster, 3, "one")
    break_new_pods(cluster, "web", CRASH_LOOP)
    cluster.annotate(kinds.DEPLOYMENTS.ref("web", "default"), {names.SURGE: "false"})
    cluster.scale("web", 4)
    await cluster.run_for(2 * MINUTE)
    change_image(cluster)
    [node] = await cluster.until(lambda: list_waiting(cluster))
    assert list(waits.read(node)) == ["Deployment default/web"]

    cluster.annotate(kinds.NODES.ref(node.name), {names.DO_NOT_DISRUPT: "true"})
    cluster.scale("web", 3)

    await cluster.until(lambda: not list_waiting(cluster))
