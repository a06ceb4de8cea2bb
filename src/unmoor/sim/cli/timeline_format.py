"""Formats timeline entries for ``unmoor demo`` and ``unmoor sim up``."""

import textwrap

from rich.text import Text
lazy from rich.console import Console

from unmoor.model.formatting import escape_unprintable
lazy from unmoor.sim.demo.timeline import TimelineEntry

STYLES = {
    "you": "bold magenta",
    "unmoor": "cyan",
    "karpenter": "blue",
    "cluster": "dim",
    "fault": "bold red",
}
WARNING_STYLE = "yellow"


def print_entry(console: Console, entry: TimelineEntry) -> None:
    """Print ``minute:second  actor  text``, without interpreting markup.

    Entries from before the start have a negative time.
    """
    minutes, seconds = divmod(abs(entry.at_s), 60)
    timestamp = f"{'-' if entry.at_s < 0 else ''}{minutes:.0f}:{seconds:04.1f}"
    prefix = Text.assemble(
        (f"{timestamp:>8}", "dim"), "  ", (f"{entry.actor:<10}", STYLES[entry.actor])
    )
    print_wrapped(console, prefix, entry.text, WARNING_STYLE if entry.is_warning else "")


def print_wrapped(console: Console, prefix: Text, text: str, style: str = "") -> None:
    """Wrap the text to the right of its prefix. In a pipe, it stays on one line for ``grep``."""
    lines, width = [escape_unprintable(text)], console.width - len(prefix)
    if console.is_terminal and width > 0:
        lines = textwrap.wrap(lines[0], width, break_long_words=False, break_on_hyphens=False)
    wrapped = ("\n" + " " * len(prefix)).join(lines)
    console.print(Text.assemble(prefix, (wrapped, style)), soft_wrap=True)
