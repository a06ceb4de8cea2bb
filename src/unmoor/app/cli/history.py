"""``unmoor history``: the ledger of commands, predicted against real.

Must not: write to a cluster.
"""

from __future__ import annotations

import click

from unmoor.app.cli.command import DURATION, Command, output_option
from unmoor.app.cli.source import Source, read_survey, source_options


@click.command(
    cls=Command,
    examples=("unmoor history --since 24h", "unmoor history --from cluster.json.gz -o json"),
)
@click.option("--since", type=DURATION, help="Leave out what finished longer ago, as in 24h.")
@click.option("--node", default="", metavar="NAME", help="Only commands that name this node.")
@source_options
@output_option
def history(since: float | None, node: str, source: Source, output: str) -> None:
    """List what unmoor has done: predicted and real saving, time taken, pods moved.

    It reads the Disruption objects that the controller keeps, and changes nothing.
    """
    from unmoor.app import report_text  # noqa: PLC0415 - heavy
    from unmoor.lifecycle.explaining import history as ledger  # noqa: PLC0415

    survey = read_survey(source)
    start = None if since is None else survey.moment.plus(-since)
    entries = [one for one in ledger.entries(survey.store, start) if not node or node in one.nodes]
    totals = ledger.totals(entries)
    report = {"commands": entries, "totals": totals}
    report_text.show(survey, output, report, report_text.of_history(entries, totals))
