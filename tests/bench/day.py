"""Compares unmoor with the model of Karpenter over a day of each trace.

make bench BENCH=day
make bench BENCH="day --day-traces quiet"
make bench BENCH="day --day-traces services-packing,openb-packing"

With ``-packing``, the scheduler scores by MostAllocated under both controllers.

Each trace's result is saved in ``.benchmarks/day`` as soon as it is done. A trace that
``--day-traces`` leaves out is read from there, so an interrupted run can be continued.
"""

from __future__ import annotations

import gc
import json
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from tests.bench.harness import GIB, ROOT, Benchmark, BenchSize, Figure, run_client
from tests.bench.instruments import memory_mb
from unmoor.app.cli.source_options import SourceOptions, read_prices
from unmoor.app.replay import trace_cluster
from unmoor.app.replay.comparison import compare_reports
from unmoor.app.replay.parallel import run_in_parallel
from unmoor.app.replay.report import ReplayScenario
from unmoor.app.replay.run import replay
from unmoor.app.snapshot import loader
from unmoor.model.config.settings import MOST_ALLOCATED
from unmoor.model.state import scoring
from unmoor.sim import virtual_time
from unmoor.sim.traces.generator import PROFILES

NAME = "day"
DIRECTORY = ROOT / ".benchmarks" / NAME
LIMIT_S, PROGRESS_S = 6 * 3600, 60
MODES = {"Karpenter": "karpenter", "unmoor": "beside"}
PACKING = "-packing"
RUNS = (*PROFILES, *(trace + PACKING for trace in PROFILES))
MEASURES = {
    "spent": ("spend", "USD"),
    "evictions": ("evictions", ""),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s"),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s"),
    "launchedNodes": ("nodes launched", ""),
    "singleNodePercent": ("replicated workloads on one node at the end", "%"),
    "singleZonePercent": ("replicated workloads in one zone at the end", "%"),
    "cpuSeconds": ("CPU time of the replay", "s"),
    "peakGib": ("peak memory of the replay", "GiB"),
}
"""The name and unit of each figure of a half."""
MAX_MEMORY_GIB = 1.0


def measure(trace: str, seed: int, hours: float, deployments: int) -> dict[str, Any]:
    """Run both halves as ``sim replay --compare`` does, and measure the process of each."""
    scenario = ReplayScenario(
        trace=trace.removesuffix(PACKING),
        seed=seed,
        hours=hours,
        deployments=deployments,
        settings={scoring.SETTING: MOST_ALLOCATED} if trace.endswith(PACKING) else {},
    )
    inventory = loader.SnapshotOptions(keeps_raw=True).inventory(lambda _: None)
    virtual_time.run(trace_cluster.provision(scenario.generate_trace(), seed, inventory))
    snapshot = loader.assemble(inventory, read_prices(SourceOptions()))
    gc.freeze()
    printed_at = time.monotonic()

    def run_half(mode: str, send: Callable[[str], None]) -> Any:
        own = msgspec.structs.replace(scenario, mode=mode)
        report = virtual_time.run(replay(snapshot, own, send))
        return report, {"cpuSeconds": time.process_time(), "peakGib": memory_mb() / GIB}

    def print_progress(line: str) -> None:
        nonlocal printed_at
        if time.monotonic() - printed_at >= PROGRESS_S:
            printed_at = time.monotonic()
            print(f"{trace}: {line}", file=sys.stderr)

    halves = run_in_parallel({n: partial(run_half, m) for n, m in MODES.items()}, print_progress)
    comparison = compare_reports(snapshot, *(halves[name][0] for name in MODES))
    result: dict[str, Any] = {"cautions": comparison.cautions}
    for name, (report, usage) in halves.items():
        extra = {
            "singleNodePercent": 100 * report.stats.single_node_workload_share,
            "singleZonePercent": 100 * report.stats.single_zone_workload_share,
            "crashes": report.crashes,
        }
        result[name] = msgspec.to_builtins(report.stats) | usage | extra
    return result


def run(size: BenchSize, directory: Path = DIRECTORY) -> dict[str, Any]:
    """Measure the selected traces, and return them with the saved results of the others."""
    sizes = {"seed": size.day_seed, "hours": size.day_hours, "deployments": size.day_deployments}
    args = [str(value) for value in sizes.values()]
    files = {trace: directory / f"{trace}-{'-'.join(args)}.json" for trace in RUNS}
    selected = [trace for trace in size.day_traces.split(",") if trace]
    if unknown := [trace for trace in selected if trace not in files]:
        sys.exit(f"--day-traces has {unknown[0]!r}: choose from {', '.join(files)}")
    directory.mkdir(parents=True, exist_ok=True)

    def save(trace: str) -> None:
        files[trace].write_text(json.dumps(run_client(__name__, trace, *args, limit_s=LIMIT_S)))
        print(f"{trace}: saved {files[trace]}", file=sys.stderr)

    with ThreadPoolExecutor(size.trace_jobs) as pool:
        for job in [pool.submit(save, trace) for trace in selected]:
            job.result()
    return sizes | {
        "traces": {t: json.loads(f.read_text()) for t, f in files.items() if f.exists()}
    }


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield both halves' figures. A caution, such as a crash, would make them misleading."""
    yield Figure("duration", raw["hours"], "h")
    yield Figure("seed", raw["seed"], "")
    yield Figure("Deployments", raw["deployments"], "")
    for trace, result in raw["traces"].items():
        yield Figure(f"{trace}: cautions", len(result["cautions"]), "", goal=0)
        for key, (label, unit) in MEASURES.items():
            goal = MAX_MEMORY_GIB if unit == "GiB" else None
            for name in MODES:
                yield Figure(f"{trace}, {name}: {label}", result[name][key], unit, goal)
            if baseline := result["Karpenter"][key]:
                yield Figure(
                    f"{trace}: {label} / Karpenter's", result["unmoor"][key] / baseline, ""
                )


BENCHMARK = Benchmark(
    NAME,
    "A day of each trace",
    "Replays under the model of Karpenter, and under unmoor beside it.",
    run,
    read,
)

if __name__ == "__main__":
    _, trace, seed, hours, deployments = sys.argv
    print(json.dumps(measure(trace, int(seed), float(hours), int(deployments))))
