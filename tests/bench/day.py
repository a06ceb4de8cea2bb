"""Compares unmoor with the model of Karpenter over part of a day of each trace, with several seeds.

make bench BENCH=day
make bench BENCH="day --day-traces quiet"
make bench BENCH="day --day-traces services-packing,openb-packing"
make bench BENCH="day --day-traces wide,wide-on-demand,quiet-balanced --day-baselines tuning"

Both controllers run with the default policy and with Balanced, and are compared under each.
With ``-packing``, the scheduler scores by MostAllocated under both controllers. With ``-ranking``,
unmoor has the optional ranking by price, and Karpenter's replays are those of the plain trace.
With ``-balanced``, the runs with the default policy are left out. These variants and
``wide-on-demand`` run only when ``--day-traces`` names them.

Runs with the same ``--day-baselines NAME`` share Karpenter's replays even if ``src/`` has changed.
Choose another name after a change to the simulator or to the engine, which the model uses too.
"""

import gc
import json
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import fmean
from typing import Any

import msgspec

from tests.bench import command_meter, policies, results, scheduling_meter
from tests.bench.harness import GIB, Benchmark, BenchSize, Figure
from tests.bench.instruments import memory_mb
from unmoor.model.config.settings import MOST_ALLOCATED
from unmoor.model.state import scoring
from unmoor.sim import virtual_time
from unmoor.sim.replay import trace_cluster
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.run import replay
from unmoor.sim.traces.generator import PROFILES
from unmoor.snapshot.instance_types import PriceSource

NAME = "day"
LIMIT_S, PROGRESS_S = 6 * 3600, 60
RANKING, PACKING, BOTH_BALANCED = "-ranking", "-packing", "-balanced"
VARIANTS = {
    "": {},
    RANKING: {"unmoor.softTaints": "true"},
    PACKING: {scoring.SETTING: MOST_ALLOCATED},
    BOTH_BALANCED: {},
}
"""The settings for each suffix of a trace's name."""
RUNS = {trace + suffix: (trace, suffix) for suffix in VARIANTS for trace in PROFILES}
MEASURES = {
    "spent": ("spend", "USD"),
    "evictions": ("evictions", ""),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s"),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s"),
    "nodeHours": ("node hours", ""),
    "nodesAfter": ("nodes at the end", ""),
    "launchedNodes": ("nodes launched", ""),
    "singleNodePercent": ("replicated workloads on one node, on average", "%"),
    "singleZonePercent": ("replicated workloads in one zone, on average", "%"),
    "rankingWritesPerNodeHour": ("ranking writes per node and hour", ""),
    **scheduling_meter.MEASURES,
    command_meter.KEY: (command_meter.LABEL, ""),
}
"""The name and unit of each figure of a half."""
SPEND_TOTALS = "spendTotals"
"""The key of a run's pairs of seconds and USD so far."""
ERRORS = {"crashes": "crashes", "unpricedNodes": "nodes without a price", "lostPods": "lost pods"}


def measure(trace: str, name: str, seed: int, hours: float, deployments: int) -> dict[str, Any]:
    """Run the half of ``sim replay --compare`` that has the controller ``name``."""
    profile, suffix = RUNS[trace]
    scenario = ReplayScenario(
        trace=profile,
        **policies.get_scenario_fields(name),
        seed=seed,
        hours=hours,
        deployments=deployments,
        settings=VARIANTS[suffix],
    )
    snapshot = trace_cluster.build_snapshot(scenario.generate_trace(), seed, PriceSource())
    gc.freeze()
    printed_at = time.monotonic()

    def print_progress(line: str) -> None:
        nonlocal printed_at
        if time.monotonic() - printed_at >= PROGRESS_S:
            printed_at = time.monotonic()
            print(f"{trace}, {name}, seed {seed}: {line}", file=sys.stderr)

    async def run_replay():
        meters = []

        def start_meter(env) -> None:
            meters.append(scheduling_meter.SchedulingMeter(env.ctx.store, env.clock))
            meters.append(command_meter.CommandMeter(env))

        report = await replay(snapshot, scenario, print_progress, on_start=start_meter)
        return report, {key: n for meter in meters for key, n in meter.get_totals().items()}

    report, metered = virtual_time.run(run_replay())
    sys.stderr.writelines(report.crashes)
    return msgspec.to_builtins(report.stats) | {
        **metered,
        "singleNodePercent": 100 * (report.stats.mean_single_node_workload_share or 0),
        "singleZonePercent": 100 * (report.stats.mean_single_zone_workload_share or 0),
        policies.EVICTION_TOTALS: [(s.at_seconds, s.evictions) for s in report.price_series],
        SPEND_TOTALS: [(s.at_seconds, s.spent) for s in report.price_series],
        "crashes": len(report.crashes),
        "cpuSeconds": time.process_time(),
        "peakGib": memory_mb() / GIB,
    }


def get_half(trace: str, name: str) -> tuple[str, str]:
    """A variant that does not change this controller's half shares that of the plain trace."""
    trace = trace.removesuffix(BOTH_BALANCED)
    return trace.removesuffix(RANKING) if name in policies.BASELINES else trace, name


def list_controllers(trace: str) -> tuple[str, ...]:
    return policies.BALANCED_PAIR.runs if trace.endswith(BOTH_BALANCED) else tuple(policies.RUNS)


def list_halves(traces: list[str]) -> list[tuple[str, str]]:
    """Return each trace with each controller, longest first, so that the cores finish together."""
    halves = [
        get_half(t, name)
        for name in sorted(policies.RUNS, key=policies.BASELINES.__contains__)
        for t in RUNS
        if t in traces and name in list_controllers(t)
    ]
    return sorted(dict.fromkeys(halves), key=lambda half: half[0].startswith("quiet"))


def run(size: BenchSize, directory: Path | None = None) -> dict[str, Any]:
    """Return a list with the totals of each seed, by trace and controller."""
    seeds = [*dict.fromkeys(str(int(seed)) for seed in size.day_seeds.split(","))]
    sizes = {"hours": size.day_hours, "deployments": size.day_deployments}
    selected = size.day_traces.split(",")
    directory = directory or results.get_run_directory()
    baselines = results.get_baseline_directory(directory, size.day_baselines)

    def run_half(half: tuple[str, str], seed: str) -> dict[str, Any]:
        parent = baselines if half[1] in policies.BASELINES else directory
        args = (*half, seed, *map(str, sizes.values()))
        return results.run_once(parent, __name__, *args, limit_s=LIMIT_S)

    with ThreadPoolExecutor(size.day_jobs) as pool:
        jobs = {
            h: [pool.submit(run_half, h, seed) for seed in seeds] for h in list_halves(selected)
        }
    traces = {
        trace: {
            name: [job.result() for job in jobs[get_half(trace, name)]]
            for name in list_controllers(trace)
        }
        for trace in selected
    }
    return sizes | {"seeds": seeds, "traces": traces}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield each controller's means over the seeds, and the range of unmoor's difference."""
    yield Figure("duration", raw["hours"], "h")
    yield Figure("seeds", len(raw["seeds"]), "")
    yield Figure("Deployments", raw["deployments"], "")
    for trace, halves in raw["traces"].items():
        by_seed = [*zip(*halves.values(), strict=True)]
        starts = ({(h["nodesBefore"], h["pricePerHourBefore"]) for h in seed} for seed in by_seed)
        differing = sum(len(start) > 1 for start in starts)
        yield Figure(f"{trace}: differing starting clusters", differing, "", counts_errors=True)
        for name, runs in halves.items():
            prefix = f"{trace}, {name}"
            for key, (label, unit) in MEASURES.items():
                yield Figure(f"{prefix}: {label}", fmean(run[key] for run in runs), unit)
            for key, label in ERRORS.items():
                errors = sum(run[key] for run in runs)
                yield Figure(f"{prefix}: {label}", errors, "", counts_errors=True)
            cpu_s, peak = fmean(r["cpuSeconds"] for r in runs), max(r["peakGib"] for r in runs)
            yield Figure(f"{prefix}: CPU time of the replay", cpu_s, "s")
            yield Figure(f"{prefix}: peak memory of the replay", peak, "GiB")
        yield from policies.list_evictions_after_cleanup(halves, f"{trace}, ")
        for key, (label, unit) in MEASURES.items():
            values = {name: [run[key] for run in runs] for name, runs in halves.items()}
            yield from policies.list_ranges(f"{trace}, {label}", unit, values)


BENCHMARK = Benchmark(NAME, run, read)

if __name__ == "__main__":
    _, trace, name, seed, hours, deployments = sys.argv
    print(json.dumps(measure(trace, name, int(seed), float(hours), int(deployments))))
