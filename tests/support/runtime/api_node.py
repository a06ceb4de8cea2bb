"""Shared setup for the shutdown api node tests."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from random import Random

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster
from unmoor.lifecycle.shutdown import node_patches
from unmoor.lifecycle.shutdown.protocol import Log, Record
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.policy.shutdown.config import Config
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.ports import Api, Clock
from unmoor.runtime.shutdown.api_node import ApiNode
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import ShutdownPorts
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.node.kubelet import STOP_SECONDS, HollowKubelets
from unmoor.sim.node.logind import LogindClient, SimulatedLogind

CONFIG = Config(period_s=30, critical_period_s=10)

SETTLED_S = 60.0


class Agent(ApiMiddleware):
    """One boot of a node. It records the agent's successful requests, and can fail them."""

    def __init__(self, api: Api, clock: Clock) -> None:
        super().__init__(api)
        self.clock, self.logind = clock, SimulatedLogind()
        self.calls: list[ApiCall] = []
        self.lines: list[Log] = []
        self.inject_error: Callable[[ApiCall], Exception | None] = lambda _: None

    async def _intercept[T](self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        if error := self.inject_error(call):
            raise error
        response = await send()
        self.calls.append(call)
        return response

    async def load(self) -> Record:
        return Record()

    async def save(self, record: Record) -> None:
        pass

    def set_gauges(self, start_s: int, end_s: int) -> None:
        pass

    def log(self, line: Log) -> None:
        self.lines.append(line)

    @property
    def deleted(self) -> list[tuple[str, int]]:
        return [(item.ref.name, item.body.grace_s) for item in self.calls if item.verb == "delete"]

    async def shut_down(self) -> int:
        """Return for how many seconds the shutdown was delayed."""
        started_at = self.clock.now().mono
        self.logind.request_shutdown()
        await self.logind.going_down.wait()
        return round(self.clock.now().mono - started_at)


@asynccontextmanager
async def booted(
    api: Api, clock: Clock, name: str = "a", config: Config = CONFIG
) -> AsyncIterator[Agent]:
    agent = Agent(api, clock)
    node = ApiNode(agent, clock, name, log=agent.log, own_pod="default/agent")
    client = LogindClient(agent.logind)
    ports = ShutdownPorts(
        logind=client, killer=node, node=node, store=agent, telemetry=agent, clock=clock
    )
    task = asyncio.create_task(node.run(ShutdownDriver(config, ports), Random(0).random))
    await clock.sleep(SETTLED_S)
    try:
        yield agent
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


@asynccontextmanager
async def populated() -> AsyncIterator[Cluster]:
    """Pods web and dns, which take 4 s to stop, and three that the agent must leave alone."""
    cluster, slow = Cluster(features=ServerFeatures(tracks_node_managers=True)), {STOP_SECONDS: "4"}
    async with cluster.run_controllers(HollowKubelets(cluster.ctx, TYPES_BY_NAME)):
        await cluster.add_node("a")
        await cluster.add_node("b")
        await cluster.add_pod("web", "a", annotations=slow)
        critical = names.SYSTEM_NODE_CRITICAL
        await cluster.add_pod("dns", "a", annotations=slow, priorityClassName=critical)
        await cluster.add_pod("static", "a", annotations={names.MIRROR_POD: "x"})
        await cluster.add_pod("agent", "a")
        await cluster.add_pod("elsewhere", "b")
        yield cluster


def marks_on(node: Node | None) -> set[str]:
    assert node is not None
    assert node.is_ready
    present = {
        "cordon": node.is_cordoned,
        "claim": names.CORDONED in node.metadata.annotations,
        "taint": node_patches.TAINT in node.spec.taints,
        "condition": any(item.type == node_patches.CONDITION for item in node.status.conditions),
    }
    return {name for name, is_present in present.items() if is_present}
