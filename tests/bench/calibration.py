"""Repeats the runs of real Karpenter with the simulated one, and compares the results.

make bench BENCH=calibration

Real Karpenter's figures are the saved results of ``head-to-head-trace`` and ``head-to-head``.
Without the latter, only the trace is repeated. Each result has a dump of the cluster at its start,
from which the model starts too, since Karpenter provisions another cluster each time.
"""

import json
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from msgspec.structs import replace

from tests.bench import head_to_head, policies, results, trace_head_to_head
from tests.bench.harness import Benchmark, BenchSize, Figure
from tests.bench.head_to_head import ALONE, POOL, START
from tests.support.e2e.karpenter import KWOK_DELAYS
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.sim import virtual_time
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.run import replay
from unmoor.sim.traces.objects import CONSOLIDATION
from unmoor.snapshot import overrides
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.types import ClusterSnapshot

NAME = "calibration"


class Measure(NamedTuple):
    """The names of a figure in the totals of a real run and of a replay."""

    real: str
    model: str
    unit: str = ""


MEASURES = {
    "nodes before": Measure("nodes_before", "nodes_before"),
    "nodes at the end": Measure("nodes", "nodes_after"),
    "node hours": Measure("node_hours", "node_hours"),
    "spend": Measure("spent_usd", "spent", "USD"),
    "price at the end": Measure("usd_per_h", "price_per_hour_after", "USD/h"),
    "evictions": Measure("evictions", "evictions"),
    "single-replica downtime": Measure("single_replica_s", "single_replica_downtime_seconds", "s"),
}


def load_start(
    dump: dict[str, Any], catalog: Sequence[InstanceType], disruption: dict[str, Any]
) -> ClusterSnapshot:
    """Return the cluster of a real run, with the ``disruption`` fields that began that run."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "start.json")
        file.write_text(json.dumps(dump))
        snapshot = from_files([file], SnapshotOptions(keeps_raw=True))
    field = f"nodepool/{POOL}.spec.disruption"
    overrides.apply_edits(snapshot, [f"{field}.{k}={json.dumps(v)}" for k, v in disruption.items()])
    # A dump from kwok has no prices, and shows only the zones that have a node.
    return replace(snapshot, types=tuple(catalog))


def _compare(
    real: dict[str, Any], snapshot: ClusterSnapshot, scenario: ReplayScenario
) -> dict[str, dict[str, float]]:
    report = virtual_time.run(replay(snapshot, scenario, delays=KWOK_DELAYS))
    assert not report.crashes, report.crashes
    shared = {label: measure for label, measure in MEASURES.items() if measure.real in real}
    figures = {
        "real": {label: real[measure.real] for label, measure in shared.items()},
        "model": {label: getattr(report.stats, measure.model) for label, measure in shared.items()},
    }
    print(f"{scenario.trace or 'static'}, seed {scenario.seed}: {figures}", file=sys.stderr)
    return figures


def repeat_trace(saved: dict[str, Any], pair: policies.Pair) -> dict[str, Any]:
    """Return the real figures and the model's, by seed."""
    size, seeds = saved["size"], {}
    for seed, runs in saved["raw"]["seeds"].items():
        scenario = ReplayScenario(
            **policies.get_scenario_fields(pair.karpenter),
            trace=size["trace"],
            seed=int(seed),
            hours=size["trace_minutes"] / 60,
            deployments=size["trace_deployments"],
        )
        real = runs[pair.karpenter]
        snapshot = load_start(real[START], scenario.generate_trace().catalog, CONSOLIDATION)
        seeds[seed] = _compare(real, snapshot, scenario)
    return seeds


def repeat_static(saved: dict[str, Any]) -> dict[str, Any]:
    first, *_, last = saved["raw"][ALONE]
    snapshot = load_start(saved["raw"][START], ec2_types(), head_to_head.CONSOLIDATE)
    scenario = ReplayScenario(mode="karpenter", hours=saved["size"]["real_minutes"] / 60, churn=0)
    real = last | {"nodes_before": first["nodes"]}
    return {str(scenario.seed): _compare(real, snapshot, scenario)}


def run(_: BenchSize, directory: Path = results.DIRECTORY) -> dict[str, Any]:
    """Return the real figures and the model's, by cluster and seed."""
    saved = results.load_results(directory)
    if not (traced := saved.get(trace_head_to_head.NAME)):
        raise LookupError(f"calibration needs real figures: run {trace_head_to_head.NAME} first")
    runs = {pair.qualify("trace"): repeat_trace(traced, pair) for pair in policies.PAIRS.values()}
    if static := saved.get(head_to_head.BENCHMARK.name):
        runs["static cluster"] = repeat_static(static)
    return runs


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield each mean, followed by the figure of each seed."""
    for cluster, seeds in raw.items():
        for label in next(iter(seeds.values()))["real"]:
            for side in ("real", "model"):
                name, unit = f"{cluster}: {label}, {side}", MEASURES[label].unit
                values = {seed: figures[side][label] for seed, figures in seeds.items()}
                yield Figure(name, fmean(values.values()), unit)
                yield from (Figure(f"{name}, seed {s}", value, unit) for s, value in values.items())


BENCHMARK = Benchmark(NAME, run, read)
