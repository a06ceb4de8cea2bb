"""Executes effects by calling the API server and the cloud, and stores the responses.

Each effect becomes one call, and each error one ``Problem``. Responses reach the Store before the
key is reconciled again. A write with an unknown outcome (timeout, broken connection) is followed by
a live read, unless the server sent Retry-After, so no step acts on an assumed result.

The interpreter never retries. A cancelled request may still have been executed.
"""

import asyncio
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from functools import partial
from typing import Any

import msgspec

from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.cluster import ConfigMap
from unmoor.model.config.timing import Timing
from unmoor.model.core.admission_review import REQUESTED_BY, UNMOOR
from unmoor.model.core.meta import JSON, Ref, without_nulls
from unmoor.model.fencing import build_fencing_target
from unmoor.model.karpenter.discovery import decode_selectors
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import EVENTS, NODES, PODS
from unmoor.model.state.observations import (
    API_SERVER_QUERIES,
    Observation,
    Problem,
    ProblemKind,
    QueryKind,
)
from unmoor.policy.consolidation.verdicts import UNCONSOLIDATABLE
from unmoor.policy.health.alerts import HEARTBEAT_SETTING
from unmoor.policy.provisioning import offerings
from unmoor.runtime.cache.store import Store
from unmoor.runtime.errors import should_read_back, to_problem, with_retry_after
from unmoor.runtime.paging import list_pages
from unmoor.runtime.ports import (
    Api,
    ApiError,
    Clock,
    Cloud,
    DeleteOptions,
    Fencing,
    Interruptions,
    PortError,
    Prometheus,
    Query,
    Recorder,
    StatusChecks,
    Unreachable,
    build_eviction_body,
)
from unmoor.runtime.reconcile.interruption_inbox import InterruptionInbox
from unmoor.runtime.reconcile.moves import MoveTracker
from unmoor.runtime.reconcile.reconciler import SINGLETON_KEY
from unmoor.runtime.reconcile.write_order import WriteOrder
from unmoor.runtime.trace import EffectOutcome
from unmoor.steps.effects import (
    Acknowledge,
    AnyEffect,
    AssumeConditions,
    Create,
    Delete,
    Evict,
    Launch,
    MarkUnavailable,
    Nominate,
    Observe,
    Patch,
    Publish,
    RecordRanks,
    Terminate,
)

CREATED_CLAIM_TTL_S = 600.0


async def call_with_deadline[T](
    expires_at: float | None, clock: Clock, call: Callable[[], Awaitable[T]]
) -> T:
    """Make the call, raising Unreachable at the monotonic time ``expires_at``, if that is set.

    This keeps a request from being sent once the reading that justified it, such as a power state,
    is too old. The deadline also covers the client's waits for its rate limiter, credentials and a
    connection.
    """
    if expires_at is None:
        return await call()
    remaining_s = expires_at - clock.now().mono
    if remaining_s <= 0:
        raise Unreachable("the request expired before it was sent")
    try:
        async with asyncio.timeout(remaining_s):
            return await call()
    except TimeoutError:
        raise Unreachable("the request expired before a response arrived") from None


type MayAct = Callable[[], bool]
"""Returns False when another replica may be the leader. No effect is started then."""

MAX_CONCURRENT_REQUESTS = 100
"""The limit on API requests from all steps together. Calls to the fencing plug-in have a
separate, equal limit, unless it states its own in ``max_concurrent_calls``.
"""
MAX_CONCURRENT_CLOUD_CALLS = 200
"""The limit on cloud reads and terminations. A provider can merge these into batches."""
MAX_CONCURRENT_LAUNCHES = 50
"""Launches have their own limit, so that they never queue behind reads."""
NODE_PAGE_SIZE = 500

_REJECTIONS = frozenset({ProblemKind.FORBIDDEN, ProblemKind.INVALID, ProblemKind.FAILED})
"""Errors that mean a rejected write, including a failing admission webhook."""
_NO_CAPACITY = frozenset({ProblemKind.INSUFFICIENT_CAPACITY})
_CLOUD_QUERIES: dict[QueryKind, Callable[[Cloud, str], Awaitable[Any]]] = {
    QueryKind.INSTANCE: lambda cloud, provider_id: cloud.get(provider_id),
    QueryKind.INSTANCES: lambda cloud, cluster: cloud.list(cluster),
    QueryKind.INSTANCE_TYPES: lambda cloud, _: cloud.instance_types(),
    QueryKind.SELECTION: lambda cloud, subject: cloud.discover(decode_selectors(subject)),
}
_INTERNAL_ERROR = Problem(ProblemKind.UNKNOWN, "internal error")
type _Call = Callable[[], Awaitable[Any]]
type _AsyncEffect = (
    Patch
    | Create
    | Delete
    | Evict
    | Launch
    | Terminate
    | Observe
    | Nominate
    | MarkUnavailable
    | AssumeConditions
    | RecordRanks
    | Acknowledge
)
"""The effects that are awaited: all but Publish."""


class Interpreter:
    """Executes effects. Without a ``cloud``, every cloud effect fails."""

    def __init__(
        self,
        api: Api,
        store: Store,
        clock: Clock,
        *,
        cloud: Cloud | None,
        recorder: Recorder,
        fencing: Fencing | None = None,
    ) -> None:
        self._api = api
        self._store = store
        self._clock = clock
        self._cloud = cloud
        self._fencing = fencing
        self._recorder = recorder
        self._requests = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        self._low_priority_lock = asyncio.Lock()
        self._cloud_calls = asyncio.Semaphore(MAX_CONCURRENT_CLOUD_CALLS)
        self._launches = asyncio.Semaphore(MAX_CONCURRENT_LAUNCHES)
        self.max_fencing_calls: int = getattr(
            fencing, "max_concurrent_calls", MAX_CONCURRENT_REQUESTS
        )
        self._fencing_calls = asyncio.Semaphore(self.max_fencing_calls)
        self._node_list_lock = asyncio.Lock()
        self._order = WriteOrder()
        self.moves = MoveTracker(store, clock, self._send_event)
        self._inbox = InterruptionInbox(None, store, clock)
        self.status_checks: StatusChecks | None = None
        self.prometheus: Prometheus | None = None

    def use_interruptions(self, interruptions: Interruptions | None) -> None:
        self._inbox = InterruptionInbox(interruptions, self._store, self._clock)

    def record_in_flight(self, effects: tuple[AnyEffect, ...]) -> None:
        """Show a step's evictions, releases and exclusions to later steps, even if unsent.

        Otherwise two drains could both take the one pod that a workload can spare.
        """
        for effect in effects:
            if isinstance(effect, Evict):
                in_flight = Observation(self._clock.now(), result=True)
                self._store.record(QueryKind.EVICTION_IN_FLIGHT, effect.ref.uid, in_flight)
            elif isinstance(effect, Patch) and effect.excludes_from_load_balancers:
                in_flight = Observation(self._clock.now(), result=True)
                self._store.record(QueryKind.EXCLUSION_IN_FLIGHT, effect.ref.uid, in_flight)
            elif isinstance(effect, Patch) and effect.releases_pod:
                in_flight = Observation(self._clock.now(), result=True)
                self._store.record(QueryKind.RELEASE_IN_FLIGHT, effect.ref.uid, in_flight)

    async def execute(
        self,
        effects: tuple[AnyEffect, ...],
        may_act: MayAct = lambda: True,
        *,
        is_urgent: bool = False,
    ) -> tuple[EffectOutcome, ...]:
        """Execute a step's effects concurrently and return their outcomes in the same order.

        ``may_act`` is checked right before each effect. With ``is_urgent``, API requests go ahead
        of other waiting requests.
        """
        awaited = [effect for effect in effects if not isinstance(effect, Publish)]
        if len(awaited) == 1:
            results = [await self._execute_one(awaited[0], may_act, is_urgent=is_urgent)]
        else:
            results = await asyncio.gather(
                *(self._execute_one(effect, may_act, is_urgent=is_urgent) for effect in awaited)
            )
        outcomes = iter(results)
        return tuple(
            self._publish(effect, may_act) if isinstance(effect, Publish) else next(outcomes)
            for effect in effects
        )

    def publish(self, effects: Iterable[AnyEffect]) -> None:
        """Publish the events among the effects, for a caller that cannot await."""
        for event in (effect for effect in effects if isinstance(effect, Publish)):
            self._send_event(event)

    def _publish(self, effect: Publish, may_act: MayAct) -> EffectOutcome:
        """Publish an event directly. That never blocks, and a task per event would slow a drain."""
        if not may_act():
            return EffectOutcome(effect, Problem(ProblemKind.FAILED, "not leading"))
        try:
            self._send_event(effect)
        except Exception:  # noqa: BLE001  # a bug; reported as a crash
            return EffectOutcome(effect, _INTERNAL_ERROR, traceback.format_exc())
        return EffectOutcome(effect)

    def _send_event(self, event: Publish) -> None:
        repeat_s = _get_dedupe_interval_s(event, self._store.settings.timing)
        self._recorder.publish(event, self._clock.now().wall, repeat_s)

    async def _execute_one(
        self, effect: _AsyncEffect, may_act: MayAct, *, is_urgent: bool
    ) -> EffectOutcome:
        try:
            async with self._order.keep(effect), self._limiter(effect, is_urgent=is_urgent):
                if not may_act():
                    return EffectOutcome(effect, Problem(ProblemKind.FAILED, "not leading"))
                return EffectOutcome(effect, await self._dispatch(effect))
        except Exception:  # noqa: BLE001  # a bug; the other effects still finish
            return EffectOutcome(effect, _INTERNAL_ERROR, traceback.format_exc())

    def _limiter(
        self, effect: _AsyncEffect, *, is_urgent: bool
    ) -> AbstractAsyncContextManager[None]:
        match effect:
            case Acknowledge():
                return self._inbox.acknowledgements
            case Observe(kind=QueryKind.MESSAGES | QueryKind.ALERTS):
                return nullcontext()  # Neither must queue behind other calls.
            case Launch():
                return self._launches
            case Terminate():
                return self._cloud_calls
            case Observe() if effect.kind not in API_SERVER_QUERIES:
                return self._fencing_calls if effect.kind is QueryKind.POWER else self._cloud_calls
            case _:
                return self._requests if is_urgent else self._low_priority_permit()

    @asynccontextmanager
    async def _low_priority_permit(self) -> AsyncIterator[None]:
        """Hold a request slot. Only one non-urgent caller queues at a time, so urgent ones
        overtake.
        """
        async with self._low_priority_lock:
            await self._requests.acquire()
        try:
            yield
        finally:
            self._requests.release()

    async def _dispatch(self, effect: _AsyncEffect) -> Problem | None:
        match effect:
            case Patch():
                return await self._write_patch(effect)
            case Create():
                return await self._create(effect)
            case Delete():
                deletion = self._write(effect.ref, lambda: self._delete(effect))
                return await self.moves.track(effect, deletion)
            case Evict():
                return await self.moves.track(effect, self._evict(effect))
            case Launch():
                return await self._launch(effect)
            case Terminate():
                return await self._terminate(effect)
            case Observe():
                return await self._observe(effect)
            case Acknowledge():
                return await self._inbox.acknowledge(effect.notice)
            case Nominate() | MarkUnavailable() | AssumeConditions() | RecordRanks():
                self._record_local(effect)
                return None

    def _record_local(
        self, effect: Nominate | MarkUnavailable | AssumeConditions | RecordRanks
    ) -> None:
        if isinstance(effect, RecordRanks):
            self._record_result(QueryKind.RANKS, SINGLETON_KEY, effect.ranks, None)
            return
        if isinstance(effect, AssumeConditions):
            self._record_result(
                QueryKind.ASSUMED_CONDITIONS, effect.node_claim.uid, effect.conditions, None
            )
            return
        if isinstance(effect, MarkUnavailable):
            self._record_result(effect.kind, effect.subject, effect.count, None)
            return
        for target, pods in effect.nominations.items():
            self._record_result(QueryKind.NOMINATION, target, pods, None)
        for uid, destination in effect.destinations.items():
            self._record_result(QueryKind.DESTINATION, uid, destination, None)

    # The API server.

    async def _write_patch(self, effect: Patch) -> Problem | None:
        if effect.dry_run is not None:
            send = partial(self._api.patch, effect.ref, build_patch_body(effect), dry_run=True)
            return await self._run_query(effect.dry_run, effect.ref.uid, lambda: _succeeds(send))
        problem = await self._write(effect.ref, lambda: self._patch(effect))
        if effect.ref.kind == PODS.kind:  # ``_write`` does not track the many evictions of pods.
            self._track_rejection(QueryKind.WRITE, effect.ref.uid, problem)
        if effect.releases_pod:
            self._store.forget_observation(QueryKind.RELEASE_IN_FLIGHT, effect.ref.uid)
        return problem

    async def _patch(self, effect: Patch) -> None:
        body = build_patch_body(effect)
        send = partial(self._api.patch, effect.ref, body, subresource=effect.subresource)
        self._store.ingest(
            effect.ref.kind, await call_with_deadline(effect.expires_at, self._clock, send)
        )

    async def _delete(self, effect: Delete) -> None:
        options = DeleteOptions(
            uid=effect.ref.uid,
            resource_version=effect.resource_version,
            grace_s=effect.grace_s,
            propagation="" if effect.ref.kind == "Pod" else "Background",
        )
        response = await self._api.delete(effect.ref, options)
        if _is_gone(response):
            self._store.forget(effect.ref.kind, effect.ref.key, effect.ref.uid)
        else:
            self._store.ingest(effect.ref.kind, response)

    async def _evict(self, effect: Evict) -> Problem | None:
        ref = effect.ref

        async def evict() -> None:
            if effect.bypasses_pdbs:
                await self._delete(Delete(ref=ref, grace_s=effect.grace_s, cause=effect.cause))
            else:
                body = build_eviction_body(ref, effect.grace_s)
                if effect.moves:  # The webhook would otherwise record the move a second time.
                    body["metadata"]["annotations"] = {REQUESTED_BY: UNMOOR}
                await self._api.create(ref, body, subresource="eviction")

        problem = await self._write(ref, evict)
        self._record_result(QueryKind.EVICTION, ref.uid, True if problem is None else None, problem)
        if problem is None or problem.kind is not ProblemKind.UNKNOWN:
            self._store.forget_observation(QueryKind.EVICTION_IN_FLIGHT, ref.uid)
        return problem

    async def _write(self, ref: Ref, write: Callable[[], Awaitable[None]]) -> Problem | None:
        """Write one object, and read it back if the write is rejected or its outcome unknown."""
        if not ref.uid:
            raise ValueError(f"{ref} has no uid; the write could hit a re-created object")
        try:
            await write()
        except PortError as error:
            problem = to_problem(error, ref)
            if problem.kind is ProblemKind.NOT_FOUND:
                self._store.forget(ref.kind, ref.key, ref.uid)
            elif should_read_back(problem):
                problem = with_retry_after(await self._read(ref), problem)
            if ref.kind != PODS.kind:
                self._track_rejection(QueryKind.WRITE, ref.uid, problem)
            return problem
        self._track_rejection(QueryKind.WRITE, ref.uid, None)
        return None

    def _track_rejection(
        self,
        kind: QueryKind,
        subject: str,
        problem: Problem | None,
        rejections: frozenset[ProblemKind] = _REJECTIONS,
    ) -> None:
        """Record a rejection, or a success that follows an earlier rejection."""
        if problem is not None and problem.kind in rejections:
            self._record_result(kind, subject, None, problem)
        elif problem is None and self._store.observation(kind, subject) is not None:
            self._record_result(kind, subject, True, None)

    async def _create(self, effect: Create) -> Problem | None:
        problem = await self._try_create(effect)
        if effect.owner is not None:
            self._track_rejection(QueryKind.CREATION, effect.owner.uid, problem)
        return problem

    async def _try_create(self, effect: Create) -> Problem | None:
        try:
            created = await self._api.create(effect.ref, effect.body)
        except PortError as error:
            problem = to_problem(error, effect.ref)
            if problem.retry_after_s is not None:
                return problem
            read_problem = await self._read(effect.ref)
            # The name is deterministic, so an existing object is the intended one. The create
            # counts as done only once that object has been read.
            if isinstance(error, ApiError) and error.reason == "AlreadyExists":
                return read_problem
            return None if problem.kind is ProblemKind.UNKNOWN and read_problem is None else problem
        stored = self._store.ingest(effect.ref.kind, created)
        if isinstance(stored, NodeClaim) and stored.replacement_for:
            self._record_created(stored)
        return None

    def _record_created(self, claim: NodeClaim) -> None:
        """Keep a replacement for a while, since it may be deleted before any step has seen it."""
        now = self._clock.now().mono
        for name, earlier in list(self._store.observations(QueryKind.CREATED_CLAIM)):
            if now > earlier.at.after(CREATED_CLAIM_TTL_S):
                self._store.forget_observation(QueryKind.CREATED_CLAIM, name)
        self._record_result(QueryKind.CREATED_CLAIM, claim.name, claim, None)

    async def _read(self, ref: Ref) -> Problem | None:
        """Read an object from the API server and store it. A failure is left to the next step."""
        cached = self._store.get_by_ref(ref)
        uid = ref.uid or (cached.uid if cached is not None else "")
        try:
            self._store.ingest(ref.kind, await self._api.get(ref))
        except PortError as error:
            problem = to_problem(error, ref)
            if problem.kind is ProblemKind.NOT_FOUND:
                self._store.forget(ref.kind, ref.key, uid)
            return problem
        return None

    async def _list_node_pods(self, node: str) -> Problem | None:
        """List a node's pods without a resourceVersion, which forces a consistent read."""
        requested_at = self._clock.now().mono
        try:
            page = await self._api.list(PODS, Query(fields=f"spec.nodeName={node}"))
        except PortError as error:
            problem = to_problem(error)
            self._record_result(QueryKind.PODS, node, None, problem)
            return problem
        self._store.ingest_node_pods(node, page)
        self._record_result(QueryKind.PODS, node, requested_at, None)
        return None

    async def _list_nodes(self, subject: str) -> Problem | None:
        """List all nodes with a consistent read; concurrent callers share the next result."""
        requested_at = self._clock.now().mono
        async with self._node_list_lock:
            last = self._store.observation(QueryKind.NODES, subject)
            if last is not None and last.result is not None and last.result >= requested_at:
                return None
            started_at = self._clock.now().mono
            try:
                async for page in list_pages(self._api, NODES, limit=NODE_PAGE_SIZE):
                    self._store.ingest_page(NODES, page)
            except PortError as error:
                problem = to_problem(error)
                self._record_result(QueryKind.NODES, subject, None, problem)
                return problem
            self._record_result(QueryKind.NODES, subject, started_at, None)
            return None

    # The cloud.

    async def _launch(self, effect: Launch) -> Problem | None:
        token = effect.request.token
        problem = await self._query_cloud(
            QueryKind.LAUNCH, token, lambda cloud: cloud.create(effect.request)
        )
        launch = self._store.observation(QueryKind.LAUNCH, token)
        instance: CloudInstance | None = launch.result if launch else None
        outcome = problem or instance
        if outcome:
            for name in map(str, outcome.unavailable_offerings):
                times = offerings.count_capacity_errors(self._store, name, self._clock.now())
                self._record_result(QueryKind.UNAVAILABLE_OFFERING, name, times, None)
        if effect.owner is not None:
            self._track_rejection(QueryKind.CAPACITY, effect.owner.uid, problem, _NO_CAPACITY)
        return problem

    async def _terminate(self, effect: Terminate) -> Problem | None:
        async def terminate(cloud: Cloud) -> bool:
            await cloud.terminate(effect.provider_id)
            return True

        return await self._query_cloud(QueryKind.TERMINATION, effect.provider_id, terminate)

    async def _observe(self, effect: Observe) -> Problem | None:
        kind, key = effect.kind, effect.subject
        match kind:
            case _ if kind in _CLOUD_QUERIES:
                query = _CLOUD_QUERIES[kind]
                return await self._query_cloud(kind, key, lambda cloud: query(cloud, key))
            case QueryKind.OBJECT if effect.ref is not None:
                problem = await self._read(effect.ref)
                self._record_result(kind, key, True if problem is None else None, problem)
                return problem
            case QueryKind.RECORD | QueryKind.POD_EVENTS if (ref := effect.ref) is not None:
                read = self._get_config_map if kind is QueryKind.RECORD else self._list_reasons
                return await self._run_query(kind, key, lambda: read(ref), ref)
            case QueryKind.POWER:
                return await self._run_query(kind, key, lambda: self._power_state(effect.ref))
            case QueryKind.MESSAGES | QueryKind.SCHEDULED_EVENTS:
                return await self._run_query(kind, key, lambda: self._inbox.fetch(kind, key))
            case QueryKind.ALERTS:
                return await self._run_query(kind, key, lambda: self._query_alerts(key))
            case QueryKind.STATUS_CHECKS if self.status_checks is not None:
                call = self.status_checks.list_failed_status_checks
                return await self._run_query(kind, key, call)
            case QueryKind.PODS:
                return await self._list_node_pods(effect.subject)
            case QueryKind.NODES:
                return await self._list_nodes(effect.subject)
            case _:
                raise ValueError(
                    f"{effect.kind} is recorded by its own effect and cannot be queried with "
                    "Observe"
                )

    async def _query_cloud(
        self, kind: QueryKind, subject: str, query: Callable[[Cloud], Awaitable[Any]]
    ) -> Problem | None:
        return await self._run_query(kind, subject, lambda: query(self._require_cloud()))

    async def _run_query(
        self, kind: QueryKind, subject: str, call: _Call, ref: Ref | None = None
    ) -> Problem | None:
        start, result, problem = self._clock.now().mono, None, None
        try:
            result = await call()
        except PortError as error:
            problem = to_problem(error, ref)
        self._store.record(kind, subject, Observation(self._clock.now(), result, problem, start))
        return problem

    async def _get_config_map(self, ref: Ref) -> ConfigMap:
        return msgspec.convert(without_nulls(await self._api.get(ref)), ConfigMap)

    async def _list_reasons(self, ref: Ref) -> frozenset[str]:
        """Return the reasons of the object's events."""
        query = Query(namespace=ref.namespace, fields=f"involvedObject.uid={ref.uid}")
        return frozenset(event.reason for event in (await self._api.list(EVENTS, query)).items)

    async def _power_state(self, ref: Ref | None) -> str:
        node = None if ref is None else self._store.get_by_ref(ref)
        if node is None or self._fencing is None:
            raise Unreachable(f"{ref} is gone, or no fencing plug-in is configured")
        return await self._fencing.power_state(build_fencing_target(node))

    async def _query_alerts(self, query: str) -> tuple[str, ...]:
        assert self.prometheus is not None, "only a process with this port polls"
        if series := await self.prometheus.query(query):
            self._record_result(QueryKind.FIRING_ALERTS, query, series, None)
        elif heartbeat := self._store.settings.alert_heartbeat_query:
            # A server that has lost the store with the alerts may answer as if none were firing.
            try:
                is_alive = bool(await self.prometheus.query(heartbeat))
            except Unreachable as error:
                raise Unreachable(f"{HEARTBEAT_SETTING} fails: {error}") from None
            if not is_alive:
                raise Unreachable(
                    f"{HEARTBEAT_SETTING} returns no series, so alerts may be missing too; check "
                    "that the server evaluates its rules and reaches its stores"
                )
        return series

    def _require_cloud(self) -> Cloud:
        if self._cloud is None:
            raise Unreachable("no cloud provider is configured; start with --cloud NAME")
        return self._cloud

    def _record_result(
        self, kind: QueryKind, subject: str, result: Any, problem: Problem | None
    ) -> None:
        self._store.record(kind, subject, Observation(self._clock.now(), result, problem))


def build_patch_body(effect: Patch) -> JSON:
    """Return the body of the request, which carries the preconditions."""
    preconditions = {"uid": effect.ref.uid}
    if effect.resource_version:
        preconditions["resourceVersion"] = effect.resource_version
    return {**effect.body, "metadata": {**effect.body.get("metadata", {}), **preconditions}}


async def _succeeds(call: _Call) -> bool:
    await call()
    return True


def _is_gone(response: JSON) -> bool:
    """Return whether a DELETE response shows that the object is already gone.

    An immediate deletion returns either a Status or the object's last state.
    """
    if response.get("kind") == "Status" or "metadata" not in response:
        return True
    meta = response["metadata"]
    grace = meta.get("deletionGracePeriodSeconds")
    return not meta.get("finalizers") and (not meta.get("deletionTimestamp") or grace == 0)


def _get_dedupe_interval_s(event: Publish, timing: Timing) -> float:
    if event.reason == UNCONSOLIDATABLE:  # It rarely changes, so it is repeated less often.
        return timing.unconsolidatable_dedupe_ttl_s
    return timing.event_dedupe_ttl_s
