"""Signal handling: a graceful stop on the first signal, an immediate exit on a later one.

``timeout`` and some supervisors signal the process and then its whole process group. Signals within
a second of the first therefore count as duplicates, until the process has exited.
"""

import asyncio
import atexit
import os
import signal
from collections.abc import Callable, Coroutine
from types import FrameType
from typing import Any, NoReturn

STOP_TIMEOUT_S = 8.0
"""Time allowed for cleanup before a forced exit. The pod and the systemd unit allow 10 s."""
DUPLICATE_SIGNAL_WINDOW_S = 1.0
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""SIGHUP arrives when the terminal is closed."""


def _noop() -> None: ...


async def run_until_signal[T](
    work: Coroutine[Any, Any, T],
    *,
    on_stop: Callable[[], None] = _noop,
    on_force_exit: Callable[[], None] = _noop,
) -> T | None:
    """Run ``work``; on a signal, cancel it and return None once it has cleaned up.

    A second signal after ``DUPLICATE_SIGNAL_WINDOW_S``, or a cleanup that times out, calls
    ``on_force_exit`` and exits immediately. ``on_stop`` and ``on_force_exit`` run inside a signal
    handler, so they must be short and must not block.
    """
    stop = _SignalHandler(asyncio.get_running_loop(), on_stop, on_force_exit)
    previous = {signum: signal.signal(signum, stop.handle) for signum in _handled_signals()}
    task = asyncio.create_task(work)
    signal_task = asyncio.create_task(stop.received.wait())
    try:
        await asyncio.wait({task, signal_task}, return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            return await task
        task.cancel()
        await asyncio.wait({task}, timeout=STOP_TIMEOUT_S)
        if not task.done():
            stop.force_exit(1)
        if not task.cancelled() and task.exception() is None:
            return task.result()
        return None
    finally:
        signal_task.cancel()
        if stop.is_received:  # A duplicate signal may still arrive.
            atexit.register(_ignore_signals, tuple(previous))
        else:
            for signum, handler in previous.items():
                signal.signal(signum, handler)


def _ignore_signals(signums: tuple[signal.Signals, ...]) -> None:
    """Ignore these signals while the process exits.

    Python restores the default handlers on exit, so a duplicate signal would otherwise kill the
    process.
    """
    for signum in signums:
        signal.signal(signum, signal.SIG_IGN)


def _handled_signals() -> tuple[signal.Signals, ...]:
    """Return the stop signals, without SIGHUP if it is already ignored, as under ``nohup``."""
    is_ignored = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    return tuple(n for n in STOP_SIGNALS if not (n == signal.SIGHUP and is_ignored))


class _SignalHandler:
    """Requests a graceful stop on the first signal, and forces an exit on a later one.

    It is installed with ``signal.signal``, which works even while the event loop is blocked or
    closed.
    """

    def __init__(
        self,
        event_loop: asyncio.AbstractEventLoop,
        on_stop: Callable[[], None],
        on_force_exit: Callable[[], None],
    ) -> None:
        self.received = asyncio.Event()
        self._event_loop, self._on_stop, self._on_force_exit = event_loop, on_stop, on_force_exit
        self._received_at: float | None = None

    @property
    def is_received(self) -> bool:
        return self._received_at is not None

    def handle(self, signum: int, _frame: FrameType | None) -> None:
        if self._received_at is None:
            self._on_stop()
            self._received_at = self._event_loop.time()  # time() also works on a closed loop.
            self._event_loop.call_soon_threadsafe(self.received.set)
        elif self._event_loop.time() >= self._received_at + DUPLICATE_SIGNAL_WINDOW_S:
            self.force_exit(128 + signum)

    def force_exit(self, code: int) -> NoReturn:
        """Exit the process without cleanup."""
        try:
            self._on_force_exit()
        finally:
            os._exit(code)
