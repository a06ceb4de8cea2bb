"""A client that measures whether the controller keeps up with a stream of pod events.

Everything in ``unmoor run`` is active except event publishing and leader election. Each pod event
reconciles the Machine of its node.

    python -m tests.bench.watch --url http://127.0.0.1:1234 --rate 20000 --seconds 60
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import time
from collections import Counter
from datetime import datetime
from pathlib import Path
from typing import Any

import aiohttp

from tests.bench.canned_server import SENT_ANNOTATION, TICK
from tests.bench.instruments import LoopLatency, Stopwatch, memory_mb, percentile
from tests.support import builders
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.app.observability.metrics import Metrics
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.lifecycle.effects import Publish
from unmoor.model.kinds import MACHINES
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.gc_tuning import pause_gc_until_synced
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.reconcile.executor import ThreadExecutor
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.runtime.reconcile.registry import RECONCILERS
from unmoor.runtime.trace import StepRecord

POLL_S = 0.05


class NullRecorder:
    """Publishes nothing."""

    def publish(self, event: Publish, now: datetime, repeat_after_s: float) -> None:
        """Drop it."""


class StreamStats:
    """Event counts, delivery latencies and reconcile counts."""

    def __init__(self) -> None:
        self.steps: Counter[str] = Counter()
        self.crashes: list[str] = []
        self.has_ended = asyncio.Event()
        self.reset()

    def reset(self) -> None:
        """Reset the counters."""
        self.events = 0
        self.late_s: list[float] = []
        self.steps.clear()
        self.has_ended.clear()

    def on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Record a store change."""
        if kind != "Pod":
            return
        self.events += 1
        if new_or_old(old, new).name == TICK:
            if new is None:
                self.has_ended.set()
            else:
                sent_ns = int(new.metadata.annotations[SENT_ANNOTATION])
                self.late_s.append((time.monotonic_ns() - sent_ns) / 1e9)

    def on_step(self, record: StepRecord) -> None:
        """Record a reconcile."""
        self.steps[record.reconciler] += 1
        if record.crash:
            self.crashes.append(record.crash)


def build_controller(api: KubeApi, stats: StreamStats) -> Operator:
    """Build the controller as ``unmoor run`` does."""
    clock = SystemClock()
    ports = OperatorPorts(
        api=api,
        clock=clock,
        executor=ThreadExecutor(),
        recorder=NullRecorder(),
        cloud=SimulatedCloud(api),
        jitter=random.Random(1).random,
    )
    log_observer = LogObserver(clock)
    controller = Operator(
        ports,
        OperatorOptions(lease=None, cluster=builders.CLUSTER),
        observers=(log_observer, Metrics(clock), stats.on_step),
        report=log_observer.log_informer_error,
    )
    log_observer.trace, log_observer.view = controller.trace, controller.store
    return controller


async def get_json(url: str) -> Any:
    """Call a control endpoint of the canned server."""
    async with aiohttp.ClientSession() as session, session.get(url) as response:
        return await response.json()


async def measure(url: str, rate: int, seconds: float) -> dict[str, Any]:
    """Sync, then measure a paced and an unthrottled event stream."""
    stats = StreamStats()
    async with KubeApi(RestConfig(server=url), clock=SystemClock(), random=random.Random(1)) as api:
        controller = build_controller(api, stats)
        async with asyncio.TaskGroup() as tasks:
            starting, start_pauses = Stopwatch(), LoopLatency()
            async with start_pauses:
                work = tasks.create_task(controller.run(RECONCILERS))
                await pause_gc_until_synced(controller.informer)
                synced_s = starting.cpu_s
                node_claims = len(controller.store.all(MACHINES))
                while stats.steps["disruption-conditions"] < node_claims:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)
            figures: dict[str, Any] = {
                "start_wall_s": starting.wall_s,
                "start_cpu_s": starting.cpu_s,
                "synced_cpu_s": synced_s,
                "start_pauses": start_pauses.percentiles_ms(),
                "start_steps": sum(stats.steps.values()),
                "start_mb": memory_mb(),
            }
            controller.store.subscribe(stats.on_change)
            figures |= {"paced": await _measure_stream(url, stats, rate, seconds)}
            figures |= {"unpaced": await _measure_stream(url, stats, 0, seconds / 5)}
            work.cancel()
    return figures


async def _measure_stream(
    url: str, stats: StreamStats, rate: int, seconds: float
) -> dict[str, Any]:
    stats.reset()
    async with LoopLatency() as pauses:
        watch = Stopwatch()
        await get_json(f"{url}/go?rate={rate}&seconds={seconds}")
        await stats.has_ended.wait()
        wall_s, cpu_s = watch.wall_s, watch.cpu_s
    late_s = sorted(stats.late_s)
    return {
        "events": stats.events,
        "wall_s": wall_s,
        "cpu_s": cpu_s,
        "steps": sum(stats.steps.values()),
        "steps_by_row": dict(stats.steps),
        "crashes": len(stats.crashes),
        "crash": stats.crashes[-1] if stats.crashes else "",
        "late_p50_ms": percentile(late_s, 50) * 1000,
        "late_p99_ms": percentile(late_s, 99) * 1000,
        "late_max_ms": percentile(late_s, 100) * 1000,
        "peak_mb": memory_mb(),
        "server": await get_json(f"{url}/stats"),
    } | pauses.percentiles_ms()


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--url", required=True)
    parser.add_argument("--rate", type=int, required=True, help="event rate")
    parser.add_argument("--seconds", type=float, required=True)
    args = parser.parse_args()
    with Path(os.devnull).open("w") as devnull:
        configure_logging(level="info", log_format="json", stream=devnull)
        print(json.dumps(asyncio.run(measure(args.url, args.rate, args.seconds))))


if __name__ == "__main__":
    main()
