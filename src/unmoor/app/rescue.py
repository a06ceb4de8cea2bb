"""Runs ``unmoor rescue``: watches one node, runs the checks and executes their effects."""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from unmoor.app.connect import check_served
from unmoor.app.drain.dry_run import get_node
from unmoor.app.drain.runner import PERMANENT_ERRORS
from unmoor.errors import Failure
from unmoor.lifecycle.shutdown.rescue import (
    RescueCheck,
    RescueProgress,
    RescueRequest,
    RescueState,
    assess,
)
from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.shutdown import power_state
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, Clock, Cloud, Fencing, Query
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.runtime.recorder import EventRecorder
from unmoor.steps.effects import Patch

POLL_S = 0.5
WATCHED: tuple[Resource[Any], ...] = (
    kinds.NODES,
    kinds.PODS,
    kinds.ATTACHMENTS,
    kinds.PVCS,
    kinds.REPLICA_SETS,
    kinds.STATEFUL_SETS,
)
"""The kinds that a rescue watches, in addition to the node's Lease."""
_FINAL_STATES = frozenset(
    {RescueState.REFUSED, RescueState.MOVED, RescueState.RECOVERED, RescueState.UNTAINTED}
)


class RescuePorts(msgspec.Struct, frozen=True):
    """The external dependencies of a rescue."""

    api: Api
    clock: Clock
    cloud: Cloud | None = None
    fencing: Fencing | None = None


class RescueRunner:
    """Rescues one node. ``state``, ``checks`` (by name) and ``notes`` hold the progress."""

    def __init__(
        self, ports: RescuePorts, node: str, on_progress: Callable[[RescueCheck | str], None]
    ) -> None:
        """``on_progress`` receives each check whose result changed, and notes as strings."""
        self.node = node
        self.state = RescueState.CHECKING
        self.checks: dict[str, RescueCheck] = {}
        self.notes: tuple[str, ...] = ()
        self._ports = ports
        self._on_progress = on_progress
        scheme = "" if ports.cloud is None else ports.cloud.scheme
        self._store = Store(
            identity=OperatorIdentity(scheme=scheme, has_fencing=ports.fencing is not None)
        )
        self._interpreter = Interpreter(
            ports.api,
            self._store,
            ports.clock,
            cloud=ports.cloud,
            recorder=EventRecorder(ports.api, ports.clock),
            fencing=ports.fencing,
        )

    async def run(self, request: RescueRequest, *, dry_run: bool = False) -> RescueState:
        """Advance the rescue as far as possible; a dry run stops before any write or wait.

        Raises Failure if the node is missing or cannot be patched. API errors propagate.
        """
        api = self._ports.api
        node = await get_node(api, self.node)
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
            report=lambda kind, problem: self._on_progress(
                f"cannot watch {kind.plural}: {problem}"
            ),
        )
        informer_task = asyncio.create_task(informer.run((*WATCHED, kinds.LEASES), queries))
        try:
            await informer.wait_synced()
            return await self._reconcile_until_done(node, request, dry_run=dry_run)
        finally:
            informer_task.cancel()
            await asyncio.wait({informer_task})

    async def _reconcile_until_done(
        self, original: Node, request: RescueRequest, *, dry_run: bool
    ) -> RescueState:
        heartbeat = None
        while True:
            node, moment = self._store.node(self.node), self._ports.clock.now()
            if node is None or node.uid != original.uid:
                raise Failure(
                    f"node/{self.node} was deleted during the rescue; check its workloads"
                )
            heartbeat = power_state.update_heartbeat(self._store, node, heartbeat, moment)
            progress = assess(self._store, node, request, heartbeat, moment)
            if progress.state is RescueState.TAINTING and "tainted" in self.checks:
                raise Failure(
                    f"the taint on node/{self.node} was removed externally; not setting it again"
                )
            self._report_progress(progress)
            if self.state in _FINAL_STATES or (dry_run and self.state is not RescueState.CHECKING):
                return self.state
            if not await self._execute(progress):
                await self._ports.clock.sleep(POLL_S)

    async def _execute(self, progress: RescueProgress) -> bool:
        """Execute the effects of ``progress``; return True if there were any and all succeeded."""
        outcomes = await self._interpreter.execute(progress.effects)
        for outcome in outcomes:
            if outcome.crash:
                raise Failure(f"internal error, please report this bug:\n{outcome.crash}")
            if (
                isinstance(outcome.effect, Patch)
                and outcome.problem
                and outcome.problem.kind in PERMANENT_ERRORS
            ):
                raise Failure(f"cannot patch node/{self.node}: {outcome.problem.message}")
        return bool(outcomes) and all(outcome.problem is None for outcome in outcomes)

    def _report_progress(self, progress: RescueProgress) -> None:
        for check in progress.checks:
            if self.checks.get(check.name) != check:
                self.checks[check.name] = check
                self._on_progress(check)
        if progress.state is not self.state:
            for note in progress.notes:
                if note not in self.notes:
                    self._on_progress(note)
        self.state, self.notes = progress.state, progress.notes
