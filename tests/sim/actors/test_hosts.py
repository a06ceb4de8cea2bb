"""Graceful shutdown of a hollow kubelet's node, with the whole cast."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.runtime.shutdown_rig import periods, table
from tests.sim.actors.cluster import Cluster, in_virtual_time, workload
from tests.sim.actors.storage import add_volume
from tests.sim.actors.test_kubelet import kubelets
from unmoor.lifecycle.effects import Publish
from unmoor.model import kinds
from unmoor.model.base import condition_of
from unmoor.model.instance import LaunchRequest
from unmoor.model.kinds import INSTANCES, NODES, PODS
from unmoor.policy.shutdown.config import Config
from unmoor.sim.actors.cast import everybody
from unmoor.sim.actors.hosts import ACTIONS, KUBELET_CONFIG, SHUTDOWN, unmoor_agent
from unmoor.sim.actors.kubelet import STOP_SECONDS
from unmoor.sim.actors.machines import Machines

SHUTTING_DOWN = ("False", "KubeletNotReady", "node is shutting down")
CRITICAL = "system-node-critical"


class Scene(Cluster):
    """One node on an Instance. ``ended``: when each pod failed, in seconds after the request."""

    def __init__(self) -> None:
        super().__init__()
        self.kubelets = kubelets(self)
        self.events: list[Publish] = []
        self.stage.tell = self.events.append
        self.ended: dict[str, float] = {}
        self.unready: list[str] = []
        self.requested_at = 0.0
        self.stage.store.subscribe(self._seen)

    def _seen(self, kind: str, old: Any, new: Any) -> None:
        if kind in {NODES.kind, PODS.kind} and old and new and old.is_ready and not new.is_ready:
            self.unready.append(new.name)
        if kind == PODS.kind and new and new.is_terminal:
            assert not new.is_ready
            self.ended.setdefault(
                new.metadata.labels["app"], round(self.now_s - self.requested_at, 1)
            )

    @asynccontextmanager
    async def up(self, config: Config = periods(30, 10)) -> AsyncIterator[Scene]:
        async with self.playing(
            *everybody(Machines(self.stage), self.kubelets, self.server.resources)
        ):
            request = LaunchRequest(
                token="t", cluster="c", machine="m", requests={"cpu": 3000, "pods": 20}
            )
            self.name = (await self.cloud.create(request)).provider_id.rpartition("/")[2]
            self.host = self.kubelets.hosts[self.name]
            self.host.configure(config)
            await self.wait(60)
            yield self

    async def stubborn(self, name: str, grace_s: int, priority_class: str = "") -> None:
        """A pod that ignores SIGTERM."""
        await self.add_pod(
            name,
            self.name,
            annotations={STOP_SECONDS: "999"},
            terminationGracePeriodSeconds=grace_s,
            priorityClassName=priority_class,
        )

    async def reboot(self, then_s: float) -> None:
        await self.wait(10)
        self.requested_at = self.now_s
        self.host.reboot()
        await self.wait(then_s)

    async def annotate(self, annotations: dict[str, str], then_s: float) -> None:
        await self.patch(NODES.ref(self.name), {"metadata": {"annotations": annotations}})
        await self.wait(then_s)

    def ready(self) -> tuple[str, str, str]:
        node = self.node(self.name)
        ready = condition_of(node.status.conditions, "Ready") if node else None
        assert ready is not None
        return ready.status, ready.reason, ready.message


@in_virtual_time
async def test_e2e_g1_a_terminated_pod_stays_and_says_why() -> None:
    async with Scene().up(periods(30, 0)) as scene:
        await scene.stubborn("web", 5)
        await scene.reboot(4)
        assert (scene.status(PODS, "web")["phase"], scene.running("web")) == ("Running", [])
        await scene.wait(60)

        (pod,) = scene.pods()
        said = {one.type: one.status for one in pod.status.conditions}
        assert (pod.status.phase, pod.status.reason, pod.is_deleting) == (
            "Failed",
            "Terminated",
            False,
        )
        assert pod.status.message == "Pod was terminated in response to imminent node shutdown."
        assert (said["ContainersReady"], said["DisruptionTarget"]) == ("False", "True")
        assert (scene.host.boots, scene.ready()[0], len(scene.host.logind.locks)) == (1, "True", 1)


@in_virtual_time
async def test_e2e_g2_regular_pods_end_before_critical_ones() -> None:
    async with Scene().up(periods(20, 10)) as scene:
        for grace_s in (120, 5):
            await scene.stubborn(f"web-{grace_s}", grace_s)
            await scene.stubborn(f"dns-{grace_s}", grace_s, CRITICAL)
        await scene.reboot(30)

        assert scene.ended == {"web-5": 5, "web-120": 10, "dns-5": 15, "dns-120": 20}


@in_virtual_time
async def test_e2e_g3_a_cancel_makes_the_node_ready_and_restores_no_pod() -> None:
    """S10."""
    async with Scene().up() as scene:
        await scene.stubborn("web", 5)
        await scene.stubborn("dns", 5, CRITICAL)
        await scene.reboot(1)
        assert (scene.ready(), scene.unready) == (SHUTTING_DOWN, [scene.name, "web"])

        scene.host.cancel()
        await scene.wait(1)
        assert scene.ready()[0] == "True"
        await scene.add_pod("new")
        await scene.wait(60)
        assert (scene.ended, scene.running(""), scene.host.boots) == ({"web": 5}, ["dns", "new"], 0)
        reasons = [one.reason for one in scene.events if one.regarding.kind == NODES.kind]
        assert reasons == ["Shutdown", "NodeNotReady", "Shutdown", "NodeReady"]


@in_virtual_time
async def test_e2e_g4_a_shutdown_is_seen_after_a_restart_of_the_bus() -> None:
    async with Scene().up() as scene:
        scene.host.drop_bus(5)
        await scene.reboot(1)

        assert scene.ready() == SHUTTING_DOWN


@in_virtual_time
async def test_e2e_g5_pods_end_in_the_order_of_their_priority_classes() -> None:
    classes = {"a": 100000, "b": 10000, "c": 1000, "d": 0}
    async with Scene().up(table(dict.fromkeys([2_000_000_000, *classes.values()], 30))) as scene:
        for name, value in classes.items():
            kind = kinds.PRIORITY_CLASSES
            head = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name}}
            await scene.api.create(kind.ref(name), {**head, "value": value})
            await scene.stubborn(name, 5, name)
        await scene.stubborn("dns", 5, CRITICAL)
        await scene.reboot(30)

        assert scene.ended == {"d": 5, "c": 10, "b": 15, "a": 20, "dns": 25}
        assert scene.host.records.stored.end_time is not None


@pytest.mark.parametrize("restarts", [0, 1])
@in_virtual_time
async def test_reg_5_no_pod_is_scheduled_or_admitted(restarts: int) -> None:
    async with Scene().up() as scene:
        await scene.stubborn("web", 30)
        scene.host.logind.lock()
        await scene.reboot(1)
        if restarts:
            scene.host.restart_agent()
        await scene.wait(3)
        await scene.add_pod("plain")
        await scene.add_pod("bound", scene.name, priorityClassName=CRITICAL)
        await scene.add_pod("tolerant", tolerations=[{"operator": "Exists"}])
        await scene.wait(10)

        message = "Pod was rejected as the node is shutting down."
        for pod in (*scene.pods("bound"), *scene.pods("tolerant")):
            assert (pod.status.phase, pod.status.reason) == ("Failed", "NodeShutdown")
            assert pod.status.message == f"Pod was rejected: {message}"
        assert [one.message for one in scene.events if one.reason == "NodeShutdown"] == [
            message
        ] * 2
        assert (scene.pods("plain")[0].node_name, scene.ready()) == ("", SHUTTING_DOWN)


@in_virtual_time
async def test_a_workload_fails_with_its_node_unless_it_was_moved_off_before() -> None:
    async with Scene().up() as scene:
        for app in ("moved", "left"):
            await scene.create(kinds.DEPLOYMENTS, app, workload(app, 1))
        await scene.wait(10)
        await scene.add_node("other")
        await scene.patch(NODES.ref(scene.name), {"spec": {"unschedulable": True}})
        await scene.delete(kinds.ref_of(scene.pods("moved")[0]))
        await scene.wait(10)
        serving = scene.running("moved")
        assert (len(serving), len(scene.running("left"))) == (1, 1)
        await scene.reboot(1)
        assert (scene.running("moved"), scene.running("left")) == (serving, [])
        await scene.wait(60)

        failed = [pod for pod in scene.pods() if pod.status.phase == "Failed"]
        assert [pod.metadata.labels["app"] for pod in failed] == ["left"]


@in_virtual_time
async def test_owners_replace_their_pods_and_a_critical_daemon_runs_until_its_phase() -> None:
    async with Scene().up() as scene:
        await scene.create(kinds.DEPLOYMENTS, "web", workload("web", 1))
        await scene.create(kinds.STATEFUL_SETS, "db", workload("db", 1))
        await scene.create(kinds.DAEMON_SETS, "csi", workload("csi", priorityClassName=CRITICAL))
        anywhere = [{"operator": "Exists"}]
        await scene.create(kinds.DAEMON_SETS, "log", workload("log", tolerations=anywhere))
        await scene.reboot(90)

        assert scene.ended == {"web": 2, "db": 2, "log": 2, "csi": 4}
        assert [len(scene.running(app)) for app in scene.ended] == [1] * 4


@pytest.mark.parametrize("grace_s", [0, 3])
@in_virtual_time
async def test_a_pod_that_is_deleted_meanwhile_ends_its_phase_sooner(grace_s: int) -> None:
    async with Scene().up() as scene:
        await scene.stubborn("web", 30)
        await scene.reboot(1)
        await scene.delete(PODS.ref("web", "default"), grace_s)
        await scene.wait(grace_s + 2.5)

        assert (scene.pods(), scene.host.is_up) == ([], False)


@in_virtual_time
async def test_a_storage_driver_ends_only_after_the_volumes_are_unmounted() -> None:
    async with Scene().up() as scene:
        await add_volume(scene.api, "disk", "data")
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await scene.add_pod("db", scene.name, volumes=[claim])
        await scene.stubborn("csi", 5, CRITICAL)
        await scene.until(lambda: scene.running("db"), 60)
        await scene.reboot(2.1)
        assert (scene.ended, scene.running("csi")) == ({"db": 2}, ["csi"])
        assert scene.status(NODES, scene.name)["volumesInUse"]

        await scene.until(lambda: not scene.running("csi"), 2)
        assert not scene.status(NODES, scene.name).get("volumesInUse")


@in_virtual_time
async def test_an_agent_beside_the_kubelet_deletes_pods_and_uncordons_after_the_boot() -> None:
    async with Scene().up() as scene:
        scene.host.configure(periods(30, 10), unmoor_agent(scene.api, scene.name))
        await scene.stubborn("web", 5)
        await scene.stubborn("dns", 5, CRITICAL)
        await scene.reboot(15)
        assert (list(scene.ended), scene.pods(), scene.host.is_up) == (["web", "dns"], [], False)
        assert scene.stage.store.sorted(NODES)[0].is_cordoned

        await scene.add_pod("new")
        await scene.until(lambda: scene.running("new"), 60)


@in_virtual_time
async def test_without_a_configuration_the_node_just_falls_silent() -> None:
    async with Scene().up(Config()) as scene:
        await scene.stubborn("web", 5)
        await scene.reboot(10)

        assert (scene.kubelets.plays(scene.name), scene.unready) == (False, [])


@in_virtual_time
async def test_annotations_power_a_node_off_and_on() -> None:
    async with Scene().up(Config()) as scene:
        await scene.stubborn("web", 5)
        await scene.annotate({KUBELET_CONFIG: "shutdownGracePeriod: 9s", SHUTDOWN: "poweroff"}, 120)
        assert scene.status(PODS, "web")["reason"] == "Terminated"
        assert (scene.status(INSTANCES, scene.name)["phase"], scene.ready()[0]) == (
            "Stopped",
            "Unknown",
        )

        await scene.annotate({SHUTDOWN: "poweron"}, 60)
        assert scene.ready()[0] == "True"


@pytest.mark.parametrize(
    ("key", "value"),
    [(SHUTDOWN, "now"), (KUBELET_CONFIG, "{"), (KUBELET_CONFIG, "shutdownGracePeriod: 1ms")],
)
@in_virtual_time
async def test_a_bad_annotation_is_one_warning(key: str, value: str) -> None:
    async with Scene().up() as scene:
        await scene.annotate({key: value}, 20)

        assert [one.message.partition(":")[0] for one in scene.events if one.is_warning] == [key]


@pytest.mark.parametrize("seed", range(8))
@in_virtual_time
async def test_after_any_requests_the_node_comes_back(seed: int) -> None:
    dice = Random(seed)
    async with Scene().up() as scene:
        if seed % 2:
            scene.host.configure(periods(30, 10), unmoor_agent(scene.api, scene.name))
        await scene.create(kinds.DEPLOYMENTS, "web", workload("web", 2))
        for action in dice.choices(list(ACTIONS.values()), k=25):
            action(scene.host)
            await scene.wait(dice.choice([0, 0.5, 2, 40]))
        await scene.wait(60)
        scene.host.power_on()
        await scene.wait(90)

        assert (scene.ready()[0], len(scene.running("web"))) == ("True", 2)
        assert len(scene.host.logind.locks) == 1
