"""``unmoor pause``: stops the voluntary disruption of pools or of the whole cluster."""

import getpass
from contextlib import suppress
from typing import Any

import click

from unmoor.app.cli.options import CliCommand
from unmoor.app.cli.pause_options import PauseOptions, pause_options, run_pause
lazy from unmoor.model.state.pause import make_pause, parse_end
lazy from unmoor.runtime.clock import wall_time


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor pause --all",
        'unmoor pause nodepool/default --reason "database migration" --for 2h',
        'unmoor pause --all --reason "release" --until "18:00 Europe/Berlin" --dry-run',
    ),
)
@click.option("--reason", default="", help="Why. Reports and events show it.")
@click.option(
    "--until",
    "--for",
    "end",
    metavar="TIME|DURATION",
    help=(
        "When the pause ends: 2h, 1d12h, 18:00 or 2026-12-01T18:00:00Z. A time is in UTC, unless "
        "an offset or a time zone follows it. Without this, the pause lasts until `unmoor resume`."
    ),
)
@click.option("--by", metavar="NAME", help="Who pauses. Defaults to your login name.")
@click.option("--force", is_flag=True, help="Replace a pause even if it would have lasted longer.")
@pause_options
def pause(reason: str, end: str | None, by: str | None, **kwargs: Any) -> None:
    """Stop consolidation, drift, expiration and repair, and show what was still running.

    No new command starts. A running command keeps every node whose deletion has not begun.

    For a pool, this sets the annotation unmoor.dev/paused. With --all, it sets unmoor.paused in the
    settings ConfigMap, which also covers pools that are created later. Karpenter reads neither, so
    it goes on disrupting the pools that are not adopted.
    """
    try:
        until = None if end is None else parse_end(end, wall_time())
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="'--until' / '--for'") from None
    if by is None:
        with suppress(KeyError, OSError):  # A container's user may have no name.
            by = getpass.getuser()
    run_pause(make_pause(by or "", reason, until), PauseOptions(**kwargs))
