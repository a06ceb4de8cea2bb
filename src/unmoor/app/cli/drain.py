"""``unmoor drain``: drains nodes of any cluster with the controller's drain logic."""

import asyncio
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from unmoor.app.cli.options import (
    DURATION,
    CliCommand,
    cluster_options,
    output_option,
    parse_node_name,
)
from unmoor.errors import Failure
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app import signals
lazy from unmoor.app.connect import connect
lazy from unmoor.app.drain.dry_run import NodeDryRun, dry_run_all
lazy from unmoor.app.drain.options import DrainCliOptions, resolve_selector
lazy from unmoor.app.drain.session import DrainSession, MaintenanceSession
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.model.config.timing import Timing
lazy from unmoor.reports.render import impact_text
lazy from unmoor.runtime.clock import SystemClock

EXEC_FLAGS = (
    *("--exec", "--wait-for-reboot", "--no-reboot", "--exec-timeout", "--wait-timeout"),
    *("--rerun", "--assume-done"),
)


def _validate_positive(_context: click.Context, _option: click.Parameter, limit_s: float) -> float:
    if limit_s == 0:
        raise click.BadParameter("must be greater than 0")
    return limit_s


def _validate_timeout(
    _context: click.Context, _option: click.Parameter, timeout_s: float | None
) -> Any:
    """Reject timeouts that are too short, and 0, which users may mistake for "no limit"."""
    if timeout_s is None:
        return None
    if timeout_s == 0:
        raise click.BadParameter("must be greater than 0; omit --timeout to wait indefinitely")
    min_s = Timing().cordon_propagation_delay_s
    if timeout_s <= min_s:
        raise click.BadParameter(
            f"{timeout_s:g} s is too short: a drain waits at least {min_s:g} s after the cordon, "
            "because pods bound just before it may still appear; use a longer timeout"
        )
    return timeout_s


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor drain node/ip-10-0-1-7",
        "unmoor drain -l role=worker --wait-for-reboot --exec 'ssh \"$NODE_ADDRESS\" sudo reboot'",
        "unmoor drain worker-1 worker-2 --timeout 15m",
        "unmoor drain worker-1 --force --delete-emptydir-data",
        "unmoor drain worker-1 --dry-run",
        "unmoor drain -l topology.kubernetes.io/zone=us-east-1a --dry-run",
        "unmoor drain worker-1 --deadline 10m -o json",
    ),
    option_groups={
        "Usual options": (
            *("--selector", "--dry-run", "--timeout", "--force", "--delete-emptydir-data"),
            "--output",
        ),
        "Patching nodes": EXEC_FLAGS,
    },
)
@click.argument("nodes", nargs=-1, metavar="[NODE]...")
@click.option(
    "-l",
    "--selector",
    metavar="SELECTOR",
    help=(
        "Drain the nodes that match this label selector, in the order of their names. Each is "
        "cordoned in its turn."
    ),
)
@click.option(
    "--deadline",
    "deadline_s",
    type=DURATION,
    metavar="DURATION",
    help=(
        "Delete remaining pods after this long, ignoring PDBs. Grace periods are shortened to the "
        "time left; a pod that was blocked until the deadline gets 1 s. By default PDBs are always "
        "respected."
    ),
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    callback=_validate_timeout,
    metavar="DURATION",
    help=(
        "Give up on a node after this long and leave it cordoned. Must be more than 5 s. No "
        "timeout by default."
    ),
)
@click.option(
    "--force", is_flag=True, help="Also evict pods without a controller, which are not recreated."
)
@click.option(
    "--delete-emptydir-data",
    is_flag=True,
    help="Also evict pods with emptyDir volumes, whose data is lost.",
)
@click.option(
    "--ignore-daemonsets",
    is_flag=True,
    expose_value=False,
    help="Accepted for compatibility with kubectl. The pods of DaemonSets always stay.",
)
@click.option(
    "--ignore-floors",
    is_flag=True,
    help=(
        "Evict pods as fast as their PDBs allow, as kubectl does. A workload without a PDB may "
        "lose all its pods at once. If unmoor's webhook runs, it still keeps the floors."
    ),
)
@click.option(
    "--allow-pending",
    is_flag=True,
    help=(
        "Start even if pods would fit on no other node, as when an autoscaler adds one. If no "
        "node comes, single replicas are evicted last, and are down until this node returns. Pods "
        "on Karpenter's nodes need no flag."
    ),
)
@click.option(
    "--exec",
    "command",
    metavar="COMMAND",
    help=(
        "Run this shell command on your machine after each drain, with $NODE_NAME and "
        "$NODE_ADDRESS set. It has no terminal, and its output goes to standard error. The node is "
        "then uncordoned, and the next one starts when its DaemonSets and the moved workloads are "
        "ready."
    ),
)
@click.option(
    "--wait-for-reboot",
    is_flag=True,
    help="The command reboots the node. A new boot ID, not the exit code, shows its success.",
)
@click.option(
    "--no-reboot", is_flag=True, help="The command does not reboot the node, and must exit with 0."
)
@click.option(
    "--exec-timeout",
    "exec_timeout_s",
    type=DURATION,
    default="1h",
    show_default=True,
    callback=_validate_positive,
    metavar="DURATION",
    help="Stop a command that runs for longer.",
)
@click.option(
    "--wait-timeout",
    "wait_timeout_s",
    type=DURATION,
    default="15m",
    show_default=True,
    callback=_validate_positive,
    metavar="DURATION",
    help="The limit of each wait for a reboot, a node or its workloads.",
)
@click.option(
    "--rerun",
    is_flag=True,
    help="Run the command again on the node where an earlier run did not learn its outcome.",
)
@click.option(
    "--assume-done",
    is_flag=True,
    help="Go on past the command, or the wait for pods, at which an earlier run stopped.",
)
@click.option("--surge", is_flag=True, help="Keep the floors. This is the default.")
@click.option(
    "--dry-run", is_flag=True, help="Show what would happen to each pod, without changing anything."
)
@cluster_options
@output_option
def drain(nodes: tuple[str, ...], *, dry_run: bool, surge: bool, **kwargs: Any) -> None:
    """Cordon and drain nodes of any cluster, one at a time, keeping workloads available.

    Pods move as in their workloads' rolling updates. A workload keeps its floor, which is its
    replicas minus its maxUnavailable. If a Deployment can spare no pod, each new pod starts before
    an old one is evicted. PDBs are always respected, unless a --deadline passes; the remaining pods
    are then deleted.

    Regular pods are evicted first, then system-cluster-critical and system-node-critical pods.
    DaemonSet and static pods stay. Like `kubectl drain`, it refuses pods without a controller
    unless given --force, and pods with emptyDir volumes unless given --delete-emptydir-data. It
    checks all nodes for them before it cordons any. Pods annotated karpenter.sh/do-not-disrupt or
    karpenter.sh/do-not-evict are listed, and then evicted.

    It also refuses to start if the pods would not fit on the other nodes. Pods that selectors,
    volumes or anti-affinity tie to their node are exempt, since they can only wait for it.

    With --exec, it patches the nodes in turn: it drains one, runs the command, waits for the node,
    and uncordons it. No node starts while another is NotReady or unfinished.

    If a drain fails or is interrupted with Ctrl-C, the node stays cordoned and later nodes are not
    started. Run the same command again to resume, or `kubectl uncordon` to make the node
    schedulable again.

    Each moved pod is logged to standard error. If unmoor is installed, `unmoor history --pods`
    shows it too.

    A DURATION has units, as in 1h30m, 90s or 300ms; a bare integer means seconds.

    --dry-run prints the prediction of `unmoor impact`, which ignores --deadline, and sends dry-run
    evictions to the API server. Exit code 1 means that the drain would be refused or blocked.
    """
    options = DrainCliOptions(
        nodes=tuple(dict.fromkeys(parse_node_name(node) for node in nodes)), **kwargs
    )
    if bool(nodes) == (options.selector is not None):
        raise click.UsageError("specify either NODE... or --selector")
    if options.selector is not None and not options.selector.strip():
        raise click.UsageError("--selector is empty, which would drain every node: name a label")
    _validate_exec(options)
    if surge and options.ignore_floors:
        raise click.UsageError("--surge keeps the floors, so it excludes --ignore-floors")
    configure_logging(level="error", log_format="text")
    if dry_run:
        if asyncio.run(signals.run_until_signal(_dry_run(options))) is None:
            raise Failure("interrupted: nothing was changed")
        return
    session = (DrainSession if options.command is None else MaintenanceSession)(options)
    if asyncio.run(signals.run_until_signal(session.run())) is None:
        raise session.interrupted_error()


def _validate_exec(options: DrainCliOptions) -> None:
    if options.command is None:
        context = click.get_current_context()
        for param in context.command.params:
            is_given = context.get_parameter_source(param.name or "") is ParameterSource.COMMANDLINE
            if is_given and param.opts[0] in EXEC_FLAGS:
                raise click.UsageError(f"{param.opts[0]} needs --exec")
    elif not options.command.strip():
        raise click.UsageError("--exec is empty: give the command to run for each node")
    elif options.wait_for_reboot == options.no_reboot:
        raise click.UsageError(
            "--exec needs either --wait-for-reboot or --no-reboot, because a node still looks "
            "Ready when `reboot` returns"
        )
    elif options.rerun and options.assume_done:
        raise click.UsageError("specify either --rerun or --assume-done")


async def _dry_run(options: DrainCliOptions) -> bool:
    clock = SystemClock()
    async with connect(options.kubeconfig, options.context, clock) as api:
        options = await resolve_selector(api, options)
        results, impact = await dry_run_all(api, options, clock.now())
    for result in results:
        if options.output == "json":
            print_json(msgspec.to_builtins(result))
        else:
            _print_dry_run(result, options)
    if results and options.output != "json":
        forecast = impact_text.format_forecast(impact, has_unmoor=not options.ignore_floors)
        terminal.echo_lines(("", *forecast))
        if options.ignore_floors:
            terminal.echo("This forecast ignores unmoor's webhook, which would keep the floors.")
        if options.allow_pending:
            terminal.echo("With --allow-pending, this assumes a new node for pods without room.")
        if options.command is not None:
            terminal.echo("The forecast omits the command, and the waits that follow it.")
    blocked = [result.node for result in results if not result.is_drainable]
    if blocked:
        raise Failure(f"evictions would be blocked on {', '.join(blocked)}; nothing was changed")
    return True


def _print_dry_run(result: NodeDryRun, options: DrainCliOptions) -> None:
    cordon_state = "is already cordoned" if result.is_cordoned else "would be cordoned"
    terminal.echo(f"node/{result.node} {cordon_state}")
    width = max((len(pod.pod) for pod in result.pods), default=0)
    labels = {"evicted": "would evict", "awaited": "would await", "held": "blocked"}
    labels["surged"] = "would surge"
    for pod in result.pods:
        action = labels.get(pod.action, pod.action)
        terminal.echo(f"  {action:<11} {pod.pod:<{width}}  {pod.reason}")
    for refusal in result.refusals:
        terminal.echo(f"  refused: {refusal}")
    if options.command is not None:
        wait = "its reboot" if options.wait_for_reboot else "the node"
        ending = "leave it cordoned" if result.is_cordoned else "uncordon it"
        terminal.echo(f"  would run the command, wait for {wait}, and {ending}")
    for note in result.notes:
        terminal.echo(f"  note: {note}")
    terminal.echo("  nothing was changed")
