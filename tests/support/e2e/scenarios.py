"""Shared setup for the scenarios tests."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from random import Random

import pytest

from tests.support import controlplane
from tests.support.e2e.account import Account, audited_plane
from tests.support.real_time import TIMEOUT_S
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model.crds.definitions import all_crds
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.ports import Api
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.registry import RECONCILERS, RECORD
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.trace import format_trace
from unmoor.sim.controller import ControllerContext
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.instances import InstanceController
from unmoor.sim.node.kubelet import HollowKubelets


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    """A control plane with unmoor's CRDs and settings."""
    controlplane.binaries_or_skip()
    with audited_plane(tmp_path_factory.mktemp("plane")) as started:
        started.wait_for_service_account()
        started.create(*all_crds())
        started.wait_for_crds()
        started.create(objects.namespace(NAMESPACE)[1], objects.settings(NAMESPACE, **SETTINGS)[1])
        yield started


class _RealCluster(ScenarioCluster):
    needs_service_accounts = True
    timeout_s = TIMEOUT_S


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
            OperatorOptions(namespace=NAMESPACE, lease=LeaseTimes()),
        )
        self._task = asyncio.create_task(self._run(controller, recorder))

    async def _run(self, controller: Operator, recorder: EventRecorder) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(recorder.run())
            await controller.run((*RECONCILERS, RECORD))

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def kill(self) -> None:
        self._interceptor.close()
        await self.stop()


@asynccontextmanager
async def real_scenario_env(
    plane: controlplane.ControlPlane, account: Account | None = None
) -> AsyncIterator[ScenarioCluster]:
    """Unmoor runs under `account`, or else as the administrator."""
    clock = SystemClock()
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    rest_config = config_loader.load(path=str(plane.kubeconfig))
    own_config = config_loader.load(path=str((account or plane).kubeconfig))
    async with (
        KubeApi(rest_config, clock=clock, random=Random(0)) as api,
        KubeApi(own_config, clock=clock, random=Random(0)) as own_api,
    ):
        context = ControllerContext(api, clock, Random(1), workers=16)
        components_task = asyncio.create_task(
            context.run(
                [
                    InstanceController(context, FAST_DELAYS.machine),
                    HollowKubelets(context, types, FAST_DELAYS.kubelet),
                ]
            )
        )
        unmoor = _RealProcess(own_api)
        await unmoor.start()
        try:
            yield _RealCluster(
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
