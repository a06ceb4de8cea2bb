"""Who executes the effects of the shutdown state machine? One driver, for every kind of node.

Each call is a task of its own and the driver awaits none, so a port that hangs holds up nothing.
An idle driver has no timer.

Must not: decide anything, or end with a lock held.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from datetime import datetime
from typing import assert_never

from unmoor.lifecycle.shutdown import graceful, protocol
from unmoor.lifecycle.shutdown.protocol import Call, Immediate, Input, Result
from unmoor.model.pod import Pod
from unmoor.policy.shutdown.config import Config
from unmoor.runtime.shutdown_ports import ShutdownPorts


class ShutdownDriver:
    """The shutdown manager of one node. ``state`` is for reading: admission, health, tests."""

    def __init__(self, config: Config, ports: ShutdownPorts) -> None:
        """Nothing happens before ``run``."""
        self._ports = ports
        self.state = graceful.start(config).state
        self._awaited: dict[asyncio.Task[None], Call] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._saving = asyncio.Lock()
        self._changed = asyncio.Event()
        self._ended = asyncio.Event()
        self._bug: Exception | None = None

    async def run(self, *, is_killer_remote: bool = False) -> None:
        """Run, once, until cancelled. No failure of a port ends it; the lock goes with it.

        ``is_killer_remote``: a kill is a request that may not arrive. It is then retried until its
        phase ends, and cancelled with the shutdown (R73).
        """
        try:
            self._apply(graceful.start(self.state.config, is_killer_remote=is_killer_remote))
            await self._ended.wait()
            assert self._bug is not None
            raise self._bug
        finally:
            self._ended.set()
            self._wake_at(None)
            for task in list(self._awaited):
                self._abandon(task)
            if self.state.link.lock is not None:
                self._do(protocol.Release(self.state.link.lock))
            if self.state.config.is_active:
                self._do(protocol.Disconnect())

    async def until(self, holds: Callable[[graceful.State], bool]) -> None:
        """Wait until something holds of the state."""
        while not holds(self.state):
            await self._changed.wait()

    async def started(self) -> str:
        """Wait for the first start, retries included; return why it was given up, else ""."""
        await self.until(lambda state: not state.is_starting)
        return "" if self.state.link.has_started else self.state.link.error

    async def prepare_exit(self) -> None:
        """Return when a shutdown under way has finished, or was cancelled and is cleaned up."""
        self._take(protocol.Stop())
        await self.until(lambda state: state.may_exit)

    def pod_bound(self, pod: Pod) -> None:
        """Report a new pod, on a node that cannot reject it during a shutdown."""
        self._take(protocol.PodBound(pod))

    def marks_seen(self) -> None:
        """Report marks of a shutdown. If they were thought to be withdrawn, that is repeated."""
        self._take(protocol.MarksSeen())

    def _take(self, event: Input) -> None:
        if self._ended.is_set():
            return
        try:
            self._apply(graceful.advance(self.state, event, self._ports.clock.now()))
        except Exception as bug:  # noqa: BLE001 - raised by run(), which releases the lock
            self._bug = bug
            self._ended.set()

    def _apply(self, transition: graceful.Transition) -> None:
        self.state = transition.state
        for effect in transition.effects:
            if isinstance(effect, Immediate):
                self._do(effect)
            else:
                self._spawn(self._attempt(effect), effect)
        self._wake_at(transition.wake_at)
        self._changed.set()
        self._changed.clear()

    def _wake_at(self, at: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if at is not None:
            self._timer = asyncio.get_running_loop().call_at(at, self._take, protocol.Tick())

    def _spawn(self, work: Coroutine[None, None, None], call: Call) -> None:
        task = asyncio.create_task(work, name="shutdown call")
        self._awaited[task] = call
        task.add_done_callback(lambda done: self._awaited.pop(done, None))

    def _do(self, effect: Immediate) -> None:
        ports = self._ports
        try:
            match effect:
                case protocol.Release(lock):
                    ports.logind.release(lock)
                case protocol.Disconnect():
                    self._abandon_all(protocol.Bus, protocol.Override)
                    ports.logind.disconnect()
                case protocol.AbandonKills():
                    self._abandon_all(protocol.Kill)
                case protocol.SetGauges(record):
                    ports.telemetry.set_gauges(_unix_s(record.start_time), _unix_s(record.end_time))
                case protocol.Log():
                    ports.telemetry.log(effect)
                case never:
                    assert_never(never)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the next must follow
            if not isinstance(effect, protocol.Log):
                self._do(protocol.Log("error", "An effect failed", f"{effect}: {error!r}"))

    async def _attempt(self, call: Call) -> None:
        task = asyncio.current_task()
        assert task is not None
        limit_s = graceful.call_limit_s(self.state, call, self._ports.clock.now())

        def expire() -> None:
            # Not asyncio.timeout: that would wait for a port that ignores its cancellation.
            if task in self._awaited:
                self._abandon(task)
                self._take(protocol.Failed(call, f"no answer in {limit_s:g} s", is_timeout=True))

        timer = asyncio.get_running_loop().call_later(limit_s, expire)
        try:
            self._report(protocol.Done(call, await self._call(call)))
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - any is an outcome
            self._report(protocol.Failed(call, str(error) or repr(error)))
        finally:
            timer.cancel()

    def _report(self, event: Input) -> None:
        """Take what the current task has found, unless it has been abandoned."""
        if asyncio.current_task() in self._awaited and not self._ended.is_set():
            self._take(event)
        else:
            for release in protocol.discard(event):
                self._do(release)

    def _abandon(self, task: asyncio.Task[None]) -> None:
        del self._awaited[task]
        task.cancel()

    def _abandon_all(self, *kinds: type[Call]) -> None:
        for task in [one for one, call in self._awaited.items() if isinstance(call, kinds)]:
            self._abandon(task)

    def _call(self, call: Call) -> Awaitable[Result]:
        ports = self._ports
        match call:
            case protocol.Kill(_, pod, grace_s):
                return ports.killer.kill(pod, grace_s)
            case protocol.Load():
                return ports.store.load()
            case protocol.Save(record):
                return self._save(record)
            case protocol.Bus("subscribe"):
                return self._subscribe()
            case protocol.Bus(method):
                answer: Awaitable[Result] = getattr(ports.logind, method)()
                return answer
            case protocol.Override(limit_s):
                return ports.logind.override(limit_s)
            case _:
                return self._call_node(call)

    def _call_node(self, call: protocol.NodeCall) -> Awaitable[Result]:
        node = self._ports.node
        match call:
            case protocol.Mark(is_shutting_down):
                return node.announce() if is_shutting_down else node.withdraw()
            case protocol.ListPods():
                return node.active_pods()
            case protocol.CheckVolumes(_, pods):
                return node.mounted(pods)
            case protocol.Flush():
                return node.flush()
            case protocol.Notice():
                return node.publish(call)
            case never:
                assert_never(never)

    async def _save(self, record: protocol.Record) -> None:
        async with self._saving:
            await self._ports.store.save(record)

    async def _subscribe(self) -> None:
        signals = await self._ports.logind.subscribe()
        if asyncio.current_task() in self._awaited:
            self._spawn(self._listen(signals), protocol.Bus("subscribe"))

    async def _listen(self, signals: AsyncIterator[object]) -> None:
        with suppress(Exception, asyncio.CancelledError):  # however it ends, the bus is lost
            async for value in signals:
                self._report(protocol.Signal(value))
        self._report(protocol.BusLost())


def _unix_s(time: datetime | None) -> int:
    return 0 if time is None else int(time.timestamp())
