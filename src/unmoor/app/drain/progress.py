"""Prints the progress of a drain as text lines, JSON lines or a live table."""

import json
import sys
from types import TracebackType
from typing import Protocol, Self

import click
import msgspec
lazy from rich.console import Console
lazy from rich.live import Live
lazy from rich.table import Table as Grid
lazy from rich.text import Text

from unmoor.app.drain.runner import DrainEvent, DrainResult
from unmoor.model.formatting import escape_unprintable, pluralize
from unmoor.reports import terminal

STYLES = {
    "held": "yellow",
    "stuck": "red",
    "terminating": "cyan",
    "gone": "green",
    "finished": "green",
    "waiting": "dim",
}
PROBLEM_STATES = {"held": "blocked", "stuck": "stuck"}
"""Labels of the states that indicate a problem. Their messages already name the pod."""
LABELS = PROBLEM_STATES | {"waiting": "waiting for eviction", "gone": "deleted"}
FINAL_STATES = {"gone", "finished"}
"""States of a pod that the drain no longer waits for."""


class DrainPrinter(Protocol):
    """Prints the progress of drains. One ``with`` block covers the drains of all nodes."""

    def __enter__(self) -> Self:
        """Start printing."""
        ...

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Stop printing."""
        ...

    def print_event(self, event: DrainEvent) -> None:
        """Print one event."""
        ...

    def print_result(self, result: DrainResult) -> None:
        """Print the result of one node's drain."""
        ...


class _StatelessPrinter:
    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None: ...


class LinePrinter(_StatelessPrinter):
    """Prints a line per event, for non-interactive output."""

    def print_event(self, event: DrainEvent) -> None:
        terminal.echo(format_event(event))

    def print_result(self, result: DrainResult) -> None:
        terminal.echo(format_result(result))


class JsonLinePrinter(_StatelessPrinter):
    """Prints a JSON object per event."""

    def print_event(self, event: DrainEvent) -> None:
        """Print the event's non-empty fields."""
        fields = {key: value for key, value in msgspec.to_builtins(event).items() if value}
        click.echo(json.dumps(fields))

    def print_result(self, result: DrainResult) -> None:
        """Print nothing: the final summary has the result."""


class LiveTablePrinter:
    """Shows a live table of the remaining pods on a terminal."""

    def __init__(self) -> None:
        self._console = Console(highlight=False)
        self._live = Live(
            console=self._console,
            auto_refresh=False,
            transient=True,
            redirect_stderr=sys.stderr.isatty(),  # The records of moved pods may go to a file.
        )
        self._rows: dict[str, DrainEvent] = {}

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._live.stop()

    def print_event(self, event: DrainEvent) -> None:
        """Redraw the table; node events and finished pods scroll up as lines."""
        if not event.pod or event.state in FINAL_STATES:
            self._console.print(escape_unprintable(format_event(event)), markup=False)
        if event.pod:
            self._rows.pop(event.pod, None)
            if event.state not in FINAL_STATES:
                self._rows[event.pod] = event
        self._draw()

    def print_result(self, result: DrainResult) -> None:
        self._rows.clear()
        self._draw()
        self._console.print(format_result(result), markup=False)

    def _draw(self) -> None:
        grid = Grid(box=None, padding=(0, 2, 0, 0))
        for title in ("POD", "STATE", "SINCE", "WHY"):
            grid.add_column(title, overflow="fold")
        for pod, event in sorted(self._rows.items()):
            style = STYLES.get(event.state, "")
            grid.add_row(
                Text(pod),
                Text(LABELS.get(event.state, event.state), style=style),
                Text(f"{event.at:%H:%M:%S}"),
                Text(escape_unprintable(event.message)),
            )
        self._live.update(grid if self._rows else "", refresh=True)


def format_event(event: DrainEvent) -> str:
    subject = f"pod {event.pod}" if event.pod else f"node/{event.node}"
    if event.state == "note":
        return f"{event.at:%H:%M:%S} {subject}: {event.message}"
    if event.state == "cordoned" and event.message:
        return f"{event.at:%H:%M:%S} {subject} {event.message}"
    if event.state in PROBLEM_STATES and event.message:
        return f"{event.at:%H:%M:%S} {event.message}"
    suffix = f": {event.message}" if event.message else ""
    return f"{event.at:%H:%M:%S} {subject} {LABELS.get(event.state, event.state)}{suffix}"


def format_result(result: DrainResult) -> str:
    if result.is_drained:
        summary = (
            f"node/{result.node} drained: {pluralize(result.moved, 'pod')} in "
            f"{result.duration_s:g} s"
        )
        abandoned = result.abandoned
        suffix = f"; stopped waiting for {pluralize(len(abandoned), 'pod')}: {', '.join(abandoned)}"
        return summary + (suffix if abandoned else "")
    remaining = "unknown" if result.remaining is None else ", ".join(result.remaining) or "none"
    return (
        f"node/{result.node} not drained after {result.duration_s:g} s; remaining pods: {remaining}"
    )
