"""Renders the prediction of ``unmoor impact`` as text, with the answer first."""

from collections.abc import Iterator, Sequence

from unmoor.analysis.impact.schema import (
    Harm,
    Impact,
    Outcome,
    Totals,
    WorkloadImpact,
    WorkloadProblem,
)
from unmoor.model.duration import format_duration, format_rounded
from unmoor.model.formatting import format_names, pluralize
from unmoor.reports.render.reports import wrap

MAX_ROWS = 20
"""Applies unless ``--all`` is given."""
_LABELS = {
    Harm.BLOCKED: "blocks",
    Harm.LOCAL_DATA: "local data",
    Harm.RESTARTED: "restarts",
    Harm.DEGRADED: "",
    Harm.EMPTY_DIR: "emptyDir",
}


def format_impact(impact: Impact, *, is_installed: bool, shows_all: bool) -> Iterator[str]:
    """With ``is_installed``, the webhook protects the cluster already."""
    today = "without unmoor" if is_installed else "today"
    before, after = impact.without_unmoor, impact.with_unmoor
    yield (
        f"Drains take down {before.down:,} of {pluralize(len(impact.workloads), 'workload')} "
        f"{today}, and {after.down:,} with unmoor."
    )
    verb = "blocks" if before.blocking == 1 else "block"
    yield f"{before.blocking:,} {verb} a drain {today}, and {after.blocking:,} with unmoor."
    affected = [w for w in impact.workloads if _list_problems(w)]
    shown = affected if shows_all else [w for w in affected if not _is_minor(w)][:MAX_ROWS]
    if shown:
        yield ""
        cases = {today.upper(): False, "WITH UNMOOR": True}
        yield from _format_workloads(shown, cases)
    if hidden := [workload for workload in affected if workload not in shown]:
        yield ""
        yield from wrap("", _describe_hidden(hidden))
    yield ""
    yield from _format_times(impact, {today: before, "with unmoor": after})


def format_forecast(impact: Impact, *, has_unmoor: bool) -> Iterator[str]:
    """Yield one of the two cases, for the dry run of a drain."""
    outcomes = zip(impact.workloads, impact.list_outcomes(has_unmoor=has_unmoor), strict=True)
    if affected := [workload for workload, outcome in outcomes if outcome.problems]:
        yield from _format_workloads(affected, {"FEWEST READY": has_unmoor})
    yield from _format_times(
        impact, {"": impact.with_unmoor if has_unmoor else impact.without_unmoor}
    )


def _list_problems(workload: WorkloadImpact) -> tuple[WorkloadProblem, ...]:
    return workload.without_unmoor.problems + workload.with_unmoor.problems


def _is_minor(workload: WorkloadImpact) -> bool:
    return all(problem.harm.is_minor for problem in _list_problems(workload))


def _describe_hidden(hidden: Sequence[WorkloadImpact]) -> str:
    if not all(map(_is_minor, hidden)):
        return f"Add --all to see {pluralize(len(hidden), 'more affected workload')}."
    return (
        f"Add --all to see {pluralize(len(hidden), 'more workload')} that would only lose emptyDir "
        "data, or have fewer ready pods than in a rolling update."
    )


def _format_workloads(workloads: Sequence[WorkloadImpact], cases: dict[str, bool]) -> Iterator[str]:
    """Yield the table. ``cases`` has the title of each column, and whether it is with unmoor."""
    rows = [(["WORKLOAD", *cases], ["CAUSE"])]
    for workload in workloads:
        outcomes = [workload.with_unmoor if c else workload.without_unmoor for c in cases.values()]
        name = f"{workload.namespace}/{workload.name}"
        cells = [name, *(_format_outcome(workload, outcome) for outcome in outcomes)]
        rows.append((cells, [*_explain(outcomes)]))
    widths = [max(map(len, column)) for column in zip(*(cells for cells, _ in rows), strict=True)]
    for cells, paragraphs in rows:
        prefix = "".join(f"{cell:<{width}}  " for cell, width in zip(cells, widths, strict=True))
        # A cause that does not fit into its column goes below the row, as each remedy does.
        fits = len(wrap(prefix, paragraphs[0])) == 1
        yield prefix + paragraphs.pop(0) if fits else prefix.rstrip()
        for paragraph in paragraphs:
            yield from wrap("    ", paragraph)


def _format_outcome(workload: WorkloadImpact, outcome: Outcome) -> str:
    harm = outcome.problems[0].harm if outcome.problems else None
    label = "" if harm is None else _LABELS.get(harm, harm.value)
    return f"{outcome.fewest_ready}/{workload.ready} {label}".rstrip()


def _explain(outcomes: Sequence[Outcome]) -> Iterator[str]:
    """Give the cause of the worst harm, and a remedy for each that remains in the last case."""
    first, remaining = outcomes[0].problems[:1], outcomes[-1].problems
    worst = min((*first, *remaining), key=lambda problem: problem.harm.rank)
    if all(problem.harm is not worst.harm for problem in remaining):
        yield worst.cause
    shown: list[str] = []
    for problem in remaining:
        is_repeated = any(problem.cause in cause for cause in shown)
        if not is_repeated and (worst.harm.is_minor or not problem.harm.is_minor):
            shown.append(problem.cause)
            yield problem.cause
            if problem.remedy:
                yield f"fix: {problem.remedy}"


def _format_times(impact: Impact, cases: dict[str, Totals]) -> Iterator[str]:
    """Yield the time of the drains. ``cases`` has the words that follow each figure."""
    nodes = impact.nodes
    subject = "the node" if len(nodes) == 1 else f"the {len(nodes):,} nodes one by one"
    times = [f"about {format_rounded(t.seconds)} {case}".rstrip() for case, t in cases.items()]
    is_partial = any(totals.blocked_nodes for totals in cases.values())
    if all(len(totals.blocked_nodes) < len(nodes) for totals in cases.values()):
        without = ", not counting those that are blocked" if is_partial else ""
        yield from wrap("", f"Draining {subject} takes {', and '.join(times)}{without}.")
    else:
        for totals, time in zip(cases.values(), times, strict=True):
            if len(totals.blocked_nodes) < len(nodes):
                yield from wrap("", f"Draining {subject} takes {time}.")
    for case, totals in cases.items():
        if totals.blocked_nodes:
            yield from wrap(f"Blocked {case}".rstrip() + ": ", format_names(totals.blocked_nodes))
    if impact.limit_seconds is not None:
        yield from _format_limit(impact, impact.limit_seconds, cases)


def _format_limit(impact: Impact, limit_s: float, cases: dict[str, Totals]) -> Iterator[str]:
    limit = format_duration(limit_s)
    named = set[str]()
    for case, totals in cases.items():
        named.update(totals.nodes_over_limit, totals.blocked_nodes)
        if totals.nodes_over_limit:
            yield from wrap(f"Over {limit} {case}: ", format_names(totals.nodes_over_limit))
    if not any(totals.nodes_over_limit for totals in cases.values()):
        yield f"No {'other ' if named else ''}node needs more than {limit}."
    slow = [
        n.name for n in impact.nodes if n.longest_grace_seconds > limit_s and n.name not in named
    ]
    if slow:
        yield from wrap(f"Over {limit} if pods use their grace period: ", format_names(slow))
