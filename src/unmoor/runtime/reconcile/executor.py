"""Runs passes, the steps that evaluate the whole cluster, on a daemon thread.

This keeps the event loop free for leases, probes, interruptions and SIGTERM. Passes run one at a
time, on a frozen View, and never touch the Store. A pass is only ever interrupted at exit.
ThreadPoolExecutor is unsuitable, because Python would wait for the pass to finish.

After each system call, the event loop waits one switch interval to get the GIL back from a running
pass. At Python's default of 5 ms, a few dozen requests would stall the loop for a third of a
second, so the interval is lowered.

A paused pass waits at its next checkpoint (``model.checkpoints``).
"""

import asyncio
import atexit
import ctypes
import sys
import threading
from collections.abc import Callable
from contextlib import nullcontext, suppress
from queue import SimpleQueue
from typing import Any

from unmoor.model import checkpoints
from unmoor.runtime.gc_tuning import GcTuner

SWITCH_INTERVAL_S = 0.0001
"""How long a pass may hold the GIL while the event loop waits."""
INTERRUPT_TIMEOUT_S = 1.5
"""How long the process waits at exit for an interrupted pass to return from native code."""
MAX_PAUSED_S = 20.0
"""One pass waits at most this long in total, so that it also ends during a series of pauses."""
PAUSE_SLICE_S = 0.25
"""A pass waits in slices of this length, which it counts against that limit."""

type _Job = tuple[Callable[[], Any], asyncio.Future[Any], asyncio.AbstractEventLoop]


class ThreadExecutor:
    """Runs functions on one daemon thread, which is started on first use."""

    def __init__(
        self,
        name: str = "unmoor-pass",
        gc_tuner: GcTuner | None = None,
        max_paused_s: float = MAX_PAUSED_S,
    ) -> None:
        self._name = name
        self._max_paused_s, self._paused_s = max_paused_s, 0.0
        self._resumed = threading.Event()
        self._resumed.set()
        self._resume_timer: asyncio.TimerHandle | None = None
        self._gc_context = nullcontext if gc_tuner is None else gc_tuner.during_pass
        self._jobs: SimpleQueue[_Job] = SimpleQueue()
        self._thread: threading.Thread | None = None
        self._working = threading.Lock()

    async def run[R](self, work: Callable[[], R]) -> R:
        """Run ``work`` on the thread; if the caller is cancelled, the result is dropped."""
        event_loop = asyncio.get_running_loop()
        result: asyncio.Future[R] = event_loop.create_future()
        self._jobs.put((work, result, event_loop))
        if self._thread is None:
            sys.setswitchinterval(min(SWITCH_INTERVAL_S, sys.getswitchinterval()))
            self._thread = threading.Thread(target=self._serve, name=self._name, daemon=True)
            self._thread.start()
            atexit.register(self._interrupt, self._thread.ident or 0)
        return await result

    def pause(self, duration_s: float) -> None:
        """Make passes wait at their checkpoints. This replaces an earlier pause."""
        if self._resume_timer is not None:
            self._resume_timer.cancel()
        self._resumed.clear()
        self._resume_timer = asyncio.get_running_loop().call_later(duration_s, self._resumed.set)

    def _wait_while_paused(self) -> None:
        while not self._resumed.is_set() and self._paused_s < self._max_paused_s:
            self._resumed.wait(PAUSE_SLICE_S)
            self._paused_s += PAUSE_SLICE_S

    def _interrupt(self, thread_id: int) -> None:
        """End the running pass, and keep the lock so that no other one starts.

        Python kills a daemon thread that asks for the GIL during its shutdown. Inside the C++ code
        of numpy, that aborts the whole process.
        """
        if not self._working.acquire(blocking=False):
            ctypes.pythonapi.PyThreadState_SetAsyncExc(
                ctypes.c_ulong(thread_id), ctypes.py_object(SystemExit)
            )
            self._working.acquire(timeout=INTERRUPT_TIMEOUT_S)

    def _serve(self) -> None:
        while True:
            work, result, event_loop = self._jobs.get()
            if result.cancelled():
                continue
            value: Any = None
            error: BaseException | None = None
            self._paused_s = 0.0
            try:
                with (
                    self._gc_context(),
                    self._working,
                    checkpoints.handling(self._wait_while_paused),
                ):
                    value = work()
            except BaseException as raised:  # noqa: BLE001  # re-raised in the caller
                error = raised
            with suppress(RuntimeError):  # The event loop is closed.
                event_loop.call_soon_threadsafe(_deliver, result, value, error)
            # Otherwise the last pass's View would stay alive until the next pass.
            del work, result, event_loop, value, error


def _deliver(result: asyncio.Future[Any], value: Any, error: BaseException | None) -> None:
    if result.done():
        return
    if error is not None:
        result.set_exception(error)
    else:
        result.set_result(value)
