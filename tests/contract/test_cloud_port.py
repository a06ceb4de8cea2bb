"""The cloud provider contract on the simulated cloud.

It runs in virtual time on the embedded server, and as an e2e test on a real control plane.
``tests/cloud/aws`` runs the same cases on the AWS provider.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from random import Random

import pytest

from tests.support import controlplane
from tests.support.contract import cloud_launch_cases, cloud_lifecycle_cases  # noqa: F401 - for their cases
from tests.support.contract.cloud_env import CASES, CloudEnv
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.model.core.meta import JSON
from unmoor.model.crds.definitions import all_crds
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.kinds import INSTANCES
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, Clock, Cloud
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.controller import ControllerContext
from unmoor.sim.node.instances import InstanceController, InstanceDelays

CLOSE_WAIT_S = 0.1
SHORT_DELAYS = InstanceDelays(launch_s=(0.2, 0.5), shut_down_s=(0.2, 0.5), stop_s=(0.2, 0.5))


class SimulatedCloudEnv:
    """The simulated cloud on any API, with its instance controller running."""

    zones = tuple(
        sorted(
            {offering.zone for instance_type in ec2_types() for offering in instance_type.offerings}
        )
    )
    node_class = LaunchConfig()

    def __init__(self, api: Api, clock: Clock, cluster: str) -> None:
        self.cloud: Cloud = SimulatedCloud(api)
        self.clock = clock
        self.cluster = cluster
        self.api = api

    async def make_unavailable(self, instance_type: str, zone: str, capacity_type: str) -> None:
        line = f"{instance_type} {zone} {capacity_type}"
        await self._write_capacity_config({UNAVAILABLE: line})

    async def restore_capacity(self) -> None:
        await self._write_capacity_config({UNAVAILABLE: ""})

    async def set_power(self, provider_id: str, *, is_on: bool) -> None:
        ref = INSTANCES.ref(provider_id.rpartition("/")[2])
        await self.api.patch(ref, {"spec": {"poweredOff": not is_on}})

    async def kill_instance(self, provider_id: str) -> None:
        await self.api.delete(INSTANCES.ref(provider_id.rpartition("/")[2]))

    async def _write_capacity_config(self, data: JSON) -> None:
        ref = SIMULATED_CLOUD_CONFIG
        meta = {"name": ref.name, "namespace": ref.namespace}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data}
        try:
            await self.api.create(ref, body)
        except ApiError as error:
            if error.reason != "AlreadyExists":
                raise
            await self.api.patch(ref, {"data": data})


@asynccontextmanager
async def simulated_env(api: Api, clock: Clock, cluster: str) -> AsyncIterator[CloudEnv]:
    controller_ctx = ControllerContext(api, clock, Random(0))
    controller_task = asyncio.create_task(
        controller_ctx.run([InstanceController(controller_ctx, SHORT_DELAYS)])
    )
    try:
        yield SimulatedCloudEnv(api, clock, cluster)
    finally:
        controller_task.cancel()
        await asyncio.gather(controller_task, return_exceptions=True)


@pytest.mark.parametrize("name", CASES)
def test_simulated(name: str) -> None:
    async def run() -> None:
        clock = virtual_time.VirtualClock()
        api = DirectApi(ApiServer(clock=clock.wall, seed=0))
        async with simulated_env(api, clock, "harbour") as env:
            await CASES[name](env)

    virtual_time.run(run())


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    directory = tmp_path_factory.mktemp("plane")
    with controlplane.ControlPlane(directory=directory, components=()) as control_plane:
        control_plane.create(*all_crds())
        control_plane.wait_for_crds()
        yield control_plane


@pytest.mark.e2e
@pytest.mark.parametrize("name", CASES)
async def test_simulated_on_real_control_plane(name: str, plane: controlplane.ControlPlane) -> None:
    clock = SystemClock()
    rest_config = config_loader.load(path=str(plane.kubeconfig))
    async with (
        KubeApi(rest_config, clock=clock, random=Random(0)) as api,
        simulated_env(api, clock, f"harbour-{name}") as env,
    ):
        await env.restore_capacity()
        await CASES[name](env)
    # A cancelled watch closes its TLS connection in the background; the loop must outlive that.
    await clock.sleep(CLOSE_WAIT_S)
