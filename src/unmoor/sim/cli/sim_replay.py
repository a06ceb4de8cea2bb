"""``unmoor sim replay``: runs unmoor on a dump or a seeded trace in virtual time."""

import gc
import re
from collections.abc import Callable
from typing import Any
lazy import asyncio

import click
import msgspec
from click.core import ParameterSource
from msgspec.structs import replace

from unmoor.app.cli.options import CliCommand, FiniteRange
from unmoor.app.cli.prometheus_options import build_prometheus_client, prometheus_options
from unmoor.app.cli.source_options import (
    SourceOptions,
    apply_edits,
    read_prices,
    read_snapshot,
    set_option,
    source_options,
    status_line,
)
from unmoor.errors import Failure
from unmoor.model.config import settings
from unmoor.model.formatting import pluralize
from unmoor.model.moment import HOUR
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.sim import virtual_time
lazy from unmoor.sim.demand import csv_file, kube_state_metrics
lazy from unmoor.sim.replay import comparison, expectations, run, trace_cluster
lazy from unmoor.sim.replay import comparison_output as formats
lazy from unmoor.sim.replay.comparison import ReplayComparison
lazy from unmoor.sim.replay.demand import match_recording
lazy from unmoor.sim.replay.report import ReplayScenario
lazy from unmoor.sim.replay.report_text import format_report
lazy from unmoor.sim.replay.rollout import list_pools
lazy from unmoor.sim.traces.generator import PROFILES
lazy from unmoor.sim.traces.objects import SetupBatch
lazy from unmoor.snapshot.types import ClusterSnapshot

MAX_DEPLOYMENTS = 5000
TRACES = (
    "services",
    "openb",
    "quiet",
    "busy",
    "broken",
    "stateful",
    "wide",
    "wide-on-demand",
    "mixed",
    "mixed-unblocked",
)
_NOT_FOR_TRACES = (
    "paths",
    "sample",
    "kubeconfig",
    "context",
    "cloud",
    "karpenter_metrics",
    "churn",
    "demand",
)
MAX_HOURS = 8760
_PROMETHEUS = re.compile(r"prometheus\s*(\{.*\})?", re.DOTALL)


def _demand_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--demand``, and the options of the Prometheus client."""
    return click.option(
        "--demand",
        metavar="FILE|prometheus",
        help=(
            "Scale the workloads as they were recorded, instead of at random: by a CSV file with "
            "the columns time, namespace, workload and replicas, or by kube-state-metrics in the "
            '--hours before the dump. prometheus{cluster="NAME"} selects series.'
        ),
    )(prometheus_options("The Prometheus server for --demand prometheus.")(function))


class _DemandSource:
    """Checks the options and reads a file at once, since reading the cluster may take long."""

    def __init__(self, options: dict[str, Any]) -> None:
        """Remove the options of ``_demand_options``. Raises UsageError and Failure."""
        get_source = click.get_current_context().get_parameter_source
        self._has_hours = get_source("hours") is ParameterSource.COMMANDLINE
        value = options.pop("demand")
        self._query = _PROMETHEUS.fullmatch(value or "")
        if value is not None and get_source("churn") is ParameterSource.COMMANDLINE:
            raise click.UsageError("--demand replaces the random changes: remove --churn")
        if "://" in (value or "") and not self._query:
            raise click.UsageError(
                "--demand takes no URL: use --demand prometheus --prometheus-url URL"
            )
        if self._query and not options["prometheus_url"]:
            raise click.UsageError("--demand prometheus needs --prometheus-url")
        if options["prometheus_url"] and not self._query:
            raise click.UsageError("--prometheus-url needs --demand prometheus")
        self._client = build_prometheus_client(options, kube_state_metrics.TIMEOUT_S)
        self._recording = None if value is None or self._query else csv_file.read_recording(value)

    def apply(self, snapshot: ClusterSnapshot, scenario: ReplayScenario) -> ReplayScenario:
        """Return the scenario with the recorded demand. Raises Failure and Unreachable."""
        recording, hours = self._recording, scenario.hours
        if self._query:
            selector, end_s = self._query[1] or "", snapshot.moment.wall.timestamp()
            with status_line() as progress:
                recording = asyncio.run(
                    kube_state_metrics.read_recording(
                        self._client, selector, end_s, hours * HOUR, progress
                    )
                )
            hours = min(hours, max(recording.duration_s, kube_state_metrics.STEP_S) / HOUR)
        elif recording is None:
            return scenario
        elif not self._has_hours:
            hours = recording.duration_s / HOUR or hours
        if hours > MAX_HOURS:
            raise Failure(
                f"--demand: {recording.source} spans {hours / 24:,.0f} days, and a replay at "
                "most a year; check its first and last time, or add --hours"
            )
        demand = match_recording(recording, snapshot.store, hours * HOUR)
        return replace(scenario, hours=hours, churn=0.0, demand=demand)


def _parse_settings(_context: object, _option: object, pairs: tuple[str, ...]) -> dict[str, str]:
    if malformed := [pair for pair in pairs if "=" not in pair]:
        raise click.BadParameter(f"{malformed[0]!r} is not KEY=VALUE")
    overrides = dict(pair.split("=", 1) for pair in pairs)
    if errors := settings.read(overrides)[1]:
        raise click.BadParameter(settings.format_flag_error(errors[0]))
    return overrides


@click.command(
    cls=CliCommand,
    short_help="Run unmoor on a copy of a cluster, in virtual time.",
    examples=(
        "unmoor sim replay --sample --compare",
        "unmoor sim replay --from cluster.json.gz --hours 2",
        "unmoor sim replay --from cluster.json.gz --churn 0 --expect expect.yaml",
        "unmoor sim replay --from cluster.json.gz --demand replicas.csv",
        "unmoor sim replay --trace services --seed 2 --hours 24",
        "unmoor sim replay --from cluster.json.gz --compare --rollout bad",
        "unmoor sim replay --from cluster.json.gz --compare -o html > comparison.html",
    ),
    option_groups={
        "Usual options": ("--sample", "--from", "--context", "--hours", "--compare", "--output"),
        "Demand": ("--trace", "--deployments", "--churn", "--demand", "--seed"),
        "What if": ("--rollout", "--set", "--setting", "--packing"),
    },
)
@source_options
@click.option(
    "--trace",
    type=click.Choice(TRACES),
    metavar="NAME",
    help=(
        "Replay a generated cluster whose workloads scale and deploy, instead of a dump. services "
        "is the basic one. openb has the large pods of a production trace. In quiet, most pods are "
        "weeks old. busy deploys often, also during a --rollout. In broken, one "
        "workload in twenty cannot start new pods. wide is services with hundreds of instance "
        "types and larger DaemonSets, and wide-on-demand is the same without spot. stateful is "
        "services with six StatefulSets. mixed has three NodePools, volumes, Jobs and PDBs that "
        "allow no eviction, and mixed-unblocked is the same without those PDBs."
    ),
)
@click.option(
    "--deployments",
    type=click.IntRange(1, MAX_DEPLOYMENTS),
    help="The size of the trace. The default is 120 (about 46 nodes), or 240 for mixed (about 60).",
)
@click.option(
    "--hours",
    type=FiniteRange(min=0, max=MAX_HOURS, min_open=True),
    default=1.0,
    show_default=True,
    help="Simulated time. With --demand FILE, the default is the length of the recording.",
)
@click.option(
    "--churn",
    type=FiniteRange(min=0, max=100),
    default=0.1,
    show_default=True,
    help="The share of ReplicaSet pods that is added or removed per hour.",
)
@_demand_options
@click.option(
    "--rollout",
    type=click.Choice(["good", "bad"]),
    help=(
        "Give every NodePool a new node image, and end once that rollout is over. The workloads "
        "stand still, except in --trace busy. No pod becomes ready on a bad image, which is "
        "reverted after 15 minutes."
    ),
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
@click.option(
    "--compare",
    is_flag=True,
    help=(
        "Also replay the same demand under a model of Karpenter, and compare the two, with and "
        "without the consolidation policy Balanced."
    ),
)
@click.option(
    "--packing",
    is_flag=True,
    help="With --compare, also show what the scheduler's MostAllocated scoring would save.",
)
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "markdown", "json", "html"]),
    default="text",
    show_default=True,
    help="Output format. With --compare, markdown suits a pull request, and html adds a chart.",
)
def replay(
    source: SourceOptions,
    edits: tuple[str, ...],
    expect: str,
    output: str,
    *,
    compare: bool,
    **options: Any,
) -> None:
    """Run unmoor on an in-memory copy of a cluster; report cost, evictions and violations.

    Where Karpenter manages the cluster, unmoor runs beside a model of it, with the NodePools
    adopted. The same dump, options and seed give the same report. A live cluster is only read.
    """
    configure_logging(level="warning", log_format="text")  # The default is standard output.
    if output in {"markdown", "html"} and not compare:
        raise click.UsageError(f"-o {output} shows a comparison with Karpenter: add --compare")
    if (packing := options.pop("packing")) and not compare:
        raise click.UsageError("--packing extends a comparison with Karpenter: add --compare")
    run_both = comparison.compare_with_packing if packing else comparison.compare
    expected = (
        expectations.read_expectations(expect) if expect else expectations.ReplayExpectations()
    )
    snapshot, scenario = _read_input(source, edits, options)
    gc.freeze()  # The snapshot lives until exit, so collections need not visit it.
    with status_line() as progress:
        both = run_both(snapshot, scenario, progress) if compare else None
        report = both.unmoor if both else virtual_time.run(run.replay(snapshot, scenario, progress))
    unmet = list(expectations.find_unmet(expected, report, snapshot.store))
    if output == "json":
        document = msgspec.to_builtins(both or report)
        print_json(document | {"input": snapshot.summary(), "unmet": unmet})
    elif both:
        _print_comparison(both, snapshot, output)
    else:
        terminal.echo("\n".join(format_report(report, snapshot)))
    if crashes := (both or report).crashes:
        raise Failure("internal error, please report this bug:", crashes[0].splitlines())
    if unmet:
        raise Failure(f"{pluralize(len(unmet), 'expectation')} in {expect} failed:", unmet)


def _read_input(
    source: SourceOptions, edits: tuple[str, ...], options: dict[str, Any]
) -> tuple[ClusterSnapshot, ReplayScenario]:
    _check_combinations(click.get_current_context())
    demand = _DemandSource(options)
    if options["deployments"] is None:
        options["deployments"] = PROFILES[options["trace"] or "services"].default_deployments
    options |= {"churn": 0.0} if options["rollout"] else {"rollout": ""}
    if options["trace"]:
        options |= {"churn": 0.0, "mode": source.mode or "beside"}
        scenario = ReplayScenario(**options)
        return _provision_trace(source, scenario, edits), scenario
    options |= {"trace": "", "mode": source.mode}
    scenario = ReplayScenario(**options)
    snapshot = read_snapshot(source, keeps_raw=True, edits=edits)
    if scenario.rollout and not list_pools(snapshot.store):
        raise Failure(
            "the input has no NodePools, or only static ones: add them with another --from, or "
            "remove --rollout"
        )
    return snapshot, demand.apply(snapshot, scenario)


def _print_comparison(both: ReplayComparison, snapshot: ClusterSnapshot, output: str) -> None:
    if output == "text":
        terminal.echo_lines(formats.render_text(both, snapshot))
    else:
        render = formats.render_html if output == "html" else formats.render_markdown
        click.echo(render(both, snapshot).encode())


def _check_combinations(context: click.Context) -> None:
    flags = {
        option.name: option.opts[0]
        for option in context.command.params
        if context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
    }
    if "deployments" in flags and "trace" not in flags:
        raise click.UsageError("--deployments sets the size of a trace: add --trace services")
    if "rollout" in flags and (others := [flags[n] for n in ("churn", "demand") if n in flags]):
        raise click.UsageError(f"--rollout keeps the workloads as they are: remove {others[0]}")
    if "trace" in flags and (others := [flags[n] for n in _NOT_FOR_TRACES if n in flags]):
        raise click.UsageError(f"--trace generates its own cluster and demand: remove {others[0]}")


def _provision_trace(
    source: SourceOptions, scenario: ReplayScenario, edits: tuple[str, ...]
) -> ClusterSnapshot:
    prices, trace = read_prices(source), scenario.generate_trace()
    # Provisioning is slow, so first try the edits that need no workloads on the empty cluster.
    if early := [e for e in edits if not e.lower().startswith(("node/", "pod/", "pdb/"))]:
        empty = trace_cluster.build_snapshot(trace, scenario.seed, prices, batches=[SetupBatch(0)])
        apply_edits(empty, early)
    with status_line() as progress:
        snapshot = trace_cluster.build_snapshot(trace, scenario.seed, prices, progress)
    name = f"trace {scenario.trace} from {trace.start_hour:02}:00"
    return apply_edits(replace(snapshot, source=name), edits)
