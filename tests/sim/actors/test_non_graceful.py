"""A node with a stateful pod dies unannounced, with the whole cast playing (004:196-267)."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.sim.actors.cluster import Cluster, in_virtual_time, workload
from tests.sim.actors.storage import FOREVER_S, RecordedCluster, add_node, add_volume, set_taint
from tests.sim.actors.test_cast import ROUGH
from unmoor.model import names
from unmoor.model.base import condition_of
from unmoor.model.kinds import ATTACHMENTS, DAEMON_SETS, DEPLOYMENTS, NODES, PODS, Resource
from unmoor.policy.shutdown.attach_detach import FORCED_DETACHES_METRIC as FORCED
from unmoor.sim import manifests
from unmoor.sim.actors.cast import controllers
from unmoor.sim.actors.kubelet import HollowKubelets, KubeletDelays
from unmoor.sim.apiserver import Entry
from unmoor.sim.faults import FaultyApi

DB = PODS.ref("db-0", "default")
LONG_S = 1800
RECOVERY_S = 40
"""A pass of the pod GC, a detach, an attach and a start, each at its slowest."""


class Story(RecordedCluster):
    kubelets: HollowKubelets

    def runs_on(self, app: str = "db") -> list[str]:
        return [pod.node_name for pod in self.pods(app) if pod.is_ready and not pod.is_deleting]

    def terminating(self) -> list[str]:
        return [pod.node_name for pod in self.pods("db") if pod.is_deleting]

    async def lose_a(self, then_s: float = 0) -> None:
        self.kubelets.crash("a", FOREVER_S)
        await self.until(lambda: not self.runs_on())
        await self.wait(then_s)

    async def recovers(self) -> None:
        await self.until(lambda: self.runs_on() == ["b"], within_s=RECOVERY_S)
        assert self.attached_to() == ["b"]


@asynccontextmanager
async def running(
    kind: str = "StatefulSet", unmount_s: float = 1, **options: Any
) -> AsyncIterator[Story]:
    """The one pod of db runs on the cordoned node a with its volume; b is free."""
    story = Story(**options)
    story.kubelets = HollowKubelets(
        story.stage, {}, KubeletDelays(unmount_s=(unmount_s, unmount_s))
    )
    await add_node(story.api, "a")
    if kind == "StatefulSet":
        await story.api.create(*manifests.storage_class())
        await story.api.create(*manifests.stateful_set("db", "default", 1))
    else:
        await add_volume(story.api, "v", "data")
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await story.create(DEPLOYMENTS, "db", workload("db", 1, volumes=[claim]))
    async with story.playing(story.kubelets, *controllers(story.stage, story.server.resources)):
        await story.until(story.runs_on)
        await add_node(story.api, "b")
        await story.patch(NODES.ref("a"), {"spec": {"unschedulable": True}})
        yield story


@in_virtual_time
async def test_without_the_taint_a_stateful_pod_is_stuck_with_its_volume() -> None:
    async with running() as story:
        (before,) = story.pods()
        await story.lose_a(290)
        assert [(pod.status.phase, pod.is_deleting) for pod in story.pods()] == [("Running", False)]
        await story.wait(LONG_S)

        (pod,) = story.pods()
        target = condition_of(pod.status.conditions, "DisruptionTarget")
        assert (pod.uid, story.terminating(), story.attached_to()) == (before.uid, ["a"], ["a"])
        assert target is not None
        assert target.reason == "DeletionByTaintManager"


@in_virtual_time
async def test_a_node_that_returns_releases_the_pod_and_its_volume() -> None:
    async with running() as story:
        await story.lose_a(LONG_S)
        story.kubelets.crash("a", 0)
        await story.recovers()
        assert not story.stage.metrics


@in_virtual_time
async def test_f01_the_taint_force_deletes_pods_and_then_detaches() -> None:
    async with running() as story:
        await story.create(DAEMON_SETS, "log", workload("log"))
        await story.add_pod(
            "x", "a", tolerations=[{"key": names.OUT_OF_SERVICE, "operator": "Exists"}]
        )
        await story.until(lambda: len(story.runs_on("log")) == 2)
        await story.lose_a()
        await set_taint(story.api, "a", "NoExecute")
        await story.until(lambda: story.counted(FORCED), within_s=21)

        deleted = [ref.kind for verb, ref in story.sent.requests if verb == "delete"]
        assert deleted.index(ATTACHMENTS.kind) == len(deleted) - 1
        assert [(p.name, p.is_deleting) for p in story.stage.store.pods_on("a")] == [("x", False)]
        await story.recovers()


@in_virtual_time
async def test_no_schedule_forces_only_a_deletion_that_has_begun() -> None:
    async with running() as story:
        await story.lose_a()
        await set_taint(story.api, "a", "NoSchedule")
        await story.wait(295)
        assert (story.terminating(), story.attached_to()) == ([], ["a"])
        await story.wait(5)
        await story.recovers()


@in_virtual_time
async def test_with_the_gate_off_the_taint_forces_nothing() -> None:
    async with running(node_out_of_service_volume_detach=False) as story:
        await story.lose_a()
        await set_taint(story.api, "a", "NoExecute")
        await story.wait(100)
        assert story.terminating() == ["a"]
        await story.delete(DB, 0)
        await story.wait(300)
        assert story.attached_to() == ["a"]


@in_virtual_time
async def test_e2e_n1_the_taint_moves_a_deployment_and_the_node_is_usable_afterwards() -> None:
    async with running("Deployment") as story:
        await story.lose_a()
        await set_taint(story.api, "a", "NoExecute")
        await story.recovers()
        assert story.status(NODES, "a")["volumesInUse"]

        story.kubelets.crash("a", 0)
        await set_taint(story.api, "a", None)
        await story.patch(NODES.ref("a"), {"spec": {"unschedulable": False}})
        await story.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
        await story.add_pod("new")
        await story.wait(20)
        assert story.runs_on("new") == ["a"]
        assert "volumesInUse" not in story.status(NODES, "a")


@in_virtual_time
async def test_e2e_n2_without_the_taint_the_volume_moves_six_minutes_after_the_pod_is_gone() -> (
    None
):
    async with running("Deployment") as story:
        (old,) = story.pods()
        await story.lose_a(295)
        assert story.terminating() == []
        await story.wait(LONG_S)
        assert (story.terminating(), story.runs_on()) == (["a"], [])
        await story.delete(PODS.ref(old.name, "default"), 0)
        await story.wait(360)
        assert (story.attached_to(), story.runs_on()) == (["a"], [])
        await story.recovers()
        assert story.counted(FORCED) == {"timeout": 1}


@in_virtual_time
async def test_e2e_n3_with_the_timeout_disabled_only_the_taint_frees_the_volume() -> None:
    async with running(disable_force_detach_on_timeout=True) as story:
        await story.lose_a()
        await story.delete(DB, 0)
        await story.wait(LONG_S)
        assert (story.attached_to(), story.runs_on()) == (["a"], [])
        await set_taint(story.api, "a", "NoExecute")
        await story.recovers()


@in_virtual_time
async def test_f03_a_slow_unmount_on_a_healthy_node_is_waited_for() -> None:
    async with running(unmount_s=420) as story:
        (pod,) = story.pods()
        await story.delete(DB)
        await story.wait(419)
        assert story.attached_to() == ["a"]
        assert list(story.kubelets.mounts.mounted(pod)) == story.status(NODES, "a")["volumesInUse"]
        await story.recovers()
        assert story.kubelets.mounts.mounted(pod) == ()


@in_virtual_time
async def test_the_taint_on_a_running_node_leaves_a_volume_mounted_twice() -> None:
    async with running(unmount_s=420) as story:
        (old,) = story.pods()
        await set_taint(story.api, "a", "NoExecute")
        await story.recovers()
        mounted = story.kubelets.mounts.mounted
        assert mounted(old) == mounted(story.pods()[0]) != ()


@pytest.mark.parametrize("seed", range(4))
@in_virtual_time
async def test_whatever_fails_no_volume_is_attached_twice_and_all_recovers(seed: int) -> None:
    dice, twice = Random(seed), []
    cluster = Cluster(
        seed, lambda api, clock: FaultyApi(api, dice, clock, ROUGH), at_once=1 + seed % 4
    )
    kubelets = HollowKubelets(cluster.stage, {})

    def check(resource: Resource[Any], entry: Entry) -> None:
        if resource.kind == ATTACHMENTS.kind:
            found = [str(one["spec"]["source"]) for one in cluster.server.list(ATTACHMENTS).items]
            if len(set(found)) < len(found):
                twice.append(entry)

    cluster.server.observers.append(check)
    for node in "abc":
        await add_node(cluster.api, node)
    await cluster.api.create(*manifests.storage_class())
    await cluster.api.create(*manifests.stateful_set("db", "default", 4))
    async with cluster.playing(kubelets, *controllers(cluster.stage, cluster.server.resources)):
        for _ in range(25):
            await cluster.wait(dice.choice((0.5, 3, 20, 90)))
            kubelets.crash(dice.choice("abc"), dice.choice((0, 0, 70, 500)))
            await set_taint(cluster.api, dice.choice("abc"), dice.choice(("", "", "NoExecute")))
            if cluster.find(ref := PODS.ref(f"db-{dice.randrange(4)}", "default")):
                await cluster.delete(ref, dice.choice((0, None)))
        for node in "abc":
            kubelets.crash(node, 0)
            await set_taint(cluster.api, node, None)
        assert isinstance(cluster.stage.api, FaultyApi)
        cluster.stage.api.calm()
        await cluster.wait(200)

    assert (twice, len(cluster.running("db"))) == ([], 4)
    view = cluster.stage.store
    for one in view.sorted(NODES):
        in_use = one.status.volumes_in_use
        assert tuple(volume.name for volume in one.status.volumes_attached) == in_use
        assert len(in_use) == len(view.attachments_on(one.name)) == len(view.pods_on(one.name))
