"""Records metrics under Karpenter's names and renders them for a scrape.

Samples attached to an effect are recorded when the effect succeeds; those of a step are recorded
immediately. Steps also feed the ``controller_runtime_*`` metrics. Node and pod gauges are computed
at scrape time. This code runs on every step, so it must not block or raise.

Karpenter's counters have no ``_total`` suffix and its summaries have quantiles. prometheus-client
supports neither, so both have custom collectors. Quantiles are exact over the last ten minutes, and
NaN without observations, as in the Go client.
"""

import math
import re
import threading
from collections import deque
from collections.abc import Callable, Iterable, Mapping

from prometheus_client import CollectorRegistry, Gauge, Histogram, disable_created_metrics
from prometheus_client.exposition import generate_latest
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from unmoor.app.observability.log_messages import DISRUPTION_RECONCILER, QUEUE_DEPTH
from unmoor.app.observability.metric_definitions import (
    CONTROLLER_RUNTIME_METRICS,
    KARPENTER_METRICS,
    UNMOOR_METRICS,
    Labels,
    MetricDefinition,
    MetricType,
)
from unmoor.app.observability.state_metrics import (
    STATE_METRICS,
    StateMetricsCollector,
    sum_node_costs,
)
from unmoor.drain.webhook import held_drains, prevented
from unmoor.lifecycle.beside import prices
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state.observations import ProblemKind
from unmoor.model.state.snapshot import View
from unmoor.policy.forecast import ending_waits
from unmoor.policy.modes import handover_state
from unmoor.runtime.ports import Clock, Executor
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.steps.effects import Evict, MetricSample

NAMESPACE = "karpenter"
WINDOW_S = 600.0
"""The maximum age of an observation in a summary's quantiles."""
MAX_WINDOW_SIZE = 10_000
"""The most observations that a summary keeps per label combination; the oldest are dropped."""
MAX_SERIES = 10_000
"""The most label combinations per metric. Further ones are recorded with all labels empty."""
QUANTILES = (0.0, 0.5, 0.9, 0.99, 1.0)
_BUCKETS = (
    ".005 .01 .025 .05 .1 .15 .2 .25 .3 .35 .4 .45 .5 .6 .7 .8 .9 1 1.25 1.5 1.75 2 2.5 3 3.5 4 "
    "4.5 5 6 7 8 9 10 15 20 25 30 40 50 60 120 150 300 450 600"
)
BUCKETS_S = tuple(float(text) for text in _BUCKETS.split())

ALL_METHODS = "all"
"""The value of the ``method`` label of ``deprovisioning_evaluation_duration_seconds``.

Karpenter times each disruption method separately. unmoor evaluates all methods in one call that
cannot read a clock, so it can only time them together.
"""


class Metrics:
    """The metrics of a process. Call it with the record of every reconcile step.

    ``view``, if set, supplies the nodes and pods. ``worker_counts`` returns the active and maximum
    workers of each reconciler, and ``is_leader`` whether this replica may act.
    """

    def __init__(self, clock: Clock) -> None:
        self.view: View | None = None
        self.worker_counts: Callable[[], Mapping[str, tuple[int, int]]] = dict
        self.is_leader: Callable[[], bool] = lambda: True
        self.is_webhook_unreachable: Callable[[], bool] = lambda: False
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self._clock = clock
        self._registry = CollectorRegistry()
        self._state_collector = StateMetricsCollector(NAMESPACE)
        self._registry.register(self._state_collector)
        recorded = [d for d in KARPENTER_METRICS if d not in STATE_METRICS]
        self._families = {d.name: self._register(NAMESPACE, d) for d in recorded}
        self._families |= {
            d.name: self._register("controller_runtime", d) for d in CONTROLLER_RUNTIME_METRICS
        }
        self._families |= {d.name: self._register("unmoor", d) for d in UNMOOR_METRICS}
        self._unsuffixed_counters = {
            family.name.encode()
            for family in self._families.values()
            if isinstance(family, _Counter) and not family.name.endswith("_total")
        }

    def __call__(self, record: StepRecord) -> None:
        duration_s = self._clock.now().mono - record.moment.mono
        failed = bool(record.crash) or any(map(_is_error, record.outcomes))
        controller = {"controller": record.reconciler}
        self.observe(
            "reconcile_total", {**controller, "result": _result_label(record, failed=failed)}
        )
        self.observe("reconcile_time_seconds", controller, duration_s)
        if failed:
            self.observe("reconcile_errors_total", controller)
        for outcome in record.outcomes:
            if outcome.problem is None:
                for sample in outcome.effect.metrics:
                    self.record_sample(sample)
        for sample in record.step.metrics:
            self.record_sample(sample)
        if any(sample.name == QUEUE_DEPTH for sample in record.step.metrics):
            self.observe("provisioner_scheduling_duration_seconds", {}, duration_s)
        if record.reconciler == DISRUPTION_RECONCILER and not record.crash:
            labels = {"method": ALL_METHODS}
            self.observe("deprovisioning_evaluation_duration_seconds", labels, duration_s)

    def record_sample(self, sample: MetricSample) -> None:
        """Record one sample. Unknown names are ignored; a test checks that there are none."""
        family = self._families.get(sample.name)
        if family is None:
            return
        if sample.value is None:
            family.drop(sample.labels)
        else:
            family.observe(sample.labels, sample.value)

    def observe(self, name: str, labels: dict[str, str], value: float = 1.0) -> None:
        """Record a value for a defined metric; omitted labels are ""."""
        self._families[name].observe(labels, value)

    async def scrape(self, executor: Executor) -> bytes:
        """Render all metrics in the text format, off the event loop."""
        now_s = self._clock.now().mono
        for family in self._families.values():
            if isinstance(family, _Summary):
                family.expire(now_s)
        for name, (count, max_workers) in self.worker_counts().items():
            self.observe("active_workers", {"controller": name}, count)
            self.observe("max_concurrent_reconciles", {"controller": name}, max_workers)
        self.observe("leader", {}, float(self.is_leader()))
        self.observe("webhook_unreachable", {}, float(self.is_webhook_unreachable()))
        view = self._state_collector.view = self.view.freeze() if self.view is not None else None
        try:
            if view is not None:
                await executor.run(lambda: self._observe_costs(view))
                self._observe_handovers(view)
                self._observe_held_drains(view)
                self._observe_patience(view)
            return await executor.run(self.render)
        finally:
            self._state_collector.view = None

    def _observe_costs(self, view: View) -> None:
        costs, unpriced = sum_node_costs(view)
        self._families["nodes_cost_usd_per_hour"].drop({})
        for (pool, capacity_type), cost in costs.items():
            labels = {"provisioner": pool, "capacity_type": capacity_type}
            self.observe("nodes_cost_usd_per_hour", labels, cost)
        self.observe("nodes_unpriced", {}, unpriced)
        self._families["nodepool_spot_prices_estimated"].drop({})
        for name in prices.list_affected_pools(view):
            self.observe("nodepool_spot_prices_estimated", {"provisioner": name})

    def _observe_handovers(self, view: View) -> None:
        self._families["nodepool_handover"].drop({})
        for pool in view.sorted(NODE_POOLS):
            if state := handover_state.get_state(view, pool):
                self.observe("nodepool_handover", {"provisioner": pool.name, "state": state})

    def _observe_held_drains(self, view: View) -> None:
        if not view.identity.has_webhook:
            return
        self._families["webhook_held_seconds"].drop({})
        for kind in prevented.OutageKind:  # `increase` misses the first sample of a new series.
            self.observe(prevented.METRIC, {"loss": kind}, 0)
        now = self._clock.now()
        idle = [
            (p.node_name, now.since_s(p.stops_by)) for p in held_drains.list_stuck_pods(view, now)
        ]
        held = held_drains.list_held(view, now)
        idle += ((drain.node.name, held_drains.get_idle_s(view, drain, now)) for drain in held)
        for node_name, idle_s in sorted(idle):  # The longest time of each node is set last.
            self.observe("webhook_held_seconds", {"node_name": node_name}, idle_s)

    def _observe_patience(self, view: View) -> None:
        self._families["patience_ending"].drop({})
        for node_name in ending_waits.list_nodes(view, self._clock.now()):
            self.observe("patience_ending", {"node_name": node_name})

    def render(self) -> bytes:
        """Render all metrics in the text format; safe to call from another thread."""
        text = generate_latest(self._registry)
        # The library adds _total to every counter's header, regardless of its sample names.
        return re.sub(
            rb"^(# (?:HELP|TYPE) )(\w+)_total ",
            lambda m: m[1] + m[2] + b" " if m[2] in self._unsuffixed_counters else m[0],
            text,
            flags=re.MULTILINE,
        )

    def _register(self, namespace: str, definition: MetricDefinition) -> _Family:
        name = f"{namespace}_{definition.name}"
        match definition.kind:
            case MetricType.COUNTER:
                counter = _Counter(name, definition)
                self._registry.register(counter)
                return counter
            case MetricType.SUMMARY:
                summary = _Summary(name, definition, self._clock)
                self._registry.register(summary)
                return summary
            case MetricType.GAUGE:
                gauge = Gauge(name, definition.help, definition.labels, registry=self._registry)
                return _LibraryMetric(name, definition, gauge)
            case MetricType.HISTOGRAM:
                histogram = Histogram(
                    name,
                    definition.help,
                    definition.labels,
                    buckets=BUCKETS_S,
                    registry=self._registry,
                )
                return _LibraryMetric(name, definition, histogram)


def _is_error(outcome: EffectOutcome) -> bool:
    """Return whether an effect failed. HTTP 429 for an eviction is normal: PDBs answer with it."""
    if outcome.problem is None:
        return False
    is_refused = outcome.problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not (is_refused and isinstance(outcome.effect, Evict))


def _result_label(record: StepRecord, *, failed: bool) -> str:
    """Return controller-runtime's ``result`` label."""
    if failed:
        return "error"
    return "success" if record.step.wake_at is None else "requeue_after"


class _Family:
    """A metric with ordered labels and a bounded number of series."""

    def __init__(self, name: str, definition: MetricDefinition) -> None:
        self.name = name
        self._definition = definition
        self._seen: set[Labels] = set()

    def observe(self, labels: dict[str, str], value: float) -> None:
        key = tuple(labels.get(label, "") for label in self._definition.labels)
        if key not in self._seen:
            if len(self._seen) >= MAX_SERIES:
                key = ("",) * len(key)
            self._seen.add(key)
        self._observe(key, value)

    def _observe(self, key: Labels, value: float) -> None:
        raise NotImplementedError

    def drop(self, labels: dict[str, str]) -> None:
        """Delete the series that have all of these labels. Only gauges support this."""

    def _label_dict(self, key: Labels) -> dict[str, str]:
        return dict(zip(self._definition.labels, key, strict=True))


class _LibraryMetric(_Family):
    def __init__(self, name: str, definition: MetricDefinition, metric: Gauge | Histogram) -> None:
        super().__init__(name, definition)
        self._metric = metric

    def _observe(self, key: Labels, value: float) -> None:
        metric = self._metric.labels(*key) if key else self._metric
        if isinstance(metric, Gauge):
            metric.set(value)
        else:
            metric.observe(value)

    def drop(self, labels: dict[str, str]) -> None:
        if not isinstance(self._metric, Gauge):
            return
        selector = labels.items()
        for key in [s for s in self._seen if selector <= self._label_dict(s).items()]:
            self._metric.remove(*key)
            self._seen.remove(key)


class _Counter(_Family, Collector):
    """A counter that is exported under its exact name, without an added ``_total``."""

    def __init__(self, name: str, definition: MetricDefinition) -> None:
        super().__init__(name, definition)
        self._values: dict[Labels, float] = {}
        self._lock = threading.Lock()

    def _observe(self, key: Labels, value: float) -> None:
        with self._lock:
            self._values[key] = self._values.get(key, 0.0) + value

    def collect(self) -> Iterable[Metric]:
        with self._lock:
            values = sorted(self._values.items())
        if not self._definition.labels and not values:
            values = [((), 0.0)]
        metric = Metric(self.name.removesuffix("_total"), self._definition.help, "counter")
        for key, value in values:
            metric.add_sample(self.name, self._label_dict(key), value)
        yield metric


class _Observations:
    """One series of a summary: lifetime count and sum, and the recent observations."""

    def __init__(self) -> None:
        self.count = 0
        self.sum = 0.0
        self.latest: deque[tuple[float, float]] = deque(maxlen=MAX_WINDOW_SIZE)


class _Summary(_Family, Collector):
    """Count, sum, and exact quantiles over a sliding window."""

    def __init__(self, name: str, definition: MetricDefinition, clock: Clock) -> None:
        super().__init__(name, definition)
        self._clock = clock
        self._observed: dict[Labels, _Observations] = {}
        self._lock = threading.Lock()

    def _observe(self, key: Labels, value: float) -> None:
        now_s = self._clock.now().mono
        with self._lock:
            observed = self._observed.setdefault(key, _Observations())
            observed.count += 1
            observed.sum += value
            observed.latest.append((now_s, value))

    def expire(self, now_s: float) -> None:
        with self._lock:
            for observed in self._observed.values():
                while observed.latest and observed.latest[0][0] < now_s - WINDOW_S:
                    observed.latest.popleft()

    def collect(self) -> Iterable[Metric]:
        metric = Metric(self.name, self._definition.help, "summary")
        with self._lock:
            for key, observed in sorted(self._observed.items()):
                labels = self._label_dict(key)
                values = sorted(value for _, value in observed.latest)
                for q in QUANTILES:
                    metric.add_sample(
                        self.name, {**labels, "quantile": f"{q:g}"}, compute_quantile(values, q)
                    )
                metric.add_sample(f"{self.name}_sum", labels, observed.sum)
                metric.add_sample(f"{self.name}_count", labels, float(observed.count))
        yield metric


def compute_quantile(values: list[float], quantile: float) -> float:
    """Return the nearest-rank quantile of sorted values, or NaN if there are none."""
    if not values:
        return math.nan
    return values[max(math.ceil(quantile * len(values)), 1) - 1]
