"""``unmoor drain``: drains nodes of any cluster with the controller's drain logic."""

import asyncio
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any

import click
import msgspec

from unmoor.app.cli.options import (
    DURATION,
    CliCommand,
    cluster_options,
    output_option,
    parse_node_name,
)
from unmoor.errors import Failure
from unmoor.model.formatting import format_names, pluralize
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
lazy from unmoor.app import signals
lazy from unmoor.app.connect import connect
lazy from unmoor.app.drain import drain_warnings, surges
lazy from unmoor.app.drain.drain_warnings import DrainWarning
lazy from unmoor.app.drain.dry_run import NodeDryRun, dry_run_drain, get_node
lazy from unmoor.app.drain.history import ManualDrain
lazy from unmoor.app.drain.owner_notes import list_all
lazy from unmoor.app.drain.progress import (
    DrainPrinter,
    JsonLinePrinter,
    LinePrinter,
    LiveTablePrinter,
)
lazy from unmoor.app.drain.runner import DrainPorts, DrainResult, NodeDrainer
lazy from unmoor.app.observability.logging import configure_logging
lazy from unmoor.kube.client import KubeApi
lazy from unmoor.model.config.timing import Timing
lazy from unmoor.model.core.pod import Pod
lazy from unmoor.model.kinds import NODES, PODS
lazy from unmoor.model.moment import Moment
lazy from unmoor.model.state.snapshot import View
lazy from unmoor.runtime.clock import SystemClock
lazy from unmoor.runtime.ports import ApiError, Clock, Query
lazy from unmoor.runtime.recorder import EventRecorder

MAX_BLOCKERS_SHOWN = 10
"""The most blockers that the final error lists. The progress output has shown all of them."""
EVENT_FLUSH_TIMEOUT_S = 1.0


class DrainCliOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of ``unmoor drain``."""

    kubeconfig: str
    context: str
    nodes: tuple[str, ...]
    selector: str | None = None
    deadline_s: float | None
    timeout_s: float | None
    force: bool = False
    delete_emptydir_data: bool = False
    ignore_floors: bool = False
    output: str

    @property
    def refused(self) -> tuple[DrainWarning, ...]:
        """The losses that no flag accepts."""
        return tuple(kind for kind, flag in drain_warnings.FLAGS.items() if flag not in self.flags)

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags that were given and that a repeated drain needs too."""
        given = {
            "--force": self.force,
            "--delete-emptydir-data": self.delete_emptydir_data,
            "--ignore-floors": self.ignore_floors,
        }
        return tuple(flag for flag, is_given in given.items() if is_given)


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
        "unmoor drain worker-1 worker-2 --timeout 15m",
        "unmoor drain worker-1 --force --delete-emptydir-data",
        "unmoor drain worker-1 --dry-run",
        "unmoor drain -l topology.kubernetes.io/zone=us-east-1a --dry-run",
        "unmoor drain worker-1 --deadline 10m -o json",
    ),
)
@click.argument("nodes", nargs=-1, metavar="[NODE]...")
@click.option(
    "-l",
    "--selector",
    metavar="SELECTOR",
    help=(
        "Drain the nodes that match this label selector, in the order of their names. Each is "
        "cordoned in its turn; run `kubectl cordon -l` first to keep pods off the later ones."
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
        "lose all its pods at once."
    ),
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

    If a drain fails or is interrupted with Ctrl-C, the node stays cordoned and later nodes are not
    started. Run the same command again to resume, or `kubectl uncordon` to make the node
    schedulable again.

    Each moved pod is logged to standard error. If unmoor is installed, `unmoor history --pods`
    shows it too.

    A DURATION has units, as in 1h30m, 90s or 300ms; a bare integer means seconds.

    --dry-run sends dry-run evictions to the API server; exit code 1 means that an eviction is
    currently blocked.
    """
    options = DrainCliOptions(
        nodes=tuple(dict.fromkeys(parse_node_name(node) for node in nodes)), **kwargs
    )
    if bool(nodes) == (options.selector is not None):
        raise click.UsageError("specify either NODE... or --selector")
    if options.selector is not None and not options.selector.strip():
        raise click.UsageError("--selector is empty, which would drain every node: name a label")
    if surge and options.ignore_floors:
        raise click.UsageError("--surge keeps the floors, so it excludes --ignore-floors")
    configure_logging(level="error", log_format="text")
    if dry_run:
        if asyncio.run(signals.run_until_signal(_dry_run(options))) is None:
            raise Failure("interrupted: nothing was changed")
        return
    session = _DrainSession(options)
    if asyncio.run(signals.run_until_signal(session.run())) is None:
        raise session.interrupted_error()


class _DrainSession:
    def __init__(self, options: DrainCliOptions) -> None:
        self._options = options
        self._current: NodeDrainer | None = None
        self._results: list[DrainResult] = []
        self._is_interrupted = False

    async def run(self) -> bool:
        """Drain the nodes in order; raise Failure at the first that is not drained."""
        try:
            await self._drain()
        except asyncio.CancelledError:
            self._is_interrupted = True
            raise
        finally:
            current = self._current
            if current is not None and current.node not in {r.node for r in self._results}:
                self._results.append(current.current_result())
            if self._options.output == "json" and self._results:
                print_json(self._summary())
        if not self._results[-1].is_drained:
            raise self._not_drained_error(self._results[-1])
        return True

    async def _drain(self) -> None:
        clock, options = SystemClock(), self._options
        async with connect(options.kubeconfig, options.context, clock) as api:
            options = self._options = await _resolve_selector(api, options)
            await self._check_nodes(api, clock)
            with _make_printer(options.output) as printer:
                for name in options.nodes:
                    self._results.append(await self._drain_node(api, clock, name, printer))
                    printer.print_result(self._results[-1])
                    if not self._results[-1].is_drained:
                        break

    async def _check_nodes(self, api: KubeApi, clock: Clock) -> None:
        """Check all nodes and their pods before the first is modified."""
        options = self._options
        for name in options.nodes:
            await get_node(api, name)
        if not options.ignore_floors:
            await surges.check_access(api, surges.WITHOUT_FLOORS)
        if len(options.nodes) == 1:
            return  # Its drain checks the pods before the cordon, and within --timeout.
        on_nodes: list[Pod] = []
        for name in options.nodes:
            on_nodes += (await list_all(api, PODS, Query(fields=f"spec.nodeName={name}")))[0]
        if refusal := self._refuse(options.nodes, View.from_objects(*on_nodes), clock.now()):
            raise Failure(refusal)

    def _refuse(self, nodes: Sequence[str], view: View, moment: Moment) -> str:
        refusals = drain_warnings.list_refusals(view, nodes, moment, self._options.refused)
        if not refusals:
            return ""
        state = "" if self._results or self._may_have_written else "; nothing was changed"
        return f"cannot drain {format_names(nodes)}: {'; '.join(refusals)}{state}"

    async def _drain_node(
        self, api: KubeApi, clock: Clock, name: str, printer: DrainPrinter
    ) -> DrainResult:
        recorder = EventRecorder(api, clock, component="unmoor-drain")
        recorder_task = asyncio.create_task(recorder.run())
        manual, is_drained = ManualDrain(name, clock.now().wall), False
        drainer = self._current = NodeDrainer(
            DrainPorts(api, clock, recorder),
            name,
            printer.print_event,
            partial(self._refuse, (name,)),
        )
        drainer.cause = drainer.cause._replace(command=manual.name)
        try:
            if not self._options.ignore_floors:
                drainer.enable_surges("all", Timing().surge_timeout_s)
            result = await drainer.run(
                deadline_s=self._options.deadline_s, timeout_s=self._options.timeout_s
            )
            is_drained = result.is_drained
            return result
        finally:
            now = clock.now().wall
            if warning := await manual.store(api, drainer.moves, now, is_drained=is_drained):
                terminal.echo(f"warning: {warning}", err=True)
            with suppress(TimeoutError):
                await asyncio.wait_for(recorder.flush(), EVENT_FLUSH_TIMEOUT_S)
            recorder_task.cancel()
            await asyncio.wait({recorder_task})

    def _summary(self) -> dict[str, object]:
        return {
            "drained": [result.node for result in self._results if result.is_drained],
            "interrupted": self._is_interrupted,
            "nodes": [msgspec.to_builtins(result) for result in self._results],
            "not_begun": self._options.nodes[len(self._results) :],
        }

    def _not_drained_error(self, last: DrainResult) -> Failure:
        omitted = len(last.blockers) - MAX_BLOCKERS_SHOWN
        return Failure(
            f"node/{last.node} is not drained and {self._describe_cordon(last)}",
            (
                *(last.blockers[:MAX_BLOCKERS_SHOWN] or ("no blocker was found",)),
                *((f"and {omitted} more",) if omitted > 0 else ()),
                *self._next_steps(last),
            ),
        )

    def interrupted_error(self) -> Failure:
        """Describe the state that Ctrl-C leaves behind."""
        if not self._results:
            return Failure("interrupted: nothing was changed")
        last = self._results[-1]
        if last.is_drained:
            return Failure(
                f"interrupted: node/{last.node} is drained", self._describe_other_nodes()
            )
        remaining = (
            ""
            if last.remaining is None
            else f" with {pluralize(len(last.remaining), 'pod')} remaining"
        )
        message = f"interrupted: node/{last.node} {self._describe_cordon(last)}{remaining}"
        return Failure(message, self._next_steps(last))

    def _describe_cordon(self, last: DrainResult) -> str:
        if last.is_cordoned:
            return "stays cordoned"
        return "may be cordoned" if self._may_have_written else "was not changed"

    @property
    def _may_have_written(self) -> bool:
        return self._current is not None and self._current.may_have_written

    def _next_steps(self, last: DrainResult) -> tuple[str, ...]:
        name = last.node
        # Otherwise a user may have set the cordon.
        is_own_cordon = last.is_cordoned or self._may_have_written
        advice = f"resume, or `kubectl uncordon {name}` to cancel" if is_own_cordon else "retry"
        arguments = " ".join((name, *self._options.flags))
        return (f"run `unmoor drain {arguments}` to {advice}", *self._describe_other_nodes())

    def _describe_other_nodes(self) -> tuple[str, ...]:
        """Return a line each for the nodes already drained and those not started."""
        before = ", ".join(result.node for result in self._results[:-1])
        after = ", ".join(self._options.nodes[len(self._results) :])
        return (
            *((f"drained: {before}",) if before else ()),
            *((f"not started: {after}",) if after else ()),
        )


async def _resolve_selector(api: KubeApi, options: DrainCliOptions) -> DrainCliOptions:
    """Return the options with the nodes that match now. Nodes that join later are not drained."""
    if options.selector is None:
        return options
    try:
        page = await api.list(NODES.raw(), Query(labels=options.selector))
    except ApiError as error:
        if error.code != HTTPStatus.BAD_REQUEST:
            raise
        problem = f"{options.selector!r}: {error.message}; use a form such as key=value,key2!=value"
        raise click.BadParameter(problem, param_hint="--selector") from None
    nodes = tuple(sorted(node["metadata"]["name"] for node in page.items))
    if not nodes:
        raise Failure(
            f"no node matches --selector {options.selector!r}; see `kubectl get nodes "
            "--show-labels`"
        )
    terminal.echo(f"{pluralize(len(nodes), 'node')} selected: {format_names(nodes)}", err=True)
    return msgspec.structs.replace(options, nodes=nodes)


def _make_printer(output: str) -> DrainPrinter:
    if output == "json":
        return JsonLinePrinter()
    return LiveTablePrinter() if sys.stdout.isatty() else LinePrinter()


async def _dry_run(options: DrainCliOptions) -> bool:
    clock = SystemClock()
    async with connect(options.kubeconfig, options.context, clock) as api:
        options = await _resolve_selector(api, options)
        results = [
            await dry_run_drain(
                api, name, clock.now(), surge=not options.ignore_floors, refused=options.refused
            )
            for name in options.nodes
        ]
    for result in results:
        if options.output == "json":
            print_json(msgspec.to_builtins(result))
        else:
            _print_dry_run(result)
    blocked = [result.node for result in results if not result.is_drainable]
    if blocked:
        raise Failure(f"evictions would be blocked on {', '.join(blocked)}; nothing was changed")
    return True


def _print_dry_run(result: NodeDryRun) -> None:
    cordon_state = "is already cordoned" if result.is_cordoned else "would be cordoned"
    terminal.echo(f"node/{result.node} {cordon_state}")
    width = max((len(pod.pod) for pod in result.pods), default=0)
    labels = {"evicted": "would evict", "awaited": "would await", "held": "blocked"}
    labels["surged"] = "would surge"
    for pod in result.pods:
        action = labels.get(pod.action, pod.action)
        terminal.echo(f"  {action:<11} {pod.pod:<{width}}  {pod.reason}")
    for note in result.notes:
        terminal.echo(f"  note: {note}")
    terminal.echo("  nothing was changed")
