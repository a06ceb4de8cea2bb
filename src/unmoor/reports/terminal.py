"""Prints text for people to read.

Names, annotations and file contents may hold escape sequences, which a terminal would execute. All
text that can contain them is printed through this module.
"""

import shutil
import sys
import textwrap
from collections.abc import Iterable

import click

from unmoor.model.formatting import escape_unprintable

HEIGHT = 39
"""One screen leaves a line for the next prompt in a terminal of 80 by 40."""


def echo(text: str, *, err: bool = False) -> None:
    """Print a message of one or more lines to stdout, or with ``err`` to stderr."""
    echo_lines(text.split("\n"), err=err)


def echo_wrapped(text: str, *, err: bool = False) -> None:
    """Like ``echo``, within the terminal's width. In a pipe, lines stay whole for ``grep``."""
    stream = sys.stderr if err else sys.stdout
    if not (stream and stream.isatty()):
        echo(text, err=err)
        return
    width = shutil.get_terminal_size().columns
    for line in map(escape_unprintable, text.split("\n")):
        indent = " " * (len(line) - len(line.lstrip()) + 2)
        wrapper = textwrap.TextWrapper(
            width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
        )
        echo_lines(wrapper.wrap(line), err=err)


def echo_lines(lines: Iterable[str], *, err: bool = False) -> None:
    """Print each item as exactly one line."""
    click.echo("\n".join(map(escape_unprintable, lines)), err=err)
