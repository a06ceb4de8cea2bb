"""Pairs the runs of a comparison by consolidation policy, which an adopted pool keeps."""

from collections.abc import Container, Iterator, Mapping, Sequence
from statistics import fmean
from typing import Any, NamedTuple

from tests.bench.harness import Figure
from unmoor.model.karpenter.node_pool import BALANCED
from unmoor.sim.replay import cleanup

type Runs = Mapping[str, Sequence[Mapping[str, Any]]]
"""The totals of each seed, by the name of the run."""
AFTER_CLEANUP = "evictions after the cleanup"
EVICTION_TOTALS = "evictionTotals"
"""The key of a run's pairs of seconds and evictions so far."""


class Pair(NamedTuple):
    """The names of both controllers' runs with one policy, which is "" for the default."""

    policy: str
    karpenter: str
    unmoor: str

    @property
    def runs(self) -> tuple[str, str]:
        return self.karpenter, self.unmoor

    def qualify(self, label: str) -> str:
        return f"{label} with {self.policy}" if self.policy else label


DEFAULT_PAIR = Pair("", "Karpenter", "unmoor")
BALANCED_PAIR = Pair(BALANCED, BALANCED, f"unmoor-{BALANCED}")
PAIRS = {"default": DEFAULT_PAIR, BALANCED: BALANCED_PAIR}
RUNS = {name: pair for pair in PAIRS.values() for name in pair.runs}
BASELINES = tuple(pair.karpenter for pair in PAIRS.values())


def list_pairs(played: Container[str]) -> list[Pair]:
    return [pair for pair in PAIRS.values() if pair.unmoor in played]


def get_scenario_fields(name: str) -> dict[str, str]:
    """Return the mode and the policy with which a run is replayed."""
    return {"mode": "karpenter" if name in BASELINES else "beside", "policy": RUNS[name].policy}


def list_evictions_after_cleanup(runs: Runs, prefix: str = "") -> Iterator[Figure]:
    """Yield the means and the range of their ratio, unless the runs are too short."""
    totals = {name: [run.get(EVICTION_TOTALS) for run in seeds] for name, seeds in runs.items()}
    by_seed = zip(*totals.values(), strict=True)
    ends = [_find_cleanup_end(seed) if all(seed) else None for seed in by_seed]
    if None in ends:
        return
    later = {
        name: [*map(cleanup.get_total_after, seeds, ends, strict=True)]
        for name, seeds in totals.items()
    }
    for name, evictions in later.items():
        yield Figure(f"{prefix}{name}: {AFTER_CLEANUP}", fmean(evictions), "")
    yield from list_ranges(prefix + AFTER_CLEANUP, "", later)


def _find_cleanup_end(runs: Sequence[cleanup.Totals]) -> float | None:
    """If demand calms down toward the end of a run, its evictions never reach a steady rate."""
    end_s = cleanup.find_end(runs)
    is_long = all(totals[-1][0] >= 2 * cleanup.BUSY_CLEANUP_S for totals in runs)
    return cleanup.BUSY_CLEANUP_S if end_s is None and is_long else end_s


def list_ranges(label: str, unit: str, values: Mapping[str, Sequence[float]]) -> Iterator[Figure]:
    """Yield the range of unmoor's difference under each policy. ``values`` has each run's seeds."""
    for pair in list_pairs(values):
        seeds = [*zip(values[pair.karpenter], values[pair.unmoor], strict=True)]
        yield from _list_range(pair.qualify(label), unit, seeds)


def _list_range(name: str, unit: str, seeds: list[tuple[float, float]]) -> Iterator[Figure]:
    """Shares differ by points, and other measures by a ratio, which a baseline of 0 rules out."""
    if unit == "%":
        name, unit, values = f"{name} - Karpenter's", "points", [b - a for a, b in seeds]
    elif all(theirs for theirs, _ in seeds):
        name, unit, values = f"{name} / Karpenter's", "", [b / a for a, b in seeds]
    else:
        return
    yield Figure(f"{name}, lowest", min(values), unit)
    yield Figure(f"{name}, highest", max(values), unit)
