"""Renders the comparison of unmoor with the model of Karpenter as text, Markdown or HTML."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape
from importlib.resources import files
from string import Template
from textwrap import wrap

from unmoor.app.render.page import hash_for_csp
from unmoor.app.render.plan_markdown import quote
from unmoor.app.render.price_chart import PricePanel, render_price_chart
from unmoor.app.replay.comparison import ComparedMeasure, ReplayComparison
from unmoor.app.snapshot.types import ClusterSnapshot
from unmoor.model.formatting import (
    UNKNOWN,
    escape_unprintable,
    format_price_book,
    format_usd,
    format_usd_per_h,
    pluralize,
)

TEXT_WIDTH = 100
TITLE = "unmoor compared with a model of Karpenter"
CONTROLLERS = ("Karpenter (model)", "unmoor")
_HEADER = ("measure", *CONTROLLERS, "change", "winner")
_WINNERS = {"karpenter": "Karpenter", "unmoor": "unmoor", "tie": "tie", None: "not compared"}


def render_text(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> Iterator[str]:
    """Yield lines for ``terminal.echo_lines``."""
    yield from (*_wrap(_describe_scenario(comparison, snapshot)), "")
    rows = [_HEADER, *map(_format_row, comparison.measures)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for name, *values, winner in rows:
        yield "  ".join((name.ljust(widths[0]), *map(str.rjust, values, widths[1:]), winner))
    yield ""
    for sentence in (*comparison.summary, *(f"Caution: {c}" for c in comparison.cautions)):
        yield from _wrap(sentence)
    yield from ("", *_wrap(comparison.model))
    yield from (f"note: {note}" for note in _list_notes(comparison, snapshot))


def render_markdown(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    table = [_HEADER, ("---", "--:", "--:", "--:", "---"), *map(_format_row, comparison.measures)]
    blocks = (
        f"## {TITLE}",
        f"**{' '.join(comparison.summary)}**",
        *(f"> **Caution:** {quote(caution)}" for caution in comparison.cautions),
        "\n".join(f"| {' | '.join(cells)} |" for cells in table),
        quote(_describe_scenario(comparison, snapshot)),
        comparison.model,
        "### Notes",
        "\n".join(f"- {quote(note)}" for note in _list_notes(comparison, snapshot)),
    )
    return "\n\n".join(blocks)


def render_html(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    """Return a self-contained page without scripts."""
    template, style = (
        files("unmoor.app.render").joinpath(name).read_text("ascii")
        for name in ("comparison.html", "page.css")
    )
    rows = [_to_elements("th", _HEADER)]
    rows += (_to_elements("td", _format_row(measure)) for measure in comparison.measures)
    return Template(template).substitute(
        style=style,
        style_hash=hash_for_csp(style),
        title=TITLE,
        summary=_to_elements("h1", [" ".join(comparison.summary)]),
        cautions=_to_elements("p", comparison.cautions, ' class="caution"'),
        scenario=_to_elements("p", [_describe_scenario(comparison, snapshot), comparison.model]),
        rows="\n".join(f"<tr>{row}</tr>" for row in rows),
        chart=_render_chart(comparison),
        notes=_to_elements("li", _list_notes(comparison, snapshot)),
    )


def _wrap(text: str) -> list[str]:
    return wrap(
        escape_unprintable(text), TEXT_WIDTH, break_long_words=False, break_on_hyphens=False
    )


def _to_elements(tag: str, texts: Sequence[str], attributes: str = "") -> str:
    return "".join(f"<{tag}{attributes}>{escape(escape_unprintable(t))}</{tag}>" for t in texts)


def _render_chart(comparison: ReplayComparison) -> str:
    lines = [
        [(s.at_seconds, s.price_per_hour) for s in r.price_series if s.price_per_hour is not None]
        for r in (comparison.karpenter, comparison.unmoor)
    ]
    if not all(lines):
        return "<p>The price over time is not shown, because no node has a known price.</p>"
    return render_price_chart(CONTROLLERS, [PricePanel("Price of the cluster", lines)])


def _describe_scenario(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> str:
    scenario, stats = comparison.unmoor.scenario, comparison.unmoor.stats
    count = stats.churn_events
    changes = f"the same {pluralize(count, 'change')}" if count else "no changes"
    return (
        f"Both replays ran {snapshot.source} for {scenario.hours:g} h with seed {scenario.seed}. "
        f"They started with {pluralize(stats.nodes_before, 'node')} "
        f"({format_usd_per_h(stats.price_per_hour_before)}) and had {changes} in demand. "
        f"unmoor ran in {scenario.mode} mode."
    )


def _list_notes(comparison: ReplayComparison, snapshot: ClusterSnapshot) -> list[str]:
    return [f"prices: {format_price_book(snapshot.prices)}", *comparison.notes]


def _format_row(measure: ComparedMeasure) -> tuple[str, ...]:
    theirs, ours, change = measure.karpenter, measure.unmoor, ""
    if measure.winner not in {None, "tie"} and theirs is not None and ours is not None:
        if measure.unit == "share":
            change = f"{100 * (ours - theirs):+.1f} points"
        elif theirs:
            change = f"{ours / theirs - 1:+,.1%}"
    values = (_format_value(value, measure.unit) for value in (theirs, ours))
    return (measure.name, *values, change, _WINNERS[measure.winner])


def _format_value(value: float | None, unit: str) -> str:
    if value is None:
        # There is no share if no workload has several ready pods.
        return "n/a" if unit == "share" else UNKNOWN
    if unit == "share":
        return f"{value:.1%}"
    return f"{format_usd(value)} {unit}" if unit.startswith("USD") else f"{value:,} {unit}".strip()
