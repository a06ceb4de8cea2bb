from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.model import names
from unmoor.model.core.meta import JSON, find_condition
from unmoor.model.kinds import NODES, PODS
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

QUICK = KubeletDelays(start_s=(0, 0), stop_s=(0, 0))
TOLERATE_ALL = [{"operator": "Exists"}]


def node_taints(cluster: Cluster, name: str = "a") -> list[str]:
    node = cluster.node(name)
    assert node is not None
    return sorted(taint.identity_text for taint in node.spec.taints)


def ready_status(cluster: Cluster) -> str:
    node = cluster.node("a")
    assert node is not None
    condition = find_condition(node.status.conditions, "Ready")
    return condition.status if condition else ""


def components(cluster: Cluster) -> tuple[HollowKubelets, NodeLifecycleController]:
    return HollowKubelets(cluster.ctx, TYPES_BY_NAME, QUICK), NodeLifecycleController(cluster.ctx)


@asynccontextmanager
async def cluster_with_pod(**pod_options: Any) -> AsyncIterator[tuple[Cluster, HollowKubelets]]:
    """A cluster with the node a, on which the pod web runs."""
    cluster = Cluster()
    kubelets, node_lifecycle = components(cluster)
    async with cluster.run_controllers(kubelets, node_lifecycle, PodGCController(cluster.ctx)):
        await cluster.add_node("a")
        await cluster.add_pod("web", "a", **pod_options)
        await cluster.until(lambda: cluster.running("web"))
        yield cluster, kubelets


@in_virtual_time
async def test_a_cordon_gets_its_taint_and_loses_it_again() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        custom = {"key": "mine", "effect": "NoSchedule"}
        await cluster.patch(NODES.ref("a"), {"spec": {"unschedulable": True, "taints": [custom]}})
        await cluster.wait(1)
        assert node_taints(cluster) == ["mine:NoSchedule", f"{names.UNSCHEDULABLE}:NoSchedule"]

        await cluster.patch(NODES.ref("a"), {"spec": {"unschedulable": None}})
        await cluster.wait(1)
        assert node_taints(cluster) == ["mine:NoSchedule"]


@in_virtual_time
async def test_ready_node_loses_the_not_ready_taints() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(*components(cluster)):
        await cluster.add_node("a")
        not_ready = {
            "conditions": [{"type": "Ready", "status": "False", "reason": "KubeletNotReady"}]
        }
        await cluster.patch(NODES.ref("a"), {"status": not_ready}, "status")
        await cluster.wait(1)
        assert node_taints(cluster) == [
            f"{names.NOT_READY}:NoExecute",
            f"{names.NOT_READY}:NoSchedule",
        ]

        is_ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        await cluster.patch(NODES.ref("a"), {"status": is_ready}, "status")
        await cluster.wait(1)
        assert node_taints(cluster) == []


@in_virtual_time
async def test_node_is_unknown_fifty_seconds_after_its_last_heartbeat() -> None:
    async with cluster_with_pod() as (cluster, kubelets):
        await cluster.wait(1000 - cluster.now_s)
        assert ready_status(cluster) == "True"

        kubelets.crash("a", for_s=10_000)
        start_s = cluster.now_s
        await cluster.until(lambda: ready_status(cluster) == "Unknown")
        assert 39 <= cluster.now_s - start_s <= 51
        await cluster.wait(1)
        assert node_taints(cluster) == [
            f"{names.UNREACHABLE}:NoExecute",
            f"{names.UNREACHABLE}:NoSchedule",
        ]
        assert cluster.running("web") == []


@in_virtual_time
async def test_recovered_kubelet_clears_the_taints() -> None:
    async with cluster_with_pod() as (cluster, kubelets):
        kubelets.crash("a", for_s=120)
        await cluster.until(lambda: ready_status(cluster) == "Unknown")
        await cluster.until(lambda: ready_status(cluster) == "True", within_s=120)
        await cluster.wait(1)

        assert node_taints(cluster) == []
        assert cluster.running("web") == ["web"]
        await cluster.wait(1000)
        assert ready_status(cluster) == "True"


@pytest.mark.parametrize(
    ("tolerations", "stays_s"),
    [
        pytest.param([], 0, id="no toleration"),
        pytest.param(
            [{"key": "bad", "operator": "Exists", "tolerationSeconds": 60}],
            60,
            id="tolerationSeconds",
        ),
        pytest.param(
            [
                {"key": "bad", "operator": "Exists", "tolerationSeconds": 60},
                {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 20},
            ],
            60,
            id="first matching toleration wins",
        ),
        pytest.param(TOLERATE_ALL, None, id="no tolerationSeconds"),
    ],
)
@in_virtual_time
async def test_no_execute_taint_evicts_according_to_tolerations(
    tolerations: list[JSON], stays_s: float | None
) -> None:
    async with cluster_with_pod(tolerations=tolerations) as (cluster, _):
        stamp = cluster.clock.wall().strftime("%Y-%m-%dT%H:%M:%SZ")
        bad = {"key": "bad", "effect": "NoExecute", "timeAdded": stamp}
        await cluster.patch(NODES.ref("a"), {"spec": {"taints": [bad]}})
        start_s = cluster.now_s
        if stays_s is None:
            await cluster.wait(1000)
            assert cluster.running("web") == ["web"]
        else:
            await cluster.until(lambda: cluster.pod("web") is None)
            assert cluster.now_s - start_s == pytest.approx(stays_s, abs=2)


@in_virtual_time
async def test_pod_newer_than_the_taint_gets_its_full_toleration() -> None:
    async with cluster_with_pod() as (cluster, _):
        stamp = cluster.clock.wall().strftime("%Y-%m-%dT%H:%M:%SZ")
        bad = {"key": "bad", "effect": "NoExecute", "timeAdded": stamp}
        await cluster.patch(NODES.ref("a"), {"spec": {"taints": [bad]}})
        await cluster.wait(100)
        minute = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}
        await cluster.add_pod("late", "a", tolerations=[minute])
        await cluster.wait(55)
        assert cluster.running("late") == ["late"]
        await cluster.until(lambda: cluster.pod("late") is None, within_s=10)


@in_virtual_time
async def test_pods_on_unreachable_node_are_stuck_terminating_after_five_minutes() -> None:
    async with cluster_with_pod() as (cluster, kubelets):
        kubelets.crash("a", for_s=10**6)
        await cluster.until(lambda: ready_status(cluster) == "Unknown")
        await cluster.wait(295)
        pod = cluster.pod("web")
        assert pod is not None
        assert not pod.is_deleting

        await cluster.wait(10)
        pod = cluster.pod("web")
        assert pod is not None
        assert pod.is_deleting
        await cluster.wait(10_000)
        assert cluster.pod("web") is not None


@in_virtual_time
async def test_out_of_service_taint_removes_stuck_pods() -> None:
    async with cluster_with_pod() as (cluster, kubelets):
        await cluster.add_pod("keeps", "a", tolerations=TOLERATE_ALL)
        await cluster.until(lambda: cluster.running("keeps"))
        kubelets.crash("a", for_s=10**6)
        await cluster.until(lambda: (pod := cluster.pod("web")) is not None and pod.is_deleting)
        node = cluster.server.get(NODES.ref("a"))
        out_of_service = {
            "key": names.OUT_OF_SERVICE,
            "value": "nodeshutdown",
            "effect": "NoExecute",
        }
        taints = [*node["spec"]["taints"], out_of_service]
        await cluster.patch(NODES.ref("a"), {"spec": {"taints": taints}})
        await cluster.wait(21)

        assert cluster.pod("web") is None
        assert cluster.running("keeps") == []
        assert cluster.pod("keeps") is not None


@in_virtual_time
async def test_pods_of_a_node_that_is_gone_are_removed() -> None:
    async with cluster_with_pod() as (cluster, _):
        await cluster.delete(NODES.ref("a"))
        await cluster.wait(39)
        assert cluster.pod("web") is not None

        await cluster.wait(2)
        assert cluster.pod("web") is None
        assert cluster.find(PODS.ref("web", "default")) is None
