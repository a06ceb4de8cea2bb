"""Non-graceful shutdown of a node with a stateful pod, with all components running."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.support.sim.cluster import Cluster, workload
from tests.support.sim.components import API_FAULTS
from tests.support.sim.storage import FOREVER_S, RecordedCluster, add_node, add_volume, set_taint
from tests.support.virtual_time import in_virtual_time
from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.kinds import ATTACHMENTS, DAEMON_SETS, DEPLOYMENTS, NODES, PODS, Resource
from unmoor.sim import fixtures
from unmoor.sim.apiserver import WriteRecord
from unmoor.sim.components import control_plane_controllers
from unmoor.sim.controllers.attach_detach_rules import FORCED_DETACHES_METRIC as FORCED
from unmoor.sim.faults.injectors import FaultyApi
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

DB = PODS.ref("db-0", "default")
LONG_S = 1800
RECOVERY_S = 40
"""A pass of the pod GC, a detach, an attach and a start, each at its slowest."""


class StatefulCluster(RecordedCluster):
    kubelets: HollowKubelets

    def runs_on(self, app: str = "db") -> list[str]:
        return [pod.node_name for pod in self.pods(app) if pod.is_ready and not pod.is_deleting]

    def terminating(self) -> list[str]:
        return [pod.node_name for pod in self.pods("db") if pod.is_deleting]

    async def lose_node_a(self, then_s: float = 0) -> None:
        self.kubelets.crash("a", FOREVER_S)
        await self.until(lambda: not self.runs_on())
        await self.wait(then_s)

    async def wait_for_failover(self) -> None:
        await self.until(lambda: self.runs_on() == ["b"], within_s=RECOVERY_S)
        assert self.attached_to() == ["b"]


@asynccontextmanager
async def running(
    kind: str = "StatefulSet", unmount_s: float = 1, **options: Any
) -> AsyncIterator[StatefulCluster]:
    """The one pod of db runs on the cordoned node a with its volume; b is free."""
    cluster = StatefulCluster(**options)
    cluster.kubelets = HollowKubelets(
        cluster.ctx, {}, KubeletDelays(unmount_s=(unmount_s, unmount_s))
    )
    await add_node(cluster.api, "a")
    if kind == "StatefulSet":
        await cluster.api.create(*fixtures.storage_class())
        await cluster.api.create(*fixtures.stateful_set("db", "default", 1))
    else:
        await add_volume(cluster.api, "v", "data")
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await cluster.create(DEPLOYMENTS, "db", workload("db", 1, volumes=[claim]))
    async with cluster.run_controllers(
        cluster.kubelets, *control_plane_controllers(cluster.ctx, cluster.server.resources)
    ):
        await cluster.until(cluster.runs_on)
        await add_node(cluster.api, "b")
        await cluster.patch(NODES.ref("a"), {"spec": {"unschedulable": True}})
        yield cluster


@in_virtual_time
async def test_without_the_taint_a_stateful_pod_is_stuck_with_its_volume() -> None:
    async with running() as cluster:
        (before,) = cluster.pods()
        await cluster.lose_node_a(290)
        assert [(pod.status.phase, pod.is_deleting) for pod in cluster.pods()] == [
            ("Running", False)
        ]
        await cluster.wait(LONG_S)

        (pod,) = cluster.pods()
        target = find_condition(pod.status.conditions, "DisruptionTarget")
        assert (pod.uid, cluster.terminating(), cluster.attached_to()) == (before.uid, ["a"], ["a"])
        assert target is not None
        assert target.reason == "DeletionByTaintManager"


@in_virtual_time
async def test_a_node_that_returns_releases_the_pod_and_its_volume() -> None:
    async with running() as cluster:
        await cluster.lose_node_a(LONG_S)
        cluster.kubelets.crash("a", 0)
        await cluster.wait_for_failover()
        assert not cluster.ctx.metrics


@in_virtual_time
async def test_the_taint_force_deletes_pods_and_then_detaches() -> None:
    """Covers F01."""
    async with running() as cluster:
        await cluster.create(DAEMON_SETS, "log", workload("log"))
        await cluster.add_pod(
            "x", "a", tolerations=[{"key": names.OUT_OF_SERVICE, "operator": "Exists"}]
        )
        await cluster.until(lambda: len(cluster.runs_on("log")) == 2)
        await cluster.lose_node_a()
        await set_taint(cluster.api, "a", "NoExecute")
        await cluster.until(lambda: cluster.counts_by_reason(FORCED), within_s=21)

        deleted = [ref.kind for verb, ref in cluster.sent.requests if verb == "delete"]
        assert deleted.index(ATTACHMENTS.kind) == len(deleted) - 1
        assert [(pod.name, pod.is_deleting) for pod in cluster.ctx.store.pods_on("a")] == [
            ("x", False)
        ]
        await cluster.wait_for_failover()


@in_virtual_time
async def test_no_schedule_forces_only_a_deletion_that_has_begun() -> None:
    async with running() as cluster:
        await cluster.lose_node_a()
        await set_taint(cluster.api, "a", "NoSchedule")
        await cluster.wait(295)
        assert (cluster.terminating(), cluster.attached_to()) == ([], ["a"])
        await cluster.wait(5)
        await cluster.wait_for_failover()


@in_virtual_time
async def test_with_the_gate_off_the_taint_forces_nothing() -> None:
    async with running(node_out_of_service_volume_detach=False) as cluster:
        await cluster.lose_node_a()
        await set_taint(cluster.api, "a", "NoExecute")
        await cluster.wait(100)
        assert cluster.terminating() == ["a"]
        await cluster.delete(DB, 0)
        await cluster.wait(300)
        assert cluster.attached_to() == ["a"]


@in_virtual_time
async def test_the_taint_moves_a_deployment_and_the_node_is_usable_afterwards() -> None:
    """Covers E2E-N1."""
    async with running("Deployment") as cluster:
        await cluster.lose_node_a()
        await set_taint(cluster.api, "a", "NoExecute")
        await cluster.wait_for_failover()
        assert cluster.status(NODES, "a")["volumesInUse"]

        cluster.kubelets.crash("a", 0)
        await set_taint(cluster.api, "a", None)
        await cluster.patch(NODES.ref("a"), {"spec": {"unschedulable": False}})
        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
        await cluster.add_pod("new")
        await cluster.wait(20)
        assert cluster.runs_on("new") == ["a"]
        assert "volumesInUse" not in cluster.status(NODES, "a")


@in_virtual_time
async def test_without_the_taint_the_volume_moves_six_minutes_after_the_pod_is_gone() -> None:
    """Covers E2E-N2."""
    async with running("Deployment") as cluster:
        (old,) = cluster.pods()
        await cluster.lose_node_a(295)
        assert cluster.terminating() == []
        await cluster.wait(LONG_S)
        assert (cluster.terminating(), cluster.runs_on()) == (["a"], [])
        await cluster.delete(PODS.ref(old.name, "default"), 0)
        await cluster.wait(360)
        assert (cluster.attached_to(), cluster.runs_on()) == (["a"], [])
        await cluster.wait_for_failover()
        assert cluster.counts_by_reason(FORCED) == {"timeout": 1}


@in_virtual_time
async def test_with_the_timeout_disabled_only_the_taint_frees_the_volume() -> None:
    """Covers E2E-N3."""
    async with running(disable_force_detach_on_timeout=True) as cluster:
        await cluster.lose_node_a()
        await cluster.delete(DB, 0)
        await cluster.wait(LONG_S)
        assert (cluster.attached_to(), cluster.runs_on()) == (["a"], [])
        await set_taint(cluster.api, "a", "NoExecute")
        await cluster.wait_for_failover()


@in_virtual_time
async def test_a_slow_unmount_on_a_healthy_node_is_waited_for() -> None:
    """Covers F03."""
    async with running(unmount_s=420) as cluster:
        (pod,) = cluster.pods()
        await cluster.delete(DB)
        await cluster.wait(419)
        assert cluster.attached_to() == ["a"]
        assert (
            list(cluster.kubelets.mounts.mounted(pod)) == cluster.status(NODES, "a")["volumesInUse"]
        )
        await cluster.wait_for_failover()
        assert cluster.kubelets.mounts.mounted(pod) == ()


@in_virtual_time
async def test_the_taint_on_a_running_node_leaves_a_volume_mounted_twice() -> None:
    async with running(unmount_s=420) as cluster:
        (old,) = cluster.pods()
        await set_taint(cluster.api, "a", "NoExecute")
        await cluster.wait_for_failover()
        mounted = cluster.kubelets.mounts.mounted
        assert mounted(old) == mounted(cluster.pods()[0]) != ()


@pytest.mark.parametrize("seed", range(4))
@in_virtual_time
async def test_random_failures_never_attach_a_volume_twice_and_all_pods_recover(seed: int) -> None:
    rng, double_attaches = Random(seed), []
    cluster = Cluster(
        seed, lambda api, clock: FaultyApi(api, rng, clock, API_FAULTS), workers=1 + seed % 4
    )
    kubelets = HollowKubelets(cluster.ctx, {})

    def check(resource: Resource[Any], entry: WriteRecord) -> None:
        if resource.kind == ATTACHMENTS.kind:
            sources = [
                str(attachment["spec"]["source"])
                for attachment in cluster.server.list(ATTACHMENTS).items
            ]
            if len(set(sources)) < len(sources):
                double_attaches.append(entry)

    cluster.server.observers.append(check)
    for node in "abc":
        await add_node(cluster.api, node)
    await cluster.api.create(*fixtures.storage_class())
    await cluster.api.create(*fixtures.stateful_set("db", "default", 4))
    async with cluster.run_controllers(
        kubelets, *control_plane_controllers(cluster.ctx, cluster.server.resources)
    ):
        for _ in range(25):
            await cluster.wait(rng.choice((0.5, 3, 20, 90)))
            kubelets.crash(rng.choice("abc"), rng.choice((0, 0, 70, 500)))
            await set_taint(cluster.api, rng.choice("abc"), rng.choice(("", "", "NoExecute")))
            if cluster.find(ref := PODS.ref(f"db-{rng.randrange(4)}", "default")):
                await cluster.delete(ref, rng.choice((0, None)))
        for node in "abc":
            kubelets.crash(node, 0)
            await set_taint(cluster.api, node, None)
        assert isinstance(cluster.ctx.api, FaultyApi)
        cluster.ctx.api.disable_faults()
        await cluster.wait(200)

    assert (double_attaches, len(cluster.running("db"))) == ([], 4)
    view = cluster.ctx.store
    for node_object in view.sorted(NODES):
        in_use = node_object.status.volumes_in_use
        assert tuple(volume.name for volume in node_object.status.volumes_attached) == in_use
        assert (
            len(in_use)
            == len(view.attachments_on(node_object.name))
            == len(view.pods_on(node_object.name))
        )
