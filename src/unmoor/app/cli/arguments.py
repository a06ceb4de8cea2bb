"""Looks at the raw arguments, to accept kubectl's spellings and to report usage errors as JSON."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise

import click

from unmoor.app.startup import GLOBAL_FLAGS
from unmoor.model.formatting import escape_unprintable
from unmoor.reports.render.json_output import print_json

_GROUPS = frozenset({"rollout", "sim"})
"""The commands that have commands of their own."""


def normalize_arguments(args: Sequence[str]) -> list[str]:
    """Move leading global flags behind the command, and split ``-o=json`` and ``-l=key=value``."""
    rest, moved = list(args), []
    while rest and rest[0].partition("=")[0] in GLOBAL_FLAGS:
        count = 1 if "=" in rest[0] else 2
        if len(rest) <= count:
            return list(args)
        moved += rest[:count]
        del rest[:count]
    start = 2 if rest and rest[0] in _GROUPS else 1
    words = (*rest[:start], *moved, *rest[start:])
    split = (word.split("=", 1) if word.startswith(("-o=", "-l=")) else [word] for word in words)
    return [part for parts in split for part in parts]


@contextmanager
def report_usage_errors(args: Sequence[str]) -> Iterator[None]:
    """Print a usage error to stdout as JSON if ``args`` select JSON. Its text goes to stderr."""
    try:
        yield
    except click.UsageError as error:
        lines = map(escape_unprintable, error.message.split("\n"))
        error.message = "\n".join(lines)  # type: ignore[misc]  # The error must keep its class.
        if _get_output_format(args) == "json":
            print_json({"error": {"kind": "usage", "message": error.format_message()}})
        raise


def _get_output_format(args: Sequence[str]) -> str:
    """Return the last ``-o`` value. The parser cannot, since it stops at the first error."""
    output = ""
    for word, following in pairwise((*args, "")):
        if word == "--":
            break
        if word in {"-o", "--output"}:
            output = following
        elif word.startswith(("-o", "--output=")):
            output = word.removeprefix("--output=").removeprefix("-o")
    return output
