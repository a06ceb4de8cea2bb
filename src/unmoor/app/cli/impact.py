"""``unmoor impact``: predicts what draining nodes does to each workload."""

from typing import Any, NamedTuple

import click
from click.core import ParameterSource

from unmoor.app.cli.options import DURATION, CliCommand, output_option, parse_node_name
from unmoor.app.cli.source_options import SourceOptions, object_options, read_inventory, status_line
from unmoor.errors import Failure
from unmoor.model.formatting import format_names, pluralize
from unmoor.reports import terminal
lazy from unmoor.analysis.impact.predict import predict
lazy from unmoor.analysis.impact.schema import Harm, Impact, Scope
lazy from unmoor.analysis.status.webhook import is_protecting
lazy from unmoor.model.core import label_selector
lazy from unmoor.model.kinds import NAMESPACES, NODES, PODS
lazy from unmoor.model.state.snapshot import View
lazy from unmoor.reports.render import impact_text, reports
lazy from unmoor.snapshot import loader

LIMIT = "limit"
FAILURES = ("down", "blocked", "lost", "local-data", "pending", LIMIT)


class ImpactOptions(NamedTuple):
    """The command-line options of ``unmoor impact``."""

    nodes: tuple[str, ...]
    selector: str | None
    pod_namespaces: tuple[str, ...]
    limit_s: float | None
    stop_s: float | None
    adds_nodes: bool
    fail_on: tuple[str, ...]
    shows_all: bool
    output: str


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor impact",
        "unmoor impact --sample",
        "unmoor impact -l eks.amazonaws.com/nodegroup=apps --limit 15m",
        "unmoor impact node/worker-1 -n shop",
        "unmoor impact --from cluster.json.gz --fail-on down --fail-on blocked -o json",
    ),
)
@click.argument("nodes", nargs=-1, metavar="[NODE]...")
@click.option("-l", "--selector", metavar="SELECTOR", help="Take the nodes with these labels.")
@click.option(
    "-n",
    "--pod-namespace",
    "pod_namespaces",
    multiple=True,
    metavar="NAME",
    help="Report only the workloads of this namespace. May be repeated.",
)
@click.option(
    "--limit",
    "limit_s",
    type=DURATION,
    metavar="DURATION",
    help="Name the nodes whose drain takes longer, such as the 15m that EKS allows.",
)
@click.option(
    "--stop-time",
    "stop_s",
    type=DURATION,
    metavar="DURATION",
    help=(
        "How long pods need to stop, within their grace periods. No cluster shows that, so the "
        "default is 2s, or 15s with a preStop hook."
    ),
)
@click.option(
    "--add-nodes",
    "adds_nodes",
    is_flag=True,
    help=(
        "Assume that a node is added for pods without room, as by cluster-autoscaler or a node "
        "group's upgrade. Karpenter's nodes need no flag."
    ),
)
@click.option(
    "--fail-on",
    type=click.Choice(FAILURES),
    multiple=True,
    help=(
        "Exit with 1 if a drain does this today, which means with unmoor if its webhook runs. May "
        "be repeated."
    ),
)
@click.option("--all", "shows_all", is_flag=True, help="Print every affected workload.")
@object_options
@output_option
def impact(source: SourceOptions, **kwargs: Any) -> None:
    """Show what draining each node would do to each workload, with and without unmoor.

    It predicts `kubectl drain` for the nodes one by one, by default for all in the order of their
    names. Each node returns or is replaced, and the workloads recover, before the next one starts.

    The table has the fewest ready pods of each affected workload, worst first, with the cause, and
    a remedy for what unmoor's eviction webhook cannot fix. A workload is down if it has no ready
    pod, or loses its majority.

    It needs nothing installed in the cluster, and only the role in deploy/rbac-reader.yaml.
    """
    options = ImpactOptions(**kwargs)
    _validate(options)
    with loader.without_gc(), status_line() as progress:
        with read_inventory(source, keeps_raw=False) as objects:
            snapshot = loader.assemble_without_prices(objects)
        view = snapshot.store
        _check_namespaces(view, options.pod_namespaces)
        nodes, namespaces = _select_nodes(view, options), frozenset(options.pod_namespaces)
        scope = Scope(nodes, namespaces, options.limit_s, options.stop_s, options.adds_nodes)
        result = predict(view, snapshot.moment, scope, progress)
    is_installed = is_protecting(snapshot.installation, snapshot.moment.wall)
    lines = impact_text.format_impact(
        result, is_installed=is_installed, shows_all=options.shows_all
    )
    reports.print_report(snapshot, options.output, result, lines)
    if failures := _list_failures(result, options.fail_on, has_unmoor=is_installed):
        raise Failure("; ".join(failures))
    if options.fail_on and not snapshot.is_safe:
        raise Failure("the input is incomplete, so --fail-on cannot pass; use unmoor dump")


def _validate(options: ImpactOptions) -> None:
    if options.nodes and options.selector is not None:
        raise click.UsageError("specify either NODE... or --selector")
    if options.limit_s == 0:
        raise click.BadParameter("must be greater than 0", param_hint="--limit")
    if LIMIT in options.fail_on and options.limit_s is None:
        raise click.UsageError("--fail-on limit needs --limit")
    is_explicit = click.get_current_context().get_parameter_source("namespace")
    if is_explicit is ParameterSource.COMMANDLINE and not options.pod_namespaces:
        terminal.echo("note: --namespace is that of the settings; -n selects workloads", err=True)


def _check_namespaces(view: View, selected: tuple[str, ...]) -> None:
    """A misspelled namespace would pass every ``--fail-on``."""
    known = {name for _, name in view.all(NAMESPACES)} | {name for name, _ in view.all(PODS)}
    if unknown := [name for name in selected if name not in known]:
        raise Failure(f"namespace {format_names(unknown)} not found; see `kubectl get namespaces`")


def _select_nodes(view: View, options: ImpactOptions) -> tuple[str, ...]:
    if named := tuple(dict.fromkeys(map(parse_node_name, options.nodes))):
        if missing := [name for name in named if view.node(name) is None]:
            raise Failure(f"node/{format_names(missing)} not found; see `kubectl get nodes`")
        return named
    try:
        selector = label_selector.parse(options.selector or "")
    except label_selector.SelectorError as error:
        problem = f"{error}; use a form such as key=value,key2!=value"
        raise click.BadParameter(problem, param_hint="--selector") from None
    if nodes := tuple(n.name for n in view.sorted(NODES) if selector.matches(n.metadata.labels)):
        return nodes
    if not view.all(NODES):
        raise Failure("the input has no Nodes; add them, or use `unmoor dump`")
    raise Failure(
        f"no node matches --selector {options.selector!r}; see `kubectl get nodes --show-labels`"
    )


def _list_failures(result: Impact, fail_on: tuple[str, ...], *, has_unmoor: bool) -> list[str]:
    totals = result.with_unmoor if has_unmoor else result.without_unmoor
    failures = []
    for value in dict.fromkeys(fail_on):
        if value == LIMIT:
            count, noun = len(totals.nodes_over_limit) + len(totals.blocked_nodes), "node"
        else:
            outcomes = result.list_outcomes(has_unmoor=has_unmoor)
            count, noun = sum(outcome.has(Harm(value)) for outcome in outcomes), "workload"
        if count:
            failures.append(f"--fail-on {value} applies to {pluralize(count, noun)}")
    return failures
