"""``unmoor status``: shows what unmoor is doing, and why nothing is happening."""

import asyncio
import gc
from collections.abc import Callable

import click

from unmoor.app.cli.options import CliCommand, output_option
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, set_option, source_options
lazy from unmoor.analysis.status.progress import needs_second_read
lazy from unmoor.analysis.status.report import build_status
lazy from unmoor.analysis.status.schema import StatusReport
lazy from unmoor.reports.render import status_text
lazy from unmoor.snapshot.loader import without_gc
lazy from unmoor.snapshot.setup import get_setup
lazy from unmoor.snapshot.types import ClusterSnapshot

MAX_SECOND_READ_DELAY_S = 15.0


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

    Problems come first, each with its cause: drains that hang, whoever runs them, pods that stay
    Pending, workloads below their floor, failed launches, nodes that are down or make no progress,
    and ignored settings. Then follow the owner of each pool, the running commands, the holds with
    their remedies, and the controller.

    It does not show where pods would go or what that would save: `unmoor explain node/NAME`
    and `unmoor plan` do. It exits with 0 whatever it finds, unless it cannot read the nodes.
    """
    with without_gc():
        snapshot, report = read_status(
            lambda: read_snapshot(source, edits=edits, reads_warnings=True),
            is_live=not (source.paths or source.sample or edits),
        )
        status_text.print_status(snapshot, output, report, shows_all=shows_all)
        gc.freeze()  # This avoids a full collection just before exit.


def read_status(
    read: Callable[[], ClusterSnapshot], *, is_live: bool
) -> tuple[ClusterSnapshot, StatusReport]:
    """Read a live cluster again if the controller's next pass may end one of its problems."""
    snapshot = read()
    report = build_status(snapshot.store.freeze(), snapshot.moment, get_setup(snapshot))
    if not (is_live and any(map(needs_second_read, report.problems))):
        return snapshot, report
    click.echo("A due node has no hold. Waiting for the controller's next pass...", err=True)
    interval_s = snapshot.store.settings.timing.disruption_interval_s
    asyncio.run(asyncio.sleep(min(1.5 * interval_s, MAX_SECOND_READ_DELAY_S)))
    return read_status(read, is_live=False)
