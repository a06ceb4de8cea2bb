"""``unmoor history``: lists past commands with their savings, or the pods that they moved."""

import re
from datetime import UTC, datetime
from typing import Any, NamedTuple
lazy import asyncio

import click

from unmoor.app.cli.options import DURATION, CliCommand, parse_node_name
from unmoor.app.cli.source_options import SourceOptions, read_snapshot, source_options
lazy from unmoor.analysis import pool_history, usage_report
lazy from unmoor.analysis.history import build_entries, list_commands, sum_entries
lazy from unmoor.analysis.move_history import MoveFilter, build_move_history
lazy from unmoor.analysis.plan.build import describe_commitments
lazy from unmoor.analysis.usage_report import UsageReport
lazy from unmoor.app.connect import connect
lazy from unmoor.model.cluster import Event
lazy from unmoor.model.usage_record import RecordError
lazy from unmoor.policy.context import bill
lazy from unmoor.reports import terminal
lazy from unmoor.reports.render import history_text, move_output, reports
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import PortError
lazy from unmoor.snapshot.setup import drop_cost_notes
lazy from unmoor.snapshot.sources.namespace import list_move_events
lazy from unmoor.snapshot.types import ClusterSnapshot


class TimeParam(click.ParamType[float | datetime]):
    """A time in RFC 3339, or a duration before now in seconds."""

    name = "time"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float | datetime:
        if re.match(r"-?\.?\d", value) and not re.match(r"\d{4}-", value):
            return DURATION.convert(value, param, ctx)
        try:
            at = datetime.fromisoformat(value)
        except ValueError:
            examples = "a time such as 2026-03-01T09:00:00Z, or a duration such as 24h"
            self.fail(f"{value!r} is not {examples}", param, ctx)
        return at if at.tzinfo else at.replace(tzinfo=UTC)


class HistoryOptions(NamedTuple):
    """The command-line options of ``unmoor history``."""

    pods: bool
    since: float | datetime | None
    until: float | datetime | None
    node: str
    pod_namespace: str
    workload: str
    output: str


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor history --since 24h",
        "unmoor history --pods -n shop --workload deployment/web",
        "unmoor history --pods --since 2026-03-01 --until 2026-04-01 -o csv",
        "unmoor history --from cluster.json.gz -o json",
    ),
)
@click.option("--pods", is_flag=True, help="List the moved pods instead of the commands.")
@click.option(
    "--since",
    type=TimeParam(),
    help="Omit what ended before this time: a duration ago, such as 24h, or a date or time in UTC.",
)
@click.option("--until", type=TimeParam(), help="With --pods, omit the moves after this time.")
@click.option("--node", default="", metavar="NAME", help="Show only what concerns this node.")
@click.option(
    "-n",
    "--pod-namespace",
    default="",
    metavar="NAME",
    help="With --pods, show only the pods of this namespace.",
)
@click.option(
    "--workload",
    default="",
    metavar="[KIND/]NAME",
    help="With --pods, show only the pods of this workload, such as deployment/web.",
)
@source_options
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "json", "csv"]),
    default="text",
    show_default=True,
    help="Output format. csv needs --pods.",
)
def history(source: SourceOptions, **kwargs: Any) -> None:
    """Sum up what unmoor saved, or would have saved, and list its commands or the moved pods.

    For each observed pool it shows what unmoor would have saved, which nodes Karpenter removed too,
    and what blocks the others. For each adopted pool it shows the result of `unmoor report`.
    Reads the Disruption objects and the daily record that the controller keeps. Read-only.

    With --pods, it shows when and why each pod moved, and which protections were overridden.
    That includes the drains that the eviction webhook has seen, for as long as their events last.
    """
    options = HistoryOptions(**kwargs)
    if options.node:
        options = options._replace(node=parse_node_name(options.node))
    has_filter = options.until is not None or options.pod_namespace or options.workload
    if not options.pods and (has_filter or options.output == "csv"):
        raise click.UsageError("--until, --pod-namespace, --workload and -o csv need --pods")
    snapshot = drop_cost_notes(read_snapshot(source))
    if options.pods:
        _print_moves(snapshot, source, options)
    else:
        _print_commands(snapshot, options)


def _resolve_time(snapshot: ClusterSnapshot, time: float | datetime | None) -> datetime | None:
    return snapshot.moment.plus(-time) if isinstance(time, float) else time


def _read_move_events(source: SourceOptions) -> tuple[list[Event], str]:
    """Return the events, or why there are none."""

    async def read() -> list[Event]:
        async with connect(source.kubeconfig, source.context, SystemClock()) as api:
            return await list_move_events(api)

    if source.paths or source.sample:
        return [], "a dump has no events"
    try:
        return asyncio.run(read()), ""
    except PortError as error:
        return [], f"events cannot be listed ({error})"


def _print_moves(snapshot: ClusterSnapshot, source: SourceOptions, options: HistoryOptions) -> None:
    since, until = (_resolve_time(snapshot, time) for time in (options.since, options.until))
    if since and until and until < since:
        raise click.UsageError("--until is before --since, so no move can match")
    is_explicit = click.get_current_context().get_parameter_source("namespace")
    if is_explicit is click.core.ParameterSource.COMMANDLINE and not options.pod_namespace:
        terminal.echo("note: --namespace is that of the settings; -n selects pods", err=True)
    selected = MoveFilter(options.pod_namespace, options.workload, options.node, since, until)
    events, problem = _read_move_events(source)
    result = build_move_history(snapshot.store, selected, events)
    if options.output == "csv":
        click.echo(move_output.render_csv(result.moves), nl=False)
        for note in (
            *move_output.describe_coverage(result.coverage, problem),
            *snapshot.warnings(),
        ):
            terminal.echo(note, err=True)
        return
    report = {"moves": [move.to_fields() for move in result.moves], "coverage": result.coverage}
    lines = move_output.format_text(result, problem)
    reports.print_report(snapshot, options.output, report | {"eventProblem": problem}, lines)


def _print_commands(snapshot: ClusterSnapshot, options: HistoryOptions) -> None:
    start, node, output = _resolve_time(snapshot, options.since), options.node, options.output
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
