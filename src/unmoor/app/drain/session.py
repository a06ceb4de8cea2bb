"""Takes the nodes of ``unmoor drain`` in turn, and says how to go on if that ends early."""

import asyncio
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import override

import msgspec

from unmoor.analysis.maintenance.next_step import REPEAT, ROOM_REMEDY
from unmoor.analysis.room import RoomCheck
from unmoor.app.connect import connect
from unmoor.app.drain import drain_warnings, node_command, surges
from unmoor.app.drain.dry_run import get_node
from unmoor.app.drain.history import ManualDrain
from unmoor.app.drain.maintenance import MaintenancePorts, MaintenanceRunner, describe_result
from unmoor.app.drain.options import DrainCliOptions, resolve_selector
from unmoor.app.drain.owner_notes import list_all
from unmoor.app.drain.progress import DrainPrinter, JsonLinePrinter, LinePrinter, LiveTablePrinter
from unmoor.app.drain.room import read_cluster
from unmoor.app.drain.runner import DrainPorts, DrainResult, NodeDrainer
from unmoor.errors import Failure
from unmoor.model.config.timing import Timing
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.reports import terminal
from unmoor.reports.render.json_output import print_json
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Clock, Query
from unmoor.runtime.recorder import EventRecorder

EVENT_FLUSH_TIMEOUT_S = 1.0


class DrainSession:
    """Drains the nodes and leaves them cordoned. Call ``run`` once."""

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
            options = self._options = await resolve_selector(api, options)
            await self._check_nodes(api, clock)
            with _make_printer(options.output) as printer:
                await self._drain_all(api, clock, printer)

    async def _drain_all(self, api: Api, clock: Clock, printer: DrainPrinter) -> None:
        nodes = self._options.nodes
        room = None if self._options.allow_pending else RoomCheck(await read_cluster(api))
        if room and (lack := room.describe_lack_of_room(nodes)):
            cause = f"cannot drain {format_names(nodes)}: {lack}; nothing was changed"
            raise Failure(cause, (ROOM_REMEDY,))
        for name in nodes:
            if not (await self._drain_and_print(api, clock, printer, name)).is_drained:
                break

    async def _drain_and_print(
        self, api: Api, clock: Clock, printer: DrainPrinter, name: str
    ) -> DrainResult:
        result = await self._drain_node(api, clock, name, printer)
        self._results.append(result)
        printer.print_result(result)
        return result

    async def _check_nodes(self, api: Api, clock: Clock) -> None:
        """Check all nodes and their pods before the first is modified."""
        options = self._options
        for name in options.nodes:
            await get_node(api, name)
        if not options.ignore_floors:
            await surges.check_access(api, surges.WITHOUT_FLOORS)
        if len(options.nodes) == 1 and options.command is None:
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
        state = "; nothing was changed" if self._has_changed_nothing else ""
        return f"cannot drain {format_names(nodes)}: {'; '.join(refusals)}{state}"

    async def _drain_node(
        self, api: Api, clock: Clock, name: str, printer: DrainPrinter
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
            if self._options.allow_pending:
                drainer.allow_pending()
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
        return Failure(
            f"node/{last.node} is not drained and {self._describe_cordon(last)}",
            (*last.list_blockers(), *self._next_steps(last)),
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

    @property
    def _has_changed_nothing(self) -> bool:
        return not (self._results or self._may_have_written)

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


class MaintenanceSession(DrainSession):
    """With ``--exec``, it also runs the command on each drained node, and gives the node back."""

    _runner: MaintenanceRunner | None = None

    @override
    async def run(self) -> bool:
        """Raise Failure at the first node that is not done."""
        try:
            await self._drain()
        except asyncio.CancelledError:
            self._is_interrupted = True
            raise
        except Failure as failure:
            raise Failure(failure.message, (*failure.details, *self._describe_nodes())) from None
        finally:
            result = self._runner.current_result() if self._runner else None
            if self._options.output == "json" and result:
                drains = msgspec.to_builtins(self._results)
                summary = {"interrupted": self._is_interrupted, "nodes": drains}
                print_json(msgspec.to_builtins(result) | summary)
        if self._options.output != "json":
            terminal.echo("; ".join(self._describe_nodes()))
        return True

    @override
    async def _drain_all(self, api: Api, clock: Clock, printer: DrainPrinter) -> None:
        options = self._options
        drain = partial(self._drain_and_print, api, clock, printer)
        execute = partial(node_command.run, options.command or "")
        ports = MaintenancePorts(api, clock, drain, execute, printer.print_event)
        self._runner = MaintenanceRunner(ports, options.to_run(), options.exec_timeout_s)
        await self._runner.run()

    def _describe_nodes(self) -> tuple[str, ...]:
        result = self._runner.current_result() if self._runner else None
        return describe_result(result) if result else ()

    @property
    @override
    def _has_changed_nothing(self) -> bool:
        return self._runner is None

    @override
    def interrupted_error(self) -> Failure:
        if not (lines := self._describe_nodes()):
            return Failure("interrupted: nothing was changed")
        return Failure(f"interrupted: {REPEAT}", lines)


def _make_printer(output: str) -> DrainPrinter:
    if output == "json":
        return JsonLinePrinter()
    return LiveTablePrinter() if sys.stdout.isatty() else LinePrinter()
