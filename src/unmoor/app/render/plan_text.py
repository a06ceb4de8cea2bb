"""Renders a plan for the terminal: the summary first, then the details.

Unless verbose, lists are truncated, so the output does not grow with the cluster. Color is never
the only signal. Lines break only between words, so names can be copied. Input strings are never
interpreted as markup or escape sequences.
"""

from __future__ import annotations

import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import TypeVar

from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from unmoor.analysis.plan.schema import PlanDocument, PlanNode, PlanPod
from unmoor.app.render import plan_summary
from unmoor.model.formatting import HOURS_PER_MONTH, MAX_LISTED_NAMES, format_dollars, pluralize
from unmoor.model.names import SPOT

BAR_CELLS = 10
BAR_WIDTH = BAR_CELLS + len(" 100%")
BLOCK_CHARS, ASCII_CHARS = "█▒·", "#+."
"""The characters for a node's own pods, moved-in pods and free capacity."""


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
    """Return the larger of the requested CPU and memory shares; 0 if unknown."""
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


T = TypeVar("T")

MAX_COLUMNS = 120
MIN_TEXT_COLUMNS = 20
MAX_NAME_COLUMNS = 63
# Limits that apply unless verbose:
MAX_DETAILED = 3
"""The number of commands shown in full. The next ``MAX_LISTED`` are only summarized."""
MAX_LISTED = 20
MAX_NOTES = 8
"""The most entries in the lists of blockers, reasons to keep a node and skipped inputs."""
MAX_BARS = 30
MAX_CHARS = 1200


def print_plan(plan: PlanDocument, *, is_verbose: bool, console: Console | None = None) -> None:
    """Print the plan to ``console``, by default stdout. Verbose output is not truncated."""
    out = _Printer(console or Console(highlight=False), is_verbose=is_verbose)
    for section in (
        _print_summary,
        _print_totals,
        _print_commands,
        _print_rollouts,
        _print_nodes,
        _print_blockers,
        _print_remaining_nodes,
        _print_warnings,
    ):
        section(out, plan)
    out.console.print()
    out.paragraph(plan_summary.format_headline(plan), style="bold")  # repeated, for long output


class _Printer:
    """All output goes through this class, which sanitizes, wraps and truncates it."""

    def __init__(self, console: Console, *, is_verbose: bool) -> None:
        self.console = console
        self.width = min(console.width, MAX_COLUMNS)
        self._is_verbose = is_verbose

    def limit(self, max_count: int) -> int | None:
        return None if self._is_verbose else max_count

    def sanitize(self, text: str) -> str:
        shown = text[: self.limit(MAX_CHARS)]
        shown += "..." * (len(shown) < len(text))
        if not shown.isprintable():
            shown = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in shown)
        return shown.encode(self.console.encoding, "backslashreplace").decode(self.console.encoding)

    def line(self, text: Text) -> None:
        text.rstrip()
        self.console.print(text, soft_wrap=True)

    def paragraph(self, text: str, prefix: str = "", style: str = "") -> None:
        """Print a paragraph with a hanging ``prefix``, which must not come from the input."""
        available = max(self.width - len(prefix), MIN_TEXT_COLUMNS)
        lines = textwrap.wrap(
            self.sanitize(text), available, break_long_words=False, break_on_hyphens=False
        )
        self.line(Text.assemble((prefix, "dim"), (f"\n{' ' * len(prefix)}".join(lines), style)))

    def heading(self, text: str, note: str = "") -> None:
        self.console.print()
        self.paragraph(text.upper(), style="bold cyan")
        if note:
            self.paragraph(note, style="dim")

    def rows(self, rows: Sequence[plan_summary.LabeledText], indent: int, min_width: int) -> None:
        label_width = max(min_width, *(len(label) + 2 for label, _ in rows))
        for label, text in rows:
            self.paragraph(text, f"{'':{indent}}{label:{label_width}}")

    def truncate(self, items: Sequence[T], max_count: int, noun: str) -> Iterator[T]:
        """Yield the items to print, then print how many were omitted."""
        shown = items[: self.limit(max_count)]
        yield from shown
        if omitted := len(items) - len(shown):
            self.paragraph(
                f"... and {pluralize(omitted, f'more {noun}')} (--verbose shows all)", "  ", "dim"
            )


def _print_summary(out: _Printer, plan: PlanDocument) -> None:
    out.paragraph(plan_summary.format_title(plan), style="dim")
    out.console.print()
    out.paragraph(
        plan_summary.format_headline(plan), style="bold green" if plan.is_safe else "bold"
    )
    for caution in plan_summary.list_cautions(plan):
        out.paragraph(caution, "! ", "yellow")
    if notes := len(plan.warnings) + len(plan.left_out):
        out.paragraph(f"See {pluralize(notes, 'warning')} at the end.", "! ", "yellow")
    out.console.print()
    out.rows(plan_summary.summarize(plan), 2, 14)


def _print_totals(out: _Printer, plan: PlanDocument) -> None:
    numbers = (Column(name, justify="right") for name in ("nodes", "USD/h", "USD/month"))
    table = Table("", *numbers, box=None, padding=(0, 0, 0, 2), header_style="dim")
    rows = [
        (label, f"{totals.nodes:,}", totals.price_per_hour)
        for label, totals in (
            ("Before", plan.before),
            ("After" if plan.is_safe else "After (unverified)", plan.after),
        )
    ]
    if plan.bound:
        rows.append(("Lower bound", "", plan.bound.price_per_hour))
    for label, nodes, price in rows:
        table.add_row(
            label, nodes, "unknown" if price is None else f"{price:,.4f}", _format_monthly(price)
        )
    out.console.print()
    out.console.print(table)
    out.console.print()
    out.paragraph(plan_summary.describe_bound(plan), "  ", "dim")


def _format_monthly(usd_per_h: float | None) -> str:
    return "unknown" if usd_per_h is None else format_dollars(usd_per_h * HOURS_PER_MONTH)


def _print_commands(out: _Printer, plan: PlanDocument) -> None:
    if not plan.commands:
        return
    estimates = plan_summary.ESTIMATES_NOTE if plan.commands[1:] else ""
    out.heading("Commands, in order", f"{plan_summary.COMMANDS_NOTE} {estimates}")
    numbered = list(enumerate(plan.commands, 1))
    detailed = numbered[: out.limit(MAX_DETAILED)]
    for number, command in detailed:
        out.console.print()
        out.paragraph(plan_summary.describe_action(command), f"{number:3}. ", "bold")
        out.rows(plan_summary.describe_command(plan, command, out.limit(MAX_LISTED_NAMES)), 5, 10)
    if remaining := numbered[len(detailed) :]:
        out.console.print()
        out.paragraph("More commands (--verbose shows each in full):", "  ", "dim")
    for number, command in out.truncate(remaining, MAX_LISTED, "command"):
        nodes = plan_summary.join_names(command.nodes, MAX_LISTED_NAMES)
        attributes = [plan_summary.format_saving(plan, command.saving_per_hour)]
        attributes.append(f"moves {pluralize(len(command.moves), 'pod')}")
        if types := [name for r in command.replacements for name in r.instance_types[:1]]:
            attributes.append(f"launches {plan_summary.join_names(types, MAX_LISTED_NAMES)}")
        if command.risks:
            attributes.append(f"risks: {plan_summary.describe_risk_kinds(command.risks)}")
        out.paragraph(f"{plan_summary.describe_action(command)}: {nodes}", f"{number:3}. ")
        out.paragraph("; ".join(attributes), "     ", "dim")


def _print_rollouts(out: _Printer, plan: PlanDocument) -> None:
    for label, commands in plan_summary.group_rollouts(plan).items():
        out.heading(f"{label}, in order")
        for command in out.truncate(commands, MAX_LISTED, "command"):
            nodes = plan_summary.join_names(command.nodes, out.limit(MAX_NOTES))
            if command.stage:
                nodes = f"{command.stage}: {nodes}{plan_summary.describe_bake(command)}"
            out.rows([(plan_summary.describe_start(command), nodes)], 2, 25)


def _print_nodes(out: _Printer, plan: PlanDocument) -> None:
    if not plan.nodes:
        return
    characters = ASCII_CHARS if out.console.options.ascii_only else BLOCK_CHARS
    legend = "CPU or memory requests, whichever is higher: {} own pods, {} moved in, {} free"
    out.heading("Nodes, before and after", legend.format(*characters))
    moved_in = moved_pods_by_node(plan)
    nodes = _sort_changed_first(plan, set(moved_in), out.limit(MAX_BARS // 2))
    header, *labels = _format_node_labels(out, nodes[: out.limit(MAX_BARS)])
    out.line(Text(f"  {header}  {'before':{BAR_WIDTH}}  after", "dim"))
    for number, node in enumerate(out.truncate(nodes, MAX_BARS, "node")):
        before = draw_bar(node, (), characters)
        after = draw_bar(node, moved_in.get(node.name, ()), characters)
        if node.added_by is not None:
            before = Text(f"new in #{node.added_by + 1}".ljust(BAR_WIDTH), "green")
        elif node.is_new:
            before = Text("new".ljust(BAR_WIDTH), "green")
        if node.removed_by is not None:
            after = Text(f"removed in #{node.removed_by + 1}", "magenta")
        out.line(Text.assemble(f"  {labels[number]}  ", before, "  ", after))


def _sort_changed_first(
    plan: PlanDocument, receivers: set[str], max_removed: int | None
) -> list[PlanNode]:
    """Order the nodes so that a truncated list shows both removed and receiving nodes."""
    removed = [node for node in plan.nodes if node.removed_by is not None]
    removed.sort(key=lambda node: node.removed_by or 0)
    kept = [node for node in plan.nodes if node.removed_by is None]
    kept.sort(key=lambda node: not node.is_new)
    early = removed[:max_removed]
    filled = [node for node in kept if node.name in receivers]
    untouched = [node for node in kept if node.name not in receivers]
    return [*early, *filled, *removed[len(early) :], *untouched]


def _format_node_labels(out: _Printer, nodes: Sequence[PlanNode]) -> list[str]:
    """Return a header and a label per node: its name, and as many columns as fit."""
    available = out.width - 2 * (BAR_WIDTH + 2)
    max_name_length = out.limit(max(available - 2, MIN_TEXT_COLUMNS))
    columns = (
        ("<", ["node", *(_elide(out.sanitize(node.name), max_name_length) for node in nodes)]),
        ("<", ["type", *(out.sanitize(_format_type(node)) for node in nodes)]),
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


def _elide(name: str, max_length: int | None) -> str:
    if max_length is None or len(name) <= max_length:
        return name
    kept = (max_length - len("...")) // 2
    return f"{name[:kept]}...{name[-kept:]}"


def _print_blockers(out: _Printer, plan: PlanDocument) -> None:
    if not plan.blockers:
        return
    out.heading("Blockers, by saving", plan_summary.describe_blocker_estimates(plan))
    for number, blocker in enumerate(out.truncate(plan.blockers, MAX_NOTES, "blocker"), 1):
        out.paragraph(
            f"{blocker.kind} {blocker.name}: {plan_summary.describe_blocker_saving(plan, blocker)}",
            f"{number:3}. ",
            "bold",
        )
        nodes = plan_summary.join_names(blocker.nodes, out.limit(MAX_LISTED_NAMES))
        why = plan_summary.BLOCKER_PHRASES.get(blocker.reason, blocker.reason)
        out.rows([("why", why), ("blocks", nodes), ("fix", blocker.remedy)], 5, 10)


def _print_remaining_nodes(out: _Printer, plan: PlanDocument) -> None:
    # Node names by reason, constraints and message. Nodes are similar if the first two are equal.
    groups: dict[str, dict[str, dict[str, list[str]]]] = defaultdict(
        lambda: defaultdict(lambda: defaultdict(list))
    )
    sizes: Counter[str] = Counter()
    for node in plan.nodes:
        if node.removed_by is None and not node.is_new:
            reason, message = plan_summary.pick_stay_reason(node)
            skips = (skip for skip in node.skip_reasons if skip.message == message)
            constraints = next((skip.constraints for skip in skips), "")
            groups[reason][constraints][message].append(node.name)
            sizes[reason] += 1
    if groups:
        out.heading(
            "Why the remaining nodes are kept",
            "As of the end of the plan. For a node's current state: unmoor explain node/NAME",
        )
    for reason, size in out.truncate(sizes.most_common(), MAX_NOTES, "reason"):
        out.paragraph(f"{reason} ({pluralize(size, 'node')})", "  ", "bold")
        for names_by_message in groups[reason].values():
            messages = list(names_by_message.items())
            shown = messages if size <= MAX_NOTES else messages[: out.limit(1)]
            for message, names in shown:
                nodes = plan_summary.join_names(names, out.limit(MAX_NOTES))
                out.paragraph(f"{nodes}: {message}", "    - ")
            if remaining := [name for _, names in messages[len(shown) :] for name in names]:
                out.paragraph(f"similar: {plan_summary.join_names(remaining, MAX_NOTES)}", "    - ")


def _print_warnings(out: _Printer, plan: PlanDocument) -> None:
    if plan.warnings or plan.left_out:
        out.heading("Warnings")
    for warning in out.truncate(plan.warnings, MAX_LISTED, "warning"):
        out.paragraph(warning, "  ! ", "yellow")
    for part in out.truncate(plan.left_out, MAX_NOTES, "skipped input"):
        out.paragraph(f"Skipped: {plan_summary.describe_skipped_input(part)}", "  ! ", "yellow")
