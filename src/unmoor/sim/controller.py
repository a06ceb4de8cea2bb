"""Base class and shared context of the simulated controllers.

A controller receives informer events (``on_event``) and enqueues keys. ``sync`` reconciles one key
from the shared cache and returns when to requeue it. Controllers are level-triggered, so a lost
event is harmless once the next one arrives. API responses are written to the cache immediately. A
failed API call requeues the key with backoff.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import datetime
from random import Random
from typing import Any, ClassVar, Literal

from unmoor.model.core.meta import JSON, Object, Ref
from unmoor.model.kinds import KINDS, object_ref, served_as
from unmoor.model.moment import Moment
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions, PatchType, PortError
from unmoor.runtime.reconcile.workqueue import WorkQueue
from unmoor.steps.effects import Publish

NOT_FOUND = 404
CONFLICT = 409

type Seconds = tuple[float, float]
"""A delay drawn uniformly from (min, max)."""
type Key = tuple[str, ...]
"""A work queue key: usually (namespace, name), or a tag and a name."""


class ControllerContext:
    """The API client, clock, informer cache and seed shared by simulated controllers."""

    def __init__(self, api: Api, clock: Clock, rng: Random, *, workers: int = 1) -> None:
        """Draw one seed from ``rng``. Every random delay derives from that seed and from the object
        that it applies to.

        ``workers`` is the number of keys that one controller syncs concurrently. One is cheapest
        and suits an API that responds instantly. Use more over a network, so that a slow response
        does not block other keys.
        """
        self.api = api
        self.clock = clock
        self.workers = workers
        self.renewals: dict[str, datetime] = {}
        """By node name, the last heartbeat of each kubelet that does not write all to its Lease."""
        self.store = Store()
        self.record_event: Callable[[Publish], None] = _discard_event
        """Receives the controllers' events. They are discarded by default."""
        self.options = ControllerManagerOptions()
        """kube-controller-manager flags; set them before the controllers start."""
        self.metrics: Counter[str] = Counter()
        """Counters, keyed by Prometheus series: ``name{label="value"}``."""
        self._seed = rng.getrandbits(64)
        self._jitter = Random(f"{self._seed}/jitter")
        self.informer = Informer(api, self.store, clock, jitter=self._jitter.random)

    def increment(self, metric: str, **labels: str) -> None:
        pairs = ",".join(f'{label}="{value}"' for label, value in sorted(labels.items()))
        self.metrics[f"{metric}{{{pairs}}}"] += 1

    def random_delay_s(self, purpose: str, subject: str, seconds: Seconds) -> float:
        """Return a delay that depends only on the seed and the arguments, not on call order."""
        shortest, longest = seconds
        if shortest >= longest:
            return shortest
        return Random(f"{self._seed}/{purpose}/{subject}").uniform(shortest, longest)

    def random_lifetime_s(self, purpose: str, subject: str, mean_s: float) -> float:
        return Random(f"{self._seed}/{purpose}/{subject}").expovariate(1.0 / mean_s)

    async def run(self, controllers: Sequence[SimController]) -> None:
        """Run the informer and the controllers until cancelled."""
        kinds = sorted({kind for controller in controllers for kind in controller.kinds})
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(
                self.informer.run([served_as(kind, self.store.identity.api) for kind in kinds])
            )
            await self.informer.wait_synced()
            for controller in controllers:
                controller.start()
            for controller in controllers:
                tasks.create_task(controller.run(), name=type(controller).__name__)

    async def read(self, ref: Ref) -> None:
        """Read an object live into the cache. NotFound is ignored; other errors are raised."""
        try:
            self.store.ingest(ref.kind, await self.api.get(ref))
        except ApiError as error:
            if error.code != NOT_FOUND:
                raise

    async def create(self, ref: Ref, body: JSON) -> None:
        """Create an object, or fetch it if it already exists."""
        try:
            response = await self.api.create(ref, body)
        except ApiError as error:
            if error.reason != "AlreadyExists":
                raise
            response = await self.api.get(ref)
        self.store.ingest(ref.kind, response)

    async def patch(
        self,
        obj: Object,
        body: JSON,
        *,
        how: PatchType = "merge",
        subresource: str = "",
        precondition: Literal["any version", "this version"] = "any version",
    ) -> None:
        """Patch with a UID precondition. Pass "this version" when the patch replaces a list."""
        ref = object_ref(obj)
        preconditions = {"uid": ref.uid}
        if precondition == "this version":
            preconditions["resourceVersion"] = obj.metadata.resource_version
        guarded = {**body, "metadata": {**body.get("metadata", {}), **preconditions}}
        try:
            response = await self.api.patch(ref, guarded, patch_type=how, subresource=subresource)
        except ApiError as error:
            self._forget_if_not_found(ref, error)
            if error.code == CONFLICT:
                await self._refresh(ref)
            raise
        self.store.ingest(ref.kind, response)

    async def delete(self, obj: Object, *, grace_s: int | None = None) -> bool:
        """Delete with a UID precondition; return False if the object was already gone."""
        ref = object_ref(obj)
        try:
            response = await self.api.delete(ref, DeleteOptions(uid=ref.uid, grace_s=grace_s))
        except ApiError as error:
            self._forget_if_not_found(ref, error)
            if error.code == NOT_FOUND:
                return False
            if error.code == CONFLICT:
                await self._refresh(ref)
            raise
        if response.get("kind") == ref.kind:
            self.store.ingest(ref.kind, response)
        if grace_s == 0 and not obj.metadata.finalizers:
            self.store.forget(ref.kind, ref.key, ref.uid)
        return True

    async def _refresh(self, ref: Ref) -> None:
        """Re-read the object after a conflict, so that the retry sees the other write."""
        try:
            self.store.ingest(ref.kind, await self.api.get(ref))
        except ApiError as error:
            self._forget_if_not_found(ref, error)

    def _forget_if_not_found(self, ref: Ref, error: ApiError) -> None:
        if error.code == NOT_FOUND:
            self.store.forget(ref.kind, ref.key, ref.uid)


def _discard_event(event: Publish) -> None:
    del event


class SimController:
    """A simulated controller. Subclasses declare ``kinds``, ``on_event`` and ``sync``."""

    kinds: ClassVar[tuple[str, ...]] = ()

    def __init__(self, ctx: ControllerContext) -> None:
        """Create the controller; it receives no events before ``start``."""
        self.ctx = ctx
        self.store = ctx.store
        self.api = ctx.api
        self.queue = WorkQueue()
        self.errors: dict[Key, str] = {}
        """The last error of each key that is waiting for a retry."""
        self._ready = asyncio.Event()
        self._active_syncs = 0

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue the keys that a change affects. Called only for ``kinds``."""
        raise NotImplementedError

    async def sync(self, key: Key, moment: Moment) -> float | None:
        """Reconcile one key; return when to requeue it, or None to wait for an event."""
        raise NotImplementedError

    def start(self) -> None:
        """Replay the cached objects as add events, then subscribe to changes."""
        for kind in self.kinds:
            for obj in self.store.sorted(KINDS[kind]):
                self.on_event(kind, None, obj)
        self.store.subscribe(self._dispatch)

    def enqueue(self, key: Key) -> None:
        self.queue.add(key)
        self._ready.set()

    def enqueue_at(self, key: Key, at: float) -> None:
        """Sync this key at ``at``, unless it is synced earlier."""
        self.queue.add_at(key, at)
        self._ready.set()

    async def run(self) -> None:
        """Process the work queue until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                moment = self.ctx.clock.now()
                key = None if self._is_busy else self.queue.take(moment.mono)
                if key is None:
                    await self._wait_for_work()
                    continue
                assert isinstance(key, tuple)
                self._active_syncs += 1
                if self.ctx.workers == 1:
                    await self._process(key, moment)
                else:
                    tasks.create_task(self._process(key, moment))

    @property
    def _is_busy(self) -> bool:
        return self._active_syncs >= self.ctx.workers

    async def _process(self, key: Key, moment: Moment) -> None:
        try:
            wake_at = await self.sync(key, moment)
        except PortError as error:
            self.errors[key] = str(error)
            self.queue.failed(key, self.ctx.clock.now().mono)
        else:
            self.errors.pop(key, None)
            self.queue.done(key, wake_at)
        finally:
            self._active_syncs -= 1
            self._ready.set()

    def _dispatch(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind in self.kinds:
            self.on_event(kind, old, new)

    async def _wait_for_work(self) -> None:
        self._ready.clear()
        at = self.queue.next_at()
        if at is None or self._is_busy:
            await self._ready.wait()
            return
        timer = asyncio.get_running_loop().call_at(at, self._ready.set)
        try:
            await self._ready.wait()
        finally:
            timer.cancel()
