"""Runs ``unmoor drain``: the controller's drain step on a view of a single node.

Each node gets its own watches (the node, its pods, all PDBs), store and loop. A voluntary drain
watches all nodes, pods and their owners instead, to keep one replica of each workload ready.
So does a drain with surges, which restores its released pods whenever it ends early.
No node is labelled, deleted or terminated. A node that is not fully drained stays cordoned: some
pods may have moved already, and the user must decide how to continue.
"""

import asyncio
from collections.abc import Callable, Hashable, Iterable
from datetime import datetime
from math import inf
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.analysis.diagnosis import outage
from unmoor.app.api_availability import ApiAvailabilityMonitor
from unmoor.app.drain import drain_warnings, local_data, surges
from unmoor.app.drain.drain_warnings import DrainWarning
from unmoor.app.drain.owner_notes import describe_lost_pods, list_replica_sets
from unmoor.app.observability.logging import Deduplicator, print_move
from unmoor.drain import decision
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions.events import describe_stuck_pod
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.pods import filter_counted, filter_evictable, filter_stuck, get_stuck_timeouts
from unmoor.drain.recovery import workload_recovery
from unmoor.drain.surges import manual_second_surges
from unmoor.errors import Failure
from unmoor.lifecycle.moves import causes
from unmoor.lifecycle.termination import drain
from unmoor.model.config import settings as config_settings
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptedNode, MovedOwner
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import (
    CONFIG_MAPS,
    CUSTOM_OWNER_RESOURCES,
    DEPLOYMENTS,
    NODE_CLAIMS,
    NODES,
    PDBS,
    PODS,
    REPLICA_SETS,
    STATEFUL_SETS,
    Resource,
)
from unmoor.model.moment import Moment
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.observations import ProblemKind
from unmoor.model.state.snapshot import View
from unmoor.runtime import owner_counts
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, Clock, Query, Recorder
from unmoor.runtime.reconcile.interpreter import Interpreter
from unmoor.runtime.reconcile.loop import InlineExecutor, ReconcileLoop
from unmoor.runtime.reconcile.moves import subscribe_moves
from unmoor.runtime.reconcile.reconciler import Reconciler, WatchSpec
from unmoor.runtime.trace import StepRecord, Trace, format_trace
from unmoor.steps.effects import Patch
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

RESTORE_TIMEOUT_S = 20.0
MAX_BLOCKERS_SHOWN = 10
PERMANENT_ERRORS = frozenset({ProblemKind.FORBIDDEN, ProblemKind.INVALID})
"""Errors that a retry of the patch cannot fix."""
BLOCKING_REASONS = frozenset(
    {Reason.PDB_BLOCKED, Reason.MULTIPLE_PDBS, Reason.EVICTION_REJECTED, Reason.UNREADABLE_POD}
)
ROUTINE_REASONS = (
    frozenset({Reason.PODS_REMAINING, Reason.DRAINED, Reason.STUCK_POD}) | BLOCKING_REASONS
)
"""Reasons that are shown per pod or at the end, not as a note on the node."""


class DrainEvent(msgspec.Struct, frozen=True, kw_only=True):
    """One progress event. An empty ``pod`` means the node itself."""

    at: datetime
    node: str
    pod: str = ""
    state: str
    message: str = ""
    remaining_s: int | None = None
    """The estimated time until all nodes of ``--exec`` are done."""


class DrainResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one node's drain."""

    node: str
    is_drained: bool
    is_cordoned: bool | None
    """None if unknown."""
    moved: int
    remaining: tuple[str, ...] | None = msgspec.field(default=(), name="left")
    """Pods that the drain was still waiting for, or None if pods were never listed."""
    abandoned: tuple[str, ...] = msgspec.field(default=(), name="given_up")
    """Pods that are still on the node and that the drain stopped waiting for."""
    blockers: tuple[str, ...] = ()
    """Why the node is not drained."""
    warnings: dict[DrainWarning, tuple[str, ...]] = msgspec.field(default={}, name="caveats")
    """Pods (namespace/name) whose eviction may surprise the user, by kind of warning."""
    duration_s: float = msgspec.field(name="took_s")

    def list_blockers(self) -> tuple[str, ...]:
        """Return the first blockers, for an error. The progress output has shown all of them."""
        omitted = len(self.blockers) - MAX_BLOCKERS_SHOWN
        shown = self.blockers[:MAX_BLOCKERS_SHOWN] or ("no blocker was found",)
        return (*shown, f"and {omitted} more") if omitted > 0 else shown


class DrainPorts(msgspec.Struct, frozen=True):
    """The external dependencies of a drain."""

    api: Api
    clock: Clock
    recorder: Recorder


class NodeDrainer:
    """Drains one node. Call ``run`` once; ``states`` holds the progress meanwhile."""

    def __init__(
        self,
        ports: DrainPorts,
        node: str,
        on_event: Callable[[DrainEvent], None],
        abort_reason: Callable[[View, Moment], str] = lambda _view, _moment: "",
    ) -> None:
        """``on_event`` receives every event. The drain fails if ``abort_reason`` returns a text."""
        self.node = node
        self.states: dict[str, str] = {}
        """The state of each remaining pod, by namespace/name."""
        self.is_cordoned: bool | None = None
        """None until the node has been read."""
        self.may_have_written = False
        self.moved = 0
        self.cause = causes.MANUAL
        """What the records of the moved pods say. Set it before ``run``."""
        self.moves: list[MoveRecord] = []
        self._ports = ports
        self._on_event = on_event
        self._abort_reason = abort_reason
        self._store = Store()
        owner_counts.watch(self._store, ports.clock)
        subscribe_moves(self._store, self.moves.append)
        subscribe_moves(self._store, print_move)
        self._moved_owners: tuple[MovedOwner, ...] | None = None
        self._purpose = ""
        self._surges = False
        self._also_watched: dict[Resource[Any], Query] = {}
        self._trace = Trace()
        self._deduplicator = Deduplicator()
        self._warnings: dict[DrainWarning, tuple[str, ...]] = {}
        self._blocking_reasons: tuple[str, ...] = ()
        self._monitored_api = ApiAvailabilityMonitor(
            ports.api, ports.clock, lambda text: self._emit("note", text)
        )
        self._started = ports.clock.now()
        self._finished: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

    def keep_serving(self, moved: Iterable[MovedOwner], method: str, settings: Settings) -> None:
        """Make the drain voluntary, so that it spares serving pods as the method's command would.

        ``moved`` are the owners of the node's pods. Call this before ``run``.
        """
        self._moved_owners, self._purpose = tuple(moved), method
        self._store.configure(settings)

    def watch(self, resources: Iterable[Resource[Any]], snapshot: View, claim: NodeClaim) -> None:
        """Let ``abort_reason`` see all nodes, these kinds, the settings and the node's NodeClaim.

        A kind that may only be listed is polled. Call this before ``run``.
        """
        name, namespace = snapshot.identity.settings_name, snapshot.identity.namespace
        self._also_watched = dict.fromkeys((NODES, *resources), Query())
        self._also_watched[CONFIG_MAPS] = Query(namespace=namespace, fields=f"metadata.name={name}")
        for resource in (DEPLOYMENTS, *CUSTOM_OWNER_RESOURCES):
            if snapshot.all(resource):  # Otherwise there are none, or the role may not list them.
                self._also_watched[resource] = Query()
        self._store.configure(snapshot.settings)
        # The pods that surge must be those that the plan has assumed.
        is_assumed = snapshot.identity.assumes_adoption
        self._store.identity = replace(self._store.identity, assumes_adoption=is_assumed)
        self._store.put(NODE_CLAIMS, claim)

        def update_settings(kind: str, _old: Any, new: Any) -> None:
            if kind == CONFIG_MAPS.kind and new is not None:
                self._store.configure(config_settings.read(new.data, self._store.settings)[0])

        self._store.subscribe(update_settings)

    def enable_surges(self, scope: str, timeout_s: float) -> None:
        """Start replacements first, as ``unmoor.surge: SCOPE`` does. Call this before ``run``."""
        self._surges, settings = True, self._store.settings
        timing = replace(settings.timing, surge_timeout_s=timeout_s)
        self._store.configure(replace(settings, surge=scope, timing=timing))

    def allow_pending(self) -> None:
        """Let single replicas go whose new pods have no room. Call this before ``run``."""
        self._store.configure(replace(self._store.settings, allow_pending=True))

    async def run(self, *, deadline_s: float | None, timeout_s: float | None) -> DrainResult:
        """Drain the node; return when it is drained, has failed or has timed out."""
        if self._surges:
            await surges.check_access(self._ports.api)
        self._started = self._ports.clock.now()
        at = None if deadline_s is None else self._started.plus(deadline_s)
        loop_task = asyncio.create_task(self._run_loop(DrainDeadline(at=at, length_s=deadline_s)))
        try:
            futures: set[asyncio.Future[Any]] = {loop_task, self._finished}
            await asyncio.wait(futures, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            if loop_task.done():
                await loop_task
            is_drained = self._finished.result() if self._finished.done() else False
        finally:
            loop_task.cancel()
            await asyncio.wait({loop_task})
            if self._surges and self.may_have_written:
                await self._restore_pods()
        return self.current_result(is_drained=is_drained)

    async def _restore_pods(self) -> None:
        api, clock = self._ports.api, self._ports.clock
        successors = manual_second_surges.list_pods(self._store, self._moved_owners or ())
        try:
            async with asyncio.timeout(RESTORE_TIMEOUT_S):
                notes = await surges.restore_pods(api, clock, self.node, self.moves)
                for node in sorted({pod.node_name for pod in successors}):
                    notes += await surges.restore_pods(api, clock, node, self.moves, Method.DRAIN)
        except TimeoutError:
            notes = [f"a pod may still be released; run `unmoor drain {self.node}` again"]
        for note in notes:
            self._emit("note", note)

    def current_result(self, *, is_drained: bool = False) -> DrainResult:
        """Return the result so far; also valid while the drain is running."""
        pods = sorted(self.states)
        # A pod still present on a drained node is either stuck or keeps being recreated.
        abandoned = [pod for pod in pods if is_drained or self.states[pod] == "stuck"]
        remaining = tuple(pod for pod in pods if pod not in abandoned)
        return DrainResult(
            node=self.node,
            is_drained=is_drained,
            is_cordoned=self.is_cordoned,
            moved=self.moved,
            remaining=None if self.is_cordoned is None else remaining,
            abandoned=tuple(abandoned),
            blockers=() if is_drained else self._list_blockers(),
            warnings=self._warnings,
            duration_s=round(self._ports.clock.now().mono - self._started.mono, 1),
        )

    async def _run_loop(self, deadline: DrainDeadline) -> None:
        api, clock = self._monitored_api, self._ports.clock
        self._store.identity = replace(self._store.identity, skips_surge_kinds=not self._surges)
        informer = Informer(
            api, self._store, clock, jitter=Random().random, report=self._on_watch_error
        )
        # ``unmoor apply`` needs only the reader role, also for the surges of a pool's default.
        polled = (*self._also_watched, *surges.KINDS) if self._also_watched else ()
        informer.may_poll = {resource.kind for resource in polled}
        loop = ReconcileLoop(
            self._store,
            Interpreter(api, self._store, clock, cloud=None, recorder=self._ports.recorder),
            clock,
            executor=InlineExecutor(),
            observers=(self._trace, self._on_step),
        )
        queries = {
            NODES.kind: Query(fields=f"metadata.name={self.node}"),
            PODS.kind: Query(fields=f"spec.nodeName={self.node}"),
        }
        watched: tuple[Resource[Any], ...] = (NODES, PODS, PDBS)
        if self._moved_owners is not None:
            watched, queries = (*watched, REPLICA_SETS, STATEFUL_SETS), {}
        if self._surges:
            custom_owners = await surges.list_custom_owners(self._ports.api)
            informer.may_poll.update(resource.kind for resource in custom_owners)
            watched, queries = (*watched, *surges.KINDS, *custom_owners), {}
        watched = tuple(dict.fromkeys((*watched, *self._also_watched)))
        queries |= {resource.kind: query for resource, query in self._also_watched.items()}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run(watched, queries))
            await informer.wait_synced()
            if self._surges and self._moved_owners is None:
                drained = [DisruptedNode(self.node, "")]
                self._moved_owners = workload_recovery.record_baseline(
                    self._store, drained, clock.now()
                )
                self._store.configure(replace(self._store.settings, surges_on_every_node=True))
            if REPLICA_SETS not in watched:  # The records name the pods' Deployments.
                for owner in await list_replica_sets(
                    self._ports.api, self._store.pods_on(self.node)
                ):
                    self._store.put(REPLICA_SETS, owner)
            if reason := self._abort_reason(self._store, clock.now()):
                self._fail(reason)
                return
            await self._report_warnings()
            await self._report_local_volumes()
            self.may_have_written = True
            await loop.run((self._build_reconciler(deadline),))

    def _build_reconciler(self, deadline: DrainDeadline) -> Reconciler:
        watches = tuple(
            WatchSpec(resource.kind, lambda _view, _old, _new: (self.node,))
            for resource in (NODES, PODS, PDBS)
        )
        reconcile = drain.manual_drain_step(
            deadline,
            self._moved_owners,
            purpose=self._purpose,
            surges=self._surges,
            cause=self.cause,
        )

        def step(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
            if reason := self._abort_reason(view, moment):
                self._fail(reason)
                return Step()
            return reconcile(view, key, memory, moment)

        return Reconciler(name="drain", step=step, watches=watches)

    def _on_watch_error(self, resource: Resource[Any], problem: str) -> None:
        if problem != self._monitored_api.last_error:  # Report an outage once, not per kind.
            self._emit_note_once(resource.kind, f"cannot watch {resource.plural}: {problem}")

    # Progress reporting.

    def _on_step(self, record: StepRecord) -> None:
        if record.crash:
            self._fail(f"internal error, please report this bug:\n{self._format_trace(record)}")
            return
        if self._finished.done():
            return  # A later step must not replace the reason for which the drain has ended.
        node = self._store.node(self.node)
        if node is None:
            self._emit("gone", "the node was deleted during the drain")
            self._finish(is_drained=False, reason="the node no longer exists")
            return
        self._report_cordon(record, is_cordoned=node.is_cordoned)
        self._update_pod_states(record)
        verdicts = record.step.verdicts
        self._blocking_reasons = tuple(
            verdict.message
            for verdict in verdicts
            if verdict.reason in BLOCKING_REASONS or verdict.reason not in ROUTINE_REASONS
        )
        for verdict in verdicts:
            self._handle_verdict(verdict)

    async def _report_local_volumes(self) -> None:
        if (node := self._store.node(self.node)) is not None:
            on_node = self._store.pods_on(self.node)
            for note in await local_data.list_notes(self._ports.api, node, on_node):
                self._emit("note", note)

    async def _report_warnings(self) -> None:
        timeouts = get_stuck_timeouts(self._store)
        on_node = self._store.pods_on(self.node)
        self._warnings = drain_warnings.group_by_warning(on_node, self._ports.clock.now(), timeouts)
        if self._warnings:
            self._emit("note", drain_warnings.describe_warnings(self._warnings))
        moment = self._ports.clock.now()
        lost = await describe_lost_pods(
            self._ports.api, filter_evictable(on_node, moment, timeouts), moment
        )
        node = self._store.node(self.node)
        for note in (
            *outage.get_drain_notes(node),
            *drain_warnings.list_node_warnings(node),
            *lost,
        ):
            self._emit("note", note)

    def _report_cordon(self, record: StepRecord, *, is_cordoned: bool) -> None:
        for outcome in record.outcomes:
            if isinstance(outcome.effect, Patch) and outcome.problem is not None:
                problem = outcome.problem
                if problem.kind in PERMANENT_ERRORS and outcome.effect.ref.kind == NODES.kind:
                    self._fail(f"cannot cordon node/{self.node}: {problem.message}")
        was_cordoned, self.is_cordoned = self.is_cordoned, is_cordoned
        if is_cordoned and not was_cordoned:
            was_patched = any(isinstance(outcome.effect, Patch) for outcome in record.outcomes)
            self._emit("cordoned", "" if was_patched else "already cordoned")

    def _update_pod_states(self, record: StepRecord) -> None:
        blocked = {
            str(verdict.evidence.get("pod")): verdict.message
            for verdict in record.step.verdicts
            if verdict.reason in BLOCKING_REASONS
        }
        memory = record.step.memory
        seen = memory.terminating if isinstance(memory, Memory) else {}
        timeouts = get_stuck_timeouts(self._store, seen)
        on_node = self._store.pods_on(self.node)
        states = dict.fromkeys(blocked, "held")
        for pod in filter_counted(on_node, record.moment, timeouts):
            name = "/".join(pod.key)
            if pod.is_deleting:
                states[name] = "terminating"
            else:
                # A blocked pod stays blocked while its retry is in flight, to avoid flapping.
                is_blocked = name in blocked or self.states.get(name) == "held"
                states[name] = "held" if is_blocked else "waiting"
        messages = {name: message for name, message in blocked.items() if states[name] == "held"}
        for pod in filter_stuck(on_node, record.moment, timeouts):
            name = "/".join(pod.key)
            states[name], messages[name] = "stuck", describe_stuck_pod(pod)
        self._report_pod_changes(states, messages)

    def _report_pod_changes(self, states: dict[str, str], messages: dict[str, str]) -> None:
        for pod in sorted(self.states.keys() - states.keys()):
            self.moved += 1
            self._emit(*self._final_state(pod), pod=pod)
        for pod, state in states.items():
            if self.states.get(pod) != state:
                self._emit(state, messages.get(pod, ""), pod=pod)
        self.states = states

    def _final_state(self, pod: str) -> tuple[str, str]:
        """Return the state and message of a pod that the drain no longer waits for."""
        namespace, _, name = pod.partition("/")
        stored = self._store.get(PODS, name, namespace)
        if stored is None or not stored.is_terminal:
            return "gone", ""
        finalizers = ", ".join(stored.metadata.finalizers)
        if not stored.is_deleting:
            return "finished", ""
        return ("finished", f"waiting for finalizers: {finalizers}") if finalizers else ("gone", "")

    def _handle_verdict(self, verdict: Verdict) -> None:
        is_about_node = verdict.subject.kind == NODES.kind
        if is_about_node and verdict.reason is Reason.DRAINED:
            self._finish(is_drained=True)
        elif is_about_node and verdict.reason is Reason.DRAIN_DEADLINE:
            self._finish(is_drained=False)
        elif verdict.reason is Reason.SURGE_FAILED or (
            verdict.reason in decision.REPLICA_REASONS
            and verdict.is_warning
            and verdict.is_blocking
        ):
            self._finish(is_drained=False, reason=verdict.message)
        elif verdict.reason in {Reason.SURGING, Reason.SURGE_SKIPPED}:
            self._emit_note_once(verdict.message, verdict.message)
        elif verdict.reason not in ROUTINE_REASONS:
            about = verdict.evidence.get("owner", ""), verdict.evidence.get("pod", "")
            self._emit_note_once((verdict.subject, verdict.reason, about), verdict.message)

    def _emit_note_once(self, key: Hashable, message: str) -> None:
        now_s = self._ports.clock.now().mono
        for text in self._deduplicator.filter_new(key, (message,), now_s=now_s, repeat_s=inf):
            self._emit("note", text)

    def _finish(self, *, is_drained: bool, reason: str = "") -> None:
        if reason:
            self._blocking_reasons = (reason,)
        if not self._finished.done():
            self._finished.set_result(is_drained)

    def _fail(self, reason: str) -> None:
        self._blocking_reasons = (reason,)
        if not self._finished.done():
            self._finished.set_exception(Failure(reason))

    def _emit(self, state: str, message: str = "", *, pod: str = "") -> None:
        at = self._ports.clock.now().wall
        self._on_event(DrainEvent(at=at, node=self.node, pod=pod, state=state, message=message))

    def _list_blockers(self) -> tuple[str, ...]:
        reasons = [*self._blocking_reasons]
        if self.is_cordoned is None:
            reasons.append("the node's pods had not been listed yet")
        if self._monitored_api.problem:
            reasons.append(self._monitored_api.problem)
        terminating = [pod for pod, state in sorted(self.states.items()) if state == "terminating"]
        if terminating:
            reasons.append(f"still terminating: {', '.join(terminating)}")
        return tuple(reasons)

    def _format_trace(self, record: StepRecord) -> str:
        return format_trace(self._trace.for_key(record.reconciler, record.key))
