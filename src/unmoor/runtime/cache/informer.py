"""Lists and watches to keep a cache in sync with the API server, like client-go's reflector.

Each kind has one task. It lists, watches from the list's version, and relists on 410 Gone. Other
failures are retried from the last version with jittered exponential backoff, and cause a relist
after a few attempts, so no change is missed.

A connection can die without an error. The server sends a bookmark about once a minute, so a watch
that receives nothing for ``watch_idle_timeout_s`` is reopened. If that happens twice in a row, the
kind is relisted.

An object that fails to decode is passed to the cache as ``Undecodable``. An event without a
readable UID may have been a deletion, so it schedules a relist.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Protocol

from unmoor.model.config.timing import Timing
from unmoor.model.kinds import ALL_BUFFERS, OPTIONAL_KINDS, Resource, list_versions
from unmoor.model.state.observations import MAX_RETRY_AFTER_S
from unmoor.runtime.ports import (
    ALL,
    Api,
    ApiError,
    Bookmark,
    Clock,
    ListPage,
    ObjectChange,
    PortError,
    Query,
    Undecodable,
    Unreachable,
)

PAGE_SIZE = 500
"""The page size of client-go's pager."""
HEALTHY_WATCH_S = 5.0
"""A watch that lasted this long counts as a success, even without events."""
MAX_WATCH_FAILURES = 5
"""A kind is relisted after this many watch failures in a row.

The server may have been restored from a backup that is older than the watched version.
"""
MAX_PAGE_FAILURES = 5
"""Consecutive failures to fetch a page before the list is restarted."""
MAX_IDLE_WATCHES = 2
"""A kind is relisted after this many watches in a row have timed out without an event."""
RELIST_DELAY_S = 60.0
"""The delay from an event without a readable UID until the relist."""
OPTIONAL_KIND_RETRY_S = 300.0
"""How often an optional kind that is not served is listed again."""
POLL_INTERVAL_S = 1.0
"""The pause between two lists of a kind that is polled because it may not be watched."""
FORBIDDEN_GRACE_S = 60.0
"""A new 403 is retried like any other failure for this long. An API server that is starting answers
403 until it has loaded the roles.
"""
_FORBIDDEN, _NOT_FOUND, _GONE = 403, 404, 410


class Sink(Protocol):
    """The cache that an informer keeps in sync, such as the Store."""

    def begin_list(self, resource: Resource[Any]) -> None:
        """Note that a list request is about to be sent."""
        ...

    def replace_steps(
        self,
        resource: Resource[Any],
        objects: Sequence[Any],
        version: str,
        undecodable: Sequence[Undecodable] = (),
    ) -> Iterator[None]:
        """Replace the contents with a complete list, one batch per iteration.

        ``undecodable`` are the listed objects that failed to decode.
        """
        ...

    def put(self, resource: Resource[Any], obj: Any) -> None:
        """Add or update an object."""
        ...

    def drop(self, resource: Resource[Any], obj: Any) -> None:
        """Remove a deleted object, given its last state."""
        ...

    def mark_undecodable(self, resource: Resource[Any], undecodable: Undecodable) -> None:
        """Record an object that failed to decode."""
        ...


Jitter = Callable[[], float]
"""Returns a random number from 0 to 1. It is seeded in the simulator."""
ErrorHandler = Callable[[Resource[Any], str], None]
"""Called with a kind and an error message, for logs and metrics."""


class InvalidObjectMessage(str):
    """An error message about one object that cannot be used, as opposed to a failed request."""

    __slots__ = ()


def ignore_error(_resource: Resource[Any], _problem: str) -> None: ...


class _PagesExpired(ApiError):
    """The continue token of a list has expired (410)."""


class _Cursor:
    """The sync progress of one kind. An empty ``version`` means that a list is needed."""

    __slots__ = ("failures", "idle_watches", "relist_at", "retry_after_s", "version")

    def __init__(self) -> None:
        self.version = ""
        self.failures = 0
        self.idle_watches = 0
        self.relist_at: float | None = None
        self.retry_after_s = 0.0


class Informer:
    """Keeps a sink in sync with the API server for some kinds."""

    def __init__(
        self,
        api: Api,
        sink: Sink,
        clock: Clock,
        *,
        jitter: Jitter,
        report: ErrorHandler = ignore_error,
        timing: Callable[[], Timing] = Timing,
    ) -> None:
        """``timing`` returns the current intervals, so that changed settings apply at once."""
        self._api = api
        self._sink = sink
        self._clock = clock
        self._jitter = jitter
        self._report = report
        self._timing = timing
        self._unsynced: set[str] = set()
        self._synced = asyncio.Event()
        self._allowed: set[str] = set()
        """The kinds that were listed or found missing, and have had no lasting 403 since."""
        self._forbidden_since: dict[str, float] = {}
        self._polled: set[str] = set()
        self.may_poll: set[str] = set()
        """The kinds that are listed again and again if their watch is forbidden."""
        self.optional_kinds = OPTIONAL_KINDS
        self.forbidden: set[str] = set()
        """The plurals of the required kinds whose last list or watch was forbidden."""

    @property
    def is_synced(self) -> bool:
        """Every kind has been listed at least once."""
        return self._synced.is_set()

    async def wait_synced(self) -> None:
        await self._synced.wait()

    async def run(
        self, resources: Sequence[Resource[Any]], queries: Mapping[str, Query] | None = None
    ) -> None:
        """Sync these kinds until cancelled; ``queries`` holds optional filters by kind name."""
        self._unsynced |= {resource.kind for resource in resources}
        if self._unsynced:
            self._synced.clear()
        else:
            self._synced.set()
        async with asyncio.TaskGroup() as tasks:
            for res in resources:
                query = (queries or {}).get(res.kind, ALL)
                tasks.create_task(self._run_kind(res, query), name=f"informer of {res.plural}")

    async def _run_kind(self, resource: Resource[Any], query: Query) -> None:
        cursor, versions = _Cursor(), list_versions(resource)
        while True:
            try:
                await self._list_and_watch(versions[0], query, cursor)
                self._forbidden_since.pop(resource.kind, None)
            except PortError as error:
                # The server may offer the kind only in another API version.
                if isinstance(error, ApiError) and error.code == _NOT_FOUND and versions[1:]:
                    cursor, versions = _Cursor(), versions[1:]
                    continue
                if cursor.version and self._start_polling(resource, error):
                    continue
                is_new = self._is_newly_forbidden(resource, error)
                is_transient = is_new and resource.kind in self._allowed
                cursor.failures += 1
                if not is_transient and await self._continue_without(resource, error):
                    delay_s = self._backoff_s(cursor.failures, 0.0)
                    await self._clock.sleep(delay_s if is_new else OPTIONAL_KIND_RETRY_S)
                    cursor.version, versions = "", list_versions(resource)
                    cursor.failures = cursor.failures if is_new else 0
                    continue
                problem = str(error)
                if isinstance(error, ApiError):
                    cursor.retry_after_s = error.retry_after_s or 0.0
                    # The server no longer has the history since this version, so list again.
                    if error.code == _GONE:
                        cursor.version = ""
                    elif error.code == _FORBIDDEN and not is_transient:
                        self.forbidden.add(resource.plural)
                        problem += f"; grant list and watch on {resource.plural}"
                self._report(resource, problem)
            # The resource version itself may be why the watch keeps failing, so start from a list.
            if cursor.failures and cursor.failures % MAX_WATCH_FAILURES == 0:
                cursor.version = ""
            await self._back_off(cursor)

    def _start_polling(self, resource: Resource[Any], error: PortError) -> bool:
        """Return whether lists take the place of the watch that has failed with this error."""
        is_forbidden = isinstance(error, ApiError) and error.code == _FORBIDDEN
        if not is_forbidden or resource.kind not in self.may_poll:
            return False
        self._polled.add(resource.kind)
        self._report(resource, f"{error}; listing them every {POLL_INTERVAL_S:g}s instead")
        return True

    def _is_newly_forbidden(self, resource: Resource[Any], error: PortError) -> bool:
        """Return whether this is a 403, and the kind has had them only for a short time."""
        if not (isinstance(error, ApiError) and error.code == _FORBIDDEN):
            self._forbidden_since.pop(resource.kind, None)
            return False
        now = self._clock.now().mono
        if now < self._forbidden_since.setdefault(resource.kind, now) + FORBIDDEN_GRACE_S:
            return True
        self._allowed.discard(resource.kind)
        return False

    async def _continue_without(self, resource: Resource[Any], error: PortError) -> bool:
        """Count an optional kind as synced if it is missing or forbidden, and return whether it is.

        Neither delays the start. A missing kind has no objects, and a forbidden one is reported.
        """
        code = error.code if isinstance(error, ApiError) else None
        if resource.kind not in self.optional_kinds or code not in {_FORBIDDEN, _NOT_FOUND}:
            return False
        if code == _FORBIDDEN and resource.kind == ALL_BUFFERS.kind:
            remedy = f"grant list and watch on {resource.plural}"
            self._sink.mark_undecodable(
                resource, Undecodable(ALL_BUFFERS, "", f"forbidden; {remedy}")
            )
            self._report(resource, f"{error}; emptiness and consolidation wait until you {remedy}")
        elif code == _FORBIDDEN:
            self._report(resource, f"{error}; continuing without {resource.plural}")
        else:
            self._sink.begin_list(resource)
            for _ in self._sink.replace_steps(resource, (), ""):
                await asyncio.sleep(0)
            self._allowed.add(resource.kind)
        self._mark_synced(resource)
        return True

    async def _list_and_watch(self, resource: Resource[Any], query: Query, cursor: _Cursor) -> None:
        """List if needed, then watch until the server closes the watch or a relist is due."""
        if not cursor.version:
            cursor.relist_at = None
            cursor.version = await self._list(resource, query)
            self._allowed.add(resource.kind)
            self._mark_synced(resource)
        if resource.kind in self._polled:
            cursor.version, cursor.failures = "", 0
            await self._clock.sleep(POLL_INTERVAL_S)
            return
        opened_at, before = self._clock.now().mono, cursor.version
        is_healthy = False
        self.forbidden.discard(resource.plural)
        try:
            await self._watch(resource, query, cursor)
        finally:
            is_healthy = self._clock.now().mono >= opened_at + HEALTHY_WATCH_S
            # A list alone does not reset the backoff, which must grow if every watch is rejected.
            if is_healthy or cursor.version != before:
                cursor.failures = 0
        if not is_healthy:
            # The server closes healthy watches too, but not this quickly, so count a failure.
            cursor.failures += 1

    async def _watch(self, resource: Resource[Any], query: Query, cursor: _Cursor) -> None:
        timeout = asyncio.timeout_at(cursor.relist_at)
        idle_timer = _IdleTimer(self._timing().watch_idle_timeout_s, timeout)
        try:
            async with timeout:
                async for event in self._api.watch(resource, query, since=cursor.version):
                    idle_timer.reset()
                    cursor.idle_watches = 0
                    cursor.version = self._handle_event(resource, event, cursor.version)
                    if _needs_relist(event) and cursor.relist_at is None:
                        cursor.relist_at = self._clock.now().mono + RELIST_DELAY_S
                        timeout.reschedule(cursor.relist_at)
        except TimeoutError:
            if not idle_timer.has_fired:
                cursor.version = ""
                return
            cursor.idle_watches += 1
            if cursor.idle_watches >= MAX_IDLE_WATCHES:
                cursor.idle_watches = 0
                cursor.version = ""
        finally:
            idle_timer.cancel()

    def _mark_synced(self, resource: Resource[Any]) -> None:
        self._unsynced.discard(resource.kind)
        if not self._unsynced:
            self._synced.set()

    async def _list(self, resource: Resource[Any], query: Query) -> str:
        try:
            return await self._list_pages(resource, query, PAGE_SIZE)
        except _PagesExpired as error:
            # The continue token expired, so fall back to an unpaginated list.
            self._report(resource, str(error))
            return await self._list_pages(resource, query, 0)

    async def _list_pages(self, resource: Resource[Any], query: Query, limit: int) -> str:
        self._sink.begin_list(resource)
        page = await self._api.list(resource, query, limit=limit)
        objects, undecodable = list(page.items), list(page.undecodable)
        while page.next:
            before, page = page, await self._next_page(resource, query, limit, page.next)
            if page.next == before.next:
                raise Unreachable(
                    f"the list of {resource.plural} returned the same continue token twice"
                )
            if page.resource_version != before.resource_version:
                # Watching from the later version would miss the changes in between.
                raise Unreachable(
                    f"the list of {resource.plural} returned pages with different resource "
                    f"versions: {before.resource_version} and {page.resource_version}"
                )
            objects += page.items
            undecodable += page.undecodable
        for _ in self._sink.replace_steps(resource, objects, page.resource_version, undecodable):
            await asyncio.sleep(0)  # A long list must not delay lease renewal and probes.
        for item in undecodable:
            self._report(resource, _describe_undecodable(item))
        return page.resource_version

    async def _next_page(
        self, resource: Resource[Any], query: Query, limit: int, after: str
    ) -> ListPage[Any]:
        """Fetch a page, with retries. Without them, a list of many pages would rarely finish."""
        failures = 0
        while True:
            try:
                return await self._api.list(resource, query, limit=limit, continue_token=after)
            except PortError as error:
                failures += 1
                retry_after_s = 0.0
                if isinstance(error, ApiError):
                    if error.code == _GONE:
                        raise _PagesExpired(error.code, error.reason, error.message) from error
                    retry_after_s = error.retry_after_s or 0.0
                if failures == MAX_PAGE_FAILURES:
                    raise
                self._report(resource, str(error))
            await self._clock.sleep(self._backoff_s(failures, retry_after_s))

    def _handle_event(self, resource: Resource[Any], event: Any, version: str) -> str:
        match event:
            case ObjectChange():  # The most frequent case comes first.
                apply = self._sink.drop if event.type == "DELETED" else self._sink.put
                apply(resource, event.object)
                return _resource_version(event.object) or version
            case Undecodable():
                self._sink.mark_undecodable(resource, event)
                self._report(resource, _describe_undecodable(event))
                return event.resource_version or version
            case _:
                bookmark: Bookmark = event
                return bookmark.resource_version

    async def _back_off(self, cursor: _Cursor) -> None:
        retry_after_s, cursor.retry_after_s = cursor.retry_after_s, 0.0
        if cursor.failures:
            await self._clock.sleep(self._backoff_s(cursor.failures, retry_after_s))

    def _backoff_s(self, failures: int, retry_after_s: float) -> float:
        timing = self._timing()
        backoff_s: float = timing.watch_backoff_s * 2 ** min(failures - 1, 10)
        capped_s = min(backoff_s, timing.max_watch_backoff_s)
        return max(capped_s * (0.5 + 0.5 * self._jitter()), min(retry_after_s, MAX_RETRY_AFTER_S))


class _IdleTimer:
    """Expires ``timeout`` after ``idle_s`` without an event.

    For speed, ``reset`` only notes the time. The timer reschedules itself if it fires too early.
    """

    def __init__(self, idle_s: float, timeout: asyncio.Timeout) -> None:
        self._loop = asyncio.get_running_loop()
        self._idle_s = idle_s
        self._timeout = timeout
        self._last_event_at = self._loop.time()
        self._timer = self._loop.call_later(idle_s, self._check)
        self.has_fired = False

    def reset(self) -> None:
        self._last_event_at = self._loop.time()

    def cancel(self) -> None:
        self._timer.cancel()

    def _check(self) -> None:
        due = self._last_event_at + self._idle_s
        if self._loop.time() < due:
            self._timer = self._loop.call_at(due, self._check)
        elif not self._timeout.expired():
            self.has_fired = True
            self._timeout.reschedule(self._loop.time())


def _describe_undecodable(item: Undecodable) -> InvalidObjectMessage:
    return InvalidObjectMessage(f"failed to decode {item.ref}: {item.problem}")


def _needs_relist(event: Any) -> bool:
    return isinstance(event, Undecodable) and not event.ref.uid


def _resource_version(obj: Any) -> str:
    if isinstance(obj, dict):
        return str(obj.get("metadata", {}).get("resourceVersion", ""))
    return str(obj.metadata.resource_version)
