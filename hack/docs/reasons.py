"""Generates the reference page of reasons from the docstrings of the enum's members."""

import inspect
import re
from collections.abc import Iterator
from typing import NamedTuple

from hack.docs.markup import code, plain, table
from unmoor.steps.verdict import Reason

# Python keeps neither comments nor the docstrings of members, so both are read from the source.
_HEADING = re.compile(r"^    # (.+)\.$", re.MULTILINE)
_MEMBER = re.compile(r'^    \w+ = "([^"]+)"\n(?:    """(.*?)""")?', re.MULTILINE | re.DOTALL)


class ReasonRow(NamedTuple):
    """A reason's value and its meaning, which is empty if it has no docstring."""

    reason: str
    meaning: str


def list_sections() -> Iterator[tuple[str, list[ReasonRow]]]:
    """Yield the enum members, grouped by their heading comments."""
    _, *parts = _HEADING.split(inspect.getsource(Reason))
    for title, members in zip(parts[::2], parts[1::2], strict=True):
        yield title, [ReasonRow(reason, plain(text)) for reason, text in _MEMBER.findall(members)]


def render_lines() -> Iterator[str]:
    """Events, metrics, log lines and reports give one of these reasons for blocking, waiting or
    acting. The message beside a reason names the object, and usually the remedy.
    """
    for title, rows in list_sections():
        yield from ("", f"## {title}")
        yield from table(("reason", "meaning"), ((code(row.reason), row.meaning) for row in rows))
