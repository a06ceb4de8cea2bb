"""Pods in a replay start as the dump shows: slowly, or not at all."""

import asyncio
from datetime import timedelta

import pytest

from tests.support.app.node_group_dumps import load_snapshot, make_object, node, pod
from unmoor.model import kinds, names
from unmoor.model.moment import HOUR, rfc3339
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.pod_behavior import LONGEST_START_S, annotate
from unmoor.sim.replay.churn import Churn
from unmoor.sim.replay.world import Restored

NOW = virtual_time.EPOCH
DAY = 24 * HOUR
WEB = kinds.REPLICA_SETS.ref("web", "default")


def ago(seconds):
    return rfc3339(NOW - timedelta(seconds=seconds))


def ready_node(name, since_s=30 * DAY):
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": ago(since_s)}
    body = node(name)
    return body | {"status": body["status"] | {"conditions": [ready]}}


def ready_pod(name, node_name="a", start_s=5, age_s=10 * DAY, **container):
    body = pod(name, node_name)
    body["spec"]["containers"][0] |= container
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": ago(age_s - start_s)}
    return body | {"status": {"phase": "Running", "startTime": ago(age_s), "conditions": [ready]}}


def unready_pod(name, node_name="a", reason="", phase="Pending", age_s=DAY):
    state = {"waiting": {"reason": reason}} if reason else {"running": {"startedAt": ago(age_s)}}
    status = {
        "phase": phase,
        "startTime": ago(age_s),
        "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": ago(age_s)}],
        "containerStatuses": [{"name": "c", "state": state}],
    }
    return pod(name, node_name) | {"status": status}


def replica_set(replicas=1, refusal=""):
    failure = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate"}
    status = {"conditions": [failure | {"message": refusal}]} if refusal else {}
    labels = {"app": "web"}
    spec = {"containers": pod("web-0", "")["spec"]["containers"]}
    template = {"metadata": {"labels": labels}, "spec": spec}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return make_object("ReplicaSet", "web", spec, status, namespace="default", uid="web")


def by_ref(*objects):
    return {
        kinds.KINDS[o["kind"]].ref(o["metadata"]["name"], o["metadata"].get("namespace", "")): o
        for o in objects
    }


def run_restored(tmp_path, objects, scenario):
    newest = make_object("Namespace", "new", {}, {}, creationTimestamp=ago(0))
    snapshot = load_snapshot(tmp_path, *objects, newest)
    assert snapshot.moment.wall == NOW

    async def main():
        async with Restored(snapshot) as env:
            return await scenario(env)

    return virtual_time.run(main())


def move(tmp_path, objects, moved, after_s=600):
    """Cordon the pod's node and delete the pod; return each pod's readiness ``after_s`` later."""

    async def scenario(env):
        old = env.ctx.store.get(kinds.PODS, moved, "default")
        await env.ctx.patch(env.ctx.store.node(old.node_name), {"spec": {"unschedulable": True}})
        await env.ctx.delete(old)
        await env.clock.sleep(after_s)
        return {p.name: p.is_ready for p in env.ctx.store.sorted(kinds.PODS)}

    return run_restored(tmp_path, [ready_node("a"), ready_node("b"), *objects], scenario)


def restarted(body, after_s):
    running = {"running": {"startedAt": ago(10 * DAY - after_s)}}
    body["status"]["containerStatuses"] = [{"name": "c", "restartCount": 1, "state": running}]
    return body


@pytest.mark.parametrize(
    ("pods", "expected"),
    [
        ([ready_pod("web-0")], None),
        ([ready_pod("web-0", start_s=900)], "900"),
        ([ready_pod(f"web-{s}", start_s=s) for s in (100, 120, 3000)], "120"),
        ([ready_pod("web-0", start_s=3 * DAY), ready_pod("web-1", start_s=90)], "90"),
        ([ready_pod("web-0", start_s=-500)], None),
        ([restarted(ready_pod("web-0", start_s=DAY + 60), DAY)], "60"),
        ([ready_pod("web-0", "recovered", start_s=1800, age_s=HOUR)], None),
        ([ready_pod("web-0", start_s=3 * DAY, readinessProbe={"initialDelaySeconds": 45})], "45"),
        ([ready_pod("web-0", start_s=7200, startupProbe={"failureThreshold": 900})], "7200"),
        (
            [ready_pod("web-0", startupProbe={"initialDelaySeconds": 10**30})],
            f"{LONGEST_START_S:.0f}",
        ),
        ([ready_pod("web-0", readinessProbe={"initialDelaySeconds": "soon"})], None),
        ([pod("web-0", "a") | {"status": {"phase": "Running", "conditions": None}}], None),
    ],
)
def test_the_start_time_ignores_flaps_and_absurd_values(pods, expected):
    objects = by_ref(ready_node("a"), ready_node("recovered", 1800), replica_set(), *pods)
    annotate(objects, NOW)
    assert objects[WEB]["metadata"].get("annotations", {}).get(START_SECONDS) == expected


@pytest.mark.parametrize("owner", ["ReplicaSet", "Rollout"])
@pytest.mark.parametrize(("after_s", "is_ready"), [(280, False), (320, True)])
def test_a_moved_pod_needs_as_long_as_its_workload_did(tmp_path, owner, after_s, is_ready):
    slow = ready_pod("web-0", start_s=300)
    slow["metadata"]["ownerReferences"][0]["kind"] = owner
    assert move(tmp_path, [slow], "web-0", after_s) == {"web-0-r1": is_ready}


def test_pods_that_are_still_starting_become_ready(tmp_path):
    pods = [
        ready_pod("web-0", start_s=300),
        unready_pod("web-1", "b", phase="Running", age_s=100),
        unready_pod("web-2", "b", "ContainerCreating", age_s=20),
    ]
    assert all(move(tmp_path, pods, "web-0").values())


@pytest.mark.parametrize(
    ("reason", "phase"),
    [
        ("ImagePullBackOff", "Pending"),
        ("CreateContainerConfigError", "Pending"),
        ("ContainerCreating", "Pending"),
        ("CrashLoopBackOff", "Running"),
        ("", "Running"),
    ],
)
@pytest.mark.parametrize(
    ("moved", "stuck_age_s", "ready"),
    [("web-1", DAY, ["web-0"]), ("web-0", DAY, []), ("web-0", 20 * DAY, ["web-0-r1"])],
    ids=["is-not-cured", "newer-shows-the-future", "older-shows-nothing"],
)
def test_a_stuck_pod_stays_stuck(tmp_path, reason, phase, moved, stuck_age_s, ready):
    pods = [ready_pod("web-0"), unready_pod("web-1", "b", reason, phase, stuck_age_s)]
    readiness = move(tmp_path, pods, moved, 60)
    if reason == "ImagePullBackOff" and moved == "web-0":
        ready = []  # A later start on an old node may have used its cache.
    assert (len(readiness), [name for name in readiness if readiness[name]]) == (2, ready)


@pytest.mark.parametrize(("moved", "is_ready"), [("web-0", False), ("x-0", True)])
def test_a_node_without_sandboxes_is_at_fault_and_not_its_pods(tmp_path, moved, is_ready):
    stuck = [unready_pod(name, "b", "ContainerCreating") for name in ("x-0", "y-0")]
    readiness = move(tmp_path, [ready_pod("web-0"), *stuck], moved)
    assert (readiness[f"{moved}-r1"], readiness["y-0"]) == (is_ready, False)


def test_a_pull_on_a_new_node_shows_that_the_image_is_back(tmp_path):
    pods = [ready_pod("web-0", "c", age_s=HOUR), unready_pod("web-1", "b", "ImagePullBackOff")]
    assert move(tmp_path, [ready_node("c", 2 * HOUR), *pods], "web-0", 60)["web-0-r1"]


def test_a_node_on_which_daemon_sets_crash_also_crashes_moved_pods(tmp_path):
    agents = []
    for name in "xy":
        pair = [
            ready_pod(f"{name}-0"),
            unready_pod(f"{name}-1", "b", "CrashLoopBackOff", "Running"),
        ]
        for body in pair:
            body["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet"
        agents += pair
    assert not move(tmp_path, [ready_pod("web-0"), *agents], "web-0", 60)["web-0-r1"]


@pytest.mark.parametrize(
    ("refusal", "count"),
    [
        ("violates PodSecurity", 0),
        ("exceeded quota", 1),
        ("exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=0", 0),
    ],
)
def test_a_refused_replica_set_gets_back_only_the_quota_that_it_frees(tmp_path, refusal, count):
    assert len(move(tmp_path, [replica_set(3, refusal), ready_pod("web-0")], "web-0")) == count


def test_the_condition_of_a_replica_set_follows_the_refusal(tmp_path):
    async def scenario(env):
        states = []
        for refusal in (None, "no way", None):
            await env.api.patch(WEB, {"metadata": {"annotations": {REFUSE_PODS: refusal}}})
            await env.ctx.delete(env.ctx.store.sorted(kinds.PODS)[0])
            await env.clock.sleep(60)
            conditions = env.ctx.store.get_by_ref(WEB).status.conditions
            states.append((len(env.ctx.store.all(kinds.PODS)), [c.reason for c in conditions]))
        return states

    objects = [ready_node("a"), replica_set(3, "no way"), ready_pod("web-0")]
    assert run_restored(tmp_path, objects, scenario) == [(3, []), (2, ["FailedCreate"]), (3, [])]


def test_churn_does_not_take_the_last_pod_of_a_refused_replica_set(tmp_path):
    async def scenario(env):
        churn = Churn(env, 1)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(300):
                await churn.run(600)
        return churn.events > 20, [p.name for p in env.ctx.store.sorted(kinds.PODS)]

    objects = [ready_node("a"), replica_set(3, "no way"), ready_pod("web-0")]
    assert run_restored(tmp_path, objects, scenario) == (True, ["web-0"])


def test_a_pod_whose_local_volume_went_with_its_node_stays_pending(tmp_path):
    on_a = {"matchExpressions": [{"key": names.HOSTNAME, "operator": "In", "values": ["a"]}]}
    local = {"local": {"path": "/mnt"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [on_a]}}}
    volume = make_object("PersistentVolume", "data", local, {"phase": "Bound"})
    bound = {"volumeName": "data"}
    claim = make_object("PersistentVolumeClaim", "data", bound, {}, namespace="default")
    mounts = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]

    async def scenario(env):
        await env.ctx.patch(env.ctx.store.node("a"), {"metadata": {"finalizers": None}})
        await env.ctx.delete(env.ctx.store.node("a"))
        await env.clock.sleep(300)
        return [(p.name, p.node_name, p.is_unschedulable) for p in env.ctx.store.sorted(kinds.PODS)]

    db = pod("db-0", "a", owner="StatefulSet", volumes=mounts)
    objects = [ready_node("a"), ready_node("b"), volume, claim, db]
    assert run_restored(tmp_path, objects, scenario) == [("db-0", "", True)]


def test_a_loaded_dump_keeps_its_start_times():
    server = ApiServer(clock=lambda: NOW)
    objects = by_ref(ready_node("a"), replica_set(), ready_pod("web-0", start_s=300))
    virtual_time.run(seed_cluster(server, [*objects.items()], cluster="test"))
    assert server.get(WEB)["metadata"]["annotations"] == {START_SECONDS: "300"}
