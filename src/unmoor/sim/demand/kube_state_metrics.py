"""Reads the desired replicas of Deployments and StatefulSets from Prometheus."""

from collections import defaultdict
from collections.abc import Callable
from math import ceil

from unmoor.app.operator.prometheus import PrometheusClient, RangeSeries
from unmoor.errors import Failure
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import format_names
from unmoor.model.moment import MINUTE
from unmoor.model.validation import truncate_text
from unmoor.sim.demand.recording import (
    MAX_REPLICAS,
    Recording,
    ReplicaSeries,
    WorkloadName,
    format_time,
)

SOURCE = "Prometheus"
METRICS = {
    "deployment": "kube_deployment_spec_replicas",
    "statefulset": "kube_statefulset_replicas",
}
"""The metric of each kind. The label with the workload's name is called like the kind."""
STEP_S = int(MINUTE)
POINTS_PER_QUERY = 360
"""Prometheus allows 11,000. Far fewer also keep a large cluster within its limit on samples."""
TIMEOUT_S = 120.0
DISAGREEMENT_S = 10 * STEP_S
"""Longer than the five minutes for which Prometheus repeats the last value of an ended series."""
_WORKLOAD_LABELS = ("cluster", "namespace", "exported_namespace")
_EXPORTER_LABELS = frozenset({"instance", "pod", "node", "prometheus_replica", "replica"})
"""These also differ between the copies of a series within one cluster."""


async def read_recording(
    client: PrometheusClient,
    selector: str,
    end_s: float,
    duration_s: float,
    progress: Callable[[str], None] = lambda _: None,
) -> Recording:
    """Read the time before the Unix time ``end_s``. Raises Failure and Unreachable.

    ``selector`` is "", or label matchers in braces.
    """
    points = ceil(round(duration_s / STEP_S, 6)) or 1
    start_s = int(end_s) - points * STEP_S
    series: defaultdict[WorkloadName, ReplicaSeries] = defaultdict(ReplicaSeries)
    clusters: set[str] = set()
    for first in range(0, points, POINTS_PER_QUERY):
        progress(f"reading the demand from {SOURCE}: {first / points:.0%}")
        last = min(first + POINTS_PER_QUERY, points) - 1
        span = start_s + first * STEP_S, start_s + last * STEP_S
        for kind, metric in METRICS.items():
            labels = ", ".join((*_WORKLOAD_LABELS, kind))
            # Each pod of kube-state-metrics has its own series, which differ in other labels.
            query = f"max by ({labels}) ({metric}{selector})"
            found = await client.query_range(query, *span, STEP_S)
            clusters |= {own.metric["cluster"] for own in found if "cluster" in own.metric}
            _check_clusters(sorted(clusters))
            query = _build_disagreement_query(metric + selector, labels)
            _check_agreement(kind, await client.query_range(query, *span, DISAGREEMENT_S))
            for name, samples in _group_samples(kind, found).items():
                series[name].extend(samples)
    if not series:
        metrics = " or ".join(metric + selector for metric in METRICS.values())
        raise Failure(
            f"--demand: {SOURCE} has no samples of {metrics} "
            f"from {format_time(start_s)} to {format_time(end_s)}, the time of the input; check "
            "that it scrapes kube-state-metrics and still has that time"
        )
    recording = Recording(SOURCE, dict(series))
    if (found_s := recording.last_s - recording.start_s + STEP_S) < points * STEP_S:
        note = (
            f"{SOURCE} has only {format_rounded(found_s)} of the {format_rounded(duration_s)} "
            f"before {format_time(end_s)}, so the replay is shorter; check its retention"
        )
        recording.notes += (note,)
    return recording


def _check_clusters(clusters: list[str]) -> None:
    if len(clusters) > 1:
        found = [truncate_text(name) for name in clusters]
        raise Failure(
            f"--demand: {SOURCE} has the workloads of several clusters ({format_names(found)}); "
            "select one with --demand 'prometheus{cluster=\"NAME\"}'"
        )


def _build_disagreement_query(series: str, labels: str) -> str:
    """Select the series of a workload of which one stayed above another for a whole window.

    Exporters of one cluster differ only until their next scrape, so their ranges of values overlap
    however often the workload scales. A series that began or ended in the window is left out.
    """
    window = f"{DISAGREEMENT_S}s"
    # Series are matched without the metric's name, which the functions drop.
    lasting = f"and {series} and {series} offset {window}"
    upper = f"max by ({labels}) (min_over_time({series}[{window}]) {lasting})"
    lower = f"min by ({labels}) (max_over_time({series}[{window}]) {lasting})"
    return f"{series} and on ({labels}) topk(1, {upper} > {lower})"


def _check_agreement(kind: str, disagreeing: list[RangeSeries]) -> None:
    """Ask for a selector, since the label that names a cluster can have any name."""
    if not disagreeing:
        return
    name = _get_name(kind, disagreeing[0])
    own = [series.metric for series in disagreeing if _get_name(kind, series) == name]
    values = {key: {labels.get(key, "") for labels in own} for labels in own for key in labels}
    differing = {key for key in values if len(values[key]) > 1}
    choices = [
        f"{truncate_text(key)} ({format_names([*map(truncate_text, sorted(values[key]))])})"
        for key in sorted(differing - _EXPORTER_LABELS or differing)
    ]
    raise Failure(
        f"--demand: {SOURCE} seems to have several clusters, since the series of "
        f"{truncate_text(str(name))} disagree for {format_rounded(DISAGREEMENT_S)} or more; they "
        f"differ in {format_names(choices)}; select one with "
        "--demand 'prometheus{LABEL=\"VALUE\"}'"
    )


def _get_name(kind: str, series: RangeSeries) -> WorkloadName:
    # Without honor_labels, "namespace" is that of kube-state-metrics itself.
    namespace = series.metric.get("exported_namespace") or series.metric.get("namespace", "")
    return WorkloadName(kind, namespace, series.metric.get(kind, ""))


def _group_samples(
    kind: str, found: list[RangeSeries]
) -> dict[WorkloadName, list[tuple[float, int]]]:
    samples: dict[WorkloadName, list[tuple[float, int]]] = {}
    for own in found:
        counts = [(at_s, round(count)) for at_s, count in own.values if 0 <= count <= MAX_REPLICAS]
        if counts and kind in own.metric:
            samples.setdefault(_get_name(kind, own), []).extend(counts)
    return samples
