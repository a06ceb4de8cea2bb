"""A real scheduler and controller manager work with simulated instances and kubelets."""

import asyncio
from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from tests.support import controlplane
from tests.support.real_time import wait_until
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import DAEMON_SETS, DEPLOYMENTS, JOBS, LEASES, NODES, PODS
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Query
from unmoor.sim.controller import ControllerContext
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import RUN_SECONDS, HollowKubelets, KubeletDelays

pytestmark = pytest.mark.e2e

MACHINES = InstanceDelays(launch_s=(0.1, 0.3), shut_down_s=(0.1, 0.3))
KUBELETS = KubeletDelays(
    boot_s=(0.1, 0.3), ready_s=(0.1, 0.3), start_s=(0.1, 0.3), stop_s=(0.1, 0.3)
)
TIMEOUT_S = 60.0
CLOSING_S = 0.1


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    with controlplane.ControlPlane(directory=tmp_path_factory.mktemp("plane")) as up:
        up.wait_for_service_account()
        up.create(*all_crds())
        up.wait_for_crds()
        yield up


def template(app: str, *, annotations: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "100m"}}}
    return {
        "metadata": {"labels": {"app": app}, "annotations": annotations or {}},
        "spec": {"containers": [container], **spec},
    }


def workloads() -> list[dict[str, Any]]:
    def selector(app: str) -> dict[str, Any]:
        return {"matchLabels": {"app": app}}

    specs: list[tuple[Any, str, dict[str, Any]]] = [
        (
            DEPLOYMENTS,
            "web",
            {"replicas": 4, "selector": selector("web"), "template": template("web")},
        ),
        (DAEMON_SETS, "log", {"selector": selector("log"), "template": template("log")}),
        (
            JOBS,
            "sum",
            {
                "completions": 2,
                "template": template(
                    "sum", annotations={RUN_SECONDS: "0.5"}, restartPolicy="Never"
                ),
            },
        ),
    ]
    return [
        {
            "apiVersion": kind.api_version,
            "kind": kind.kind,
            "metadata": {"name": name, "namespace": "default"},
            "spec": spec,
        }
        for kind, name, spec in specs
    ]


async def pods(api: Api, app: str) -> list[Any]:
    return list((await api.list(PODS, Query("default", labels=f"app={app}"))).items)


async def run_scenario(api: Api, cloud: SimulatedCloud, plane: controlplane.ControlPlane) -> None:
    instances = [
        await cloud.create(LaunchRequest(token=f"t-{n}", cluster="real", node_claim=f"m-{n}"))
        for n in range(2)
    ]

    async def nodes_are_ready() -> bool:
        nodes = (await api.list(NODES)).items
        open_nodes = [node for node in nodes if node.is_ready and not node.spec.taints]
        return sorted(node.provider_id for node in open_nodes) == sorted(
            instance.provider_id for instance in instances
        )

    await wait_until("ready nodes", nodes_are_ready, timeout_s=TIMEOUT_S)
    plane.create(*workloads())

    async def everything_runs() -> bool:
        web, log = await pods(api, "web"), await pods(api, "log")
        job = await api.get(JOBS.ref("sum", "default"))
        is_done = job.get("status", {}).get("succeeded") == 2
        return is_done and [pod.is_ready for pod in (*web, *log)] == [True] * 6

    await wait_until("running pods", everything_runs, timeout_s=TIMEOUT_S)
    deleted = (await pods(api, "web"))[0]
    await api.delete(PODS.ref(deleted.name, "default"))

    async def is_replaced() -> bool:
        web = await pods(api, "web")
        return (
            deleted.uid not in {pod.uid for pod in web}
            and [pod.is_ready for pod in web] == [True] * 4
        )

    await wait_until("a replacement", is_replaced, timeout_s=TIMEOUT_S)
    lease = await api.get(
        LEASES.ref(instances[0].provider_id.rpartition("/")[2], "kube-node-lease")
    )
    assert lease["metadata"]["ownerReferences"][0]["kind"] == "Node"


async def test_hollow_nodes_run_workloads_of_a_real_control_plane(
    plane: controlplane.ControlPlane,
) -> None:
    clock = SystemClock()
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    kubeconfig = config_loader.load(path=str(plane.kubeconfig))
    async with KubeApi(kubeconfig, clock=clock, random=Random(0)) as api:
        ctx = ControllerContext(api, clock, Random(0), workers=16)
        components = [InstanceController(ctx, MACHINES), HollowKubelets(ctx, types, KUBELETS)]
        task = asyncio.create_task(ctx.run(components))
        try:
            await run_scenario(api, SimulatedCloud(api), plane)
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        assert {
            key: text for component in components for key, text in component.errors.items()
        } == {}
    # A cancelled watch closes its TLS connection in the background; the loop must outlive that.
    await clock.sleep(CLOSING_S)
