"""Renders a plan for the terminal: a summary that fits on one screen, and if verbose the details.

Color is never the only signal. Lines break only between words, so names can be copied. Input
strings are never interpreted as markup or escape sequences.
"""

import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from math import ceil
from typing import NamedTuple

from msgspec.structs import replace
from rich.console import Console
from rich.text import Text

from unmoor.analysis.plan.schema import PlanDocument, PlanNode, PlanPod
from unmoor.model.formatting import HOURS_PER_MONTH, format_dollars, pluralize
from unmoor.model.names import SPOT
from unmoor.reports.render import plan_details, plan_summary
from unmoor.reports.render.plan_wording import (
    LabeledText,
    Section,
    escape_unprintable,
    list_warnings,
    shorten,
)

SCREEN_COLUMNS = 80
SCREEN_LINES = 38
"""The summary fits on a screen of 40 lines, between the command and the next prompt."""
MAX_COLUMNS = 120
MIN_TEXT_COLUMNS = 20
MAX_NAME_COLUMNS = 63
BAR_CELLS = 10
BAR_WIDTH = BAR_CELLS + len(" 100%")
BLOCK_CHARS, ASCII_CHARS = "█▒·", "#+."
"""The characters for a node's own pods, moved-in pods and free capacity."""


class _Limits(NamedTuple):
    """The names per list, the fixes, and the characters per entry and per paragraph."""

    names: int
    fixes: int
    entry_chars: int | None
    paragraph_chars: int | None


SUMMARY_LIMITS = (
    _Limits(8, 3, None, None),
    _Limits(5, 3, 300, None),
    _Limits(3, 3, 180, None),
    _Limits(2, 2, 180, None),
    _Limits(1, 1, 180, None),
    _Limits(1, 0, 180, None),
    _Limits(1, 0, 180, 450),
    _Limits(0, 0, 180, 300),
    _Limits(0, 0, 0, 150),
    _Limits(0, 0, 0, 0),
)
"""The first limits that fit are used. Names and fixes are cut before the paragraphs are."""


def moved_pods_by_node(plan: PlanDocument) -> dict[str, list[PlanPod]]:
    """Map each node's name to the moved pods that are on it when the plan ends."""
    last_moves = {move.pod: move for command in plan.commands for move in command.moves}
    moved_in = defaultdict(list)
    for node in plan.nodes:
        for pod in node.pods:
            if move := last_moves.get(pod.name):
                cpu, memory = move.cpu or pod.cpu, move.memory or pod.memory
                moved_in[move.to].append(PlanPod(pod.name, cpu, memory, pod.is_fixed))
    return dict(moved_in)


def compute_utilization(node: PlanNode, pods: Sequence[PlanPod]) -> float:
    """Return the larger of the requested CPU and memory shares, or 0 if unknown."""
    return max(
        sum(pod.cpu for pod in pods) / node.cpu if node.cpu > 0 else 0,
        sum(pod.memory for pod in pods) / node.memory if node.memory > 0 else 0,
    )


def draw_bar(node: PlanNode, moved_in: Sequence[PlanPod], characters: str) -> Text:
    """Draw a node's own and moved-in pods and the percentage, in BAR_WIDTH columns."""
    share = compute_utilization(node, [*node.pods, *moved_in])
    filled = min(BAR_CELLS, max(round(share * BAR_CELLS), bool(moved_in)))
    own = min(round(compute_utilization(node, node.pods) * BAR_CELLS), filled - bool(moved_in))
    return Text.assemble(
        (characters[0] * own, "cyan"),
        (characters[1] * (filled - own), "green"),
        (characters[2] * (BAR_CELLS - filled), "dim"),
        f" {share:4.0%}",
    )


def print_plan(plan: PlanDocument, *, is_verbose: bool, console: Console | None = None) -> None:
    """Print the plan to ``console``, by default stdout. Verbose output is not truncated."""
    console = console or Console(highlight=False)
    layout = _Layout(min(console.width, MAX_COLUMNS), console.encoding)
    lines = _lay_out_report(layout, plan) if is_verbose else _fit_summary(layout, plan)
    for line in lines:
        line.rstrip()
        console.print(line, soft_wrap=True)


@contextmanager
def showing_draft(plan: PlanDocument, console: Console | None = None) -> Iterator[None]:
    """Show a plan without its estimates on a terminal, and erase it when the block ends.

    After an error or Ctrl-C it stays, since no whole plan will take its place.
    """
    console = console or Console(highlight=False)
    layout = _Layout(min(console.width, MAX_COLUMNS), console.encoding)
    screen = layout._replace(width=console.width)
    lines = [*_lay_out_summary(layout, plan, _shorten_summary(plan, SUMMARY_LIMITS[0]))]
    lines += layout.paragraph("The comparisons and fixes are still being computed.", style="dim")
    # Lines that have scrolled off the screen could not be erased.
    while len(lines) > 1 and screen.count_lines(lines) >= console.height:
        del lines[-2]
    for line in lines:
        console.print(line, soft_wrap=True)
    yield
    erase = f"\r\x1b[{screen.count_lines(lines)}A\x1b[J"
    console.file.write("\n" if console.is_dumb_terminal else erase)


class _Layout(NamedTuple):
    """Turns text into lines. All output goes through it, to be escaped and wrapped."""

    width: int
    encoding: str

    def sanitize(self, text: str) -> str:
        shown = escape_unprintable(text).encode(self.encoding, "backslashreplace")
        return shown.decode(self.encoding)

    def paragraph(self, text: str, prefix: str = "", style: str = "") -> Iterator[Text]:
        """Wrap a paragraph with a hanging ``prefix``, which must not come from the input."""
        available = max(self.width - len(prefix), MIN_TEXT_COLUMNS)
        lines = textwrap.wrap(
            self.sanitize(text), available, break_long_words=False, break_on_hyphens=False
        )
        for index, line in enumerate(lines):
            yield Text.assemble((" " * len(prefix) if index else prefix, "dim"), (line, style))

    def section(self, section: Section) -> Iterator[Text]:
        yield Text()
        yield from self.paragraph(section.heading.upper(), style="bold cyan")
        yield from self.paragraph(section.text, "  ")
        for number, entry in enumerate(section.entries, 1):
            marker = f"{number:3}. " if section.is_numbered else "  - "
            yield from self.paragraph(entry.text, marker, "bold" if entry.rows else "")
            yield from self._rows(entry.rows, len(marker))

    def _rows(self, rows: Sequence[LabeledText], indent: int) -> Iterator[Text]:
        width = max((len(label) + 2 for label, _ in rows if label), default=0)
        for label, text in rows:
            yield from self.paragraph(text, " " * indent + (f"{label:{width}}" if width else "- "))

    def count_lines(self, lines: Iterable[Text]) -> int:
        """Count the lines on the screen, where a long name wraps."""
        return sum(max(ceil(line.cell_len / self.width), 1) for line in lines)


def _lay_out_report(layout: _Layout, plan: PlanDocument) -> Iterator[Text]:
    summary = plan_summary.summarize(plan)
    yield from _lay_out_summary(layout, plan, summary)
    for section in plan_details.list_details(plan):
        yield from layout.section(section)
    yield from _lay_out_nodes(layout, plan)
    yield Text()
    yield from layout.paragraph(summary.headline, style="bold")  # The first one has scrolled away.
    yield from layout.paragraph(summary.comparison)


def _fit_summary(layout: _Layout, plan: PlanDocument) -> list[Text]:
    """Shorten the summary until it fits on the screen, and fill the rest with warnings.

    A narrow terminal gets the same words as one of 80 columns, on more lines.
    """
    screen = layout._replace(width=max(layout.width, SCREEN_COLUMNS))
    all_warnings = list_warnings(plan)

    def lay_out(target: _Layout, summary: plan_summary.Summary, shown: int) -> list[Text]:
        lines = [*_lay_out_summary(target, plan, summary)]
        warnings = [warning for warning in all_warnings if warning not in summary.cautions]
        for warning in warnings[:shown]:
            lines += target.paragraph(warning, "! ", "yellow")
        hidden = len(warnings) - shown
        more = (
            f", and {pluralize(hidden, 'more warning' if shown else 'warning')}" if hidden else ""
        )
        hint = f"Add -v to see every command, blocker and node{more}."
        return [*lines, *target.paragraph(hint, style="dim")]

    def fits(summary: plan_summary.Summary, shown: int) -> bool:
        return screen.count_lines(lay_out(screen, summary, shown)) <= SCREEN_LINES

    summaries = (_shorten_summary(plan, limits) for limits in SUMMARY_LIMITS)
    summary = next(summaries)
    while not fits(summary, 0) and (shorter := next(summaries, None)):
        summary = shorter
    count, total = 0, sum(warning not in summary.cautions for warning in all_warnings)
    while count < total and fits(summary, count + 1):
        count += 1
    whole = summary._replace(footer=plan_summary.format_footer(plan))
    return lay_out(layout, whole if fits(whole, count) else summary, count)


def _shorten_summary(plan: PlanDocument, limits: _Limits) -> plan_summary.Summary:
    summary = plan_summary.summarize(plan, limits.names, limits.fixes)
    sections = [
        section._replace(
            text=shorten(section.text, limits.paragraph_chars),
            entries=[e._replace(text=shorten(e.text, limits.entry_chars)) for e in section.entries],
        )
        for section in summary.sections
    ]
    cautions = [
        caution if caution in (plan.cautions or ()) else shorten(caution, limits.paragraph_chars)
        for caution in summary.cautions
    ]
    footer = plan_summary.format_footer(plan, is_brief=True)
    return summary._replace(sections=sections, cautions=cautions, footer=footer)


def _lay_out_summary(
    layout: _Layout, plan: PlanDocument, summary: plan_summary.Summary
) -> Iterator[Text]:
    yield from layout.paragraph(summary.title, style="dim")
    yield Text()
    yield from layout.paragraph(summary.headline, style="bold green" if plan.is_safe else "bold")
    yield from layout.paragraph(summary.comparison)
    for caution in summary.cautions:
        yield from layout.paragraph(caution, "! ", "yellow")
    yield Text()
    yield from _lay_out_costs(layout, summary.costs)
    for section in summary.sections:
        yield from layout.section(section)
    yield Text()
    yield from layout.paragraph(summary.footer, style="dim")


def _lay_out_costs(layout: _Layout, costs: Sequence[plan_summary.CostRow]) -> Iterator[Text]:
    """Draw the table. Long labels wrap, and in a narrow terminal the headers do too."""
    headers: list[Sequence[str]] = [plan_summary.COST_HEADERS]
    if layout.width < SCREEN_COLUMNS:
        headers = [*zip(*(header.rpartition(" ")[::2] for header in headers[0]), strict=True)]
    table = [*headers, *(row.cells for row in costs)]
    longest, *widths = (max(map(len, column)) for column in zip(*table, strict=True))
    available = layout.width - sum(width + 2 for width in widths) - 2
    label_width = min(longest, max(available, MIN_TEXT_COLUMNS))
    for index, (label, *numbers) in enumerate(table):
        *above, last = textwrap.wrap(label, label_width, subsequent_indent="  ") or [""]
        yield from (Text(f"  {line}") for line in above)
        cells = (last.ljust(label_width), *map(str.rjust, numbers, widths, strict=False))
        yield Text("  " + "  ".join(cells), "dim" if index < len(headers) else "")


def _lay_out_nodes(layout: _Layout, plan: PlanDocument) -> Iterator[Text]:
    """Draw each node before and after, the removed ones first. Without a change, draw none."""
    if not (plan.commands or plan.scale_ups):
        return
    characters = BLOCK_CHARS if layout.encoding.startswith("utf") else ASCII_CHARS
    legend = "CPU or memory requests, whichever is higher: {} own pods, {} moved in, {} free"
    yield from layout.section(Section("Nodes, before and after", legend.format(*characters)))
    moved_in = moved_pods_by_node(plan)
    moved = {pod.name for pods in moved_in.values() for pod in pods}
    nodes = sorted(
        plan.nodes,
        key=lambda n: (n.removed_by is None, n.removed_by, not n.is_new, n.name not in moved_in),
    )
    header, *labels = _format_node_labels(layout, nodes)
    yield Text(f"  {header}  {'before':{BAR_WIDTH}}  after", "dim")
    for label, node in zip(labels, nodes, strict=True):
        before = draw_bar(node, (), characters)
        remaining = tuple(pod for pod in node.pods if pod.name not in moved)
        after = draw_bar(replace(node, pods=remaining), moved_in.get(node.name, ()), characters)
        if node.added_by is not None:
            before = Text(f"new in #{node.added_by + 1}".ljust(BAR_WIDTH), "green")
        elif node.is_new:
            before = Text("new".ljust(BAR_WIDTH), "green")
        if node.removed_by is not None:
            after = Text(f"removed in #{node.removed_by + 1}", "magenta")
        yield Text.assemble(f"  {label}  ", before, "  ", after)


def _format_node_labels(layout: _Layout, nodes: Sequence[PlanNode]) -> list[str]:
    """Return a header and a label per node: its name, and as many columns as fit."""
    available = layout.width - 2 * (BAR_WIDTH + 2)
    columns = (
        ("<", ["node", *(layout.sanitize(node.name) for node in nodes)]),
        ("<", ["type", *(layout.sanitize(_format_type(node)) for node in nodes)]),
        (">", ["USD/month", *(_format_monthly(node.price_per_hour) for node in nodes)]),
    )
    shown: list[list[str]] = []
    for align, cells in columns:
        width = min(max(map(len, cells)), MAX_NAME_COLUMNS)
        available -= width + 2
        if available >= 0 or not shown:
            shown.append([f"{cell:{align}{width}}" for cell in cells])
    return ["  ".join(cells) for cells in zip(*shown, strict=True)]


def _format_type(node: PlanNode) -> str:
    return f"{node.instance_type} {SPOT}" if node.capacity_type == SPOT else node.instance_type


def _format_monthly(usd_per_h: float | None) -> str:
    return "unknown" if usd_per_h is None else format_dollars(usd_per_h * HOURS_PER_MONTH)
