"""``unmoor release``: returns the voluntary disruption of NodePools to Karpenter."""

from typing import Any

import click

from unmoor.app.cli.handover_options import HandoverOptions, handover_options, run_handover
from unmoor.app.cli.options import CliCommand
from unmoor.app.cli.source_options import settings_options


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor release nodepool/default",
        "unmoor release --all --dry-run",
        "unmoor release nodepool/default --print-patch",
    ),
)
@handover_options
@click.option(
    "-y", "--yes", is_flag=True, help="Do not ask before releasing a halted or paused pool."
)
@settings_options
def release(**kwargs: Any) -> None:
    """Hand the consolidation and drift of NodePools back to Karpenter.

    Removes the budget and the annotations that `unmoor adopt` added. Your own budgets stay as they
    are, including any that you have changed since.

    Also removes unmoor's soft taints from the nodes of these pools, and warns of drifted nodes,
    since Karpenter replaces them without unmoor's pace, topology key and windows.

    Karpenter also ignores halts and pauses, so this command warns of them first. In a terminal it
    then asks whether to go on. It never asks with -o json, or if its input or output is redirected.
    """
    run_handover("release", HandoverOptions(**kwargs))
