"""``unmoor report``: compares each pool before and after its adoption, from the daily record."""

from datetime import date, datetime

import click
lazy import msgspec
lazy from msgspec.structs import replace

from unmoor.app.bundled import find_example
from unmoor.app.cli.handover_options import parse_pool_name
from unmoor.app.cli.options import CliCommand
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, source_options
lazy from unmoor.analysis import usage_report
lazy from unmoor.analysis.usage_report import UsageReport, read_record, rename_pool
lazy from unmoor.errors import Failure
lazy from unmoor.model.formatting import join_limited
lazy from unmoor.model.usage_record import Record, RecordError
lazy from unmoor.reports import terminal
lazy from unmoor.reports.render import usage_output, usage_wording
lazy from unmoor.reports.render.json_output import print_json
lazy from unmoor.snapshot.types import ClusterSnapshot

SAMPLE_RECORD = "sample-record.json"
SAMPLE_NOTE = "The sample's record is made up. It is not a measurement of unmoor."
_DATE = click.DateTime(["%Y-%m-%d"])


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor report",
        "unmoor report --sample",
        "unmoor report nodepool/default --since 2026-03-16",
        "unmoor report --from cluster.json.gz -o html > report.html",
    ),
)
@click.argument("pools", nargs=-1, metavar="[nodepool/NAME]...")
@click.option(
    "--renamed",
    multiple=True,
    metavar="OLD=NEW",
    help="Count the days of the pool OLD as those of the pool NEW. Can be repeated.",
)
@click.option(
    "--since",
    type=_DATE,
    metavar="YYYY-MM-DD",
    help=(
        "Leave out the days before this date in UTC. If the pool was adopted by then, the days "
        "before the adoption remain as the baseline."
    ),
)
@click.option(
    "--until", type=_DATE, metavar="YYYY-MM-DD", help="Leave out the days after this date."
)
@source_options
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "markdown", "json", "csv", "html"]),
    default="text",
    show_default=True,
    help="Set the output format. Use csv for a row per pool and day, and html for charts.",
)
def report(
    *,
    pools: tuple[str, ...],
    renamed: tuple[str, ...],
    since: datetime | None,
    until: datetime | None,
    source: SourceOptions,
    output: str,
) -> None:
    """Show whether adopting a pool lowered its cost, evictions and downtime.

    Compares the days before the adoption with those after its first day, per requested CPU and
    memory at constant prices, and per pod. The pools that are not adopted serve as a control. Reads
    the daily record that an observing or acting controller keeps for 90 days. Read-only.
    """
    if source.prices or source.commitments or source.karpenter_metrics:
        raise click.UsageError(
            "the record has the controller's prices of each day, which cannot be changed "
            "afterwards: remove --prices, --commitments and --karpenter-metrics"
        )
    selected = [parse_pool_name(pool) for pool in pools]
    first, last = since.date() if since else date.min, until.date() if until else date.max
    if first > last:
        raise click.UsageError(f"--since {first} is after --until {last}; swap them")
    snapshot = read_snapshot(source)
    record = _read_record(snapshot, is_sample=source.sample)
    for pair in renamed:
        record = _rename(record, pair)
    result = usage_report.build_report(record, snapshot.store, snapshot.moment.wall, first, last)
    dates = [day.date for pool in record.pools.values() for day in pool.days]
    if dates and not result.pools:
        raise Failure(
            f"no day in that range is recorded; use dates from {min(dates)} to {max(dates)}"
        )
    if selected and result.pools:
        result = _select(result, selected)
    _print(result, output, is_sample=source.sample)


def _print(result: UsageReport, output: str, *, is_sample: bool) -> None:
    if output == "text":
        terminal.echo_lines(usage_output.format_text(result))
    elif output == "json":
        print_json(msgspec.to_builtins(result))
    elif output == "csv":
        click.echo(usage_output.render_csv(result), nl=False)
    else:
        # A document is passed on without the note on standard error.
        cautions = [SAMPLE_NOTE] if is_sample else []
        click.echo(usage_output.RENDERERS[output](result, cautions), nl=False)
    if output in {"json", "csv"}:
        for warning in usage_wording.describe_end(result):
            terminal.echo(warning, err=True)


def _read_record(snapshot: ClusterSnapshot, *, is_sample: bool) -> Record:
    if is_sample:
        # The sample cluster has not been adopted, so the other commands must not see this record.
        click.echo(SAMPLE_NOTE, err=True)
        return msgspec.json.decode(find_example(SAMPLE_RECORD).read_bytes(), type=Record)
    if snapshot.record_problem:
        raise Failure(snapshot.record_problem)
    try:
        return read_record(snapshot.store)
    except RecordError as error:
        raise Failure(str(error)) from None


def _select(result: UsageReport, names: list[str]) -> UsageReport:
    """Return the report of these pools. The others still serve as the control."""
    recorded = [pool.pool for pool in result.pools]
    if missing := [name for name in names if name not in recorded]:
        raise Failure(
            f"the record has no nodepool/{missing[0]}; use one of {join_limited(recorded)}"
        )
    return replace(result, pools=tuple(pool for pool in result.pools if pool.pool in names))


def _rename(record: Record, pair: str) -> Record:
    old, _, new = (part.removeprefix("nodepool/") for part in pair.partition("="))
    if old == new or not {old, new} <= record.pools.keys():
        recorded = join_limited(sorted(record.pools)) or "none"
        message = f"{pair!r} must be OLD=NEW, with two of the recorded pools ({recorded})"
        raise click.BadParameter(message, param_hint="--renamed")
    return rename_pool(record, old, new)
