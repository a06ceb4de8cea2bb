"""``unmoor drain``: drains nodes of any cluster with the controller's drain logic."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click
import msgspec

from unmoor.app.cli.options import (
    DURATION,
    CliCommand,
    cluster_options,
    output_option,
    parse_node_name,
)
from unmoor.app.errors import Failure
from unmoor.app.render.json_output import print_json
from unmoor.model.formatting import pluralize

if TYPE_CHECKING:
    from unmoor.app.drain.dry_run import NodeDryRun
    from unmoor.app.drain.progress import DrainPrinter
    from unmoor.app.drain.runner import DrainResult, NodeDrainer
    from unmoor.kube.client import KubeApi
    from unmoor.runtime.ports import Clock

MAX_BLOCKERS_SHOWN = 10
"""Applies to the final error only; the progress output has shown all of them."""
EVENT_FLUSH_TIMEOUT_S = 1.0


class DrainCliOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The command-line options of ``unmoor drain``."""

    kubeconfig: str
    context: str
    nodes: tuple[str, ...]
    deadline_s: float | None
    timeout_s: float | None
    output: str


def _validate_timeout(
    _context: click.Context, _option: click.Parameter, timeout_s: float | None
) -> Any:
    """Reject timeouts that are too short, and 0, which users may mistake for "no limit"."""
    if timeout_s is None:
        return None
    if timeout_s == 0:
        raise click.BadParameter("0 leaves no time: leave --timeout out to wait for ever")
    from unmoor.model.config.timing import Timing  # noqa: PLC0415  # keeps --help fast

    min_s = Timing().cordon_quiet_s
    if timeout_s <= min_s:
        raise click.BadParameter(
            f"{timeout_s:g} s are too few: no node is drained before its cordon is {min_s:g} s "
            "old, because pods that were bound just before it may still appear; give more"
        )
    return timeout_s


@click.command(
    cls=CliCommand,
    examples=(
        "unmoor drain node/ip-10-0-1-7",
        "unmoor drain worker-1 worker-2 --timeout 15m",
        "unmoor drain worker-1 --dry-run",
        "unmoor drain worker-1 --deadline 10m -o json",
    ),
)
@click.argument("nodes", nargs=-1, required=True, metavar="NODE...")
@click.option(
    "--deadline",
    "deadline_s",
    type=DURATION,
    metavar="DURATION",
    help="When it is over, a node's pods go past their budgets. Grace shrinks to what is left of "
    "it: a pod that its budget held until then gets 1 s. By default budgets hold for ever.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    callback=_validate_timeout,
    metavar="DURATION",
    help="Give up on a node after this long, which must be more than 5 s; by default never. It "
    "stays cordoned.",
)
@click.option(
    "--dry-run", is_flag=True, help="Say pod by pod what would happen. Nothing is written."
)
@cluster_options
@output_option
def drain(nodes: tuple[str, ...], *, dry_run: bool, **kwargs: Any) -> None:
    """Cordon and empty nodes of any cluster, one after another, under their disruption budgets.

    Workloads go first, then system-cluster-critical and system-node-critical pods. DaemonSet and
    static pods stay. Pods go by eviction; past a --deadline, those that are left are deleted.

    Pods that `kubectl drain` refuses without --force or --delete-emptydir-data are evicted, too:
    those that nobody makes again, and those whose emptyDir data are then lost. So are pods that
    are annotated karpenter.sh/do-not-evict. Such pods are named before the first eviction. Budgets
    are always held, unless a --deadline passes.

    A node that is not drained stays cordoned, and the nodes after it are not begun: run the same
    command again to go on, or `kubectl uncordon` to give the node back. So it is after Ctrl-C.

    A DURATION is written with units, as in 1h30m, 90s or 300ms; a whole number alone is seconds.

    With --dry-run the server itself is asked, by dry-run evictions; exit code 1 means that a pod
    would be held as things stand.
    """
    options = DrainCliOptions(
        nodes=tuple(dict.fromkeys(parse_node_name(node) for node in nodes)), **kwargs
    )
    from unmoor.app import signals  # noqa: PLC0415 - heavy
    from unmoor.app.observability.logging import configure_logging  # noqa: PLC0415 - heavy

    configure_logging(level="error", log_format="text")
    if dry_run:
        asyncio.run(signals.run_until_signal(_dry_run(options)))
        return
    session = _DrainSession(options)
    if asyncio.run(signals.run_until_signal(session.run())) is None:
        raise session.interrupted_error()


class _DrainSession:
    """Drains the nodes of one invocation and tracks their results."""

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
            if current is not None and current.node not in {
                result.node for result in self._results
            }:
                self._results.append(current.current_result())
            if self._options.output == "json" and self._results:
                print_json(self._summary())
        if not self._results[-1].is_drained:
            raise self._not_drained_error(self._results[-1])
        return True

    async def _drain(self) -> None:
        from unmoor.app.connect import connect  # noqa: PLC0415
        from unmoor.runtime.clock import SystemClock  # noqa: PLC0415

        clock, options = SystemClock(), self._options
        async with connect(options.kubeconfig, options.context, clock) as api:
            await self._check_nodes_exist(api)
            with _make_printer(options.output) as printer:
                for name in options.nodes:
                    self._results.append(await self._drain_node(api, clock, name, printer))
                    printer.print_result(self._results[-1])
                    if not self._results[-1].is_drained:
                        break

    async def _check_nodes_exist(self, api: KubeApi) -> None:
        """Check that all nodes exist before the first is modified."""
        from unmoor.app.drain.dry_run import get_node  # noqa: PLC0415

        for name in self._options.nodes:
            await get_node(api, name)

    async def _drain_node(
        self, api: KubeApi, clock: Clock, name: str, printer: DrainPrinter
    ) -> DrainResult:
        from unmoor.app.drain.runner import DrainPorts, NodeDrainer  # noqa: PLC0415
        from unmoor.runtime.recorder import EventRecorder  # noqa: PLC0415

        recorder = EventRecorder(api, clock, component="unmoor-drain")
        recorder_task = asyncio.create_task(recorder.run())
        try:
            self._current = NodeDrainer(DrainPorts(api, clock, recorder), name, printer.print_event)
            return await self._current.run(
                deadline_s=self._options.deadline_s, timeout_s=self._options.timeout_s
            )
        finally:
            with suppress(TimeoutError):
                await asyncio.wait_for(recorder.flush(), EVENT_FLUSH_TIMEOUT_S)
            recorder_task.cancel()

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
                *(last.blockers[:MAX_BLOCKERS_SHOWN] or ("nothing is known to hold it",)),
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
            "" if last.remaining is None else f" with {pluralize(len(last.remaining), 'pod')} to go"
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
        is_own_cordon = (
            last.is_cordoned or self._may_have_written
        )  # otherwise a user may own the cordon
        advice = (
            f"goes on, `kubectl uncordon {name}` gives it back" if is_own_cordon else "tries again"
        )
        return (f"`unmoor drain {name}` {advice}", *self._describe_other_nodes())

    def _describe_other_nodes(self) -> tuple[str, ...]:
        """Return a line each for the nodes already drained and those not started."""
        before = ", ".join(result.node for result in self._results[:-1])
        after = ", ".join(self._options.nodes[len(self._results) :])
        return (
            *((f"drained: {before}",) if before else ()),
            *((f"not begun: {after}",) if after else ()),
        )


def _make_printer(output: str) -> DrainPrinter:
    from unmoor.app.drain.progress import JsonLinePrinter, LinePrinter, LiveTablePrinter  # noqa: PLC0415

    if output == "json":
        return JsonLinePrinter()
    return LiveTablePrinter() if sys.stdout.isatty() else LinePrinter()


async def _dry_run(options: DrainCliOptions) -> None:
    from unmoor.app.connect import connect  # noqa: PLC0415
    from unmoor.app.drain.dry_run import dry_run_drain  # noqa: PLC0415
    from unmoor.runtime.clock import SystemClock  # noqa: PLC0415

    clock = SystemClock()
    async with connect(options.kubeconfig, options.context, clock) as api:
        results = [await dry_run_drain(api, name, clock.now()) for name in options.nodes]
    for result in results:
        if options.output == "json":
            print_json(msgspec.to_builtins(result))
        else:
            _print_dry_run(result)
    blocked = [result.node for result in results if not result.is_drainable]
    if blocked:
        raise Failure(f"pods would be held on {', '.join(blocked)}; nothing was written")


def _print_dry_run(result: NodeDryRun) -> None:
    cordon_state = "is cordoned already" if result.is_cordoned else "would be cordoned"
    click.echo(f"node/{result.node} {cordon_state}")
    width = max((len(pod.pod) for pod in result.pods), default=0)
    for pod in result.pods:
        click.echo(f"  {pod.action:<8} {pod.pod:<{width}}  {pod.reason}")
    for note in result.notes:
        click.echo(f"  note: {note}")
    click.echo("  nothing was written")
