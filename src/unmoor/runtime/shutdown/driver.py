"""Executes the effects of the shutdown state machine, for every kind of node.

Each call to logind, the node or a pod runs in its own task and the driver awaits none, so a call
that hangs blocks nothing. An idle driver has no timer. The driver never exits with the inhibitor
lock held.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from datetime import datetime
from typing import assert_never

from unmoor.lifecycle.shutdown import graceful, protocol
from unmoor.lifecycle.shutdown.protocol import Call, Immediate, Input, Result
from unmoor.model.core.pod import Pod
from unmoor.policy.shutdown.config import Config
from unmoor.runtime.shutdown.ports import ShutdownPorts


class ShutdownDriver:
    """The shutdown manager of one node.

    Pod admission, health checks and tests may read ``state``, but must not change it.
    """

    def __init__(self, config: Config, ports: ShutdownPorts) -> None:
        self._ports = ports
        self.state = graceful.start(config).state
        self._pending: dict[asyncio.Task[None], Call] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._saving = asyncio.Lock()
        self._changed = asyncio.Event()
        self._ended = asyncio.Event()
        self._crash: Exception | None = None

    async def run(self, *, is_killer_remote: bool = False) -> None:
        """Run until cancelled, then release the inhibitor lock. Failed calls do not stop the
        driver.

        Call this only once. ``is_killer_remote`` means that pods are terminated by requests that
        may be lost. Each is then retried until the grace period of the pod's priority group ends,
        and is cancelled if the shutdown is.
        """
        try:
            self._apply(graceful.start(self.state.config, is_killer_remote=is_killer_remote))
            await self._ended.wait()
            assert self._crash is not None
            raise self._crash
        finally:
            self._ended.set()
            self._set_timer(None)
            for task in list(self._pending):
                self._abandon(task)
            if self.state.logind.lock is not None:
                self._run_immediate(protocol.ReleaseLock(self.state.logind.lock))
            if self.state.config.is_active:
                self._run_immediate(protocol.Disconnect())

    async def until(self, holds: Callable[[graceful.ShutdownState], bool]) -> None:
        while not holds(self.state):
            await self._changed.wait()

    async def started(self) -> str:
        """Wait until startup and its retries have ended. Return the error, or "" on success."""
        await self.until(lambda state: not state.is_starting)
        return "" if self.state.logind.has_started else self.state.logind.error

    async def prepare_exit(self) -> None:
        """Return once a running shutdown has finished, or was cancelled and cleaned up."""
        self._handle(protocol.StopRequested())
        await self.until(lambda state: state.may_exit)

    def pod_bound(self, pod: Pod) -> None:
        """Report a newly bound pod. This is for nodes that cannot reject pods during a shutdown."""
        self._handle(protocol.PodBound(pod))

    def marks_seen(self) -> None:
        """Report that the node or a pod is still marked as shutting down, so cleanup runs again."""
        self._handle(protocol.MarksSeen())

    def _handle(self, event: Input) -> None:
        if self._ended.is_set():
            return
        try:
            self._apply(graceful.reconcile(self.state, event, self._ports.clock.now()))
        except Exception as error:  # noqa: BLE001 - raised by run(), which releases the lock
            self._crash = error
            self._ended.set()

    def _apply(self, transition: graceful.Transition) -> None:
        self.state = transition.state
        for effect in transition.effects:
            if isinstance(effect, Immediate):
                self._run_immediate(effect)
            else:
                self._spawn(self._run_call(effect), effect)
        self._set_timer(transition.wake_at)
        self._changed.set()
        self._changed.clear()

    def _set_timer(self, at: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if at is not None:
            self._timer = asyncio.get_running_loop().call_at(at, self._handle, protocol.Tick())

    def _spawn(self, work: Coroutine[None, None, None], call: Call) -> None:
        task = asyncio.create_task(work, name="shutdown call")
        self._pending[task] = call
        task.add_done_callback(lambda done: self._pending.pop(done, None))

    def _run_immediate(self, effect: Immediate) -> None:
        ports = self._ports
        try:
            match effect:
                case protocol.ReleaseLock(lock):
                    ports.logind.release(lock)
                case protocol.Disconnect():
                    self._abandon_all(protocol.LogindCall, protocol.WriteDropIn)
                    ports.logind.disconnect()
                case protocol.AbandonKills():
                    self._abandon_all(protocol.KillPod)
                case protocol.SetGauges(record):
                    ports.telemetry.set_gauges(_unix_s(record.start_time), _unix_s(record.end_time))
                case protocol.Log():
                    ports.telemetry.log(effect)
                case never:
                    assert_never(never)
        # later effects must still run
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
            if not isinstance(effect, protocol.Log):
                self._run_immediate(
                    protocol.Log("error", "An effect failed", f"{effect}: {error!r}")
                )

    async def _run_call(self, call: Call) -> None:
        task = asyncio.current_task()
        assert task is not None
        timeout_s = graceful.call_limit_s(self.state, call, self._ports.clock.now())

        def expire() -> None:
            # asyncio.timeout is not used, as it would wait for a call that ignores cancellation.
            if task in self._pending:
                self._abandon(task)
                self._handle(
                    protocol.CallFailed(call, f"timed out after {timeout_s:g}s", is_timeout=True)
                )

        timer = asyncio.get_running_loop().call_later(timeout_s, expire)
        try:
            self._report(protocol.CallDone(call, await self._call(call)))
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - any is an outcome
            self._report(protocol.CallFailed(call, str(error) or repr(error)))
        finally:
            timer.cancel()

    def _report(self, event: Input) -> None:
        """Handle the current task's result, unless the task was abandoned."""
        if asyncio.current_task() in self._pending and not self._ended.is_set():
            self._handle(event)
        else:
            for release in protocol.discard(event):
                self._run_immediate(release)

    def _abandon(self, task: asyncio.Task[None]) -> None:
        del self._pending[task]
        task.cancel()

    def _abandon_all(self, *kinds: type[Call]) -> None:
        for task in [t for t, call in self._pending.items() if isinstance(call, kinds)]:
            self._abandon(task)

    def _call(self, call: Call) -> Awaitable[Result]:
        ports = self._ports
        match call:
            case protocol.KillPod(_, pod, grace_s):
                return ports.killer.kill(pod, grace_s)
            case protocol.LoadRecord():
                return ports.store.load()
            case protocol.SaveRecord(record):
                return self._save(record)
            case protocol.LogindCall("subscribe"):
                return self._subscribe()
            case protocol.LogindCall(method):
                result: Awaitable[Result] = getattr(ports.logind, method)()
                return result
            case protocol.WriteDropIn(limit_s):
                return ports.logind.override(limit_s)
            case _:
                return self._call_node(call)

    def _call_node(self, call: protocol.NodeCall) -> Awaitable[Result]:
        node = self._ports.node
        match call:
            case protocol.MarkNode(is_shutting_down):
                return node.announce() if is_shutting_down else node.withdraw()
            case protocol.ListPods():
                return node.active_pods()
            case protocol.CheckVolumes(_, pods):
                return node.mounted(pods)
            case protocol.FlushStatuses():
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
        if asyncio.current_task() in self._pending:
            self._spawn(self._listen(signals), protocol.LogindCall("subscribe"))

    async def _listen(self, signals: AsyncIterator[object]) -> None:
        with suppress(Exception, asyncio.CancelledError):  # Any end means that the bus is lost.
            async for value in signals:
                self._report(protocol.ShutdownSignal(value))
        self._report(protocol.BusLost())


def _unix_s(time: datetime | None) -> int:
    return 0 if time is None else int(time.timestamp())
