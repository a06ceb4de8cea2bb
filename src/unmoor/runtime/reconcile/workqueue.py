"""A deduplicating, delaying, rate-limited work queue, like client-go's.

A key that is added while it is processed is processed once more afterwards. A key that is scheduled
for two times runs at the earlier one. A key that is processed too often waits for the next
rate-limit window, so that a bug or two competing controllers cannot cause a hot loop.

The queue reads no clock and never waits: the caller passes the time and sleeps until ``next_at``.
"""

import heapq
import math
from collections import OrderedDict
from itertools import count

from unmoor.model.moment import exponential_delay_s
from unmoor.model.state.observations import MAX_RETRY_AFTER_S
from unmoor.runtime.reconcile.reconciler import Key

MIN_BACKOFF_S = 0.1
MAX_BACKOFF_S = 10.0
"""The backoff of a failing key doubles from the minimum up to this."""
MAX_RUNS_PER_WINDOW = 20
RATE_WINDOW_S = 1.0
"""The window of the per-key rate limit."""
MAX_RESUMES = 2
"""How often in a row a key may jump the queue."""
MAX_STALE_ENTRIES = 64
"""The heap is compacted when its size exceeds twice the number of delayed keys plus this."""


class WorkQueue:
    """Keys that are ready, being processed, or delayed."""

    def __init__(self) -> None:
        self._ready: OrderedDict[Key, None] = OrderedDict()
        self._processing: set[Key] = set()
        self._dirty: set[Key] = set()
        self._waiting: dict[Key, tuple[float, int, Key]] = {}
        self._heap: list[tuple[float, int, Key]] = []
        self._order = count()
        self._failures: dict[Key, int] = {}
        self._resumes: dict[Key, int] = {}
        self._runs: dict[Key, int] = {}
        self._window_ends = -math.inf

    def __len__(self) -> int:
        """How many keys are ready."""
        return len(self._ready)

    @property
    def is_idle(self) -> bool:
        return not self._ready and not self._processing

    def add(self, key: Key) -> None:
        if key in self._processing:
            self._dirty.add(key)
        else:
            self._ready[key] = None

    def add_at(self, key: Key, at: float) -> None:
        """Enqueue a key at ``at`` (monotonic seconds), unless it is due earlier."""
        assert not math.isnan(at), key
        existing = self._waiting.get(key)
        if at < (math.inf if existing is None else existing[0]):
            entry = self._waiting[key] = (at, next(self._order), key)
            heapq.heappush(self._heap, entry)
            self._compact()

    def take(self, now: float) -> Key | None:
        """Return the next ready key, or None. Follow with ``done`` or ``failed``."""
        if now >= self._window_ends:
            self._runs.clear()
            self._window_ends = now + RATE_WINDOW_S
        self._add_due(now)
        while self._ready:
            key, _ = self._ready.popitem(last=False)
            runs = self._runs.get(key, 0)
            if runs >= MAX_RUNS_PER_WINDOW:
                self.add_at(key, self._window_ends)
                continue
            self._runs[key] = runs + 1
            self._processing.add(key)
            # The key runs now, so drop its delayed run. The step returns a new wake-up time.
            self._waiting.pop(key, None)
            return key
        return None

    def done(self, key: Key, wake_at: float | None) -> None:
        """Finish a key, reset its backoff, and requeue it at ``wake_at`` if that is set."""
        self._failures.pop(key, None)
        self._finish(key)
        if wake_at is not None:
            self.add_at(key, wake_at)

    def resume(self, key: Key) -> None:
        """Like ``done``, but requeue the key at the front, unless that would starve others."""
        resumes = self._resumes.get(key, 0)
        self.done(key, None)
        self.add(key)
        if resumes < MAX_RESUMES:
            self._resumes[key] = resumes + 1
            self._ready.move_to_end(key, last=False)

    def failed(self, key: Key, now: float, retry_after_s: float = 0.0) -> float:
        """Requeue a key with exponential backoff, and return the delay.

        A longer Retry-After from the server takes precedence.
        """
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        delay_s = exponential_delay_s(MIN_BACKOFF_S, failures, MAX_BACKOFF_S)
        delay_s = max(delay_s, min(retry_after_s, MAX_RETRY_AFTER_S))
        self._finish(key)
        self.add_at(key, now + delay_s)
        return delay_s

    def next_at(self) -> float | None:
        """When the next delayed key is due, or None if there is none."""
        while self._heap and self._is_stale(self._heap[0]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def _add_due(self, now: float) -> None:
        while self._heap and self._heap[0][0] <= now:
            entry = heapq.heappop(self._heap)
            if not self._is_stale(entry):
                key = entry[2]
                del self._waiting[key]
                self.add(key)

    def _finish(self, key: Key) -> None:
        assert key in self._processing, key
        self._processing.discard(key)
        self._resumes.pop(key, None)
        if key in self._dirty:
            self._dirty.discard(key)
            self._ready[key] = None

    def _is_stale(self, entry: tuple[float, int, Key]) -> bool:
        return self._waiting.get(entry[2]) is not entry

    def _compact(self) -> None:
        """Drop superseded heap entries, which pile up for a frequently processed key."""
        if len(self._heap) > 2 * len(self._waiting) + MAX_STALE_ENTRIES:
            self._heap = list(self._waiting.values())
            heapq.heapify(self._heap)
