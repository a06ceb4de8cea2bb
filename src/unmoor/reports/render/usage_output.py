"""Renders ``unmoor report`` as text, Markdown, CSV, or one page with charts and no script."""

import csv
import io
from collections.abc import Iterator, Sequence
from importlib.resources import files
from string import Template

import msgspec

from unmoor.analysis.usage_report import PoolReport, ReportDay, UsageReport
from unmoor.reports.render import usage_wording
from unmoor.reports.render.page import hash_for_csp, to_elements
from unmoor.reports.render.plan_markdown import quote
from unmoor.reports.render.reports import wrap
from unmoor.reports.render.spreadsheets import protect_cell
from unmoor.reports.render.usage_chart import render_charts


def _list_adopted_first(report: UsageReport) -> list[PoolReport]:
    return sorted(report.pools, key=lambda pool: not pool.changes)


def format_text(report: UsageReport) -> Iterator[str]:
    for pool in _list_adopted_first(report):
        yield from format_summary(pool)
        rows = usage_wording.build_table(pool)
        first, *widths = (max(map(len, column)) for column in zip(*rows, strict=True))
        yield ""
        for label, *cells in rows:
            yield "  ".join(
                ("", label.ljust(first), *map(str.rjust, cells, widths, strict=False))
            ).rstrip()
        yield ""
    for note in (*usage_wording.describe_end(report), *usage_wording.list_notes(report)):
        yield from wrap("", note)


def format_summary(pool: PoolReport) -> Iterator[str]:
    first, *rest = usage_wording.describe_pool(pool)
    yield from wrap("", first)
    for sentence in rest:
        yield from wrap("  ", sentence)


def render_markdown(report: UsageReport, cautions: Sequence[str] = ()) -> str:
    cautions = (*cautions, *usage_wording.describe_end(report))
    blocks = [f"## {usage_wording.TITLE}", *map(quote, cautions)]
    for pool in _list_adopted_first(report):
        header, *rows = usage_wording.build_table(pool)
        rule = ("---", *("--:" for _ in header[1:]))
        blocks += (
            f"### {quote(f'Pool {pool.pool}')}",
            quote(" ".join(usage_wording.describe_pool(pool))),
            "\n".join(f"| {' | '.join(map(str.strip, row))} |" for row in (header, rule, *rows)),
        )
    return "\n\n".join((*blocks, *map(quote, usage_wording.list_notes(report)))) + "\n"


def render_csv(report: UsageReport) -> str:
    """Return a row for each pool, date and stage. The cells of a gap are empty."""
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    writer.writerow(("pool", *ReportDay.__struct_fields__))
    for pool in report.pools:
        name = protect_cell(pool.pool)
        writer.writerows((name, *msgspec.structs.astuple(day)) for day in pool.days)
    return out.getvalue()


def render_page(report: UsageReport, cautions: Sequence[str] = ()) -> str:
    cautions = (*cautions, *usage_wording.describe_end(report))
    template, style = (
        files(__package__).joinpath(name).read_text("ascii") for name in ("usage.html", "page.css")
    )
    page = Template(template).substitute(
        title=usage_wording.TITLE,
        style=style,
        style_hash=hash_for_csp(style),
        cautions=to_elements("p", cautions, ' class="caution"'),
        pools="\n".join(map(_render_pool, _list_adopted_first(report))),
        notes=to_elements("p", usage_wording.list_notes(report)),
    )
    return page.encode("ascii", "xmlcharrefreplace").decode()


def _render_pool(pool: PoolReport) -> str:
    header, *rows = usage_wording.build_table(pool)
    cells: Sequence[str] = [to_elements("th", header), *(to_elements("td", r) for r in rows)]
    verdict, *details = usage_wording.describe_pool(pool)
    return (
        f'<section class="card">{to_elements("h2", [pool.pool])}'
        f"<p>{to_elements('strong', [verdict])}</p>{to_elements('p', details)}"
        f"<table>{''.join(f'<tr>{row}</tr>' for row in cells)}</table>"
        f"{render_charts(pool.days)}</section>"
    )


RENDERERS = {"markdown": render_markdown, "html": render_page}
