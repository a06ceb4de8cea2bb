"""The figures by which a change to rollouts is judged. Each ratio divides sums over the seeds."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from statistics import fmean
from typing import Any

from tests.bench.availability_meter import BELOW_FLOOR
from tests.bench.harness import Figure
from tests.bench.policies import DEFAULT_PAIR, Runs
from tests.bench.rollout_replay import FORECAST

EARLIER = "earlierCommit"
"""The key under which a run of unmoor has the same run of ``--rollout-earlier``."""
TIME = "rolloutSeconds"
COMPARED_WITH_EARLIER = {
    TIME: "time",
    "evictions": "evictions",
    "pricePerHourAfter": "price ten minutes later",
}
"""Both commits start with the same pods, so the evictions per pod have the same ratio."""

type Seeds = Sequence[Mapping[str, Any]]


def list_figures(case: str, runs: Runs, budgets: Sequence[Runs]) -> Iterator[Figure]:
    """Judge the default policy. ``budgets`` has the runs of this case under each budget."""
    if not (ours := runs.get(DEFAULT_PAIR.unmoor)):
        return
    prefix = f"{case}, summary:"
    if all(BELOW_FLOOR in run for run in ours):
        yield Figure(f"{prefix} workloads below their floor", _sum(ours, BELOW_FLOOR), "")
    yield from _divide(f"{prefix} time / Karpenter's", ours, runs[DEFAULT_PAIR.karpenter], TIME)
    theirs = [own[DEFAULT_PAIR.karpenter] for own in budgets]
    # If a comparison has failed, the budgets have different seeds.
    if len(theirs) > 1 and {*map(len, theirs)} == {len(ours)}:
        better = min(theirs, key=lambda seeds: _sum(seeds, TIME))
        yield from _divide(
            f"{prefix} time / Karpenter's with its better budget", ours, better, TIME
        )
    if all(EARLIER in run for run in ours):
        earlier = [run[EARLIER] for run in ours]
        for key, label in COMPARED_WITH_EARLIER.items():
            yield from _divide(f"{prefix} {label} / the earlier commit's", ours, earlier, key)
    if all(FORECAST in run for run in ours):
        yield from _list_forecast_errors(prefix, ours)


def _list_forecast_errors(prefix: str, seeds: Seeds) -> Iterator[Figure]:
    """An error is a share of the time that the rollout took, and is positive if it ended sooner."""
    known = [run for run in seeds if run[FORECAST] is not None and not run["driftedNodesAfter"]]
    yield Figure(f"{prefix} runs without a forecast or an end", len(seeds) - len(known), "")
    if errors := [100 * (run[FORECAST] / run[TIME] - 1) for run in known]:
        yield Figure(f"{prefix} error of the forecast, mean size", fmean(map(abs, errors)), "%")
        yield Figure(f"{prefix} error of the forecast, lowest", min(errors), "%")
        yield Figure(f"{prefix} error of the forecast, highest", max(errors), "%")


def _sum(seeds: Iterable[Mapping[str, Any]], key: str) -> float:
    return sum(run[key] for run in seeds)


def _divide(name: str, ours: Seeds, theirs: Seeds, key: str) -> Iterator[Figure]:
    if total := _sum(theirs, key):
        yield Figure(name, _sum(ours, key) / total, "")
