"""Writes the README's table, whose figures were all measured beside real Karpenter.

Counts are the sums over the seeds, with their totals. A figure that was not measured gets no row.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.bench import external_drains, records, rollout, trace_head_to_head, unfinished
from tests.bench.policies import BALANCED_PAIR, DEFAULT_PAIR
from tests.bench.tables import DRAINER_TITLES, render_table
from unmoor.model.formatting import pluralize

TITLES = {"good": "New image", "good-100": "New image, 100% budget", "bad": "Bad image"}
"""The README's words for each case of a rollout that it shows."""
Row = tuple[str, ...]


class RealRollout(NamedTuple):
    """One case of a published ``rollout-real``."""

    case: str
    record: dict[str, Any]

    def get(self, name: str) -> float | None:
        figure = records.load_figures(self.record).get(f"{self.case}{name}")
        return None if figure is None else figure.value

    @property
    def runs(self) -> int:
        return round(self.get(": seeds") or 0)

    @property
    def limit_minutes(self) -> float:
        return self.record["size"]["rollout_minutes"]

    def list_rows(self) -> Iterator[Row]:
        title, controllers = TITLES[self.case], DEFAULT_PAIR.runs
        # Older results lack the count, but their clusters had only these Deployments.
        per_run = self.get(": workloads") or self.record["size"]["rollout_deployments"]
        means = [self.get(f", {name}: workloads that went down") for name in controllers]
        if None not in means:
            cells = (f"{round(m * self.runs)} of {round(per_run * self.runs)}" for m in means)
            yield (f"{title}: workloads down", *cells)
        if self.case != "bad":
            seconds = (self.get(f", {name}: time until done") or 0 for name in controllers)
            yield (f"{title}: time to replace the pool", *(f"{s / 60:.0f} min" for s in seconds))
        figures = records.load_figures(self.record)
        both = [unfinished.summarize(figures, self.case, name) for name in controllers]
        if any(runs.count for runs in both):
            stopped = f"stopped after {self.limit_minutes:g} min"
            label = "not recovered after a revert" if self.case == "bad" else stopped
            yield (f"{title}: runs {label}", *map(str, both))

    def describe(self) -> str:
        return f"{TITLES[self.case].lower()} ({pluralize(self.runs, 'run')})"


def find_rollouts(published: dict[str, Any]) -> dict[str, RealRollout]:
    found = (
        RealRollout(case, record)
        for case in TITLES
        for record in records.list_records(published, rollout.REAL)
    )
    return {own.case: own for own in found if own.get(", unmoor: evictions") is not None}


def _list_drain_rows(record: dict[str, Any]) -> Iterator[Row]:
    """Sum the drains of all clients."""
    figures = records.load_figures(record)
    total = figures["workloads"].value * len(DRAINER_TITLES)
    titles = {external_drains.DOWN: "down", external_drains.BELOW_FLOOR: "below their floor"}
    for label, title in titles.items():
        counts = (
            sum(figures[f"{drainer}, {actor}: {label}"].value for drainer in DRAINER_TITLES)
            for actor in external_drains.ACTORS
        )
        yield (f"Drains: workloads {title}", *(f"{n:.0f} of {total:.0f}" for n in counts))


def _render_spend(record: dict[str, Any]) -> Row:
    figures, cells = records.load_figures(record), []
    for name, balanced in zip(DEFAULT_PAIR.runs, BALANCED_PAIR.runs, strict=True):
        other = figures.get(f"{balanced}: spend")
        with_balanced = f" ({other.value:.2f} with `Balanced`)" if other else ""
        cells.append(f"{figures[f'{name}: spend'].value:.2f} USD{with_balanced}")
    return (f"Consolidation: spend in {figures['duration']}", *cells)


def _describe_runs(title: str, record: dict[str, Any], per_seed: int = 1) -> str:
    runs = round(records.load_figures(record)["seeds"].value) * per_seed
    return f"{title} ({pluralize(runs, 'run')})"


def render_headline(published: dict[str, Any]) -> str:
    """Return the table, and the versions that its rows measured."""
    drains = records.list_records(published, external_drains.NAME)
    rollouts, traced = find_rollouts(published).values(), published[trace_head_to_head.NAME]
    rows = (
        *(row for record in drains for row in _list_drain_rows(record)),
        *(row for own in rollouts for row in own.list_rows()),
        _render_spend(traced),
    )
    sources = (
        *((record, _describe_runs("drains", record, len(DRAINER_TITLES))) for record in drains),
        *((own.record, own.describe()) for own in rollouts),
        (traced, _describe_runs("consolidation", traced)),
    )
    by_version: dict[str, list[str]] = {}
    for record, description in sources:
        by_version.setdefault(records.describe_versions(record), []).append(description)
    versions = (f"Measured with {v}: {'; '.join(own)}." for v, own in by_version.items())
    table = render_table(("lower is better", "without unmoor", "with unmoor"), rows)
    return "\n".join((table, "", *versions))
