"""Provisioning, running commands and the search do not wait for each other."""

import asyncio
import threading

import msgspec

from tests.support.real_time import TIMEOUT_S
from tests.support.runtime.loop_harness import NullRecorder
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.steps.step import Step


async def test_provisioning_and_commands_run_while_a_search_does():
    all_running, records = threading.Barrier(3), asyncio.Queue()

    def step(*_):
        all_running.wait(timeout=TIMEOUT_S)
        return Step()

    ports = OperatorPorts(
        api=None,
        clock=SystemClock(),
        executor=ThreadExecutor(),
        urgent_executor=ThreadExecutor(),
        search_executor=ThreadExecutor(),
        recorder=NullRecorder(),
        jitter=float,
    )
    operator = Operator(ports, OperatorOptions(lease=None), observers=(records.put_nowait,))
    reconcilers = [
        msgspec.structs.replace(reconciler, step=step)
        for reconciler in RECONCILERS
        if reconciler.name in {"deprovisioning", "disruption-commands", "provisioning"}
    ]
    running = asyncio.create_task(operator.loop.run(reconcilers))
    try:
        assert [(await records.get()).crash for _ in reconcilers] == ["", "", ""]
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
