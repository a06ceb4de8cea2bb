"""Measures how long a process takes to exit, excluding time spent waiting for a CPU.

On a loaded machine that wait dominates. It is read from ``/proc/PID/schedstat``; where that is
unavailable, all time counts.
"""

from __future__ import annotations

import asyncio
import subprocess
import time
from pathlib import Path
from typing import Final

from tests.support.controlplane import eventually

TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.02


class Stopwatch:
    """Times one process. Call ``sample`` regularly until it has exited."""

    def __init__(self, pid: int) -> None:
        self._path = Path(f"/proc/{pid}/schedstat")
        self._started_s = time.monotonic()  # noqa: TID251 - real processes take real time
        self._initial_wait_s = self._wait_s = 0.0
        self.sample()
        self._initial_wait_s = self._wait_s

    def sample(self) -> None:
        """Record the process's total run queue wait so far."""
        try:
            _, waited_ns, _ = self._path.read_text().split()
        except (OSError, ValueError):
            return
        self._wait_s = max(self._wait_s, int(waited_ns) / 1e9)

    @property
    def elapsed_s(self) -> float:
        """The elapsed time without run queue waits."""
        wall_s = time.monotonic() - self._started_s  # noqa: TID251
        return wall_s - (self._wait_s - self._initial_wait_s)


async def signal_and_wait(process: asyncio.subprocess.Process, signum: int) -> tuple[int, float]:
    """Send a signal; return the exit code and the seconds until the exit."""
    stopwatch = Stopwatch(process.pid)
    process.send_signal(signum)
    exited = asyncio.ensure_future(process.wait())
    async with asyncio.timeout(TIMEOUT_S):
        while not (await asyncio.wait({exited}, timeout=POLL_S))[0]:
            stopwatch.sample()
    return await exited, stopwatch.elapsed_s


def signal_and_wait_sync(process: subprocess.Popen[str], signum: int) -> tuple[int, float]:
    """Like ``signal_and_wait``, for a ``subprocess.Popen``."""
    stopwatch = Stopwatch(process.pid)
    process.send_signal(signum)

    def has_ended() -> bool:
        stopwatch.sample()
        return process.poll() is not None

    eventually("the process to exit", has_ended, timeout_s=TIMEOUT_S)
    return process.wait(), stopwatch.elapsed_s
