"""Measures how much of unmoor's saving is lost when one workload in twenty is broken for good.

make bench BENCH=broken
make bench BENCH="broken --broken-seeds 1,2,3"

Each seed is replayed four times: `services` and `broken`, under unmoor and under the model of
Karpenter. The two traces differ only in the broken workloads.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from statistics import fmean
from typing import Any

from tests.bench import day, policies, results
from tests.bench.harness import Benchmark, BenchSize, Figure

NAME = "broken"
TRACES = ("services", "broken")
RUNS = policies.DEFAULT_PAIR.runs


def run(size: BenchSize) -> dict[str, Any]:
    """Return the totals of each replay, by seed, trace and controller."""
    sizes = {"hours": size.broken_hours, "deployments": size.broken_deployments}
    seeds, directory = size.broken_seeds.split(","), results.get_run_directory()

    def measure(replay: tuple[str, str, str]) -> dict[str, Any]:
        name, trace, seed = replay
        args = (trace, name, seed, *map(str, sizes.values()))
        return results.run_once(directory, day.__name__, *args, limit_s=day.LIMIT_S)

    replays = [*product(reversed(RUNS), TRACES, seeds)]  # The longest come first.
    with ThreadPoolExecutor(size.broken_jobs) as pool:
        totals = dict(zip(replays, pool.map(measure, replays), strict=True))
    by_seed = {
        seed: {trace: {name: totals[name, trace, seed] for name in RUNS} for trace in TRACES}
        for seed in seeds
    }
    return sizes | {"seeds": by_seed}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the means over the seeds, and the range of the loss."""
    seeds = raw["seeds"].values()
    yield Figure("duration", raw["hours"], "h")
    yield Figure("Deployments", raw["deployments"], "")
    yield Figure("seeds", len(seeds), "")
    for trace in TRACES:
        for name in RUNS:
            for key in ("spent", "nodeHours"):
                label, unit = day.MEASURES[key]
                mean = fmean(seed[trace][name][key] for seed in seeds)
                yield Figure(f"{trace}, {name}: {label}", mean, unit)
        yield Figure(f"{trace}: saving", fmean(_get_saving(seed[trace]) for seed in seeds), "%")
    for name in RUNS:
        down_s = fmean(seed["broken"][name]["multiReplicaDowntimeSeconds"] for seed in seeds)
        yield Figure(f"broken, {name}: multi-replica downtime", down_s, "s")
    losses = [_get_saving(seed["services"]) - _get_saving(seed["broken"]) for seed in seeds]
    for label, summarize in (("", fmean), (", lowest", min), (", highest", max)):
        yield Figure(f"saving lost{label}", summarize(losses), "points")
    replays = [totals for seed in seeds for trace in seed.values() for totals in trace.values()]
    for key, label in day.ERRORS.items():
        yield Figure(label, sum(totals[key] for totals in replays), "", counts_errors=True)
    yield Figure("CPU time of the replays", sum(totals["cpuSeconds"] for totals in replays), "s")


def _get_saving(halves: dict[str, Any]) -> float:
    return float(100 * (1 - halves["unmoor"]["spent"] / halves["Karpenter"]["spent"]))


BENCHMARK = Benchmark(NAME, run, read)
