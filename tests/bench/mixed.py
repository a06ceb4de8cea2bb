"""The main comparison with the model of Karpenter: several NodePools and hundreds of workloads.

make bench BENCH=mixed
make bench BENCH="mixed --mixed-seeds 1,2 --mixed-deployments 60"

The first hour removes the waste that the cluster began with, so it is reported apart from the rest.
With ``--mixed-traces mixed,mixed-unblocked``, each seed also runs without the PDBs that allow no
eviction, which shows their part of the saving.
The replays are those of ``day``, so ``--day-jobs`` and ``--day-baselines`` apply here too.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from statistics import fmean
from typing import Any

from tests.bench import command_meter, day, policies
from tests.bench.harness import Benchmark, BenchSize, Figure
from unmoor.model.moment import HOUR
from unmoor.sim.replay import cleanup

NAME = "mixed"
PERIODS = {"in the first hour": cleanup.get_total, "after the first hour": cleanup.get_total_after}
SERIES = {"spend": (day.SPEND_TOTALS, "USD"), "evictions": (policies.EVICTION_TOTALS, "")}
CANCELLED = "commands that were cancelled"
LOST_SEEDS = "seeds with more spend and more evictions than Karpenter"


def run(size: BenchSize, directory: Path | None = None) -> dict[str, Any]:
    size = size._replace(
        day_traces=size.mixed_traces,
        day_seeds=size.mixed_seeds,
        day_hours=size.mixed_hours,
        day_deployments=size.mixed_deployments,
    )
    return day.run(size, directory)


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the figures of each period, followed by those of the whole replays."""
    for trace, runs in raw["traces"].items():
        yield from _list_periods(trace, runs)
        finished, cancelled = (
            sum(totals[key] for totals in runs["unmoor"])
            for key in (command_meter.FINISHED, command_meter.CANCELLED)
        )
        yield Figure(f"{trace}: {CANCELLED}", 100 * cancelled / max(finished, 1), "%")
        for pair in policies.list_pairs(runs):
            lost = sum(map(_is_worse, runs[pair.unmoor], runs[pair.karpenter], strict=True))
            yield Figure(f"{trace}: {pair.qualify(LOST_SEEDS)}", lost, "")
    yield from day.read(raw)


def _is_worse(ours: Mapping[str, Any], theirs: Mapping[str, Any]) -> bool:
    return all(ours[key] > theirs[key] for key in ("spent", "evictions"))


def _list_periods(trace: str, runs: policies.Runs) -> Iterator[Figure]:
    for period, get_total in PERIODS.items():
        for measure, (key, unit) in SERIES.items():
            label = f"{measure} {period}"
            values = {name: [get_total(seed[key], HOUR) for seed in runs[name]] for name in runs}
            for name, seeds in values.items():
                yield Figure(f"{trace}, {name}: {label}", fmean(seeds), unit)
            yield from policies.list_ranges(f"{trace}, {label}", unit, values)


BENCHMARK = Benchmark(NAME, run, read)
