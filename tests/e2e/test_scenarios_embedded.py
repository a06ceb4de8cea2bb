"""Runs some scenarios on the simulated cluster, with all clients going through HTTPS.

Only the simulated control plane and kubelets bypass HTTP. Sockets, TLS and the client are the
production ones; the shared cluster clock runs faster than real time.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest

from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.registry import SCENARIOS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE, OUTAGE_S, running_unmoor
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.kube.rest_config import RestConfig
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.trace import format_trace
from unmoor.sim import paced_time
from unmoor.sim.apiserver import CONFORMANT
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.http import HttpApiServer
from unmoor.sim.http.server import ServingOptions

pytestmark = pytest.mark.e2e
SPEED = 4.0
"""Simulated seconds per real second."""
NAMES = (
    "api-server-restart-during-drain",
    "cascade-in-foreground",
    "controller-restart-during-drain",
    "drift",
    "multi-node-consolidation",
    "pdb-blocks-drain-until-deleted",
    "volume-detached",
)
"""These use the transport in different ways. All scenarios run in virtual time and on the real
control plane.
"""


@pytest.mark.parametrize("name", NAMES)
def test_scenario(name: str, tmp_path: Path) -> None:

    async def main() -> None:
        paced_time.get_running_loop().speed = SPEED
        async with _scenario_env(tmp_path / "kubeconfig") as stage:
            try:
                await SCENARIOS[name](stage)
            except AssertionError as error:
                error.add_note(_format_trace(stage))
                raise

    paced_time.run(main())


def _format_trace(stage: ScenarioCluster) -> str:
    """Return unmoor's most recent steps."""
    assert isinstance(stage.unmoor, ControllerProcess)
    controller = stage.unmoor.controller
    return format_trace(controller.trace.all()[-40:]) if controller else "not started"


def _load_client_config(http_server: HttpApiServer, file: Path) -> RestConfig:
    """Write the server's kubeconfig and load it as a client would."""
    file.write_text(json.dumps(http_server.kubeconfig()))
    return config_loader.load(path=str(file))


@asynccontextmanager
async def _scenario_env(kubeconfig: Path) -> AsyncIterator[ScenarioCluster]:
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    env = Environment(0, cloud=SimulatedCloud, types=types, delays=FAST_DELAYS, features=CONFORMANT)
    async with HttpApiServer(
        env.server, clock=env.clock, settings=ServingOptions(pace=SPEED)
    ) as http_server:
        rest_config = _load_client_config(http_server, kubeconfig)
        async with env, KubeApi(rest_config, clock=env.clock, random=Random(0)) as api:
            interceptor = ApiGate(api)
            unmoor = ControllerProcess(
                env,
                OperatorOptions(namespace=NAMESPACE),
                api=interceptor,
                cloud=SimulatedCloud(interceptor),
            )

            async def restart_server() -> None:
                """Stop listening for a while and compact the watch history, like a real restart."""
                await http_server.stop()
                await asyncio.sleep(OUTAGE_S)
                env.server.compact()
                await http_server.start()

            scenario_env = ScenarioCluster(
                api, env.clock, SimulatedCloud(api), unmoor, restart_server
            )
            async with running_unmoor(scenario_env):
                yield scenario_env
