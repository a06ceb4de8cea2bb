"""``unmoor sim replay``: runs unmoor on a dump or a seeded trace in virtual time."""

from __future__ import annotations

import gc
from collections.abc import Iterator, Sequence
from datetime import timedelta
from math import ceil
from typing import TYPE_CHECKING, Any

import click
import msgspec
from click.core import ParameterSource

from unmoor.app import terminal
from unmoor.app.cli.options import CliCommand, FiniteRange, output_option
from unmoor.app.cli.source_options import (
    SourceOptions,
    apply_edits,
    read_prices,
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
    from unmoor.app.replay.run import PriceSample, ReplayReport, ReplayScenario
    from unmoor.app.snapshot.types import ClusterSnapshot

MAX_EXAMPLES_SHOWN = 3
MAX_SAMPLES_SHOWN = 12
MAX_DEPLOYMENTS = 5000
TRACES = ("services", "openb")
_NOT_FOR_TRACES = (
    "paths",
    "sample",
    "kubeconfig",
    "context",
    "cloud",
    "karpenter_metrics",
    "churn",
)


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
        "unmoor sim replay --trace services --seed 2 --hours 24",
    ),
)
@source_options
@click.option(
    "--trace",
    type=click.Choice(TRACES),
    help=(
        "Replay a generated cluster whose workloads scale and deploy, instead of a dump. openb has "
        "the large pods of a production trace."
    ),
)
@click.option(
    "--deployments",
    type=click.IntRange(1, MAX_DEPLOYMENTS),
    default=120,
    show_default=True,
    help="The size of the trace. The default needs about 46 nodes.",
)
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
    "--seed",
    type=int,
    default=1,
    show_default=True,
    help="Seed for the trace, churn and all delays.",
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
    source: SourceOptions, edits: tuple[str, ...], expect: str, output: str, **options: Any
) -> None:
    """Run unmoor on an in-memory copy of a cluster; report cost, evictions and violations.

    The same dump, options and seed give the same report. A live cluster is only read.
    """
    from unmoor.app.replay import expectations, run  # noqa: PLC0415 - heavy
    from unmoor.sim import virtual_time  # noqa: PLC0415

    expected = (
        expectations.read_expectations(expect) if expect else expectations.ReplayExpectations()
    )
    _check_trace_options(click.get_current_context())
    if options["trace"]:
        scenario = run.ReplayScenario(**options | {"churn": 0.0})
        snapshot = apply_edits(_provision_trace(source, scenario), edits)
    else:
        scenario = run.ReplayScenario(**options | {"trace": ""})
        snapshot = read_snapshot(source, keeps_raw=True, edits=edits)
    gc.freeze()  # The snapshot lives until exit, so collections need not visit it.
    with status_line() as progress:
        report = virtual_time.run(run.replay(snapshot, scenario, progress))
    unmet = list(expectations.find_unmet(expected, report, snapshot.store))
    if output == "json":
        print_json(msgspec.to_builtins(report) | {"input": snapshot.summary(), "unmet": unmet})
    else:
        terminal.echo("\n".join(_format_report(report, snapshot)))
    if report.crashes:
        raise Failure("internal error, please report this bug:", report.crashes[0].splitlines())
    if unmet:
        raise Failure(f"{pluralize(len(unmet), 'expectation')} in {expect} failed:", unmet)


def _check_trace_options(context: click.Context) -> None:
    flags = {
        option.name: option.opts[0]
        for option in context.command.params
        if context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
    }
    if "deployments" in flags and "trace" not in flags:
        raise click.UsageError("--deployments sets the size of a trace: add --trace services")
    if "trace" in flags and (others := [flags[n] for n in _NOT_FOR_TRACES if n in flags]):
        raise click.UsageError(f"--trace generates its own cluster and demand: remove {others[0]}")


def _provision_trace(source: SourceOptions, scenario: ReplayScenario) -> ClusterSnapshot:
    from unmoor.app.replay import trace_cluster  # noqa: PLC0415 - heavy
    from unmoor.app.snapshot import loader  # noqa: PLC0415
    from unmoor.sim import virtual_time  # noqa: PLC0415

    prices, trace = read_prices(source), scenario.generate_trace()
    with status_line() as progress:
        inventory = loader.SnapshotOptions(keeps_raw=True).inventory(progress)
        inventory.source = f"trace {scenario.trace} from {trace.start_hour:02}:00"
        virtual_time.run(trace_cluster.provision(trace, scenario.seed, inventory))
        return loader.assemble(inventory, prices)


def _format_series(samples: Sequence[PriceSample]) -> Iterator[str]:
    """Yield a table of evenly spaced samples, with the first and the last."""
    stride = ceil((len(samples) - 1) / MAX_SAMPLES_SHOWN)
    yield f"\n{'TIME':>8}  {'NODES':>6}  {'PRICE':>14}  {'SPENT':>12}  EVICTIONS"
    for sample in (*samples[: -1 : max(stride, 1)], samples[-1]):
        minutes, seconds = divmod(sample.at_seconds, 60)
        at = f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"
        yield (
            f"{at:>8}  {sample.nodes:>6,}  {format_usd_per_h(sample.price_per_hour):>14}  "
            f"{_format_spent(sample.spent):>12}  {sample.evictions:>9,}"
        )


def _format_spent(usd: float | None) -> str:
    return "unknown" if usd is None else f"{format_usd(usd)} USD"


def _format_report(report: ReplayReport, snapshot: ClusterSnapshot) -> Iterator[str]:
    for command in report.commands:
        at = timedelta(seconds=command.at_seconds)
        yield (
            f"{at}  {command.action} {format_names(command.nodes)}: {command.reason} "
            f"({command.phase})"
        )
    yield from _format_series(report.price_series)
    stats = report.stats
    before = format_usd_per_h(stats.price_per_hour_before)
    after = format_usd_per_h(stats.price_per_hour_after)
    spent = _format_spent(stats.spent)
    events = pluralize(stats.churn_events, "event" if report.scenario.trace else "churn event")
    origin = f" of {snapshot.source}" if report.scenario.trace else ""
    yield f"\nAfter {report.scenario.hours:g} h{origin} with {events}:"
    yield f"  nodes         {stats.nodes_before:,} -> {stats.nodes_after:,}"
    yield f"  price         {before} -> {after}"
    yield f"  spent         {spent} (prices: {format_price_book(snapshot.prices)})"
    if bill := report.bill:
        yield (
            f"  bill          {format_usd_per_h(bill.per_hour_before)} -> "
            f"{format_usd_per_h(bill.per_hour_after)} with commitments; "
            f"{_format_spent(bill.spent)} spent, {_format_spent(bill.unused)} of it unused"
        )
    last_end = timedelta(seconds=stats.last_command_end_seconds)
    yield (
        f"  commands      {stats.commands:,}, {stats.unfinished_commands:,} unfinished"
        + (f"; the last ended at {last_end}" if last_end else "")
    )
    yield f"  evictions     {stats.evictions:,}, at most {stats.max_evictions_per_pod} per pod"
    yield (
        f"  downtime      {stats.single_replica_downtime_seconds:,} s of single-replica workloads, "
        f"{stats.multi_replica_downtime_seconds:,} s of multi-replica workloads"
    )
    yield (
        f"  provisioned   {pluralize(stats.provisioned_nodes, 'node')} outside commands, "
        f"{stats.unplanned_nodes:,} unplanned (for evicted pods)"
    )
    yield f"  pending pods  {stats.pending_pods_before:,} -> {stats.pending_pods_after:,}"
    yield f"\nViolations: {len(report.violations) or 'none'}"
    for kind in report.violation_counts:
        if violations := [v for v in report.violations if v.kind is kind]:
            yield f"  {kind}: {len(violations):,}"
            for v in violations[:MAX_EXAMPLES_SHOWN]:
                yield (f"    {timedelta(seconds=v.at_seconds)}  {v.pod}: {v.message}")
    yield from (f"note: {line}" for line in report.warnings)
