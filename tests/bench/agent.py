"""Measures the node agent's shutdown latency and idle memory."""

import asyncio
import time
from collections.abc import Iterator
from statistics import median
from typing import Any

from tests.bench.harness import Benchmark, BenchSize, Figure
from tests.bench.instruments import Stopwatch, cpu_s, memory_mb
from tests.support.host.agent import AgentHost, embedded_agent_host
from tests.support.host.logind import until
from unmoor.app.agent.process import AgentTelemetry
from unmoor.app.connect import connect
from unmoor.host.state_file import StateFile
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.policy.shutdown.config import Config
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ObjectChange
from unmoor.runtime.shutdown.api_node import ApiNode
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import ShutdownPorts

COUNT, ROUNDS = 250, 3


class TimedKiller:
    """Records when each pod is passed to the real kill port."""

    def __init__(self, node: ApiNode) -> None:
        self.node = node
        self.times: list[float] = []

    async def kill(self, pod: Pod, grace_s: int) -> None:
        self.times.append(time.perf_counter())
        await self.node.kill(pod, grace_s)


async def reboot(machine: AgentHost) -> list[float]:
    """Seconds from the request until each pod's deletion is accepted."""
    since = (await machine.api.list(PODS, limit=1)).resource_version
    watch, times = Stopwatch(), []
    await machine.harness.request_reboot()
    async with asyncio.timeout(60):
        async for event in machine.api.watch(PODS, since=since):
            if isinstance(event, ObjectChange) and event.object.is_deleting:
                times.append(watch.wall_s)
            if len(times) == COUNT:
                break
    return times


async def measure_in_process(machine: AgentHost) -> dict[str, float]:
    clock, telemetry, harness = SystemClock(), AgentTelemetry(), machine.harness
    async with (
        connect(f"{harness.root}/kubeconfig", "", clock) as api,
        asyncio.TaskGroup() as tasks,
    ):
        node = ApiNode(api, clock, "a", log=telemetry.log)
        killer = TimedKiller(node)
        ports = ShutdownPorts(
            logind=harness.client(),
            killer=killer,
            node=node,
            store=StateFile(harness.root),
            telemetry=telemetry,
            clock=clock,
        )
        task = tasks.create_task(node.run(ShutdownDriver(Config(period_s=60), ports), lambda: 0.5))
        await until(machine.settings)
        started_at = time.perf_counter()
        await reboot(machine)
        task.cancel()
    return {"kill_s": killer.times[0] - started_at, "spread_s": killer.times[-1] - killer.times[0]}


async def measure_subprocess(machine: AgentHost) -> dict[str, float]:
    watch = Stopwatch()
    pid = (await machine.start()).pid
    figures = {"start_s": watch.wall_s, "start_cpu_s": cpu_s(pid)}
    await until(machine.settings)
    figures["mb"] = memory_mb("VmRSS", str(pid))
    times = await reboot(machine)
    return figures | {"first_s": times[0], "last_s": times[-1]}


async def run_round() -> dict[str, float]:
    figures: dict[str, float] = {}
    for measure in (measure_in_process, measure_subprocess):
        async with embedded_agent_host() as machine:
            for number in range(COUNT):
                await machine.add_pod(f"web-{number}")
            figures |= await measure(machine)
    return figures


def run(_: BenchSize) -> dict[str, Any]:
    rounds = [asyncio.run(run_round()) for _ in range(ROUNDS)]
    return {name: median(measured[name] for measured in rounds) for name in rounds[0]}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("signal to first kill", raw["kill_s"] * 1e3, "ms")
    yield Figure("spread of one phase's kills", raw["spread_s"] * 1e3, "ms")
    yield Figure("signal to first deletion on the server", raw["first_s"] * 1e3, "ms")
    yield Figure("signal to all 250 deletions", raw["last_s"] * 1e3, "ms")
    yield Figure("idle memory", raw["mb"] * 1e6 / 2**20, "MiB")
    yield Figure("start: lock held and pods listed", raw["start_s"], "s")
    yield Figure("start: CPU time", raw["start_cpu_s"], "s")


BENCHMARK = Benchmark("agent", run, read)
