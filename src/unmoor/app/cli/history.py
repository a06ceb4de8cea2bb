"""``unmoor history``: lists past commands with predicted and actual savings."""

from __future__ import annotations

import click

from unmoor.app.cli.command import DURATION, CliCommand, output_option
from unmoor.app.cli.source import SourceOptions, read_snapshot, source_options


@click.command(
    cls=CliCommand,
    examples=("unmoor history --since 24h", "unmoor history --from cluster.json.gz -o json"),
)
@click.option("--since", type=DURATION, help="Leave out what finished longer ago, as in 24h.")
@click.option("--node", default="", metavar="NAME", help="Only commands that name this node.")
@source_options
@output_option
def history(since: float | None, node: str, source: SourceOptions, output: str) -> None:
    """List what unmoor has done: predicted and real saving, time taken, pods moved.

    It reads the Disruption objects that the controller keeps, and changes nothing.
    """
    from unmoor.app import report_text  # noqa: PLC0415 - heavy
    from unmoor.lifecycle.explaining import history as ledger  # noqa: PLC0415

    snapshot = read_snapshot(source)
    start = None if since is None else snapshot.moment.plus(-since)
    entries = [
        entry
        for entry in ledger.list_entries(snapshot.store, start)
        if not node or node in entry.nodes
    ]
    totals = ledger.sum_entries(entries)
    report = {"commands": entries, "totals": totals}
    report_text.print_report(snapshot, output, report, report_text.format_history(entries, totals))
