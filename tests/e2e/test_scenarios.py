"""Runs every scenario on a real control plane, with hollow nodes and an in-process unmoor.

Scenarios share one control plane, each in its own namespace. They run serially, since some of them
kill unmoor.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from random import Random

import pytest

from tests import controlplane
from tests.scenarios import objects
from tests.scenarios.scenarios import SCENARIOS
from tests.scenarios.settings import SETTINGS
from tests.scenarios.stage import ScenarioCluster
from tests.scenarios.virtual import FAST_DELAYS, NAMESPACE
from unmoor.cloud.catalogue import ec2_types
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.kube import config
from unmoor.kube.client import KubeApi
from unmoor.model.crds import all_crds
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.controller import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.executor import ThreadExecutor
from unmoor.runtime.ports import Api
from unmoor.runtime.reconcilers import RECONCILERS
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.story import format_trace
from unmoor.sim.actors import actor
from unmoor.sim.actors.kubelet import HollowKubelets
from unmoor.sim.actors.machines import InstanceController
from unmoor.sim.gate import ApiGate

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    """A control plane with unmoor's CRDs and settings."""
    controlplane.binaries_or_skip()
    with controlplane.ControlPlane(directory=tmp_path_factory.mktemp("plane")) as started:
        started.wait_for_service_account()
        started.create(*all_crds())
        names = [crd["metadata"]["name"] for crd in all_crds()]
        started.kubectl("wait", "--for=condition=Established", *(f"crd/{name}" for name in names))
        started.create(objects.namespace(NAMESPACE)[1], objects.settings(NAMESPACE, **SETTINGS)[1])
        yield started


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", sorted(SCENARIOS))
async def test_scenario(name: str, plane: controlplane.ControlPlane) -> None:
    async with real_scenario_env(plane) as stage:
        try:
            await SCENARIOS[name](stage)
        except AssertionError as error:
            assert isinstance(stage.unmoor, _RealProcess)
            error.add_note(stage.unmoor.format_trace())
            error.add_note(plane.kubectl("get", "pods,nodes", "-A", "-o", "wide").stdout)
            error.add_note(plane.kubectl("get", "events", "-A").stdout)
            raise


class _RealProcess:
    """An in-process unmoor whose API access can be cut off."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._interceptor = ApiGate(api)
        self._task: asyncio.Task[None] | None = None
        self._controller: Operator | None = None
        self._starts = 0

    def format_trace(self) -> str:
        """Return the most recent steps, for the report of a failed scenario."""
        return (
            format_trace(self._controller.trace.all()[-40:]) if self._controller else "not started"
        )

    async def start(self) -> None:
        self._starts += 1
        clock = SystemClock()
        interceptor = self._interceptor = ApiGate(self._api)
        recorder = EventRecorder(interceptor, clock)
        controller = self._controller = Operator(
            OperatorPorts(
                api=interceptor,
                clock=clock,
                executor=ThreadExecutor(),
                recorder=recorder,
                cloud=SimulatedCloud(interceptor),
                jitter=Random(self._starts).random,
            ),
            OperatorOptions(namespace=NAMESPACE, lease=None),
        )
        self._task = asyncio.create_task(self._run(controller, recorder))

    async def _run(self, controller: Operator, recorder: EventRecorder) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(recorder.run())
            await controller.run(RECONCILERS)

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def kill(self) -> None:
        self._interceptor.close()
        await self.stop()


@asynccontextmanager
async def real_scenario_env(plane: controlplane.ControlPlane) -> AsyncIterator[ScenarioCluster]:
    clock = SystemClock()
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    rest_config = config.load(path=str(plane.kubeconfig))
    async with KubeApi(rest_config, clock=clock, random=Random(0)) as api:
        context = actor.ControllerContext(api, clock, Random(1), workers=16)
        components_task = asyncio.create_task(
            context.run(
                [
                    InstanceController(context, FAST_DELAYS.machine),
                    HollowKubelets(context, types, FAST_DELAYS.kubelet),
                ]
            )
        )
        unmoor = _RealProcess(api)
        await unmoor.start()
        try:
            yield ScenarioCluster(
                api,
                clock,
                SimulatedCloud(api),
                unmoor,
                lambda: asyncio.to_thread(plane.restart_apiserver),
            )
        finally:
            await unmoor.stop()
            components_task.cancel()
            await asyncio.gather(components_task, return_exceptions=True)
