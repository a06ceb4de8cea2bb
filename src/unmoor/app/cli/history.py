"""``unmoor history``: lists past commands with predicted and actual savings."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from unmoor.app.cli.options import DURATION, CliCommand, output_option
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, source_options

if TYPE_CHECKING:
    from unmoor.analysis.usage_report import UsageReport
    from unmoor.snapshot.types import ClusterSnapshot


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
    """Sum up what unmoor saved, or would have saved, and list its commands.

    For each observed pool it shows what unmoor would have saved, which nodes Karpenter removed too,
    and what blocks the others. For each adopted pool it shows the result of `unmoor report`.
    Reads the Disruption objects and the daily record that the controller keeps. Read-only.
    """
    from unmoor.analysis import pool_history  # noqa: PLC0415 - heavy
    from unmoor.analysis.history import build_entries, list_commands, sum_entries  # noqa: PLC0415
    from unmoor.analysis.plan.build import describe_commitments  # noqa: PLC0415
    from unmoor.policy.context import bill  # noqa: PLC0415
    from unmoor.reports.render import history_text, reports  # noqa: PLC0415 - heavy

    snapshot = read_snapshot(source)
    start = None if since is None else snapshot.moment.plus(-since)
    view, moment = snapshot.store, snapshot.moment
    commands = list_commands(view, start)
    entries = build_entries(view, (c for c in commands if pool_history.includes_node(c, node)))
    pools = pool_history.summarize(view, commands, moment, since=start, node=node)
    totals = sum_entries(entries, pools.undone_per_hour)
    if not node:
        pools = pool_history.add_blockers(pools, view, moment)
    report = {"commands": entries, "totals": totals, "pools": pools}
    current = bill.read_bill(view, moment.wall)
    commitments = describe_commitments(current.get_totals()) if current else None
    measured = None if node else _read_measured(snapshot)
    lines = history_text.format_history(entries, totals, pools, commitments, measured)
    reports.print_report(
        snapshot, output, report | ({"commitments": commitments} if commitments else {}), lines
    )


def _read_measured(snapshot: ClusterSnapshot) -> UsageReport | None:
    """The commands are worth listing even if the record cannot be read."""
    from unmoor.analysis import usage_report  # noqa: PLC0415 - heavy
    from unmoor.model.usage_record import RecordError  # noqa: PLC0415
    from unmoor.reports import terminal  # noqa: PLC0415

    view, problem = snapshot.store, snapshot.record_problem
    try:
        if not problem:
            return usage_report.build_report(
                usage_report.read_record(view), view, snapshot.moment.wall
            )
    except RecordError as error:
        problem = str(error)
    terminal.echo(f"warning: {problem}", err=True)
    return None
