"""Captures the metrics and logs that unmoor emits during scenarios."""

import io
import json
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from tests.support.scenarios import virtual_cluster
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.app.observability.cloud_metrics import MeteredCloud
from unmoor.app.observability.logging import LogObserver, configure_logging
from unmoor.app.observability.metrics import Metrics
from unmoor.app.observability.pod_startup import PodStartupObserver
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Api, Cloud
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

LogLine = dict[str, Any]


class CapturedTelemetry(msgspec.Struct, frozen=True):
    """Metric samples in text format, and log lines from debug level up."""

    samples: tuple[str, ...]
    lines: tuple[LogLine, ...]


class _InstrumentedProcess(ControllerProcess):
    """A process with metrics and logging, as in ``unmoor run``."""

    def __init__(
        self, env: Environment, options: OperatorOptions, *, api: Api, cloud: Cloud
    ) -> None:
        self.metrics, self.log_observer = Metrics(env.clock), LogObserver(env.clock)
        cloud = MeteredCloud(cloud, self.metrics, env.clock)
        observers = (self.log_observer, self.metrics)
        super().__init__(env, options, api=api, cloud=cloud, observers=observers)

    async def start(self) -> None:
        await super().start()
        assert self.controller is not None
        store = self.controller.store
        self.log_observer.trace, self.log_observer.view = self.controller.trace, store
        self.metrics.view, self.metrics.worker_counts = store, self.controller.loop.worker_usage
        store.subscribe(PodStartupObserver(self.metrics, self.clock))


def capture_telemetry(
    *scenarios: Callable[[ScenarioCluster], Awaitable[None]],
) -> CapturedTelemetry:
    """Run scenarios in order on one cluster, and return their telemetry."""
    stream = io.StringIO()
    configure_logging(level="debug", log_format="json", stream=stream)

    async def main() -> bytes:
        async with virtual_cluster.scenario_cluster(process=_InstrumentedProcess) as cluster:
            for scenario in scenarios:
                await scenario(cluster)
            assert isinstance(cluster.unmoor, _InstrumentedProcess)
            return await cluster.unmoor.metrics.scrape(InlineExecutor())

    samples = run(main()).decode().splitlines()
    lines = [json.loads(line) for line in stream.getvalue().splitlines()]
    return CapturedTelemetry(
        tuple(sample for sample in samples if not sample.startswith("#")), tuple(lines)
    )
