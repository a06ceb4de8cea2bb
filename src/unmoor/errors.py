"""The error that ends a command with a one-line message and exit code 1."""

import sys
from collections.abc import Sequence
from typing import Any

import click

from unmoor.model.formatting import escape_unprintable


class Failure(click.ClickException):
    """Prints ``message``, then a line per item of ``details``, to stderr and exits with 1."""

    def __init__(self, message: str, details: Sequence[str] = ()) -> None:
        """``message`` must make sense without ``details``."""
        super().__init__(message)
        self.details = details

    def show(self, file: Any = None) -> None:
        for prefix, text in (("unmoor: ", self.message), *(("  ", line) for line in self.details)):
            line = " ".join(text.splitlines())  # Server errors can span several lines.
            click.echo(prefix + escape_unprintable(line), file=file or sys.stderr)


class ClusterForbidden(Failure):
    """The user may not read the cluster as a whole, but perhaps one namespace."""
