"""``unmoor history``: lists past commands with predicted and actual savings."""

from __future__ import annotations

import click

from unmoor.app.cli.options import DURATION, CliCommand, output_option
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, source_options


@click.command(
    cls=CliCommand,
    examples=("unmoor history --since 24h", "unmoor history --from cluster.json.gz -o json"),
)
@click.option(
    "--since",
    type=DURATION,
    help="Omit commands that finished more than this long ago, such as 24h.",
)
@click.option(
    "--node", default="", metavar="NAME", help="Show only commands that include this node."
)
@source_options
@output_option
def history(since: float | None, node: str, source: SourceOptions, output: str) -> None:
    """List past commands with predicted and actual savings, duration and pods moved.

    Reads the Disruption objects that the controller keeps. Read-only.
    """
    from unmoor.analysis.history import list_entries, sum_entries  # noqa: PLC0415
    from unmoor.app.render import reports  # noqa: PLC0415 - heavy

    snapshot = read_snapshot(source)
    start = None if since is None else snapshot.moment.plus(-since)
    entries = [e for e in list_entries(snapshot.store, start) if not node or node in e.nodes]
    totals = sum_entries(entries)
    report = {"commands": entries, "totals": totals}
    reports.print_report(snapshot, output, report, reports.format_history(entries, totals))
