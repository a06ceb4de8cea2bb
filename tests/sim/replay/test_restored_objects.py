"""A replay keeps what the dump says about owners, priorities and prices."""

import pytest

from tests.support.app import kubectl_dumps, v1_dumps
from tests.support.app.node_group_dumps import load_snapshot, make_object, node, pod, protected_node
from unmoor.drain.facts.last_replica import get_protected_workload
from unmoor.model import kinds
from unmoor.sim import virtual_time
from unmoor.sim.replay.run import ReplayScenario, replay
from unmoor.sim.replay.world import Restored


def run_replay(snapshot):
    report = virtual_time.run(replay(snapshot, ReplayScenario(hours=0.05, churn=0)))
    assert not report.crashes
    return report


def own(obj, api_version, kind, name, uid):
    owner = {"apiVersion": api_version, "kind": kind, "name": name, "uid": uid, "controller": True}
    obj["metadata"]["ownerReferences"] = [owner]
    return obj


@pytest.mark.parametrize("driver_owner", ["", "StatefulSet", "SparkApplication"])
def test_executors_go_with_their_driver(tmp_path, driver_owner):
    driver = pod("driver-0", "b", owner=driver_owner)
    driver["metadata"]["uid"] = "the-driver"
    executors = [own(pod(f"exec-{n}", n), "v1", "Pod", "driver-0", "the-driver") for n in "ab"]
    report = run_replay(load_snapshot(tmp_path, protected_node("a"), node("b"), driver, *executors))
    assert (report.removed_nodes, report.stats.pending_pods_after) == (("b",), 0)


@pytest.mark.parametrize("classes", [(), ({"value": 7},)], ids=["missing", "changed"])
def test_a_pod_is_recreated_whatever_became_of_its_priority_class(tmp_path, classes):
    objects = [kubectl_dumps.obj("PriorityClass", "low", **fields) for fields in classes]
    objects.append(pod("web-0", "a", priorityClassName="low", priority=-10))
    snapshot = load_snapshot(tmp_path, node("a"), *objects)

    async def evict():
        async with Restored(snapshot) as env:
            await env.ctx.delete(env.ctx.store.sorted(kinds.PODS)[0])
            await env.clock.sleep(60)
            return [(p.name, p.spec.priority) for p in env.ctx.store.sorted(kinds.PODS)]

    assert virtual_time.run(evict()) == [("web-0-r1", 7 if classes else -10)]


@pytest.mark.parametrize("owner", [("argoproj.io/v1alpha1", "Rollout"), ("apps/v1", "Deployment")])
def test_revisions_stay_one_workload_if_the_dump_lacks_their_owner(tmp_path, owner):
    objects = [node("a")]
    for name in ("old", "new"):
        revision = make_object("ReplicaSet", name, {"replicas": 1}, {}, namespace="default")
        revision["metadata"]["uid"] = name
        objects += [own(revision, *owner, "web", "web"), pod(f"{name}-0", "a")]
    snapshot = load_snapshot(tmp_path, *objects)

    async def list_workloads():
        async with Restored(snapshot) as env:
            await env.clock.sleep(60)
            return [
                get_protected_workload(env.ctx.store, p) for p in env.ctx.store.sorted(kinds.PODS)
            ]

    expected = [
        get_protected_workload(snapshot.store, p) for p in snapshot.store.sorted(kinds.PODS)
    ]
    assert virtual_time.run(list_workloads()) == expected
    assert {workload.kind for workload in expected} == {owner[1]}


def test_prices_follow_overlays_as_in_the_plan():
    overlay = v1_dumps.overlay(priceAdjustment="-50%")
    objects = (v1_dumps.node_pool(), overlay, *v1_dumps.member("a"), kubectl_dumps.pod("web", "a"))
    stats, plan = run_replay(kubectl_dumps.load_snapshot(*objects)).stats, v1_dumps.plan(objects)
    assert stats.price_per_hour_before == plan["before"]["pricePerHour"] == 0.192
    assert stats.price_per_hour_after == plan["after"]["pricePerHour"] == 0.048
