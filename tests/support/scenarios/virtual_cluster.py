"""The scenario cluster in virtual time: the embedded cluster and unmoor."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.settings import SETTINGS
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.instances import InstanceDelays
from unmoor.sim.node.kubelet import KubeletDelays

FAST_DELAYS = SimDelays(
    kubelet=KubeletDelays(
        boot_s=(0.2, 0.5), ready_s=(0.1, 0.3), start_s=(0.1, 0.3), stop_s=(0.1, 0.5)
    ),
    machine=InstanceDelays(launch_s=(0.1, 0.3), shut_down_s=(0.2, 0.5), forget_s=(30.0, 30.0)),
)
"""Component latencies for scenarios, in both virtual and real time."""
NAMESPACE = "karpenter"
OUTAGE_S = 3.0


@asynccontextmanager
async def scenario_cluster(
    seed: int = 0,
    *,
    process: type[ControllerProcess] = ControllerProcess,
    delays: SimDelays = FAST_DELAYS,
) -> AsyncIterator[ScenarioCluster]:
    """Yield a cluster with unmoor running."""
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    async with Environment(seed, cloud=SimulatedCloud, types=types, delays=delays) as env:
        gate = ApiGate(env.api)
        unmoor = process(
            env, OperatorOptions(namespace=NAMESPACE), api=gate, cloud=SimulatedCloud(gate)
        )

        async def restart_server() -> None:
            """Refuse requests for a while, then compact the history, as a real restart does."""
            gate.close()
            env.server.close_watches()
            await env.clock.sleep(OUTAGE_S)
            env.server.compact()
            gate.is_closed = False

        cluster = ScenarioCluster(env.api, env.clock, env.cloud, unmoor, restart_server)
        async with running_unmoor(cluster):
            yield cluster


@asynccontextmanager
async def running_unmoor(cluster: ScenarioCluster) -> AsyncIterator[None]:
    """Run unmoor with the scenario settings for the duration of the context."""
    await cluster.apply(objects.namespace(NAMESPACE), objects.settings(NAMESPACE, **SETTINGS))
    await cluster.unmoor.start()
    try:
        yield
    finally:
        await cluster.unmoor.stop()
