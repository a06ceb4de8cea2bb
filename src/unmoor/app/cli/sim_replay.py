"""``unmoor sim replay``: runs unmoor on a dump in virtual time."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import click
import msgspec

from unmoor.app import terminal
from unmoor.app.cli.options import CliCommand, FiniteRange, output_option
from unmoor.app.cli.source_options import (
    SourceOptions,
    read_snapshot,
    set_option,
    source_options,
    status_line,
)
from unmoor.app.errors import Failure
from unmoor.app.render.json_output import print_json
from unmoor.model.config import aliases, settings
from unmoor.model.formatting import (
    format_names,
    format_price_book,
    format_usd,
    format_usd_per_h,
    pluralize,
)

if TYPE_CHECKING:
    from unmoor.app.replay.run import ReplayReport

MAX_EXAMPLES_SHOWN = 3


def _parse_settings(_context: object, _option: object, pairs: tuple[str, ...]) -> dict[str, str]:
    if malformed := [pair for pair in pairs if "=" not in pair]:
        raise click.BadParameter(f"{malformed[0]!r} is not KEY=VALUE")
    overrides = dict(pair.split("=", 1) for pair in pairs)
    if errors := settings.read(overrides)[1]:
        raise click.BadParameter(settings.format_flag_error(errors[0]))
    for key in filter(overrides.__contains__, aliases.IGNORED_KEYS):
        terminal.echo(f"unmoor: --setting {key} has no effect", err=True)
    return overrides


@click.command(
    cls=CliCommand,
    short_help="Run unmoor on a copy of a cluster, in virtual time.",
    examples=(
        "unmoor sim replay --from cluster.json.gz --hours 2",
        "unmoor sim replay --from cluster.json.gz --churn 0 --expect expect.yaml",
    ),
)
@source_options
@click.option(
    "--hours",
    type=FiniteRange(min=0, max=8760, min_open=True),
    default=1.0,
    show_default=True,
    help="Simulated time.",
)
@click.option(
    "--churn",
    type=FiniteRange(min=0, max=100),
    default=0.1,
    show_default=True,
    help="The share of ReplicaSet pods that is added or removed per hour.",
)
@click.option(
    "--seed", type=int, default=1, show_default=True, help="Seed for churn and all delays."
)
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="KEY=VALUE",
    callback=_parse_settings,
    help="Override a key of the settings ConfigMap. May be repeated.",
)
@set_option
@click.option(
    "--expect", default="", metavar="FILE", help="Fail unless the result meets this YAML file."
)
@output_option
def replay(
    source: SourceOptions, edits: tuple[str, ...], expect: str, output: str, **scenario: Any
) -> None:
    """Run unmoor on an in-memory copy of a cluster; report cost, evictions and violations.

    The same dump, options and seed give the same report. A live cluster is only read.
    """
    from unmoor.app.replay import expectations, run  # noqa: PLC0415 - heavy
    from unmoor.sim import virtual_time  # noqa: PLC0415

    expected = (
        expectations.read_expectations(expect) if expect else expectations.ReplayExpectations()
    )
    snapshot = read_snapshot(source, keeps_raw=True, edits=edits)
    with status_line() as progress:
        report = virtual_time.run(run.replay(snapshot, run.ReplayScenario(**scenario), progress))
    unmet = list(expectations.find_unmet(expected, report, snapshot.store))
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": snapshot.summary(), "unmet": unmet})
    else:
        terminal.echo("\n".join(_format_report(report, snapshot.prices)))
    if report.crashes:
        raise Failure("internal error, please report this bug:", report.crashes[0].splitlines())
    if unmet:
        raise Failure(f"{pluralize(len(unmet), 'expectation')} in {expect} failed:", unmet)


def _format_report(report: ReplayReport, prices: str) -> Iterator[str]:
    for command in report.commands:
        at = timedelta(seconds=command.at_seconds)
        yield (
            f"{at}  {command.action} {format_names(command.nodes)}: {command.reason} "
            f"({command.phase})"
        )
    stats = report.stats
    before = format_usd_per_h(stats.price_per_hour_before)
    after = format_usd_per_h(stats.price_per_hour_after)
    spent = "unknown" if stats.spent is None else f"{format_usd(stats.spent)} USD"
    yield (
        f"\nAfter {report.scenario.hours:g} h with {pluralize(stats.churn_events, 'churn event')}:"
    )
    yield f"  nodes         {stats.nodes_before:,} -> {stats.nodes_after:,}"
    yield f"  price         {before} -> {after}"
    yield f"  spent         {spent} (prices: {format_price_book(prices)})"
    last_end = timedelta(seconds=stats.last_command_end_seconds)
    yield (
        f"  commands      {stats.commands:,}, {stats.unfinished_commands:,} unfinished"
        + (f"; the last ended at {last_end}" if last_end else "")
    )
    yield f"  evictions     {stats.evictions:,}, at most {stats.max_evictions_per_pod} per pod"
    yield f"  pending pods  {stats.pending_pods_before:,} -> {stats.pending_pods_after:,}"
    yield f"\nViolations: {len(report.violations) or 'none'}"
    for kind in report.violation_counts:
        if violations := [v for v in report.violations if v.kind is kind]:
            yield f"  {kind}: {len(violations):,}"
            for v in violations[:MAX_EXAMPLES_SHOWN]:
                yield (f"    {timedelta(seconds=v.at_seconds)}  {v.pod}: {v.message}")
    yield from (f"note: {line}" for line in report.warnings)
