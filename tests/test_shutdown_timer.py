"""The shutdown timer counts a process's own waits, but not CPU contention."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support import shutdown_timer

BUSY = "while True: pass"
EXITS_ON_SIGTERM = """
import signal, sys, time

def end(*_):
    {how}
    sys.exit(3)

signal.signal(signal.SIGTERM, end)
print("works", flush=True)
signal.pause()
"""
SLEEPS = "time.sleep(0.5)"
WORKS = (
    "until = time.process_time() + 0.2; [0 for _ in iter(lambda: time.process_time() < until, 0)]"
)


@contextlib.asynccontextmanager
async def spawn(program: str) -> AsyncIterator[asyncio.subprocess.Process]:
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", program, stdout=PIPE)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def measure_exit(how: str) -> tuple[float, float]:
    """Return the process's own time and the wall time."""
    async with spawn(EXITS_ON_SIGTERM.format(how=how)) as process:
        assert process.stdout is not None
        await process.stdout.readline()
        started_s = asyncio.get_running_loop().time()
        code, took_s = await shutdown_timer.signal_and_wait(process, signal.SIGTERM)
        assert code == 3
        return took_s, asyncio.get_running_loop().time() - started_s


async def test_sleep_is_counted() -> None:
    took_s, _ = await measure_exit(SLEEPS)

    assert took_s >= 0.5


@pytest.mark.skipif(
    not Path("/proc/self/schedstat").exists(), reason="requires /proc/self/schedstat"
)
async def test_cpu_contention_is_not_counted() -> None:
    """Three processes share one CPU."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {min(before)})
    try:
        async with spawn(BUSY), spawn(BUSY):
            took_s, wall_s = await measure_exit(WORKS)
    finally:
        os.sched_setaffinity(0, before)

    assert took_s < wall_s * 3 / 4
