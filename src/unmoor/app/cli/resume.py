"""``unmoor resume``: ends the pause of pools or of the whole cluster."""

from typing import Any

import click

from unmoor.app.cli.options import CliCommand
from unmoor.app.cli.pause_options import PauseOptions, pause_options, run_pause


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor resume --all",
        "unmoor resume nodepool/default",
        "unmoor resume --all --dry-run -o json",
    ),
)
@pause_options
def resume(**kwargs: Any) -> None:
    """End a pause, and show what still holds disruption.

    --all ends the pause of the whole cluster. The pauses of single pools and nodes stay, since they
    may have other reasons, and are listed with open circuit breakers, budgets and closed windows.
    """
    run_pause(None, PauseOptions(**kwargs))
