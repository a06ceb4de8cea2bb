"""The surges that the webhook starts outlast slow controllers and impatient clients."""

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.scenarios.surge import stop_replica_set_controller
from tests.support.sim.webhook_cluster import START_S, with_webhook_cluster
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.model import kinds, names
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures
from unmoor.sim.kubectl_drain import RETRY_S
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import READY

ONE_MOVE_S = START_S + 3 * RETRY_S
NODE, WEB = kinds.NODES.ref("a"), kinds.DEPLOYMENTS.ref("web", "default")
CRASHING = {pod_start.STUCK: pod_start.CRASH_LOOP}


async def start_on_a(cluster, replicas=1, **deployment):
    """Run ``web`` on the node a, with the empty node b beside it."""
    cluster.add_nodes("a")
    cluster.deploy("web", replicas, **deployment)
    await cluster.start()
    await cluster.settle(replicas)
    cluster.add_nodes("b")


@with_webhook_cluster
async def test_a_second_drain_needs_no_force(cluster):
    await start_on_a(cluster)
    first = cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2)
    first.cancel()

    assert await cluster.time(cluster.drain("a")) < ONE_MOVE_S

    assert cluster.fewest == {"web": 1}


@pytest.mark.parametrize("replicas", [1, 2])
@with_webhook_cluster
async def test_a_slow_replica_set_controller_only_delays_a_drain(cluster, replicas):
    await start_on_a(cluster, replicas)
    resume = stop_replica_set_controller(cluster.env)
    client = cluster.drain("a")

    await cluster.run_for(90)
    resume()

    assert await cluster.time(client) < replicas * ONE_MOVE_S
    assert cluster.fewest == {"web": replicas}


@with_webhook_cluster
async def test_a_pdb_counts_a_released_pod_that_has_no_successor_yet(cluster):
    await start_on_a(cluster)
    ref, body = fixtures.pdb("web", "default", "web", maxUnavailable=1)
    cluster.create((ref, body))
    stop_replica_set_controller(cluster.env)

    cluster.drain("a")
    await cluster.until(cluster.list_marked)
    await cluster.run_for(5)

    status = cluster.server.get(ref)["status"]
    assert (status["expectedPods"], status["disruptionsAllowed"]) == (1, 1)


def record_pods(cluster):
    """Return a set that collects the names of all pods from now on."""
    seen = {*map(name_of, cluster.pods())}

    def record(resource, write):
        if resource.kind == kinds.PODS.kind:
            seen.add(name_of(write.obj))

    cluster.server.observers.append(record)
    return seen


@with_webhook_cluster
async def test_a_manual_drain_that_times_out_leaves_the_surge_to_the_webhook(cluster):
    await start_on_a(cluster)
    seen, env, events = record_pods(cluster), cluster.env, []
    client = cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2)
    client.cancel()
    ports = DrainPorts(env.api, env.clock, EventRecorder(env.api, env.clock))
    drainer = NodeDrainer(ports, "a", events.append)
    drainer.enable_surges("all", 600)

    await drainer.run(deadline_s=None, timeout_s=START_S / 2)

    assert (cluster.fewest, len(seen)) == ({"web": 1}, 2)
    assert "it belongs to the webhook" in events[-1].message


async def attempt_scale_down(cluster, attempt_s=10):
    """Act as cluster-autoscaler, which gives up and removes its taint before the pod is ready."""
    taint = {"key": names.TO_BE_DELETED, "value": "1", "effect": "NoSchedule"}
    cluster.server.patch(NODE, {"spec": {"taints": [taint]}})
    client = cluster.drain("a")
    await cluster.run_for(attempt_s)
    client.cancel()
    cluster.server.patch(NODE, {"spec": {"taints": None, "unschedulable": None}})


@pytest.mark.parametrize("has_pdb", [False, True])
@with_webhook_cluster
async def test_a_surge_outlasts_the_attempt_of_cluster_autoscaler(cluster, has_pdb):
    await start_on_a(cluster)
    if has_pdb:
        cluster.create(fixtures.pdb("web", "default", "web", minAvailable=1))
    seen = record_pods(cluster)

    await attempt_scale_down(cluster)
    await cluster.until(lambda: not cluster.pods(on="a"), ONE_MOVE_S)

    assert (cluster.fewest, len(seen)) == ({"web": 1}, 2)


@pytest.mark.parametrize("failure", ["crashes", "has no room"])
@with_webhook_cluster
async def test_a_surge_for_cluster_autoscaler_is_undone_if_its_successor(cluster, failure):
    await start_on_a(cluster)
    [old] = map(name_of, cluster.pods())
    if failure == "crashes":
        cluster.server.patch(WEB, {"metadata": {"annotations": CRASHING}})
    else:
        cluster.cordon("b")

    await attempt_scale_down(cluster)
    assert cluster.list_marked() == [old]
    await cluster.until(lambda: not cluster.list_marked(), 700 if failure == "crashes" else 15)
    await cluster.run_for(5)

    [pod] = cluster.pods()
    assert (name_of(pod), cluster.fewest) == (old, {"web": 1})
    assert names.SURGE_FOR_AUTOSCALER not in pod["metadata"]["annotations"]


@pytest.mark.parametrize("is_retrying", [True, False])
@with_webhook_cluster
async def test_an_opt_out_keeps_the_starting_successor(cluster, is_retrying):
    await start_on_a(cluster)
    seen, client = record_pods(cluster), cluster.drain("a")
    await cluster.run_for(START_S - 13)
    if not is_retrying:
        client.cancel()

    cluster.server.patch(NODE, {"metadata": {"annotations": {names.WEBHOOK: "false"}}})

    await cluster.until(lambda: not cluster.pods(on="a") and cluster.count_ready(), 25)
    assert (cluster.fewest, len(seen)) == ({"web": 0 if is_retrying else 1}, 2)


@with_webhook_cluster
async def test_an_uncordon_after_an_opt_out_undoes_the_surge(cluster):
    await start_on_a(cluster)
    [old], client = map(name_of, cluster.pods()), cluster.drain("a")
    await cluster.until(lambda: len(cluster.pods()) == 2)
    client.cancel()

    cluster.server.patch(NODE, {"metadata": {"annotations": {names.WEBHOOK: "false"}}})
    cluster.cordon("a", is_cordoned=False)
    await cluster.run_for(15)

    assert [*map(name_of, cluster.pods())] == [old]
    assert not cluster.list_marked()


@pytest.mark.parametrize(("replicas", "floor"), [(1, 1), (3, 3), (4, 3)])
@with_webhook_cluster
async def test_the_old_pods_of_a_stalled_rollout_surge(cluster, replicas, floor):
    await start_on_a(cluster, replicas)
    cluster.server.patch(WEB, {"spec": {"template": {"metadata": {"annotations": CRASHING}}}})
    await cluster.run_for(120)

    assert await cluster.time(cluster.drain("a")) < floor * ONE_MOVE_S

    assert cluster.fewest == {"web": floor}
    assert not cluster.list_marked()
    # The surges succeed, so the crashing pod of the new release is no cause of the wait.
    assert cluster.refusals
    assert [text for text in cluster.refusals if "fix" in text or "rash" in text] == []


@with_webhook_cluster
async def test_a_rollout_stays_stalled_although_a_surge_counts_as_its_progress(cluster):
    """Its pod never becomes ready, and shows no error."""
    await start_on_a(cluster, 3, spec={"progressDeadlineSeconds": 60})
    cluster.server.patch(
        WEB, {"spec": {"template": {"metadata": {"annotations": {READY: "false"}}}}}
    )
    await cluster.run_for(70)
    assert get_progress(cluster) == "ProgressDeadlineExceeded"

    assert await cluster.time(cluster.drain("a")) < 3 * ONE_MOVE_S

    assert (cluster.fewest, get_progress(cluster)) == ({"web": 3}, "ReplicaSetUpdated")


def get_progress(cluster):
    conditions = cluster.server.get(WEB)["status"]["conditions"]
    return next(c["reason"] for c in conditions if c["type"] == "Progressing")


@pytest.mark.parametrize("replicas", [1, 4])
@with_webhook_cluster
async def test_a_pod_surges_if_only_that_passes_its_pdb(cluster, replicas):
    strategy = {"strategy": {"rollingUpdate": {"maxUnavailable": 1}}}
    await start_on_a(cluster, replicas, spec=strategy)
    cluster.create(fixtures.pdb("web", "default", "web", minAvailable=replicas))
    await cluster.run_for(5)

    assert await cluster.time(cluster.drain("a")) < replicas * ONE_MOVE_S

    assert cluster.fewest == {"web": replicas}
