"""Provisioning does not wait for the thread of the other passes."""

import asyncio
import threading

import msgspec

from tests.bench.watch import Silent
from unmoor.lifecycle.step import Step
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.controller import Controller, Options, Ports
from unmoor.runtime.executor import ThreadExecutor
from unmoor.runtime.reconcilers import RECONCILERS


async def test_provisioning_runs_while_a_consolidation_pass_does():
    both_running, records = threading.Barrier(2), asyncio.Queue()

    def step(*_):
        both_running.wait(timeout=20)
        return Step()

    ports = Ports(
        api=None,
        clock=SystemClock(),
        executor=ThreadExecutor(),
        urgent_executor=ThreadExecutor(),
        recorder=Silent(),
        jitter=float,
    )
    controller = Controller(ports, Options(lease=None), observers=(records.put_nowait,))
    rows = [
        msgspec.structs.replace(row, step=step)
        for row in RECONCILERS
        if row.name in {"deprovisioning", "provisioning"}
    ]
    running = asyncio.create_task(controller.loop.run(rows))
    try:
        assert [(await records.get()).crash for _ in rows] == ["", ""]
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
