"""Lays a log entry out for reading in a terminal: a short first line, then its sentences."""

import shutil
import textwrap
from collections.abc import MutableMapping
from datetime import datetime
from typing import Any

from unmoor.model.formatting import escape_unprintable

SENTENCE_FIELDS = {
    "because": "",
    "why": "",
    "cause": "",
    "problem": "",
    "error": "",
    "detail": "",
    "example": "For example: ",
    "remedy": "To change this: ",
}
"""The fields that hold prose, each with the label that precedes it."""
TRACE_FIELDS = ("story", "exception")
INDENT = " " * len("00:00:00 ")
MIN_WIDTH = 40


def render_entry(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
    """Render an entry as structlog's last processor. The time is local."""
    time = datetime.fromisoformat(event.pop("time")).astimezone()
    level, message = event.pop("level"), event.pop("event")
    head = message if level == "info" else f"{level.upper()}: {message}"
    sentences = [
        f"{label}{text}" for key, label in SENTENCE_FIELDS.items() if (text := event.pop(key, ""))
    ]
    traces = [line for key in TRACE_FIELDS for line in str(event.pop(key, "")).splitlines()]
    if level == "info":
        event.pop("controller", None)
    fields = ", ".join(
        f"{key}={value}" for key, value in event.items() if value not in (None, "", ())
    )
    lines = _wrap(f"{time:%H:%M:%S} ", f"{head}: {fields}" if fields else head)
    lines += [line for sentence in sentences for line in _wrap(INDENT, sentence)]
    return "\n".join((*lines, *map(escape_unprintable, traces)))


def _wrap(prefix: str, text: str) -> list[str]:
    return textwrap.wrap(
        escape_unprintable(text),
        max(shutil.get_terminal_size().columns, MIN_WIDTH),
        initial_indent=prefix,
        subsequent_indent=INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )
