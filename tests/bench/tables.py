"""Formats published figures as Markdown. A figure that was not measured gets no row."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from tests.bench import (
    broken,
    command_meter,
    day,
    external_drains,
    mixed,
    policies,
    records,
    rollout,
    unfinished,
)
from tests.bench.harness import Figure
from tests.bench.policies import BALANCED_PAIR, DEFAULT_PAIR
from tests.promise import drainers
from unmoor.model.formatting import pluralize

type Figures = Mapping[str, Figure]

NODES = ("node hours", "nodes at the end")
DOWNTIMES = ("single-replica downtime", "multi-replica downtime")
NOTICEABLE_LOSSES = {
    "takes longer to replace a pool": ("time until done",),
    "evicts more pods": ("evictions",),
    "costs more": ("spend",),
    "has more downtime": DOWNTIMES,
    "runs more nodes": (*NODES, "nodes ten minutes later"),
    "launches more nodes": ("nodes launched",),
    "leaves pods Pending for longer": ("time that pods were Pending without a node",),
    "takes more workloads below a majority of their replicas": (
        "workloads that lost their majority",
    ),
    "spreads replicas less evenly": (
        "replicated workloads on one node",
        "replicated workloads in one zone",
        "pods that share a node despite anti-affinity",
        "workloads above their soft zone skew",
    ),
}
"""The README's words for the losses that a user would notice, with their measures."""
REAL_ROWS = ("spend", "evictions", policies.AFTER_CLEANUP, *NODES, *DOWNTIMES)
MIXED_ROWS = (
    *(f"{name} {when}" for when in mixed.PERIODS for name in mixed.SERIES),
    "node hours",
    *DOWNTIMES,
)
TIME, TIME_DIFFERENCE = "time until done", "unmoor's difference in time"
ROLLOUT_SUMMARY = ("workloads that fell below their floor", "workloads that went down", "evictions")
ROLLOUT_ROWS = (
    *ROLLOUT_SUMMARY,
    "workloads that lost their majority",
    TIME,
    "price ten minutes later",
    "nodes ten minutes later",
    "nodes at the end",
)
UNFINISHED_ROWS = (unfinished.RUNS, "cause (nodes summed over those runs)")
PARTS_OF_MEASURES = ("a node waits for", "time without", unfinished.BLOCKED_NODES)
"""The labels with these prefixes only break down another measure of a rollout."""
MODEL = "model of Karpenter"
ONLY_UNMOOR = ("ranking writes per node and hour", command_meter.LABEL)
BALANCED_TITLE = " with `Balanced` under both"
VARIANT_TITLES = {
    day.RANKING: " (with the ranking)",
    day.PACKING: " (with MostAllocated)",
    day.BOTH_BALANCED: BALANCED_TITLE,
}
DRAINER_TITLES = {
    drainers.KUBECTL_DRAIN: "`kubectl drain`",
    drainers.DELETE_NODE: "`kubectl delete node`",
    drainers.DRIFT: "Karpenter's own drift",
    drainers.SPOT: "an imitated spot warning",
}
SPEED_ROWS = {
    "sync": {
        "time to sync": "Listing 5,000 nodes and 150,000 pods at startup",
    },
    "consolidation": {
        "first pass without a command": "The first disruption pass over the large cluster (CPU)",
        "pass after 1 % of the pods changed": "A pass after 1 % of its pods changed (CPU)",
    },
    "interruption": {
        "warning to launch, median": "From a spot warning to the launch during passes, median",
        "longest completed consolidation pass": "The longest of those passes, which try every node",
        "peak memory of the controller": "Peak memory of the controller in the large cluster",
    },
    "planning": {
        "time to the whole plan": "`unmoor plan` of the large cluster (CPU)",
    },
    "small-plans": {
        "whole `unmoor plan` on the recorded cluster": "A plan of 103 recorded nodes (CPU)",
        "whole `unmoor status` at 100 nodes": "`unmoor status` of 100 generated nodes (CPU)",
    },
}
"""The label of each figure in the table of speed and memory, by benchmark."""


def render_table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    rule = ["---", *("---:" for _ in header[1:])]
    return "\n".join(f"| {' | '.join(map(str, row))} |" for row in (header, rule, *rows))


def render_drains(figures: Figures) -> str:
    def render_cell(drainer: str, label: str) -> str:
        return " / ".join(str(figures[f"{drainer}, {a}: {label}"]) for a in external_drains.ACTORS)

    header = (
        "without / with the webhook",
        f"workloads below their floor, of {figures['workloads']}",
        "workloads down",
        "mean time",
    )
    labels = (external_drains.BELOW_FLOOR, external_drains.DOWN, external_drains.TIME)
    rows = (
        (title, *(render_cell(drainer, label) for label in labels))
        for drainer, title in DRAINER_TITLES.items()
    )
    return render_table(header, rows)


def describe_load(figures: Figures) -> str:
    return (
        f"All seeds ran at once, at a mean load average of {figures['mean load']}. A cluster that "
        "is starved of CPU does worse: its drains take twice as long, the webhook can lose its "
        "Lease, and some workloads fall below their floor."
    )


class Comparison(NamedTuple):
    """The figures of both controllers on one cluster, whose names start with ``prefix``."""

    title: str
    baseline: str
    figures: Figures
    prefix: str = ""
    pair: policies.Pair = DEFAULT_PAIR

    def has_run(self, name: str) -> bool:
        return f"{self.prefix}{name}: evictions" in self.figures

    def split_by_policy(self) -> list[Comparison]:
        """Return a comparison for each policy with which unmoor ran."""
        balanced = self.title.removesuffix(BALANCED_TITLE) + BALANCED_TITLE
        both = self, self._replace(title=balanced, pair=BALANCED_PAIR)
        return [comparison for comparison in both if self.has_run(comparison.pair.unmoor)]

    def list_baselines(self) -> list[str]:
        """Return Karpenter's run with the same policy, or both if unmoor ran only with one."""
        if self.has_run(BALANCED_PAIR.unmoor):
            return [self.pair.karpenter]
        return [*filter(self.has_run, policies.BASELINES)]

    def list_labels(self) -> list[str]:
        """Return the measures. The cost of a replay is the simulator's, so it is left out."""
        start = f"{self.prefix}{self.pair.unmoor}: "
        return [
            name.removeprefix(start)
            for name, figure in self.figures.items()
            if name.startswith(start) and not (figure.counts_errors or name.endswith("the replay"))
        ]

    def get_pair(self, label: str) -> list[Figure]:
        """Return the lowest figure of the baselines, and unmoor's."""
        played = (self.figures.get(f"{self.prefix}{n}: {label}") for n in self.list_baselines())
        better = min(filter(None, played), key=lambda figure: figure.value)
        return [better, self.figures[f"{self.prefix}{self.pair.unmoor}: {label}"]]

    def format_pair(self, label: str) -> str:
        return " / ".join(map(str, self.get_pair(label))) if label in self.list_labels() else ""

    def format_change(self, label: str) -> str:
        """Return unmoor's difference from Karpenter, with its range if there are several seeds."""
        text = format_difference(*self.get_pair(label)) if label in self.list_labels() else ""
        name = self.prefix + self.pair.qualify(label)
        spread = " to ".join(
            f"{figure.value if sign == '-' else 100 * (figure.value - 1):+.1f}"
            for sign in "/-"
            for end in ("lowest", "highest")
            if (figure := self.figures.get(f"{name} {sign} Karpenter's, {end}"))
        )
        return f"{text} ({spread})" if text and spread else text

    def list_losses(self) -> Iterator[str]:
        """Yield the measures in which Karpenter is better. Lower is better in all of them."""
        for label in self.list_labels():
            theirs, ours = self.get_pair(label)
            if label not in ONLY_UNMOOR and theirs.value < ours.value:
                yield label.removesuffix(", on average")

    def render(self, labels: Sequence[str] = ()) -> str:
        """Return a table of these measures, or of all, for each policy."""
        return "\n\n".join(own._render_table(labels) for own in self.split_by_policy())

    def _render_table(self, labels: Sequence[str]) -> str:
        measured, played = self.list_labels(), (*self.list_baselines(), self.pair.unmoor)
        titles = {
            BALANCED_PAIR.karpenter: "with `Balanced`",
            self.pair.karpenter: self.baseline,
            self.pair.unmoor: "with unmoor",
        }
        rows = (
            (
                label,
                *(self.figures[f"{self.prefix}{name}: {label}"] for name in played),
                self.format_change(label),
            )
            for label in labels or measured
            if label in measured
        )
        return render_table((self.title, *(titles[name] for name in played), "difference"), rows)


def format_difference(baseline: Figure, other: Figure) -> str:
    if baseline.unit == "%":
        return f"{other.value - baseline.value:+.1f} points"
    return f"{100 * (other.value / baseline.value - 1):+.1f} %" if baseline.value else ""


def list_days(figures: Figures, runs: Iterable[str] = day.RUNS) -> Iterator[Comparison]:
    measured = {name.partition(", ")[0] for name in figures}
    for run in (run for run in runs if run in measured):
        trace, suffix = day.RUNS[run]
        title = f"{figures['duration']} of `{trace}`{VARIANT_TITLES.get(suffix, '')}"
        yield Comparison(title, MODEL, figures, f"{run}, ")


def split_by_policy(comparisons: Iterable[Comparison]) -> list[Comparison]:
    return [own for comparison in comparisons for own in comparison.split_by_policy()]


def _filter_measured(labels: Iterable[str], comparisons: Iterable[Comparison]) -> list[str]:
    measured = {label for c in split_by_policy(comparisons) for label in c.list_labels()}
    return [label for label in labels if label in measured]


def render_summary(days: Sequence[Comparison]) -> str:
    labels = _filter_measured(("spend", "evictions", "node hours"), days)
    comparisons = split_by_policy(days)
    rows = ((c.title, *map(c.format_change, labels)) for c in comparisons)
    return render_table(("unmoor's difference from Karpenter", *labels), rows)


def render_losses(comparisons: Sequence[Comparison]) -> str:
    """Count the losses in every measure, including those that no other table shows."""
    comparisons = split_by_policy(comparisons)
    losses = Counter(label for c in comparisons for label in c.list_losses())
    if not losses:
        return "Karpenter does better in no measure of consolidation."
    measured = Counter(
        label.removesuffix(", on average") for c in comparisons for label in c.list_labels()
    )
    rows = ((label, f"{count} of {measured[label]}") for label, count in losses.most_common())
    return render_table(("measure of consolidation", "comparisons that Karpenter wins"), rows)


def describe_rollout_losses(comparisons: Iterable[Comparison]) -> str:
    losses = dict.fromkeys(label for c in split_by_policy(comparisons) for label in c.list_losses())
    won = ", ".join(label for label in losses if not label.startswith(PARTS_OF_MEASURES))
    return f"Karpenter wins these measures in at least one kind of rollout: {won}." if won else ""


def list_rollouts(published: dict[str, Any]) -> Iterator[tuple[str, str, Comparison]]:
    """Yield each measured case with unmoor's version. Those beside real Karpenter come first."""
    for name in (rollout.REAL, rollout.SIMULATED):
        for record in records.list_records(published, name):
            baseline = records.describe_karpenter(record) if name == rollout.REAL else MODEL
            figures, version = records.load_figures(record), record["machine"]["unmoor"]
            for case, own in rollout.CASES.items():
                if nodes := figures.get(f"{case}: nodes before"):
                    title = own.describe(nodes.value)
                    yield case, version, Comparison(title, baseline, figures, f"{case}, ")


def render_rollouts(published: dict[str, Any]) -> str:
    """Return the real rollouts with a column for each case, and the simulated ones with a row.

    Each pair of versions has its own table.
    """
    columns: dict[str, list[list[str]]] = {}
    simulated: dict[str, list[tuple[str, ...]]] = {}
    for case, version, comparison in list_rollouts(published):
        seeds = comparison.figures[f"{case}: seeds"]
        title = f"{comparison.title}, {pluralize(round(seeds.value), 'seed')}"
        versions = f"{comparison.baseline} / unmoor {version}"
        for c in comparison.split_by_policy():
            if c.baseline == MODEL:
                label = "the same with `Balanced`" if c.pair.policy else title
                simulated.setdefault(versions, []).append((label, *_summarize_rollout(case, c)))
            else:
                corner = versions + (BALANCED_TITLE if c.pair.policy else "")
                columns.setdefault(corner, []).append([title, *_format_rollout(case, c)])
    tables = []
    for corner, cases in columns.items():
        labels = (corner, *ROLLOUT_ROWS, TIME_DIFFERENCE, *UNFINISHED_ROWS)
        header, *rows = zip(labels, *cases, strict=True)
        tables.append(render_table(header, (row for row in rows if any(row[1:]))))
    for corner, summaries in simulated.items():
        tables.append(render_table((corner, *ROLLOUT_SUMMARY, TIME), summaries))
    return "\n\n".join(tables)


def _format_rollout(case: str, comparison: Comparison) -> Iterator[str]:
    yield from map(comparison.format_pair, ROLLOUT_ROWS)
    yield comparison.format_change(TIME)
    yield from _format_unfinished(case, comparison)


def _summarize_rollout(case: str, comparison: Comparison) -> Iterator[str]:
    """The times of unfinished runs cannot be compared, so their counts stand in that cell."""
    yield from map(comparison.format_pair, ROLLOUT_SUMMARY)
    counts, causes = _format_unfinished(case, comparison)
    yield f"unfinished: {counts}" if causes else comparison.format_pair(TIME)


def _format_unfinished(case: str, comparison: Comparison) -> tuple[str, str]:
    """Return the cells of ``UNFINISHED_ROWS``."""
    summarize = partial(unfinished.summarize, comparison.figures, case)
    theirs = min(map(summarize, comparison.list_baselines()), key=lambda runs: runs.count)
    ours = summarize(comparison.pair.unmoor)
    causes = f"{theirs.cause or '-'} / {ours.cause or '-'}" if theirs.count or ours.count else ""
    return f"{theirs} / {ours}", causes


def describe_noticeable_losses(comparisons: Iterable[Comparison]) -> str:
    lost = {label for c in split_by_policy(comparisons) for label in c.list_losses()}
    effects = [effect for effect, labels in NOTICEABLE_LOSSES.items() if lost.intersection(labels)]
    listed = " or ".join(filter(None, (", ".join(effects[:-1]), *effects[-1:])))
    return f"In some comparisons, unmoor {listed}." if effects else ""


def render_calibration(figures: Figures) -> str:
    names = (name.removesuffix(", real") for name in figures if name.endswith(", real"))
    errors: dict[str, dict[str, str]] = {}
    for name in names:
        run, _, label = name.partition(": ")
        pair = figures[f"{name}, real"], figures[f"{name}, model"]
        errors.setdefault(run, {})[label] = format_difference(*pair)
    labels = dict.fromkeys(label for run in errors.values() for label in run)
    labels.pop("nodes before", None)  # The model starts from the same cluster.
    rows = ((label, *(run.get(label, "") for run in errors.values())) for label in labels)
    return render_table(("the model's difference from real Karpenter", *errors), rows)


def render_mixed(figures: Figures) -> str:
    """Return the section on the main benchmark."""
    [main] = list_days(figures, [mixed.NAME])
    return (
        "### On a mixed cluster\n\n"
        f"Karpenter is [a model](#the-error-of-the-model) here. Each of the {figures['seeds']} "
        f"seeds has {figures['Deployments']} Deployments in three NodePools.\n\n"
        f"{main.render(MIXED_ROWS)}\n\n"
        f"unmoor cancelled {figures[f'{mixed.NAME}: {mixed.CANCELLED}']} of its commands."
    )


def render_broken(figures: Figures) -> str:
    """Return the section on broken workloads."""
    usual, reduced = (figures[f"{trace}: saving"].value for trace in broken.TRACES)
    theirs, ours = (figures[f"broken, {name}: multi-replica downtime"] for name in broken.RUNS)
    return (
        "### With broken workloads\n\n"
        "If one workload in twenty cannot start new pods, unmoor "
        "[keeps their nodes](../disruption/workloads.md#pods-that-would-not-come-back). Against "
        f"the model, it then saves {reduced:.1f} % instead of {usual:.1f} %, and workloads with "
        f"several replicas are down for {ours} instead of {theirs}."
    )


def render_speed(results: Mapping[str, Figures]) -> str:
    rows = (
        (label, results[benchmark][name])
        for benchmark, labels in SPEED_ROWS.items()
        for name, label in labels.items()
        if name in results.get(benchmark, ())
    )
    return render_table(("measure", "result"), rows)


def render_sizing(figures: Figures) -> str:
    columns = ("CPU", "peak memory", "API calls")
    clusters = dict.fromkeys(name.partition(":")[0] for name in figures)
    rows = ((name, *(figures[f"{name}: {column}"] for column in columns)) for name in clusters)
    return render_table(("cluster", *columns), rows)
