"""Renders the comparison of unmoor with the model of Karpenter as text, Markdown or HTML."""

from collections.abc import Iterator, Sequence
from importlib.resources import files
from string import Template
from textwrap import wrap

from msgspec import UNSET

from unmoor.model.formatting import (
    HOURS_PER_MONTH,
    UNKNOWN,
    escape_unprintable,
    format_monthly,
    format_price_book,
    format_usd,
    format_usd_per_h,
    pluralize,
)
from unmoor.model.karpenter.node_pool import BALANCED
from unmoor.reports.render.page import hash_for_csp, to_elements
from unmoor.reports.render.plan_markdown import quote
from unmoor.reports.render.plan_wording import format_approx_duration
from unmoor.sim.replay.comparison import ReplayComparison
from unmoor.sim.replay.measures import ComparedMeasure
from unmoor.sim.replay.price_chart import PricePanel, render_price_chart
from unmoor.sim.replay.rollout import CONSOLIDATION_S, describe_rollout
from unmoor.snapshot.types import ClusterSnapshot

TEXT_WIDTH = 80
MIN_NAME_WIDTH = 14
TITLE = "unmoor compared with a model of Karpenter"
_PACKING_HEADER = ("with MostAllocated", "Karpenter", "change", "unmoor", "change")
_WINNERS = {
    "karpenter": "Karpenter",
    "unmoor": "unmoor",
    "tie": "about the same",
    None: "not compared",
}


def render_text(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> Iterator[str]:
    """Yield lines for ``terminal.echo_lines``."""
    yield from (*_wrap(_describe_scenario(comparison, snapshot)), "")
    printed: set[str] = set()
    for own in comparison.by_policy:
        yield from _format_text_table(_list_rows(own))
        for sentence in own.summary:
            yield from _wrap(sentence)
        yield ""
        if (phases := _describe_phases(own)) not in printed:
            printed.add(phases)
            yield from (*_wrap(phases), "")
    for caution in comparison.cautions:
        yield from (*_wrap(f"Caution: {caution}"), "")
    if packing := _list_packing_rows(comparison):
        yield from _format_text_table(packing)
    yield from _wrap(comparison.model)
    for note in _list_notes(comparison, snapshot):
        yield from _wrap(f"note: {note}")


def render_markdown(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    packing = _list_packing_rows(comparison)
    blocks = (
        f"## {TITLE}",
        f"**{' '.join(comparison.summary)}**",
        *(f"> **Caution:** {quote(caution)}" for caution in comparison.cautions),
        *(
            f"{_format_markdown_table(_list_rows(own))}\n\n{_describe_table(own)}"
            for own in comparison.by_policy
        ),
        *([_format_markdown_table(packing)] if packing else []),
        quote(_describe_scenario(comparison, snapshot)),
        comparison.model,
        "### Notes",
        "\n".join(f"- {quote(note)}" for note in _list_notes(comparison, snapshot)),
    )
    return "\n\n".join(blocks)


def render_html(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    """Return a self-contained page without scripts."""
    template = files("unmoor.sim.replay").joinpath("comparison.html").read_text("ascii")
    style = files("unmoor.reports.render").joinpath("page.css").read_text("ascii")
    tables = [
        _format_html_table(_list_rows(own), _describe_table(own)) for own in comparison.by_policy
    ]
    if packing := _list_packing_rows(comparison):
        tables.append(_format_html_table(packing))
    return Template(template).substitute(
        style=style,
        style_hash=hash_for_csp(style),
        title=TITLE,
        summary=to_elements("h1", [" ".join(comparison.summary)]),
        cautions=to_elements("p", comparison.cautions, ' class="caution"'),
        scenario=to_elements("p", [_describe_scenario(comparison, snapshot), comparison.model]),
        tables="\n".join(tables),
        chart=_render_chart(comparison),
        notes=to_elements("li", _list_notes(comparison, snapshot)),
    )


def _describe_table(comparison: ReplayComparison) -> str:
    """Return the text below a table. The summary of the first one is the report's headline."""
    summary = comparison.summary if comparison.unmoor.scenario.policy else ()
    return " ".join((*summary, _describe_phases(comparison)))


def _shorten_policy(policy: str) -> str:
    """The name of Karpenter's default policy is too long for a column or a legend."""
    return policy if policy == BALANCED else "the default policy"


def _list_rows(comparison: ReplayComparison) -> list[Sequence[str]]:
    policy = comparison.unmoor.scenario.policy
    title = f"with {_shorten_policy(policy)}" if policy else "measure"
    rows: list[Sequence[str]] = [(title, "Karpenter", "unmoor", "change", "winner")]
    for m in (measure for measure in comparison.measures if measure.is_shown):
        values = (_format_value(value, m.unit) for value in (m.karpenter, m.unmoor))
        change = _format_change(m.karpenter, m.unmoor, m.unit) if m.winner else ""
        winner = "cannot tell" if m.is_uncertain else _WINNERS[m.winner]
        rows.append((_format_name(m), *values, change, winner))
    return rows


def _list_packing_rows(comparison: ReplayComparison) -> list[Sequence[str]]:
    """Return each controller's figures with MostAllocated, and how they differ from its own.

    The two cleanups end at different times, so the figures that follow them are left out.
    """
    if comparison.packing is UNSET:
        return []
    rows: list[Sequence[str]] = [_PACKING_HEADER]
    shown = (
        [m for m in own.measures if m.is_shown and not m.key.endswith("AfterCleanup")]
        for own in (comparison, comparison.packing)
    )
    for usual, packed in zip(*shown, strict=True):
        cells, is_compared = [_format_name(usual)], usual.winner and packed.winner
        for before, after in (usual.karpenter, packed.karpenter), (usual.unmoor, packed.unmoor):
            change = _format_change(before, after, usual.unit) if is_compared else ""
            cells += [_format_value(after, usual.unit), change]
        rows.append(cells)
    return rows


def _format_text_table(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    room = TEXT_WIDTH - sum(width + 2 for width in widths[1:])
    widths[0] = min(widths[0], max(room, MIN_NAME_WIDTH))
    for full_name, *values, last in rows:
        *first_lines, name = wrap(full_name, widths[0], subsequent_indent="  ")
        yield from first_lines
        yield "  ".join(
            (name.ljust(widths[0]), *map(str.rjust, values, widths[1:], strict=False), last)
        ).rstrip()
    yield ""


def _format_markdown_table(rows: Sequence[Sequence[str]]) -> str:
    table = [rows[0], ("---", *("--:" for _ in rows[0][2:]), "---"), *rows[1:]]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in table)


def _format_html_table(rows: Sequence[Sequence[str]], *paragraphs: str) -> str:
    cells = [to_elements("th", rows[0]), *(to_elements("td", row) for row in rows[1:])]
    body = "\n".join(f"<tr>{row}</tr>" for row in cells)
    content = f"<table>{body}</table>{to_elements('p', paragraphs)}"
    return f'<section class="card" aria-label="{rows[0][0]}">{content}</section>'


def _wrap(text: str) -> list[str]:
    return wrap(
        escape_unprintable(text), TEXT_WIDTH, break_long_words=False, break_on_hyphens=False
    )


def _render_chart(comparison: ReplayComparison) -> str:
    panels = []
    for own in comparison.by_policy:
        lines = [
            [(s.at_seconds, s.price_per_hour) for s in series if s.price_per_hour is not None]
            for series in (own.karpenter.price_series, own.unmoor.price_series)
        ]
        if not all(lines):
            return "<p>The price over time is not shown, because no node has a known price.</p>"
        policy = own.unmoor.scenario.policy
        title = f"With {_shorten_policy(policy)}" if policy else "Price of the cluster"
        panels.append(PricePanel(title, lines))
    return render_price_chart(panels)


def _describe_scenario(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    scenario, stats = comparison.unmoor.scenario, comparison.unmoor.stats
    count = stats.churn_events
    changes = f"the same {pluralize(count, 'change')}" if count else "no changes"
    events = describe_rollout(scenario.rollout) if scenario.rollout else f"{changes} in demand"
    length = f"{'up to ' if scenario.rollout else ''}{scenario.hours:g} h"
    return (
        f"The replays ran {snapshot.source} for {length} with seed {scenario.seed}. "
        f"They started with {pluralize(stats.nodes_before, 'node')} "
        f"({format_usd_per_h(stats.price_per_hour_before)}) and had {events}. "
        f"unmoor ran in {scenario.mode} mode.{_describe_policies(comparison)}"
    )


def _describe_policies(comparison: ReplayComparison) -> str:
    if comparison.other_policy is None:
        return ""
    return (
        " The first table has the pools' own consolidation policies, and the second has "
        f"{comparison.other_policy.scenario.policy} under both controllers."
    )


def _describe_phases(comparison: ReplayComparison) -> str:
    if template := comparison.unmoor.scenario.rollout:
        end = (
            f"{format_approx_duration(round(CONSOLIDATION_S))} after its last drifted node has gone"
            if template == "good"
            else "when its bad nodes have gone and its workloads serve again"
        )
        change = "deployed and scaled" if comparison.unmoor.stats.churn_events else "did not scale"
        return f"The workloads {change}. Each replay ends {end}."
    if (end_s := comparison.cleanup.end_seconds) is None:
        return (
            "The replay is too short to separate the first cleanup from the steady state, so "
            "raise --hours."
        )
    if not end_s:
        return "No controller began with a cleanup."
    sentences = [f"The first cleanup took {format_approx_duration(end_s)}."]
    for repayment in comparison.cleanup.repayments:
        if repayment.key == "spent":
            extra = f"spent {format_usd(repayment.extra)} USD more"
        else:
            extra = f"made {pluralize(round(repayment.extra), 'more eviction')}"
        if (at_s := repayment.at_seconds) is None:
            outcome = "and the rest of the replay does not suggest that this is repaid"
        elif at_s > comparison.unmoor.price_series[-1].at_seconds:
            outcome = (
                f"which would be repaid after {format_approx_duration(at_s)} at the later rate"
            )
        else:
            outcome = f"which was repaid after {format_approx_duration(at_s)}"
        sentences.append(f"In it, unmoor {extra} than Karpenter, {outcome}.")
    if not comparison.cleanup.repayments:
        sentences.append("It left unmoor with nothing to repay.")
    return " ".join(sentences)


def _describe_node_hours(comparison: ReplayComparison) -> str:
    """Say how to price a cost per node, and at which price it cancels unmoor's saving."""
    text = (
        "costs per node, such as licenses and root volumes, are not in the spend: multiply the "
        "node hours by their hourly price"
    )
    other, own = comparison.karpenter.stats, comparison.unmoor.stats
    saves = any(m.key == "spent" and m.winner == "unmoor" for m in comparison.measures)
    if not saves or own.node_hours <= other.node_hours:
        return text
    price = ((other.spent or 0.0) - (own.spent or 0.0)) / (own.node_hours - other.node_hours)
    return f"{text}; {format_monthly(price * HOURS_PER_MONTH)} per node would cancel the saving"


def _list_notes(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> list[str]:
    prices = f"prices: {format_price_book(snapshot.prices)}"
    if comparison.unmoor.rollout:
        return [prices, *comparison.notes]
    other, own = (r.stats.spent_at_estimates for r in (comparison.karpenter, comparison.unmoor))
    if other or own:
        prices += (
            f"; {format_usd(other)} USD of Karpenter's spend and {format_usd(own)} USD of "
            f"unmoor's rest on that estimate, as does {format_usd(abs(other - own))} USD of the "
            "difference"
        )
    return [prices, _describe_node_hours(comparison), *comparison.notes]


def _format_name(measure: ComparedMeasure) -> str:
    unit = "mean" if measure.unit == "share" else measure.unit
    return f"{measure.name} ({unit})" if unit else measure.name


def _format_change(before: float | None, after: float | None, unit: str) -> str:
    if before is None or after is None or before == after:
        return ""
    if unit == "share":
        return f"{100 * (after - before):+z.1f} points"
    return f"{after / before - 1:+z,.1%}" if before else ""


def _format_value(value: float | None, unit: str) -> str:
    if value is None:
        # There is no share if no workload has several ready pods.
        return "n/a" if unit == "share" else UNKNOWN
    if unit == "share":
        return f"{value:.1%}"
    if unit.startswith("USD"):
        return format_usd(value)
    return f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"
