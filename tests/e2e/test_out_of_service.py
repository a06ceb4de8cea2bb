"""Automatic tainting and ``unmoor rescue`` against a real kube-controller-manager."""

import asyncio
import json
from collections.abc import Iterator
from random import Random

import pytest

from tests.support import controlplane
from tests.support.app.loopback_cluster import UNMOOR
from tests.support.e2e.scenarios import real_scenario_env
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.stateful_database import create_database
from tests.support.scenarios.virtual_cluster import NAMESPACE
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.crds.definitions import all_crds
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.csi_attacher import AttacherDelays, CsiAttacher

pytestmark = pytest.mark.e2e


@pytest.fixture
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    monitor = controlplane.NodeMonitor(period_s=1.0, grace_s=20.0)
    with controlplane.ControlPlane(
        directory=tmp_path_factory.mktemp("plane"), node_monitor=monitor
    ) as started:
        started.wait_for_service_account()
        started.create(*all_crds())
        started.wait_for_crds()
        settings = SETTINGS | {"unmoor__outOfService": "true", "timing__powerPollInterval": "1s"}
        started.create(objects.namespace(NAMESPACE)[1], objects.settings(NAMESPACE, **settings)[1])
        yield started


async def recover_automatically(stage: ScenarioCluster) -> None:
    db = await create_database(stage, "automatic")
    await db.set_power(is_on=False)
    await stage.eventually("the pod has moved", db.has_moved)
    assert not await db.is_untainted()

    await db.set_power(is_on=True)
    await stage.eventually("unmoor's taint is removed", db.is_untainted)


async def recover_manually(stage: ScenarioCluster, kubeconfig: str) -> None:
    db = await create_database(stage, "manual")

    async def rescue(*args: str) -> tuple[int | None, str]:
        argv = (f"node/{db.node}", "--kubeconfig", kubeconfig, "--cloud", "simulated", *args)
        process = await asyncio.create_subprocess_exec(
            UNMOOR, "rescue", *argv, stdout=asyncio.subprocess.PIPE
        )
        out, _ = await process.communicate()
        return process.returncode, out.decode()

    async def is_stopped() -> bool:
        listed = await stage.cloud.list(objects.CLUSTER)
        return any(db.node in i.provider_id and i.state is InstanceState.STOPPED for i in listed)

    paused = {"metadata": {"annotations": {names.PAUSED: "true"}}}
    await stage.api.patch(kinds.NODES.ref(db.node), paused)
    await db.set_power(is_on=False)
    await db.until_ready(is_ready=False)
    await stage.eventually("the machine is stopped", is_stopped)
    code, out = await rescue("--timeout", "2m")
    assert code == 0, out
    assert "ok       powered-off" in out
    assert await db.has_moved()

    await db.set_power(is_on=True)
    await db.until_ready(is_ready=True)
    assert not await db.is_untainted()
    code, out = await rescue("--remove-taint", "-o", "json")
    assert (code, json.loads(out)["state"]) == (0, "untainted")
    assert await db.is_untainted()


async def test_stateful_pod_moves_off_stopped_node_claim(plane: controlplane.ControlPlane) -> None:
    async with real_scenario_env(plane) as stage, asyncio.TaskGroup() as tasks:
        context = ControllerContext(stage.api, stage.clock, Random(2))
        delays = AttacherDelays(attach_s=(0.1, 0.1), detach_s=(0.1, 0.1))
        attacher_task = tasks.create_task(context.run([CsiAttacher(context, delays)]))
        await asyncio.gather(
            recover_automatically(stage), recover_manually(stage, str(plane.kubeconfig))
        )
        attacher_task.cancel()
