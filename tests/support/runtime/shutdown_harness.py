"""A shutdown driver on a simulated logind and a node in memory; calls are recorded and can fail."""

import asyncio
import inspect
import math
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

from tests.support import builders
from unmoor.lifecycle.shutdown.protocol import Mounts, Notice
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.policy.shutdown import status
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Bucket, Config
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.runtime.shutdown.ports import ShutdownPorts
from unmoor.sim.node.host import InMemoryRecords
from unmoor.sim.node.logind import LogindClient, SimulatedLogind
from unmoor.sim.virtual_time import VirtualClock

FAULTS = ("error", "bug", "cancelled", "hang", "deaf")
"""``deaf``: hangs, and ignores the first cancellation."""
_RAISED = {"error": Unreachable, "bug": ZeroDivisionError, "cancelled": asyncio.CancelledError}


def local_pod(
    name: str, priority: int | None = None, grace_s: int | None = None, phase: str = "Running"
) -> Pod:
    base = builders.pod(name, uid=name, grace_s=grace_s, phase=phase, owners=(), conditions=())
    return builders.replace_fields(base, spec__priority=priority)


def periods(total_s: float, critical_s: float) -> Config:
    return Config(period_s=total_s, critical_period_s=critical_s)


def table(seconds: dict[int, int]) -> Config:
    return Config(by_priority=tuple(Bucket(*row) for row in seconds.items()))


BOTH = (local_pod("web", 0), local_pod("dns", CRITICAL_PRIORITY))


class RecordedCall(NamedTuple):
    at: float
    method: str
    args: tuple[Any, ...]


class MemoryNode:
    """Pods take ``stop_s`` by name, else 1 s; a volume is mounted until ``unmount_at``."""

    def __init__(self, pods: Sequence[Pod], clock: VirtualClock) -> None:
        self.pods = {p.name: p for p in pods}
        self.stop_s: dict[str, float] = {}
        self.unmount_at: dict[str, float] = {}
        self.write_s = 0.0
        self.is_announced = False
        self.statuses: dict[str, JSON] = {}
        self.notices: list[Notice] = []
        self._clock = clock

    async def active_pods(self) -> Sequence[Pod]:
        return list(self.pods.values())

    async def announce(self) -> None:
        await self._clock.sleep(self.write_s)
        self.is_announced = True

    async def withdraw(self) -> None:
        self.is_announced = False

    async def publish(self, notice: Notice) -> None:
        self.notices.append(notice)

    async def mounted(self, pods: Sequence[Pod]) -> Mounts:
        now = self._clock.now().mono
        names = [p.name for p in pods if now < self.unmount_at.get(p.name, -math.inf)]
        return {name: [f"{name}-logs", f"{name}-data"] for name in names}

    async def flush(self) -> None:
        await self._clock.sleep(self.write_s)

    async def kill(self, pod: Pod, _grace_s: int) -> None:
        await self._clock.sleep(self.stop_s.get(pod.name, 1))
        self.statuses[pod.name] = status.terminated(pod, self._clock.now().wall)["status"]
        self.pods.pop(pod.name, None)


class _RecordingProxy:
    def __init__(self, port: object, harness: ShutdownHarness) -> None:
        self._port, self._harness = port, harness

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self._port, name)

        def immediate(*args: Any) -> None:
            method(*args)  # first: close(2) frees the descriptor even when it fails
            self._harness.record_call(name, args)

        async def call(*args: Any) -> Any:
            fault = self._harness.record_call(name, args)
            if fault == "deaf":
                with suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
                await self._harness.wait(100)
            if fault == "hang":
                await asyncio.Event().wait()
            return await method(*args)

        return call if inspect.iscoroutinefunction(method) else immediate


class ShutdownHarness:
    def __init__(
        self, config: Config = periods(30, 10), pods: Sequence[Pod] = BOTH, limit_s: float = 40
    ) -> None:
        self.config = config
        self.clock = VirtualClock()
        self.logind = SimulatedLogind(limit_s)
        self.node = MemoryNode(pods, self.clock)
        self.records = InMemoryRecords()
        self.calls: list[RecordedCall] = []
        self.faults: dict[str | tuple[str, int], str] = {}
        """By method, or by method and the number of its call from 1. ``exit`` ends the driver."""

    def record_call(self, method: str, args: tuple[Any, ...]) -> str:
        self.calls.append(RecordedCall(round(self.clock.now().mono, 3), method, args))
        fault = self.faults.get(method) or self.faults.get((method, len(self.times(method))), "")
        if fault in _RAISED:
            raise _RAISED[fault](f"{method} is broken")
        if fault == "exit":
            self.task.cancel()
        return fault

    def _proxy(self, port: object) -> Any:
        return _RecordingProxy(port, self)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[ShutdownHarness]:
        """Run the driver, as one agent process."""
        node, records = self._proxy(self.node), self._proxy(self.records)
        logind = self._proxy(LogindClient(self.logind))
        ports = ShutdownPorts(
            logind=logind,
            killer=node,
            node=node,
            store=records,
            telemetry=records,
            clock=self.clock,
        )
        self.driver = ShutdownDriver(self.config, ports)
        self.task = asyncio.create_task(self.driver.run())
        try:
            yield self
        finally:
            self.task.cancel()
            with suppress(asyncio.CancelledError):
                await self.task

    async def wait(self, seconds: float) -> None:
        await self.clock.sleep(seconds)

    async def signal(self, then_s: float) -> None:
        """Request a shutdown as soon as the driver has started, and let time pass."""
        assert await self.driver.started() == ""
        self.logind.request_shutdown()
        await self.wait(then_s)

    async def shut_down(self) -> ShutdownHarness:
        async with self.running():
            await self.signal(1000)
            assert not self.logind.locks
        return self

    def times(self, method: str) -> list[float]:
        return [call.at for call in self.calls if call.method == method]

    def order(self, *methods: str) -> list[str]:
        return [call.method for call in self.calls if call.method in methods]

    @property
    def kills(self) -> list[tuple[float, str, int]]:
        """(time, pod name, grace period) of each kill."""
        return [(at, args[0].name, args[1]) for at, method, args in self.calls if method == "kill"]

    def logged(self, message: str) -> list[str]:
        return [line.detail for line in self.records.lines if line.message == message]

    def admits(self) -> bool:
        return not self.driver.state.is_shutting_down
