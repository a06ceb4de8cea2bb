"""Passes run on a daemon thread that does not delay process exit."""

import asyncio
import subprocess
import sys
import threading

import pytest

from tests.support.real_time import TIMEOUT_S
from unmoor.runtime.reconcile.executor import SWITCH_INTERVAL_S, ThreadExecutor


async def test_work_runs_on_another_thread_and_its_result_comes_back() -> None:
    executor = ThreadExecutor("a-name")

    assert await executor.run(lambda: threading.current_thread().name) == "a-name"
    assert await executor.run(threading.get_ident) != threading.get_ident()


async def test_executor_lowers_the_gil_switch_interval() -> None:
    """At Python's default of 5 ms, each request during a pass stalls the loop that long."""
    before = sys.getswitchinterval()
    try:
        sys.setswitchinterval(0.005)
        await ThreadExecutor().run(lambda: None)
        assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S, abs=2e-6)

        sys.setswitchinterval(SWITCH_INTERVAL_S / 5)  # an already shorter interval is kept
        await ThreadExecutor().run(lambda: None)
        assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S / 5, abs=2e-6)
    finally:
        sys.setswitchinterval(before)


async def test_exception_is_raised_in_the_caller() -> None:
    def fail() -> None:
        raise ZeroDivisionError("a bug")

    executor = ThreadExecutor()

    with pytest.raises(ZeroDivisionError, match="a bug"):
        await executor.run(fail)
    assert await executor.run(lambda: 1) == 1


async def test_passes_run_sequentially() -> None:
    executor, started, may_end = ThreadExecutor(), asyncio.Event(), threading.Event()
    event_loop = asyncio.get_running_loop()

    def first() -> str:
        event_loop.call_soon_threadsafe(started.set)
        may_end.wait(10)
        return "first"

    first_task = asyncio.create_task(executor.run(first))
    await started.wait()
    second_task = asyncio.create_task(executor.run(lambda: "second"))
    dropped = asyncio.create_task(executor.run(lambda: 1 / 0))
    await asyncio.sleep(0)
    dropped.cancel()
    may_end.set()

    assert await first_task == "first"
    assert await second_task == "second"


def test_endless_pass_does_not_block_exit() -> None:
    program = """
import asyncio, threading
from unmoor.runtime.reconcile.executor import ThreadExecutor

async def main():
    begun, event_loop = asyncio.Event(), asyncio.get_running_loop()
    def endless():
        event_loop.call_soon_threadsafe(begun.set)
        threading.Event().wait()
    task = asyncio.create_task(ThreadExecutor().run(endless))
    await begun.wait()
    task.cancel()

asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=TIMEOUT_S)


def test_a_pass_in_numpy_ends_before_python_shuts_down():
    """Otherwise the process aborts with "terminate called without an active exception"."""
    program = """
import asyncio, numpy
from unmoor.runtime.reconcile import executor

executor.INTERRUPT_TIMEOUT_S = 20

async def main():
    begun, event_loop = asyncio.Event(), asyncio.get_running_loop()
    def endless():
        try:
            event_loop.call_soon_threadsafe(begun.set)
            while True:
                numpy.unique(numpy.arange(20_000))
        finally:
            print("ended")
    task = asyncio.create_task(executor.ThreadExecutor().run(endless))
    await begun.wait()
    task.cancel()

asyncio.run(main())
"""
    assert subprocess.check_output([sys.executable, "-c", program], timeout=TIMEOUT_S) == b"ended\n"


FIRST_DECODE_ON_TWO_THREADS = """
import asyncio, msgspec
from unmoor.runtime.reconcile.executor import ThreadExecutor

async def main():
    executors = [ThreadExecutor(), ThreadExecutor()]
    for _ in range(50):
        fields = [(f"f{i}", msgspec.defstruct("Inner", [("a", int, 0)]), None) for i in range(40)]
        outer = msgspec.defstruct("Outer", fields)
        decode = lambda: msgspec.json.decode(b'{"f39": {"a": 1}}', type=outer).f39.a
        assert await asyncio.gather(*(executor.run(decode) for executor in executors)) == [1, 1]

asyncio.run(main())
"""


def test_two_passes_can_decode_a_type_for_the_first_time_at_once() -> None:
    """With msgspec 0.22, one thread uses the other's half-built decoder and the process crashes."""
    command = [sys.executable, "-c", FIRST_DECODE_ON_TWO_THREADS]

    assert subprocess.run(command, check=False).returncode == 0
