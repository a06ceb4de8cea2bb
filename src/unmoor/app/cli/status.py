"""``unmoor status``: shows what unmoor is doing, and why nothing is happening."""

from __future__ import annotations

import gc

import click

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, set_option, source_options


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor status",
        "unmoor status --sample",
        "unmoor status --from cluster.json.gz -o json",
    ),
)
@click.option(
    "--all",
    "shows_all",
    is_flag=True,
    help="Print every problem, pool, command and hold, not only what fits one screen.",
)
@source_options
@set_option
@output_option
def status(source: SourceOptions, edits: tuple[str, ...], output: str, *, shows_all: bool) -> None:
    """Show what unmoor is doing, and why nothing is happening. Read-only.

    Problems come first, each with its cause: pods that stay Pending, workloads below their floor,
    failed launches, nodes that are down or make no progress, and ignored settings. Then follow the
    owner of each pool, the running commands, the holds with their remedies, and the controller.

    It does not show where pods would go or what that would save: `unmoor explain node/NAME`
    and `unmoor plan` do. It exits with 0 whatever it finds, unless it cannot read the nodes.
    """
    from unmoor.analysis.status.report import build_status  # noqa: PLC0415 - heavy
    from unmoor.reports.render import status_text  # noqa: PLC0415
    from unmoor.snapshot.loader import without_gc  # noqa: PLC0415
    from unmoor.snapshot.setup import get_setup  # noqa: PLC0415

    with without_gc():
        snapshot = read_snapshot(source, edits=edits, reads_warnings=True)
        report = build_status(snapshot.store, snapshot.moment, get_setup(snapshot))
        status_text.print_status(snapshot, output, report, shows_all=shows_all)
        gc.freeze()  # This avoids a full collection just before exit.
