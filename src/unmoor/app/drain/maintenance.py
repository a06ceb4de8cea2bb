"""Runs ``unmoor drain --exec``: performs the steps that ``analysis.maintenance`` decides.

The command may reboot the only API server, so failed requests are retried for as long as any other
wait may take.
"""

import asyncio
import signal
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from random import Random
from statistics import mean
from typing import Any, NamedTuple, assert_never

import msgspec
from msgspec.structs import replace

from unmoor.analysis.maintenance import next_step
from unmoor.analysis.maintenance.next_step import (
    Drain,
    Finish,
    Host,
    Memory,
    Run,
    Stop,
    Wait,
    Write,
)
from unmoor.analysis.maintenance.record import Phase
from unmoor.app.api_availability import ApiAvailabilityMonitor
from unmoor.app.drain import node_command, room
from unmoor.app.drain.owner_notes import list_all
from unmoor.app.drain.runner import DrainEvent, DrainResult
from unmoor.errors import Failure
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.duration import format_duration, format_rounded
from unmoor.model.formatting import format_names
from unmoor.model.kinds import (
    DAEMON_SETS,
    DEPLOYMENTS,
    LEASES,
    NODES,
    PODS,
    REPLICA_SETS,
    STATEFUL_SETS,
    Resource,
)
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, ApiError, Clock, PortError, Query
from unmoor.runtime.reconcile.interpreter import build_patch_body

POLL_S = 2.0
REMINDER_S = 60.0
"""A command or a wait that goes on is reported again this often."""
REQUIRED_KINDS: tuple[Resource[Any], ...] = (
    *(NODES, PODS),
    *(DAEMON_SETS, DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS),
)
PERMANENT_CODES = frozenset({HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_CONTENT})
"""A 403 is permanent only before the first command, since a starting API server gives it too."""


class MaintenancePorts(NamedTuple):
    """The external dependencies of a run. ``execute`` gets the variables for the command."""

    api: Api
    clock: Clock
    drain: Callable[[str], Awaitable[DrainResult]]
    execute: Callable[[dict[str, str]], Awaitable[int]]
    on_event: Callable[[DrainEvent], None]


class MaintenanceResult(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a run. ``skipped`` nodes were deleted before the command had run on them."""

    done: list[str]
    unfinished: dict[str, Phase]
    not_begun: list[str]
    skipped: list[str]
    cordoned: list[str]


class MaintenanceRunner:
    """Takes the nodes through their phases. Call ``run`` once."""

    def __init__(self, ports: MaintenancePorts, run: Run, exec_timeout_s: float) -> None:
        self._ports, self._run, self._exec_timeout_s = ports, run, exec_timeout_s
        self._clock, self._store = ports.clock, Store()
        self._api = ApiAvailabilityMonitor(ports.api, ports.clock, self._emit)
        self._memory = Memory(found={})
        self._records: next_step.Records = {}
        self._done: set[str] = set()
        self._node = run.nodes[0]
        self._live_node: JSON = {}
        self._has_begun = self._has_executed = False
        self._progressed_at = self._clock.now().mono
        self._turn_started_at: float | None = None
        self._turn_durations_s: list[float] = []
        self._last_wait: tuple[str, float] = ("", 0.0)

    def current_result(self) -> MaintenanceResult | None:
        """Return the state so far, or None if the cluster has not been read."""
        if not self._has_begun:
            return None
        selected, records = self._run.nodes, self._records
        nodes = {name: node for name in selected if (node := self._store.node(name))}
        present = [name for name, node in nodes.items() if not node.is_deleting]
        done = self._done.union(present if self._memory.is_cleaning else ())
        unfinished = {
            name: records[name].phase
            for name in present
            if name in records and records[name].is_unfinished
        }
        return MaintenanceResult(
            done=[name for name in selected if name in done],
            unfinished=unfinished,
            not_begun=[name for name in present if name not in done and name not in unfinished],
            skipped=[name for name in selected if name not in done and name not in present],
            cordoned=[name for name in present if nodes[name].spec.unschedulable],
        )

    async def run(self) -> None:
        """Return when every node is done. Raises Failure at the first problem."""
        informer = Informer(self._api, self._store, self._clock, jitter=Random().random)
        watched = await self._list_watched()
        informer.may_poll = {resource.kind for resource in watched}
        watch_task = asyncio.create_task(informer.run(watched))
        try:
            await informer.wait_synced()
            self._begin()
            while await self._try_step():
                if watch_task.done():
                    await watch_task
        finally:
            watch_task.cancel()
            await asyncio.wait({watch_task})

    async def _list_watched(self) -> list[Resource[Any]]:
        """Leave out the optional kinds that are forbidden, whose watches would retry for ever."""
        watched = []
        for resource in dict.fromkeys((*REQUIRED_KINDS, *room.OPTIONAL_KINDS)):
            try:
                await self._api.list(resource, limit=1)
            except ApiError as error:
                if resource in REQUIRED_KINDS:
                    raise Failure(f"cannot list {resource.plural}: {error.message}") from None
            else:
                watched.append(resource)
        return watched

    def _begin(self) -> None:
        self._read_records()
        self._memory, self._has_begun = replace(self._memory, found=self._records), True
        for name in self._run.nodes:
            if (record := self._records.get(name)) is None:
                continue
            when = f"{record.since:%Y-%m-%d %H:%M:%S}"
            if record.is_unfinished:
                self._emit(f"resuming in phase {record.phase}, which began at {when}", node=name)
            elif name in self._done:
                self._emit(f"skipped, since an earlier run finished it at {when}", node=name)
            else:
                self._emit("an earlier run had another command, so this one runs too", node=name)

    def _read_records(self) -> None:
        records = next_step.read_records(self._store)
        if isinstance(records, Stop):
            raise Failure(*records)
        self._records = records
        self._memory = next_step.remember(self._memory, self._run, records)
        self._done.update(next_step.list_done(self._run, records))

    async def _try_step(self) -> bool:
        """Perform one step, and return whether another follows."""
        try:
            return await self._perform(await self._decide())
        except PortError as error:
            code = error.code if isinstance(error, ApiError) else None
            is_forbidden = code == HTTPStatus.FORBIDDEN and not self._has_executed
            is_overdue = self._clock.now().mono > self._progressed_at + self._run.wait_timeout_s
            if code in PERMANENT_CODES or is_forbidden or is_overdue:
                cause = f"a request for node/{self._node} failed: {error}"
                raise Failure(cause, (f"fix that, and {next_step.REPEAT}",)) from None
            if code not in {None, HTTPStatus.CONFLICT}:
                self._report_wait(f"a request failed: {error}")
            await self._clock.sleep(POLL_S)
            return True

    async def _decide(self) -> next_step.NextStep:
        self._read_records()
        host = Host()
        remaining = next_step.list_remaining(self._store, self._run, self._records)
        if remaining and not self._memory.is_cleaning:
            self._node = remaining[0]
            host = await self._read_host()
            self._read_records()
            if next_step.list_remaining(self._store, self._run, self._records)[:1] != remaining[:1]:
                return await self._decide()
        now = self._clock.now()
        memory = replace(self._memory, waited_s=now.mono - self._progressed_at)
        return next_step.decide(self._store, self._run, self._records, memory, host, now)

    async def _read_host(self) -> Host:
        record = self._records.get(self._node)
        if record is not None and record.phase is Phase.STARTING:
            # The watch may not show yet that another run has claimed a turn.
            for node in (await list_all(self._api, NODES, Query()))[0]:
                self._store.put(NODES, node)
        self._live_node = await self._api.get(NODES.ref(self._node))
        self._store.ingest(NODES.kind, self._live_node)
        info = (self._live_node.get("status") or {}).get("nodeInfo") or {}
        ref = LEASES.ref(self._node, names.NODE_LEASES)
        try:
            lease = await self._api.get(ref)
        except ApiError as error:
            if error.code != HTTPStatus.NOT_FOUND:
                raise
            lease = {}
        return Host(info.get("bootID") or "", (lease.get("spec") or {}).get("renewTime") or "")

    async def _perform(self, step: next_step.NextStep) -> bool:
        match step:
            case Finish():
                return False
            case Stop():
                raise Failure(*step)
            case Wait():
                # The node may get pods meanwhile, so a drain that this wait follows is repeated.
                self._memory = replace(self._memory, is_drained=False)
                self._report_wait(step.cause)
                await self._clock.sleep(POLL_S)
                return True
            case Drain():
                await self._drain(step.node)
            case Write():
                await self._write(step)
            case never:
                assert_never(never)
        self._progressed_at = self._clock.now().mono
        return True

    async def _drain(self, node: str) -> None:
        result = await self._ports.drain(node)
        if not result.is_drained:
            remedy = f"fix that, and {next_step.REPEAT}"
            raise Failure(f"node/{node} is not drained", (*result.list_blockers(), remedy))
        self._memory = replace(self._memory, is_drained=True)

    async def _write(self, write: Write) -> None:
        body = await self._api.patch(write.patch.ref, build_patch_body(write.patch))
        self._store.ingest(NODES.kind, body)
        self._read_records()
        self._memory = replace(self._memory, is_drained=False, exit_code=None)
        self._report_phase(write)
        if write.runs_command:
            self._has_executed = True
            self._memory = replace(self._memory, exit_code=await self._execute())

    async def _execute(self) -> int:
        started_at = self._clock.now().mono
        variables = node_command.build_environment(self._live_node)
        task = asyncio.ensure_future(self._ports.execute(variables))
        try:
            while (left_s := started_at + self._exec_timeout_s - self._clock.now().mono) > 0:
                await asyncio.wait({task}, timeout=min(left_s, REMINDER_S))
                if task.done():
                    return task.result()
                if left_s <= REMINDER_S:
                    break
                ran = format_rounded(self._clock.now().mono - started_at)
                self._emit(f"the command has run for {ran}")
            limit = format_duration(self._exec_timeout_s)
            self._emit(f"stopping the command after {limit} (--exec-timeout)")
            return -signal.SIGTERM
        finally:
            task.cancel()
            await asyncio.wait({task})

    # Progress reporting.

    def _report_phase(self, write: Write) -> None:
        now_s = self._clock.now().mono
        if write.phase is Phase.STARTING:
            self._turn_started_at = now_s
            left = len(next_step.list_remaining(self._store, self._run, self._records))
            message = f"node {len(self._done) + 1} of {len(self._done) + left}"
            left_s = None
            if self._turn_durations_s:
                left_s = round(left * mean(self._turn_durations_s))
                message += f", about {format_rounded(left_s)} remaining"
            self._emit(message, "started", remaining_s=left_s)
        elif write.phase is Phase.DONE:
            message = ""
            if self._turn_started_at is not None:  # A resumed turn says nothing about the others.
                self._turn_durations_s.append(now_s - self._turn_started_at)
                message = f"took {format_rounded(self._turn_durations_s[-1])}"
            self._emit(message, "done")
        elif write.message:
            self._emit(write.message)

    def _report_wait(self, cause: str) -> None:
        now_s, (last_cause, reported_at) = self._clock.now().mono, self._last_wait
        if cause != last_cause or now_s >= reported_at + REMINDER_S:
            self._last_wait = cause, now_s
            left = format_rounded(max(self._progressed_at + self._run.wait_timeout_s - now_s, 0))
            self._emit(f"waiting at most {left}: {cause}")

    def _emit(
        self, message: str, state: str = "note", *, node: str = "", remaining_s: int | None = None
    ) -> None:
        event = DrainEvent(
            at=self._clock.now().wall,
            node=node or self._node,
            state=state,
            message=message,
            remaining_s=remaining_s,
        )
        self._ports.on_event(event)


def describe_result(result: MaintenanceResult) -> tuple[str, ...]:
    """Return a line for each group of nodes."""
    groups = {
        "done": result.done,
        "unfinished": [*result.unfinished],
        "cordoned": result.cordoned,
        "not started": result.not_begun,
        "deleted meanwhile": result.skipped,
    }
    return tuple(f"{title}: {format_names(nodes)}" for title, nodes in groups.items() if nodes)
