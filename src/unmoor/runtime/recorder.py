"""A non-blocking Kubernetes event recorder with aggregation and rate limits.

Repeats of a message increment one Event's count ("x3 over 30m"). Beyond a few distinct messages per
object and reason, further ones are "combined from similar events". An Event's name is a hash of its
content, so a restarted process or another replica continues the count.

``publish`` queues and ``run`` sends. Events that overflow the queue, exceed the rate limit or are
rejected are dropped and counted; they never block or fail the caller.
"""

import asyncio
import hashlib
from collections import Counter, OrderedDict, deque
from datetime import datetime
from typing import Any, Literal

import msgspec
import structlog

from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import escape_unprintable
from unmoor.model.kinds import EVENTS, KINDS
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import Api, ApiError, Clock, PortError
from unmoor.runtime.rate_limit import TokenBucket
from unmoor.steps.effects import Publish

CLUSTER_SCOPED_NAMESPACE = "default"
"""The namespace of events on cluster-scoped objects, where kubectl expects them."""
MAX_MESSAGE_CHARS = 1024
"""The limit of events.k8s.io; longer messages are truncated."""
COMBINED = "(combined from similar events)"
MAX_NAME_CHARS = 253
DIGEST_CHARS = 16
ERROR_LOG_INTERVAL_S = 60.0
"""A failure to send is logged at most this often. Failures in between are only counted."""

type DropReason = Literal["queue-full", "rate-limited", "refused", "failed"]

log = structlog.get_logger()


class EventLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits of the recorder. Each object and reason gets client-go's rate limit.

    After ``max_similar`` distinct messages per object and reason, at most ``similar_window_s``
    apart, further ones are combined. ``max_objects`` and ``max_events`` size the LRU caches, with
    room for 5,000 nodes and their NodeClaims.
    """

    max_queued: int = 1000
    object_burst: int = 25
    object_rate_per_s: float = 1 / 300
    max_similar: int = 9
    similar_window_s: float = 600.0
    max_objects: int = 20_000
    max_events: int = 40_000
    max_attempts: int = 3
    backoff_s: float = 1.0
    max_backoff_s: float = 30.0


class _Series(msgspec.Struct):
    """One Event, with its count on the server and the time it was last queued."""

    event: Publish
    name: str
    is_combined: bool = False
    """Whether this Event combines similar ones, so that its message may change each time."""
    count: int = 0
    last_queued: datetime | None = None


class _Aggregate(msgspec.Struct):
    """The recent messages for one object and reason."""

    last: datetime
    messages: set[str] = msgspec.field(default_factory=set)


class EventRecorder:
    """Publishes events through ``api``. They are sent only while ``run`` is running.

    ``sent`` counts delivered events, ``repeated`` counts suppressed repeats, and ``dropped`` counts
    the other unsent events by reason.
    """

    def __init__(
        self,
        api: Api,
        clock: Clock,
        *,
        component: str = "unmoor",
        instance: str = "",
        limits: EventLimits = EventLimits(),
    ) -> None:
        """``kubectl describe`` shows ``component`` as From. ``instance`` names this process."""
        self._api = api
        self._clock = clock
        self._component = component
        self._instance = instance
        self._limits = limits
        self._queue: deque[tuple[_Series, datetime]] = deque()
        self._series: OrderedDict[Publish, _Series] = OrderedDict()
        self._aggregates: OrderedDict[Publish, _Aggregate] = OrderedDict()
        self._buckets: OrderedDict[tuple[Ref, str, bool], TokenBucket] = OrderedDict()
        self._wake = asyncio.Event()
        self._sending = asyncio.Lock()
        self._logged_at: float | None = None
        self._unlogged = 0
        self.sent = 0
        self.repeated = 0
        self.dropped: Counter[DropReason] = Counter()

    @property
    def pending(self) -> int:
        return len(self._queue)

    def publish(
        self, event: Publish, now: datetime, repeat_after_s: float = Timing().event_dedupe_ttl_s
    ) -> None:
        series = self._get_series(event, now)
        if series.last_queued is not None:
            elapsed_s = (now - series.last_queued).total_seconds()
            # If the wall clock went back, the elapsed time is unknown.
            if 0 <= elapsed_s < repeat_after_s:
                self.repeated += 1
                return
        if len(self._queue) >= self._limits.max_queued:
            self.dropped["queue-full"] += 1
            return
        if not self._get_bucket(event).try_take(now.timestamp()):
            self.dropped["rate-limited"] += 1
            return
        series.last_queued = now
        self._queue.append((series, now))
        self._wake.set()

    async def run(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self.flush()

    async def flush(self) -> None:
        """Send all queued events, e.g. before a CLI command exits."""
        async with self._sending:
            while self._queue:
                await self._deliver(*self._queue.popleft())

    # Correlation

    def _get_series(self, event: Publish, now: datetime) -> _Series:
        # The effect's ``cause`` is not part of the event's identity.
        key = Publish(
            regarding=event.regarding,
            reason=event.reason,
            message=event.message,
            is_warning=event.is_warning,
            annotations=event.annotations,
        )
        is_combined = self._should_combine(key, now)
        series_key = msgspec.structs.replace(key, message=COMBINED) if is_combined else key
        series = self._series.get(series_key)
        if series is None:
            series = _Series(series_key, _event_name(series_key, self._component), is_combined)
            self._series[series_key] = series
            _evict_oldest(self._series, self._limits.max_events)
        self._series.move_to_end(series_key)
        if is_combined:
            message = f"{COMBINED}: {event.message}"
            series.event = msgspec.structs.replace(series_key, message=message)
        return series

    def _should_combine(self, event: Publish, now: datetime) -> bool:
        key = msgspec.structs.replace(event, message="")
        group = self._aggregates.get(key)
        if group is None or (now - group.last).total_seconds() > self._limits.similar_window_s:
            group = self._aggregates[key] = _Aggregate(now)
            _evict_oldest(self._aggregates, self._limits.max_objects)
        self._aggregates.move_to_end(key)
        group.last = now
        if event.message in group.messages:
            return False
        if len(group.messages) >= self._limits.max_similar:
            return True
        group.messages.add(event.message)
        return False

    def _get_bucket(self, event: Publish) -> TokenBucket:
        """Use one bucket per object, reason and type, so frequent events cannot suppress others."""
        key = (event.regarding, event.reason, event.is_warning)
        bucket = self._buckets.get(key)
        if bucket is None:
            limits = self._limits
            bucket = TokenBucket(limits.object_rate_per_s, limits.object_burst)
            self._buckets[key] = bucket
            _evict_oldest(self._buckets, limits.max_objects)
        self._buckets.move_to_end(key)
        return bucket

    # Sending

    async def _deliver(self, series: _Series, now: datetime) -> None:
        backoff_s = self._limits.backoff_s
        for attempt in range(1, self._limits.max_attempts + 1):
            try:
                await self._send(series, now)
            except PortError as error:
                if _is_permanent(error) or attempt == self._limits.max_attempts:
                    self._drop(series, error)
                    return
                retry_after_s = error.retry_after_s if isinstance(error, ApiError) else None
                wait_s = retry_after_s if retry_after_s is not None else backoff_s
                await self._clock.sleep(min(wait_s, self._limits.max_backoff_s))
                backoff_s *= 2
            else:
                self.sent += 1
                return

    def _drop(self, series: _Series, error: PortError) -> None:
        self.dropped["refused" if _is_permanent(error) else "failed"] += 1
        series.last_queued = None  # It was not delivered, so a repeat need not be suppressed.
        now_s = self._clock.now().mono
        if self._logged_at is not None and now_s < self._logged_at + ERROR_LOG_INTERVAL_S:
            self._unlogged += 1
            return
        others, self._unlogged, self._logged_at = self._unlogged, 0, now_s
        log.warning(
            "event not sent",
            regarding=str(series.event.regarding),
            reason=series.event.reason,
            error=str(error),
            others=others,
        )

    async def _send(self, series: _Series, now: datetime) -> None:
        if series.count:
            try:
                await self._increment(series, now)
            except ApiError as error:
                if error.reason != "NotFound":
                    raise
                series.count = 0  # Events expire after an hour.
            else:
                return
        ref = self._ref(series)
        try:
            await self._api.create(ref, self._body(series, now))
        except ApiError as error:
            if error.reason != "AlreadyExists":
                raise
            count = (await self._api.get(ref)).get("count")
            series.count = count if isinstance(count, int) and count > 0 else 1
            await self._increment(series, now)
        else:
            series.count = 1

    async def _increment(self, series: _Series, now: datetime) -> None:
        body: JSON = {"count": series.count + 1, "lastTimestamp": rfc3339(now)}
        if series.is_combined:
            body["message"] = _format_message(series.event.message)
        await self._api.patch(self._ref(series), body)
        series.count += 1

    def _ref(self, series: _Series) -> Ref:
        namespace = series.event.regarding.namespace or CLUSTER_SCOPED_NAMESPACE
        return EVENTS.ref(series.name, namespace)

    def _body(self, series: _Series, now: datetime) -> JSON:
        event, ref = series.event, self._ref(series)
        resource = KINDS.get(event.regarding.kind)  # A workload may be of any kind.
        regarding: dict[str, Any] = {
            "kind": event.regarding.kind,
            "apiVersion": resource.api_version if resource else "",
            "namespace": event.regarding.namespace,
            "name": event.regarding.name,
            "uid": event.regarding.uid,
        }
        annotations = {"annotations": dict(event.annotations)} if event.annotations else {}
        return {
            "apiVersion": EVENTS.api_version,
            "kind": EVENTS.kind,
            "metadata": {"name": ref.name, "namespace": ref.namespace, **annotations},
            "involvedObject": {field: value for field, value in regarding.items() if value},
            "type": "Warning" if event.is_warning else "Normal",
            "reason": event.reason,
            "message": _format_message(event.message),
            "count": 1,
            "firstTimestamp": rfc3339(now),
            "lastTimestamp": rfc3339(now),
            "source": {"component": self._component},
            "reportingComponent": self._component,
            "reportingInstance": self._instance,
        }


def _evict_oldest(cache: OrderedDict[Any, Any], max_size: int) -> None:
    if len(cache) > max_size:
        cache.popitem(last=False)


def _is_permanent(error: PortError) -> bool:
    """Return whether a retry would fail the same way: forbidden, missing namespace or invalid."""
    if not isinstance(error, ApiError):
        return False
    return 400 <= error.code < 500 and error.code not in {408, 409, 429}  # noqa: PLR2004


def _event_name(event: Publish, source: str) -> str:
    """Return a deterministic Event name that is valid for any object name."""
    ref = event.regarding
    kind = "Warning" if event.is_warning else "Normal"
    parts = (source, ref.kind, ref.namespace, ref.name, ref.uid, kind, event.reason, event.message)
    digest = hashlib.sha256("\0".join(parts).encode(errors="replace")).hexdigest()[:DIGEST_CHARS]
    max_prefix = MAX_NAME_CHARS - DIGEST_CHARS - 1
    return f"{ref.name[:max_prefix].rstrip('.-')}.{digest}"


def _format_message(message: str) -> str:
    """Return the message as it is sent. It may quote an annotation, and kubectl prints it."""
    message = escape_unprintable(message)
    if len(message) <= MAX_MESSAGE_CHARS:
        return message
    return message[: MAX_MESSAGE_CHARS - 3] + "..."
