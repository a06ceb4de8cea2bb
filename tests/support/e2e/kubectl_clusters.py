"""The two clusters that kubectl is compared on: the simulated one over HTTP, and a real one.

Both use hollow kubelets. The simulated one also runs simulated controllers.
"""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager as Opened
from pathlib import Path
from random import Random
from typing import Any

from tests.support import controlplane
from tests.support.controlplane import ControlPlane
from tests.support.e2e.kubectl import Kubectl, KubectlResult
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.runtime.clock import SystemClock
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.components import control_plane_controllers
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.garbage_collector import GarbageCollector
from unmoor.sim.http import HttpApiServer
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

CLOSING_S = 0.1
FAST_KUBELET_DELAYS = KubeletDelays(
    boot_s=(0.1, 0.1), ready_s=(0.1, 0.1), start_s=(0.05, 0.1), stop_s=(0.05, 0.1)
)
Script = Callable[[Kubectl], Awaitable[None]]


def _kubelets(context: ControllerContext) -> HollowKubelets:
    return HollowKubelets(
        context,
        {instance_type.name: instance_type for instance_type in ec2_types()},
        FAST_KUBELET_DELAYS,
    )


@contextlib.asynccontextmanager
async def _running(*tasks: Any) -> AsyncIterator[None]:
    futures = [asyncio.ensure_future(task) for task in tasks]
    try:
        yield
    finally:
        for task in futures:
            task.cancel()
        await asyncio.gather(*futures, return_exceptions=True)


@contextlib.asynccontextmanager
async def embedded_cluster(directory: Path, namespace: str) -> AsyncIterator[Kubectl]:
    """Yield kubectl for the simulated cluster."""
    clock = SystemClock()
    server = ApiServer(lambda: clock.now().wall, seed=1, features=CONFORMANT)
    api = DirectApi(server)
    context = ControllerContext(api, clock, Random(0))
    async with HttpApiServer(server) as http_server:
        kubeconfig = directory / "embedded" / "kubeconfig"
        kubeconfig.parent.mkdir()
        kubeconfig.write_text(json.dumps(http_server.kubeconfig()))
        kubectl = Kubectl(controlplane.binaries_or_skip() / "kubectl", kubeconfig, namespace)
        components = [_kubelets(context), *control_plane_controllers(context, server.resources)]
        async with _running(
            context.run(components), GarbageCollector(api, clock, resources=server.kinds).run()
        ):
            result = await kubectl.run(f"create namespace {namespace}")
            assert result.code == 0, result
            yield kubectl


@contextlib.asynccontextmanager
async def real_cluster(
    plane: ControlPlane, directory: Path, namespace: str
) -> AsyncIterator[Kubectl]:
    """Yield kubectl for a real cluster with hollow kubelets."""
    clock = SystemClock()
    kubeconfig = directory / "real" / "kubeconfig"
    kubeconfig.parent.mkdir()
    kubeconfig.write_text(plane.kubeconfig.read_text())
    kubectl = Kubectl(plane.binaries / "kubectl", kubeconfig, namespace)
    rest_config = config_loader.load(path=str(plane.kubeconfig))
    async with KubeApi(rest_config, clock=clock, random=Random(0)) as api:
        context = ControllerContext(api, clock, Random(0), workers=16)
        async with _running(context.run([_kubelets(context)])):
            result = await kubectl.run(f"create namespace {namespace}")
            assert result.code == 0, result
            await kubectl.wait_for_output("default", "get serviceaccounts")
            try:
                yield kubectl
            finally:  # Clean up for the next script.
                await kubectl.run(f"delete namespace {namespace} --wait=false")
                await kubectl.run("delete nodes,machines,disruptions,provisioners --all")
    # A cancelled watch closes its TLS connection in the background; the loop must outlive that.
    await clock.sleep(CLOSING_S)


async def run_script(cluster: Opened[Kubectl], script: Script) -> list[KubectlResult]:
    """Run a script on a cluster and return kubectl's recorded results."""
    async with cluster as kubectl:
        await script(kubectl)
        return kubectl.results
