"""How does a plan read in a terminal? The answer first, then the evidence.

Unless verbose, every list is cut and says by how much, so the length does not grow with the
cluster. Colour repeats what the words say. Lines break between words only: a name can be copied.

Must not: let a string of the input act as markup or as an escape sequence.
"""

from __future__ import annotations

import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import TypeVar

from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from unmoor.app.plan_view import bars, sentences
from unmoor.lifecycle.planning.document import Node, Plan
from unmoor.model.money import HOURS_PER_MONTH, dollars
from unmoor.model.names import SPOT
from unmoor.model.wording import NAMED_MAX, counted

T = TypeVar("T")

COLUMNS_MAX = 120
TEXT_COLUMNS_MIN = 20
NAME_COLUMNS_MAX = 63
# What is shown unless verbose:
DETAILED_MAX = 3
"""Commands that are told in full; LISTED_MAX more get a line each."""
LISTED_MAX = 20
NOTED_MAX = 8
"""Blockers, reasons to stay, warnings, parts left out."""
BARS_MAX = 30
CHARS_MAX = 1200


def show(plan: Plan, *, is_verbose: bool, console: Console | None = None) -> None:
    """Print the plan to ``console``, by default to standard output; if verbose, cut nothing."""
    out = _Printer(console or Console(highlight=False), is_verbose=is_verbose)
    for section in (_summary, _totals, _commands, _rolls, _nodes, _blockers, _stays, _warnings):
        section(out, plan)
    out.console.print()
    out.say(sentences.headline(plan), style="bold")  # by now the top has scrolled away


class _Printer:
    """The one way from strings to the console: it cleans, wraps and cuts them."""

    def __init__(self, console: Console, *, is_verbose: bool) -> None:
        self.console = console
        self.width = min(console.width, COLUMNS_MAX)
        self._is_verbose = is_verbose

    def limit(self, most: int) -> int | None:
        return None if self._is_verbose else most

    def clean(self, text: str) -> str:
        shown = text[: self.limit(CHARS_MAX)]
        shown += "..." * (len(shown) < len(text))
        if not shown.isprintable():
            shown = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in shown)
        return shown.encode(self.console.encoding, "backslashreplace").decode(self.console.encoding)

    def line(self, text: Text) -> None:
        text.rstrip()
        self.console.print(text, soft_wrap=True)

    def say(self, text: str, lead: str = "", style: str = "") -> None:
        """Print a paragraph that hangs behind ``lead``, which must not come from the input."""
        room = max(self.width - len(lead), TEXT_COLUMNS_MIN)
        lines = textwrap.wrap(
            self.clean(text), room, break_long_words=False, break_on_hyphens=False
        )
        self.line(Text.assemble((lead, "dim"), (f"\n{' ' * len(lead)}".join(lines), style)))

    def heading(self, text: str, note: str = "") -> None:
        self.console.print()
        self.say(text.upper(), style="bold cyan")
        if note:
            self.say(note, style="dim")

    def rows(self, rows: Sequence[sentences.Row], indent: int, least: int) -> None:
        label_width = max(least, *(len(label) + 2 for label, _ in rows))
        for label, text in rows:
            self.say(text, f"{'':{indent}}{label:{label_width}}")

    def first(self, items: Sequence[T], most: int, what: str) -> Iterator[T]:
        """Give the first of the items to print, then say how many are left."""
        shown = items[: self.limit(most)]
        yield from shown
        if more := len(items) - len(shown):
            self.say(f"... and {counted(more, f'more {what}')} (--verbose shows all)", "  ", "dim")


def _summary(out: _Printer, plan: Plan) -> None:
    out.say(sentences.title(plan), style="dim")
    out.console.print()
    out.say(sentences.headline(plan), style="bold green" if plan.is_safe else "bold")
    for caution in sentences.cautions(plan):
        out.say(caution, "! ", "yellow")
    if notes := len(plan.warnings) + len(plan.left_out):
        out.say(f"See {counted(notes, 'warning')} at the end.", "! ", "yellow")
    out.console.print()
    out.rows(sentences.answers(plan), 2, 14)


def _totals(out: _Printer, plan: Plan) -> None:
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
        table.add_row(label, nodes, "unknown" if price is None else f"{price:,.4f}", _month(price))
    out.console.print()
    out.console.print(table)
    out.console.print()
    out.say(sentences.bound(plan), "  ", "dim")


def _month(usd_per_h: float | None) -> str:
    return "unknown" if usd_per_h is None else dollars(usd_per_h * HOURS_PER_MONTH)


def _commands(out: _Printer, plan: Plan) -> None:
    if not plan.commands:
        return
    out.heading("Commands, in order", sentences.ESTIMATES if plan.commands[1:] else "")
    numbered = list(enumerate(plan.commands, 1))
    detailed = numbered[: out.limit(DETAILED_MAX)]
    for number, command in detailed:
        out.console.print()
        out.say(sentences.action(command), f"{number:3}. ", "bold")
        out.rows(sentences.details(plan, command, out.limit(NAMED_MAX)), 5, 10)
    if rest := numbered[len(detailed) :]:
        out.console.print()
        out.say("In short (--verbose tells each in full):", "  ", "dim")
    for number, command in out.first(rest, LISTED_MAX, "command"):
        nodes = sentences.some(command.nodes, NAMED_MAX)
        facts = [sentences.saving(plan, command.saving_per_hour)]
        facts.append(f"moves {counted(len(command.moves), 'pod')}")
        if types := [name for one in command.replacements for name in one.instance_types[:1]]:
            facts.append(f"launches {sentences.some(types, NAMED_MAX)}")
        if command.risks:
            facts.append(f"risks: {', '.join(sorted({one.kind for one in command.risks}))}")
        out.say(f"{sentences.action(command)}: {nodes}", f"{number:3}. ")
        out.say("; ".join(facts), "     ", "dim")


def _rolls(out: _Printer, plan: Plan) -> None:
    for label, commands in sentences.rolls(plan).items():
        out.heading(f"{label}, in order")
        for command in out.first(commands, LISTED_MAX, "command"):
            nodes = sentences.some(command.nodes, out.limit(NOTED_MAX))
            out.rows([(sentences.start(command), nodes)], 2, 25)


def _nodes(out: _Printer, plan: Plan) -> None:
    if not plan.nodes:
        return
    characters = bars.ASCII if out.console.options.ascii_only else bars.BLOCKS
    legend = "Requests of cpu or memory, whichever is fuller: {} own pods, {} moved in, {} free"
    out.heading("Nodes, before and after", legend.format(*characters))
    arrived = bars.arrivals(plan)
    nodes = _changed_first(plan, set(arrived), out.limit(BARS_MAX // 2))
    header, *labels = _labels(out, nodes[: out.limit(BARS_MAX)])
    out.line(Text(f"  {header}  {'before':{bars.WIDTH}}  after", "dim"))
    for number, node in enumerate(out.first(nodes, BARS_MAX, "node")):
        before = bars.bar(node, (), characters)
        after = bars.bar(node, arrived.get(node.name, ()), characters)
        if node.added_by is not None:
            before = Text(f"new in #{node.added_by + 1}".ljust(bars.WIDTH), "green")
        elif node.is_new:
            before = Text("new".ljust(bars.WIDTH), "green")
        if node.removed_by is not None:
            after = Text(f"gone in #{node.removed_by + 1}", "magenta")
        out.line(Text.assemble(f"  {labels[number]}  ", before, "  ", after))


def _changed_first(plan: Plan, receivers: set[str], gone_max: int | None) -> list[Node]:
    """Order the nodes so that a list that is cut shows both those that go and those that fill."""
    gone = [node for node in plan.nodes if node.removed_by is not None]
    gone.sort(key=lambda node: node.removed_by or 0)
    kept = [node for node in plan.nodes if node.removed_by is None]
    kept.sort(key=lambda node: not node.is_new)
    early = gone[:gone_max]
    filled = [node for node in kept if node.name in receivers]
    untouched = [node for node in kept if node.name not in receivers]
    return [*early, *filled, *gone[len(early) :], *untouched]


def _labels(out: _Printer, nodes: Sequence[Node]) -> list[str]:
    """A header and a label for each node: its name, and as many more columns as there is room."""
    room = out.width - 2 * (bars.WIDTH + 2)
    name_max = out.limit(max(room - 2, TEXT_COLUMNS_MIN))
    columns = (
        ("<", ["node", *(_elided(out.clean(node.name), name_max) for node in nodes)]),
        ("<", ["type", *(out.clean(_type(node)) for node in nodes)]),
        (">", ["USD/month", *(_month(node.price_per_hour) for node in nodes)]),
    )
    shown: list[list[str]] = []
    for align, cells in columns:
        width = min(max(map(len, cells)), NAME_COLUMNS_MAX)
        room -= width + 2
        if room >= 0 or not shown:
            shown.append([f"{cell:{align}{width}}" for cell in cells])
    return ["  ".join(cells) for cells in zip(*shown, strict=True)]


def _type(node: Node) -> str:
    return f"{node.instance_type} {SPOT}" if node.capacity_type == SPOT else node.instance_type


def _elided(name: str, most: int | None) -> str:
    if most is None or len(name) <= most:
        return name
    kept = (most - len("...")) // 2
    return f"{name[:kept]}...{name[-kept:]}"


def _blockers(out: _Printer, plan: Plan) -> None:
    if not plan.blockers:
        return
    out.heading("Blockers, by money", sentences.about_blockers(plan))
    for number, one in enumerate(out.first(plan.blockers, NOTED_MAX, "blocker"), 1):
        out.say(f"{one.kind} {one.name}: {sentences.worth(plan, one)}", f"{number:3}. ", "bold")
        nodes = sentences.some(one.nodes, out.limit(NAMED_MAX))
        out.rows([("why", one.reason), ("keeps", nodes), ("to lift", one.remedy)], 5, 10)


def _stays(out: _Printer, plan: Plan) -> None:
    groups: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    sizes: Counter[str] = Counter()
    for node in plan.nodes:
        if node.removed_by is None and not node.is_new:
            reason, message = sentences.why_stays(node)
            groups[reason][message].append(node.name)
            sizes[reason] += 1
    if groups:
        out.heading(
            "Why the remaining nodes stay",
            "At the end of the plan. For a node as it is now: unmoor explain node/NAME",
        )
    for reason, size in out.first(sizes.most_common(), NOTED_MAX, "reason"):
        out.say(f"{reason} ({counted(size, 'node')})", "  ", "bold")
        messages = list(groups[reason].items())
        told = messages if size <= NOTED_MAX else messages[: out.limit(1)]
        for message, names in told:
            out.say(f"{sentences.some(names, out.limit(NOTED_MAX))}: {message}", "    - ")
        if rest := [name for _, names in messages[len(told) :] for name in names]:
            out.say(f"similar: {sentences.some(rest, NOTED_MAX)}", "    - ")


def _warnings(out: _Printer, plan: Plan) -> None:
    if plan.warnings or plan.left_out:
        out.heading("Warnings")
    for warning in out.first(plan.warnings, LISTED_MAX, "warning"):
        out.say(warning, "  ! ", "yellow")
    for part in out.first(plan.left_out, NOTED_MAX, "unused part"):
        out.say(f"Left out: {sentences.left_out(part)}", "  ! ", "yellow")
