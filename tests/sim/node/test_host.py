"""Graceful shutdown of a hollow kubelet's node, with all components running."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.support.runtime.shutdown_harness import periods, table
from tests.support.sim.cluster import Cluster, workload
from tests.support.sim.kubelet import kubelets
from tests.support.sim.storage import add_volume
from tests.support.virtual_time import in_virtual_time
from unmoor.model import kinds
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.core.meta import find_condition
from unmoor.model.kinds import INSTANCES, NODES, PODS
from unmoor.policy.shutdown.config import Config
from unmoor.sim.components import all_components
from unmoor.sim.node.host import ACTIONS, KUBELET_CONFIG, SHUTDOWN, unmoor_agent
from unmoor.sim.node.instances import InstanceController
from unmoor.sim.node.kubelet import STOP_SECONDS
from unmoor.steps.effects import Publish

SHUTTING_DOWN = ("False", "KubeletNotReady", "node is shutting down")
CRITICAL = "system-node-critical"


class ShutdownCluster(Cluster):
    """One node on an Instance. ``ended``: when each pod failed, in seconds after the request."""

    def __init__(self) -> None:
        super().__init__()
        self.kubelets = kubelets(self)
        self.events: list[Publish] = []
        self.ctx.record_event = self.events.append
        self.ended: dict[str, float] = {}
        self.unready: list[str] = []
        self.requested_at = 0.0
        self.ctx.store.subscribe(self._on_change)

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        if kind in {NODES.kind, PODS.kind} and old and new and old.is_ready and not new.is_ready:
            self.unready.append(new.name)
        if kind == PODS.kind and new and new.is_terminal:
            assert not new.is_ready
            self.ended.setdefault(
                new.metadata.labels["app"], round(self.now_s - self.requested_at, 1)
            )

    @asynccontextmanager
    async def start(self, config: Config = periods(30, 10)) -> AsyncIterator[ShutdownCluster]:
        async with self.run_controllers(
            *all_components(InstanceController(self.ctx), self.kubelets, self.server.resources)
        ):
            request = LaunchRequest(
                token="t", cluster="c", node_claim="m", requests={"cpu": 3000, "pods": 20}
            )
            self.name = (await self.cloud.create(request)).provider_id.rpartition("/")[2]
            self.host = self.kubelets.hosts[self.name]
            self.host.configure(config)
            await self.wait(60)
            yield self

    async def add_stubborn_pod(self, name: str, grace_s: int, priority_class: str = "") -> None:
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

    def ready_condition(self) -> tuple[str, str, str]:
        node = self.node(self.name)
        ready = find_condition(node.status.conditions, "Ready") if node else None
        assert ready is not None
        return ready.status, ready.reason, ready.message


@in_virtual_time
async def test_terminated_pod_remains_with_its_reason() -> None:
    """Covers E2E-G1."""
    async with ShutdownCluster().start(periods(30, 0)) as cluster:
        await cluster.add_stubborn_pod("web", 5)
        await cluster.reboot(4)
        assert (cluster.status(PODS, "web")["phase"], cluster.running("web")) == ("Running", [])
        await cluster.wait(60)

        (pod,) = cluster.pods()
        statuses = {condition.type: condition.status for condition in pod.status.conditions}
        assert (pod.status.phase, pod.status.reason, pod.is_deleting) == (
            "Failed",
            "Terminated",
            False,
        )
        assert pod.status.message == "Pod was terminated in response to imminent node shutdown."
        assert (statuses["ContainersReady"], statuses["DisruptionTarget"]) == ("False", "True")
        assert (
            cluster.host.boots,
            cluster.ready_condition()[0],
            len(cluster.host.logind.locks),
        ) == (1, "True", 1)


@in_virtual_time
async def test_regular_pods_end_before_critical_ones() -> None:
    """Covers E2E-G2."""
    async with ShutdownCluster().start(periods(20, 10)) as cluster:
        for grace_s in (120, 5):
            await cluster.add_stubborn_pod(f"web-{grace_s}", grace_s)
            await cluster.add_stubborn_pod(f"dns-{grace_s}", grace_s, CRITICAL)
        await cluster.reboot(30)

        assert cluster.ended == {"web-5": 5, "web-120": 10, "dns-5": 15, "dns-120": 20}


@in_virtual_time
async def test_a_cancel_makes_the_node_ready_and_restores_no_pod() -> None:
    """S10. Covers E2E-G3."""
    async with ShutdownCluster().start() as cluster:
        await cluster.add_stubborn_pod("web", 5)
        await cluster.add_stubborn_pod("dns", 5, CRITICAL)
        await cluster.reboot(1)
        assert (cluster.ready_condition(), cluster.unready) == (
            SHUTTING_DOWN,
            [cluster.name, "web"],
        )

        cluster.host.cancel()
        await cluster.wait(1)
        assert cluster.ready_condition()[0] == "True"
        await cluster.add_pod("new")
        await cluster.wait(60)
        assert (cluster.ended, cluster.running(""), cluster.host.boots) == (
            {"web": 5},
            ["dns", "new"],
            0,
        )
        reasons = [event.reason for event in cluster.events if event.regarding.kind == NODES.kind]
        assert reasons == ["Shutdown", "NodeNotReady", "Shutdown", "NodeReady"]


@in_virtual_time
async def test_a_shutdown_is_seen_after_a_restart_of_the_bus() -> None:
    """Covers E2E-G4."""
    async with ShutdownCluster().start() as cluster:
        cluster.host.drop_bus(5)
        await cluster.reboot(1)

        assert cluster.ready_condition() == SHUTTING_DOWN


@in_virtual_time
async def test_pods_end_in_the_order_of_their_priority_classes() -> None:
    """Covers E2E-G5."""
    classes = {"a": 100000, "b": 10000, "c": 1000, "d": 0}
    async with ShutdownCluster().start(
        table(dict.fromkeys([2_000_000_000, *classes.values()], 30))
    ) as cluster:
        for name, value in classes.items():
            kind = kinds.PRIORITY_CLASSES
            head = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name}}
            await cluster.api.create(kind.ref(name), {**head, "value": value})
            await cluster.add_stubborn_pod(name, 5, name)
        await cluster.add_stubborn_pod("dns", 5, CRITICAL)
        await cluster.reboot(30)

        assert cluster.ended == {"d": 5, "c": 10, "b": 15, "a": 20, "dns": 25}
        assert cluster.host.records.stored.end_time is not None


@pytest.mark.parametrize("restarts", [0, 1])
@in_virtual_time
async def test_no_pod_is_scheduled_or_admitted(restarts: int) -> None:
    """Covers REG-5."""
    async with ShutdownCluster().start() as cluster:
        await cluster.add_stubborn_pod("web", 30)
        cluster.host.logind.lock()
        await cluster.reboot(1)
        if restarts:
            cluster.host.restart_agent()
        await cluster.wait(3)
        await cluster.add_pod("plain")
        await cluster.add_pod("bound", cluster.name, priorityClassName=CRITICAL)
        await cluster.add_pod("tolerant", tolerations=[{"operator": "Exists"}])
        await cluster.wait(10)

        message = "Pod was rejected as the node is shutting down."
        for pod in (*cluster.pods("bound"), *cluster.pods("tolerant")):
            assert (pod.status.phase, pod.status.reason) == ("Failed", "NodeShutdown")
            assert pod.status.message == f"Pod was rejected: {message}"
        assert [event.message for event in cluster.events if event.reason == "NodeShutdown"] == [
            message
        ] * 2
        assert (cluster.pods("plain")[0].node_name, cluster.ready_condition()) == (
            "",
            SHUTTING_DOWN,
        )


@in_virtual_time
async def test_workload_fails_with_its_node_unless_moved_first() -> None:
    async with ShutdownCluster().start() as cluster:
        for app in ("moved", "left"):
            await cluster.create(kinds.DEPLOYMENTS, app, workload(app, 1))
        await cluster.wait(10)
        await cluster.add_node("other")
        await cluster.patch(NODES.ref(cluster.name), {"spec": {"unschedulable": True}})
        await cluster.delete(kinds.object_ref(cluster.pods("moved")[0]))
        await cluster.wait(10)
        serving = cluster.running("moved")
        assert (len(serving), len(cluster.running("left"))) == (1, 1)
        await cluster.reboot(1)
        assert (cluster.running("moved"), cluster.running("left")) == (serving, [])
        await cluster.wait(60)

        failed = [pod for pod in cluster.pods() if pod.status.phase == "Failed"]
        assert [pod.metadata.labels["app"] for pod in failed] == ["left"]


@in_virtual_time
async def test_owners_replace_their_pods_and_a_critical_daemon_runs_until_its_phase() -> None:
    async with ShutdownCluster().start() as cluster:
        await cluster.create(kinds.DEPLOYMENTS, "web", workload("web", 1))
        await cluster.create(kinds.STATEFUL_SETS, "db", workload("db", 1))
        await cluster.create(kinds.DAEMON_SETS, "csi", workload("csi", priorityClassName=CRITICAL))
        anywhere = [{"operator": "Exists"}]
        await cluster.create(kinds.DAEMON_SETS, "log", workload("log", tolerations=anywhere))
        await cluster.reboot(90)

        assert cluster.ended == {"web": 2, "db": 2, "log": 2, "csi": 4}
        assert [len(cluster.running(app)) for app in cluster.ended] == [1] * 4


@pytest.mark.parametrize("grace_s", [0, 3])
@in_virtual_time
async def test_pod_deleted_during_shutdown_ends_its_phase_early(grace_s: int) -> None:
    async with ShutdownCluster().start() as cluster:
        await cluster.add_stubborn_pod("web", 30)
        await cluster.reboot(1)
        await cluster.delete(PODS.ref("web", "default"), grace_s)
        await cluster.wait(grace_s + 2.5)

        assert (cluster.pods(), cluster.host.is_up) == ([], False)


@in_virtual_time
async def test_a_storage_driver_ends_only_after_the_volumes_are_unmounted() -> None:
    async with ShutdownCluster().start() as cluster:
        await add_volume(cluster.api, "disk", "data")
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
        await cluster.add_pod("db", cluster.name, volumes=[claim])
        await cluster.add_stubborn_pod("csi", 5, CRITICAL)
        await cluster.until(lambda: cluster.running("db"), 60)
        await cluster.reboot(2.1)
        assert (cluster.ended, cluster.running("csi")) == ({"db": 2}, ["csi"])
        assert cluster.status(NODES, cluster.name)["volumesInUse"]

        await cluster.until(lambda: not cluster.running("csi"), 2)
        assert not cluster.status(NODES, cluster.name).get("volumesInUse")


@in_virtual_time
async def test_an_agent_beside_the_kubelet_deletes_pods_and_uncordons_after_the_boot() -> None:
    async with ShutdownCluster().start() as cluster:
        cluster.host.configure(periods(30, 10), unmoor_agent(cluster.api, cluster.name))
        await cluster.add_stubborn_pod("web", 5)
        await cluster.add_stubborn_pod("dns", 5, CRITICAL)
        await cluster.reboot(15)
        assert (list(cluster.ended), cluster.pods(), cluster.host.is_up) == (
            ["web", "dns"],
            [],
            False,
        )
        assert cluster.ctx.store.sorted(NODES)[0].is_cordoned

        await cluster.add_pod("new")
        await cluster.until(lambda: cluster.running("new"), 60)


@in_virtual_time
async def test_without_a_config_the_kubelet_just_stops() -> None:
    async with ShutdownCluster().start(Config()) as cluster:
        await cluster.add_stubborn_pod("web", 5)
        await cluster.reboot(10)

        assert (cluster.kubelets.is_running(cluster.name), cluster.unready) == (False, [])


@in_virtual_time
async def test_annotations_power_a_node_off_and_on() -> None:
    async with ShutdownCluster().start(Config()) as cluster:
        await cluster.add_stubborn_pod("web", 5)
        await cluster.annotate(
            {KUBELET_CONFIG: "shutdownGracePeriod: 9s", SHUTDOWN: "poweroff"}, 120
        )
        assert cluster.status(PODS, "web")["reason"] == "Terminated"
        assert (cluster.status(INSTANCES, cluster.name)["phase"], cluster.ready_condition()[0]) == (
            "Stopped",
            "Unknown",
        )

        await cluster.annotate({SHUTDOWN: "poweron"}, 60)
        assert cluster.ready_condition()[0] == "True"


@in_virtual_time
async def test_a_reboot_annotation_waits_for_the_inhibitor_lock() -> None:
    async with ShutdownCluster().start(Config()) as cluster:
        await cluster.add_stubborn_pod("web", 5)
        cluster.host.drop_bus(2)
        await cluster.annotate({KUBELET_CONFIG: "shutdownGracePeriod: 9s", SHUTDOWN: "reboot"}, 30)

        assert cluster.status(PODS, "web").get("reason") == "Terminated"


@in_virtual_time
async def test_a_reboot_annotation_during_a_boot_is_not_lost() -> None:
    async with ShutdownCluster().start() as cluster:
        await cluster.reboot(5)
        assert not cluster.host.is_up
        await cluster.annotate({SHUTDOWN: "reboot"}, 120)

        assert cluster.host.boots == 2


@pytest.mark.parametrize(("first", "warning"), [("cancel", "not graceful"), ("poweroff", "is off")])
@in_virtual_time
async def test_a_reboot_annotation_without_a_visible_effect_warns(first: str, warning: str) -> None:
    async with ShutdownCluster().start(Config()) as cluster:
        await cluster.annotate({SHUTDOWN: first}, 20)
        await cluster.annotate({SHUTDOWN: "reboot"}, 5)

        assert any(warning in event.message for event in cluster.events)


@pytest.mark.parametrize(
    ("key", "value"),
    [(SHUTDOWN, "now"), (KUBELET_CONFIG, "{"), (KUBELET_CONFIG, "shutdownGracePeriod: 1ms")],
)
@in_virtual_time
async def test_a_bad_annotation_is_one_warning(key: str, value: str) -> None:
    async with ShutdownCluster().start() as cluster:
        await cluster.annotate({key: value}, 20)

        assert [
            event.message.partition(":")[0] for event in cluster.events if event.is_warning
        ] == [key]


@pytest.mark.parametrize("seed", range(8))
@in_virtual_time
async def test_node_recovers_after_any_request_sequence(seed: int) -> None:
    rng = Random(seed)
    async with ShutdownCluster().start() as cluster:
        if seed % 2:
            cluster.host.configure(periods(30, 10), unmoor_agent(cluster.api, cluster.name))
        await cluster.create(kinds.DEPLOYMENTS, "web", workload("web", 2))
        for action in rng.choices(list(ACTIONS.values()), k=25):
            action(cluster.host)
            await cluster.wait(rng.choice([0, 0.5, 2, 40]))
        await cluster.wait(60)
        cluster.host.power_on()
        await cluster.wait(90)

        assert (cluster.ready_condition()[0], len(cluster.running("web"))) == ("True", 2)
        assert len(cluster.host.logind.locks) == 1
