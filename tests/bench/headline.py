"""Writes the README's figures, all of which were measured beside real Karpenter.

Counts are the sums over the seeds, with their totals. A figure that was not measured gets no row.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.bench import external_drains, records, rollout, trace_head_to_head, unfinished
from tests.bench.policies import BALANCED_PAIR, DEFAULT_PAIR
from tests.bench.tables import render_drains, render_table
from unmoor.model.formatting import pluralize
from unmoor.sim.replay.rollout import REVERT_AFTER_S

COUNTED = {
    "workloads that fell below their floor": "workloads below their floor",
    "workloads that went down": "workloads that went down",
}
"""The README's words for each count of workloads. The promise comes first."""
CASES = ("bad", "good")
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

    def sum_runs(self, controller: str, label: str) -> int | None:
        mean = self.get(f", {controller}: {label}")
        return None if mean is None else round(mean * self.runs)

    def count_workloads(self, label: str) -> Iterator[Row]:
        # Older results lack the count, but their clusters had only these Deployments.
        per_run = self.get(": workloads") or self.record["size"]["rollout_deployments"]
        counts = [self.sum_runs(controller, label) for controller in DEFAULT_PAIR.runs]
        if None not in counts:
            cells = (f"{count} of {round(per_run * self.runs)}" for count in counts)
            yield (f"{self.case.capitalize()} image: {COUNTED[label]}", *cells)

    def count_unfinished(self, title: str) -> Iterator[Row]:
        """Yield a row if a run was stopped."""
        figures = records.load_figures(self.record)
        both = [unfinished.summarize(figures, self.case, name) for name in DEFAULT_PAIR.runs]
        if any(runs.count for runs in both):
            yield (title, *(f"{r}, with {r.cause}" if r.cause else str(r) for r in both))

    def describe(self) -> str:
        runs = f"{pluralize(self.runs, 'run')} on {self.get(': nodes before'):.0f} nodes"
        return f"{self.case} image, {runs}"


def find_rollouts(published: dict[str, Any]) -> dict[str, RealRollout]:
    found = (
        RealRollout(case, record)
        for case in CASES
        for record in records.list_records(published, rollout.REAL)
    )
    return {own.case: own for own in found if own.get(", unmoor: evictions") is not None}


def _list_rollout_rows(rollouts: dict[str, RealRollout]) -> Iterator[Row]:
    for label in COUNTED:
        for own in rollouts.values():
            yield from own.count_workloads(label)
    if bad := rollouts.get("bad"):
        minutes = bad.limit_minutes / 2 - REVERT_AFTER_S / 60
        title = f"Bad image: runs not recovered {minutes:g} minutes after the revert"
        yield from bad.count_unfinished(title)
    if good := rollouts.get("good"):
        seconds = (good.get(f", {name}: time until done") or 0 for name in DEFAULT_PAIR.runs)
        yield ("Good image: mean time to replace the pool", *(f"{s / 60:.0f} min" for s in seconds))
        title = f"Good image: runs stopped at the limit of {good.limit_minutes:g} minutes"
        yield from good.count_unfinished(title)


def _list_consolidation_rows(record: dict[str, Any]) -> Iterator[Row]:
    figures = records.load_figures(record)
    for label, digits in (("spend", ".3g"), ("evictions", ".0f")):
        cells = []
        for name, balanced in zip(DEFAULT_PAIR.runs, BALANCED_PAIR.runs, strict=True):
            own, other = figures[f"{name}: {label}"], figures.get(f"{balanced}: {label}")
            with_balanced = f" ({other.value:{digits}} with `Balanced`)" if other else ""
            cells.append(f"{own if own.unit else format(own.value, digits)}{with_balanced}")
        yield (f"Consolidation: mean {label} in {figures['duration']}", *cells)


def _describe_versions(rollouts: dict[str, RealRollout], traced: dict[str, Any]) -> str:
    figures = records.load_figures(traced)
    runs = pluralize(round(figures["seeds"].value), "run")
    sources = [(own.record, own.describe()) for own in rollouts.values()]
    sources.append((traced, f"consolidation, {runs} on {figures['nodes before'].value:.0f} nodes"))
    by_version: dict[str, list[str]] = {}
    for record, description in sources:
        by_version.setdefault(records.describe_versions(record), []).append(description)
    return "\n".join(f"Measured with {v}: {'; '.join(own)}." for v, own in by_version.items())


def _render_drains(record: dict[str, Any]) -> str:
    figures = records.load_figures(record)
    runs = pluralize(round(figures["seeds"].value), "run")
    versions = records.describe_versions(record)
    return f"{render_drains(figures)}\n\nMeasured with {versions}: {runs} of one node each."


def render_headline(published: dict[str, Any]) -> str:
    """Return the tables, and the versions that their rows measured."""
    rollouts, traced = find_rollouts(published), published[trace_head_to_head.NAME]
    rows = (*_list_rollout_rows(rollouts), *_list_consolidation_rows(traced))
    table = render_table(("lower is better", "Karpenter", "with unmoor"), rows)
    drains = map(_render_drains, records.list_records(published, external_drains.NAME))
    return "\n\n".join((*drains, table, _describe_versions(rollouts, traced)))
