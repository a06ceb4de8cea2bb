"""The reconcile loop: dequeue a key, run its step, execute the effects, requeue.

Each reconciler has one worker. A step gets the View and a single clock reading. If it raises, the
crash is recorded, the key is retried with backoff and other keys continue. The worker yields
between steps, so leases, probes and watches never wait for more than one step.
"""

import asyncio
import math
import traceback
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from unmoor.model.cloudprovider.interruption import Interruption, InterruptionKind
from unmoor.model.kinds import KINDS, object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.observations import Observation, ProblemKind, QueryKind
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock, Executor
from unmoor.runtime.reconcile.interpreter import Interpreter, MayAct
from unmoor.runtime.reconcile.reconciler import (
    SINGLETON_KEY,
    ExecutionMode,
    Key,
    Reconciler,
    new_or_old,
)
from unmoor.runtime.reconcile.workqueue import WorkQueue
from unmoor.runtime.trace import EffectOutcome, Observer, StepRecord
from unmoor.steps.effects import Create, Evict, Launch, Observe, Patch, Publish, Terminate
from unmoor.steps.step import Step

MAX_CONCURRENT_KEYS = 100
"""How many keys of one reconciler may have effects running at once."""
MAX_MEMORIES = 50_000
"""How many keys' state one reconciler keeps between steps. The least recently used is dropped."""
LIVE_KEYS_TTL_S = 600.0
"""A key whose objects are all gone is resynced for at most this much longer."""
SCAN_BATCH = 500
"""How many objects a full scan handles before other tasks may run: about a millisecond of work."""
NOT_LEADING_POLL_S = 10.0
"""How often a worker rechecks leadership, in addition to being notified."""
URGENT_BACKLOG = 20
MAX_YIELD_S = 20.0
YIELD_POLL_S = 0.1
"""While URGENT_BACKLOG urgent keys are pending, other reconcilers pause for up to MAX_YIELD_S.

After a burst of spot warnings, every affected NodeClaim is therefore marked before provisioning can
plan pods onto it.
"""
SPOT_PAUSE_S = 3.0
"""After a spot warning, the search waits this long, so that the replacement launches sooner."""
_THREAD_MODES = (ExecutionMode.WORKER, ExecutionMode.URGENT_WORKER, ExecutionMode.SEARCH_WORKER)


class InlineExecutor:
    """Runs the work directly on the event loop, and awaits ``delay`` before returning the
    result.
    """

    def __init__(self, delay: Callable[[], Awaitable[None]] | None = None) -> None:
        self._delay = delay

    async def run(self, work: Callable[[], Any]) -> Any:
        result = work()
        if self._delay is not None:
            await self._delay()
        return result

    def pause(self, duration_s: float) -> None:
        """Do nothing, since inline work never runs at the same time as other work."""


class ReconcileLoop:
    """Runs reconcilers until cancelled."""

    def __init__(
        self,
        store: Store,
        interpreter: Interpreter,
        clock: Clock,
        *,
        executor: Executor,
        observers: Sequence[Observer] = (),
        may_act: MayAct = lambda: True,
    ) -> None:
        self.store = store
        self.interpreter = interpreter
        self.clock = clock
        self.executors = dict.fromkeys(_THREAD_MODES, executor)
        self.may_act = may_act
        self._observers = tuple(observers)
        self._workers: list[_Worker] = []
        self._workers_by_kind: dict[str, list[_Worker]] = {}
        self._urgent_workers: list[_Worker] = []
        self._backlog_since: float | None = None
        self.blocked_workers = 0
        """The number of workers that are not leading or are at their concurrency limit."""

    async def run(self, reconcilers: Sequence[Reconciler]) -> None:
        """Run these reconcilers until cancelled. The Store should be synced first."""
        self._workers = [_Worker(self, reconciler) for reconciler in reconcilers]
        self._urgent_workers = [worker for worker in self._workers if worker.reconciler.is_urgent]
        for worker in self._workers:
            for kind in worker.map_fns:
                self._workers_by_kind.setdefault(kind, []).append(worker)
        self.store.subscribe(self._on_change)
        self.store.subscribe_observations(self._on_observation)
        for worker in self._workers:
            worker.enqueue_all()
        async with asyncio.TaskGroup() as tasks:
            for worker in self._workers:
                tasks.create_task(worker.run(tasks), name=worker.reconciler.name)

    def enqueue_all(self) -> None:
        for worker in self._workers:
            worker.enqueue_all()

    def start_leading(self) -> None:
        """Drop the stale state from an earlier term as leader, and reconcile every key."""
        for worker in self._workers:
            keep, earlier = worker.reconciler.keep_between_terms, worker.memories.items()
            worker.memories = OrderedDict((key, keep(memory)) for key, memory in earlier if keep)
        self.store.forget_observations()
        self.enqueue_all()

    def clear_memory(self) -> None:
        """Drop the reconcilers' per-key state and all observations. This only ever costs time."""
        for worker in self._workers:
            worker.memories.clear()
        self.store.forget_observations()

    @property
    def is_running(self) -> bool:
        return bool(self._workers)

    @property
    def is_idle(self) -> bool:
        return all(worker.is_idle for worker in self._workers)

    def has_urgent_backlog(self) -> bool:
        """Return whether reconcilers that are not urgent should wait."""
        if sum(w.in_flight + len(w.queue) for w in self._urgent_workers) < URGENT_BACKLOG:
            self._backlog_since = None
            return False
        now = self.clock.now().mono
        if self._backlog_since is None:
            self._backlog_since = now
        return now < self._backlog_since + MAX_YIELD_S

    def worker_usage(self) -> dict[str, tuple[int, int]]:
        """Return (keys in flight, concurrency limit) by reconciler name."""
        return {w.reconciler.name: (w.in_flight, w.max_in_flight) for w in self._workers}

    def record(self, record: StepRecord) -> None:
        """Pass a StepRecord to every observer. If one raises, tell the others about the crash."""
        crashes: list[tuple[Observer, str]] = []
        for observer in self._observers:
            try:
                observer(record)
            except Exception:  # noqa: BLE001  # an observer's bug must not stop the loop
                crashes.append((observer, traceback.format_exc()))
        for crashed, crash in crashes:
            crash_record = msgspec.structs.replace(record, step=Step(), outcomes=(), crash=crash)
            for observer in self._observers:
                if observer is not crashed:
                    with suppress(Exception):
                        observer(crash_record)

    def _on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        # A blocked worker rechecks on every change whether it can continue.
        for w in self._workers if self.blocked_workers else self._workers_by_kind.get(kind, ()):
            w.on_change(kind, old, new)

    def _on_observation(self, kind: QueryKind, subject: str) -> None:
        if kind is QueryKind.INTERRUPTION and _is_own_spot_warning(self.store, subject):
            self._pause_search()
        for worker in self._workers:
            if worker.reconciler.triggered_by is kind:
                worker.enqueue(SINGLETON_KEY if worker.reconciler.is_singleton else subject)

    def _pause_search(self) -> None:
        executor = self.executors[ExecutionMode.SEARCH_WORKER]
        # A pause of a shared executor would delay provisioning itself.
        if executor is not self.executors[ExecutionMode.URGENT_WORKER]:
            executor.pause(SPOT_PAUSE_S)


def _is_own_spot_warning(store: Store, message_id: str) -> bool:
    """The queue also has other notices, and those of every instance in the account."""
    delivery: Observation[Interruption] | None
    delivery = store.observation(QueryKind.INTERRUPTION, message_id)
    notice = delivery.result if delivery else None
    if notice is None or notice.kind is not InterruptionKind.SPOT_WARNING:
        return False
    return any(map(store.node_claims_with_instance_id, notice.instance_ids))


class _Worker:
    """Runs one reconciler, and holds its work queue and the state kept for each key."""

    def __init__(self, loop: ReconcileLoop, reconciler: Reconciler) -> None:
        self.reconciler = reconciler
        self.queue = WorkQueue()
        self.memories: OrderedDict[Key, Any] = OrderedDict()
        self._loop = loop
        self.map_fns: dict[str, list[Callable[..., Any]]] = {}
        for watch in reconciler.watches:
            self.map_fns.setdefault(watch.kind, []).append(watch.map_fn)
        self._ready = asyncio.Event()
        self.in_flight = 0
        self.max_in_flight = 1 if reconciler.is_singleton else MAX_CONCURRENT_KEYS
        if reconciler.calls_fencing:
            self.max_in_flight = loop.interpreter.max_fencing_calls
        self._live_keys: set[Key] = set()
        self._live_keys_expire_at = -math.inf
        self._scan: Iterator[int] | None = None

    @property
    def is_idle(self) -> bool:
        return self.queue.is_idle and self._scan is None

    def enqueue_all(self) -> None:
        """Start a scan that enqueues every key, one batch at a time."""
        if self.reconciler.is_singleton:
            self.queue.add(SINGLETON_KEY)
        self._scan = self._scan_objects()
        self._advance_scan()
        self._ready.set()

    def _advance_scan(self) -> None:
        if self._scan is not None and next(self._scan, None) is None:
            self._scan = None

    def _scan_objects(self) -> Iterator[int]:
        count = 0
        for kind in sorted({watch.kind for watch in self.reconciler.watches if watch.at_start}):
            for obj in self._loop.store.sorted(KINDS[kind]):
                for key in self._map_keys(kind, None, obj):
                    self.queue.add(key)
                count += 1
                if count % SCAN_BATCH == 0:
                    yield count

    def on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        for key in self._map_keys(kind, old, new):
            self.queue.add(key)
            if new is not None and self.reconciler.resync_s is not None:
                self._live_keys.add(key)
        if len(self.queue):
            self._ready.set()

    def enqueue(self, key: Key) -> None:
        self.queue.add(key)
        self._ready.set()

    def _map_keys(self, kind: str, old: Any | None, new: Any | None) -> list[Key]:
        keys: list[Key] = []
        for map_fn in self.map_fns.get(kind, ()):
            try:
                keys += map_fn(self._loop.store, old, new)
            except Exception:  # noqa: BLE001  # one bad object must not block the others
                subject = str(object_ref(new_or_old(old, new)))
                self._record_crash(subject, self._loop.clock.now(), traceback.format_exc())
        return keys

    async def run(self, tasks: asyncio.TaskGroup) -> None:
        clock = self._loop.clock
        while True:
            # No wake-up is lost: a change between here and the wait sets the event again.
            self._ready.clear()
            if not self._loop.may_act():
                await self._wait_blocked(clock.now().mono + NOT_LEADING_POLL_S)
                continue
            if self.in_flight >= self.max_in_flight:
                await self._wait_blocked(None)
                continue
            if not self.reconciler.is_urgent and self._loop.has_urgent_backlog():
                await clock.sleep(YIELD_POLL_S)
                continue
            self._advance_scan()
            key = self.queue.take(clock.now().mono)
            if key is None and self._scan is not None:
                await asyncio.sleep(0)
                continue
            if key is None:
                await self._wait(self.queue.next_at())
                continue
            self.in_flight += 1
            if self.reconciler.mode is not ExecutionMode.LOOP:
                tasks.create_task(self._run_on_executor(key), name=f"{self.reconciler.name} {key}")
            else:
                self._run_inline(key, tasks)
            # A step without effects never awaits, so yield to the other tasks here.
            await asyncio.sleep(0)

    async def _wait_blocked(self, until: float | None) -> None:
        self._loop.blocked_workers += 1
        try:
            await self._wait(until)
        finally:
            self._loop.blocked_workers -= 1

    async def _wait(self, until: float | None) -> None:
        if until is None:
            await self._ready.wait()
            return
        timer = asyncio.get_running_loop().call_at(until, self._ready.set)
        try:
            await self._ready.wait()
        finally:
            timer.cancel()

    def _run_inline(self, key: Key, tasks: asyncio.TaskGroup) -> None:
        """Run the step on the live View without yielding; execute its effects in a new task."""
        moment = self._loop.clock.now()
        version = self._loop.store.version
        try:
            with self._loop.store.memos.unchanged():
                step = self.reconciler.step(self._loop.store, key, self.memories.get(key), moment)
        except Exception:  # noqa: BLE001  # a bug; recorded, and other keys continue
            self._finish_crashed(key, moment, traceback.format_exc())
            return
        if step.effects:
            self._loop.interpreter.record_in_flight(step.effects)
            tasks.create_task(
                self._execute(key, moment, version, step), name=f"{self.reconciler.name} {key}"
            )
        else:
            self._finish(key, StepRecord(self.reconciler.name, key, moment, version, step))

    async def _run_on_executor(self, key: Key) -> None:
        """Run the step on a frozen View, off the event loop."""
        moment = self._loop.clock.now()
        view = self._loop.store.freeze()
        memory = self.memories.get(key)
        try:
            step = await self._loop.executors[self.reconciler.mode].run(
                lambda: self.reconciler.step(view, key, memory, moment)
            )
        except Exception:  # noqa: BLE001 - as above
            self._finish_crashed(key, moment, traceback.format_exc())
            return
        await self._execute(key, moment, view.version, step)

    async def _execute(self, key: Key, moment: Moment, version: int, step: Step[Any]) -> None:
        outcomes: tuple[EffectOutcome, ...] = ()
        if step.effects:
            outcomes = await self._loop.interpreter.execute(
                step.effects, self._loop.may_act, is_urgent=self.reconciler.is_urgent
            )
        crash = "\n".join(outcome.crash for outcome in outcomes if outcome.crash)
        name = self.reconciler.name
        self._finish(key, StepRecord(name, key, moment, version, step, outcomes, crash))

    def _finish(self, key: Key, record: StepRecord) -> None:
        self._store_memory(key, None if record.crash else record.step.memory)
        self._loop.record(record)
        now = self._loop.clock.now().mono
        problems = [o.problem for o in record.outcomes if o.problem is not None and _has_failed(o)]
        has_queried = any(_is_query(outcome) for outcome in record.outcomes)
        if has_queried and self.reconciler.observations_expire and not record.crash:
            self.queue.resume(key)
        elif problems or record.crash:
            self.queue.failed(key, now, max((p.retry_after_s or 0.0 for p in problems), default=0))
        else:
            self.queue.done(key, earliest(record.step.wake_at, self._next_resync(key, now)))
            # The step has yet to read the result of its query.
            if has_queried:
                self.queue.add(key)
        self.in_flight -= 1
        self._ready.set()

    def _finish_crashed(self, key: Key, now: Moment, crash: str) -> None:
        version = self._loop.store.version
        self._finish(key, StepRecord(self.reconciler.name, key, now, version, Step(), crash=crash))

    def _record_crash(self, key: Key, now: Moment, crash: str) -> None:
        version = self._loop.store.version
        self._loop.record(StepRecord(self.reconciler.name, key, now, version, Step(), crash=crash))

    def _store_memory(self, key: Key, memory: Any | None) -> None:
        self.memories.pop(key, None)
        if memory is not None:
            self.memories[key] = memory
            if len(self.memories) > MAX_MEMORIES:
                self.memories.popitem(last=False)

    def _next_resync(self, key: Key, now: float) -> float | None:
        """Return the time of the key's periodic resync, or None if no object maps to it."""
        period_fn = self.reconciler.resync_s
        if period_fn is None:
            return None
        if not self.reconciler.is_singleton:
            if now >= self._live_keys_expire_at:
                self._live_keys = self._collect_live_keys()
                self._live_keys_expire_at = now + LIVE_KEYS_TTL_S
            if key not in self._live_keys:
                return None
        return now + period_fn(self._loop.store)

    def _collect_live_keys(self) -> set[Key]:
        keys: set[Key] = set()
        for kind in self.map_fns:
            for obj in self._loop.store.all(KINDS[kind]).values():
                keys.update(self._map_keys(kind, None, obj))
        return keys


def _is_query(outcome: EffectOutcome) -> bool:
    """Return whether the effect's result is stored as an observation for the same key to read."""
    if isinstance(outcome.effect, Patch):
        return outcome.effect.dry_run is not None
    return isinstance(outcome.effect, Evict | Launch | Observe | Terminate)


def _has_failed(outcome: EffectOutcome) -> bool:
    """Return whether the effect failed in a way that the step cannot handle."""
    if outcome.problem is None or isinstance(outcome.effect, Publish):
        return False
    if _is_query(outcome):
        return outcome.problem.kind is ProblemKind.UNKNOWN
    # NotFound already removed the object from the View; only a failed create needs a retry.
    return outcome.problem.kind is not ProblemKind.NOT_FOUND or isinstance(outcome.effect, Create)
