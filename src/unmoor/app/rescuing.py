"""How ``unmoor rescue`` runs: it watches one node, makes the checks, and executes their effects.

Must not: decide (``lifecycle.shutdown.rescue``), or print.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from unmoor.app.cli.command import Failure
from unmoor.app.cluster import check_served
from unmoor.app.draining import HOPELESS
from unmoor.app.forecast import find_node
from unmoor.lifecycle.effects import Patch
from unmoor.lifecycle.shutdown.rescue import Check, Progress, Request, State, assess
from unmoor.model import kinds, names
from unmoor.model.kinds import Resource
from unmoor.model.node import Node
from unmoor.model.snapshot import Identity
from unmoor.policy.shutdown import power
from unmoor.runtime.informer import Informer
from unmoor.runtime.interpreter import Interpreter
from unmoor.runtime.ports import Api, Clock, Cloud, Fencing, Query
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.store import Store

POLL_S = 0.5
WATCHED: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.PODS,
    kinds.ATTACHMENTS,
    kinds.CLAIMS,
    kinds.REPLICA_SETS,
    kinds.STATEFUL_SETS,
)
"""Besides the node's Lease."""
_FINAL = frozenset({State.REFUSED, State.MOVED, State.RECOVERED, State.UNTAINTED})


class Ports(msgspec.Struct, frozen=True):
    """What a rescue needs of the outside."""

    api: Api
    clock: Clock
    cloud: Cloud | None = None
    fencing: Fencing | None = None


class Rescue:
    """One run for one node. ``state``, ``checks`` (by name) and ``notes`` say where it stands."""

    def __init__(self, ports: Ports, node: str, show: Callable[[Check | str], None]) -> None:
        """``show`` hears each check whose result has changed, and notes as text."""
        self.node = node
        self.state = State.CHECKING
        self.checks: dict[str, Check] = {}
        self.notes: tuple[str, ...] = ()
        self._ports = ports
        self._show = show
        scheme = "" if ports.cloud is None else ports.cloud.scheme
        self._store = Store(identity=Identity(scheme=scheme, has_fencing=ports.fencing is not None))
        self._interpreter = Interpreter(
            ports.api,
            self._store,
            ports.clock,
            cloud=ports.cloud,
            recorder=EventRecorder(ports.api, ports.clock),
            fencing=ports.fencing,
        )

    async def run(self, request: Request, *, dry_run: bool = False) -> State:
        """Go as far as is possible now; a dry run stops before it would write or wait for pods.

        Raises Failure when the node is missing or may not be patched, and what the API port raises.
        """
        api = self._ports.api
        node = await find_node(api, self.node)
        by_name = f"metadata.name={self.node}"
        queries = {
            kinds.NODES.kind: Query(fields=by_name),
            kinds.PODS.kind: Query(fields=f"spec.nodeName={self.node}"),
            kinds.LEASES.kind: Query(namespace=names.NODE_LEASES, fields=by_name),
        }
        await check_served(api, WATCHED)
        informer = Informer(
            api,
            self._store,
            self._ports.clock,
            jitter=Random().random,
            report=lambda kind, problem: self._show(f"cannot watch {kind.plural}: {problem}"),
        )
        watching = asyncio.create_task(informer.run((*WATCHED, kinds.LEASES), queries))
        try:
            await informer.wait_synced()
            return await self._follow(node, request, dry_run=dry_run)
        finally:
            watching.cancel()
            await asyncio.wait({watching})

    async def _follow(self, first: Node, request: Request, *, dry_run: bool) -> State:
        beat = None
        while True:
            node, moment = self._store.node(self.node), self._ports.clock.now()
            if node is None or node.uid != first.uid:
                raise Failure(f"node/{self.node} was deleted meanwhile; check its workloads")
            beat = power.heartbeat(self._store, node, beat, moment)
            progress = assess(self._store, node, request, beat, moment)
            if progress.state is State.TAINTING and "tainted" in self.checks:
                raise Failure(
                    f"somebody removed the taint of node/{self.node}; it is not set again"
                )
            self._note(progress)
            if self.state in _FINAL or (dry_run and self.state is not State.CHECKING):
                return self.state
            if not await self._execute(progress):
                await self._ports.clock.sleep(POLL_S)

    async def _execute(self, progress: Progress) -> bool:
        """True when there were effects, and all succeeded."""
        outcomes = await self._interpreter.execute(progress.effects)
        for one in outcomes:
            if one.crash:
                raise Failure(f"this is a bug of unmoor, please report it:\n{one.crash}")
            if isinstance(one.effect, Patch) and one.problem and one.problem.kind in HOPELESS:
                raise Failure(f"node/{self.node} cannot be patched: {one.problem.message}")
        return bool(outcomes) and all(one.problem is None for one in outcomes)

    def _note(self, progress: Progress) -> None:
        for check in progress.checks:
            if self.checks.get(check.name) != check:
                self.checks[check.name] = check
                self._show(check)
        if progress.state is not self.state:
            for note in progress.notes:
                if note not in self.notes:
                    self._show(note)
        self.state, self.notes = progress.state, progress.notes
