"""The work queue: examples and a stateful property test."""

import math

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from unmoor.model.state.observations import MAX_RETRY_AFTER_S
from unmoor.runtime.reconcile.reconciler import Key
from unmoor.runtime.reconcile.workqueue import (
    MAX_BACKOFF_S,
    MAX_RUNS_PER_WINDOW,
    MAX_STALE_ENTRIES,
    MIN_BACKOFF_S,
    RATE_WINDOW_S,
    WorkQueue,
)


def drain(queue: WorkQueue, now: float) -> list[Key]:
    """Take and finish every ready key."""
    keys: list[Key] = []
    while (key := queue.take(now)) is not None:
        keys.append(key)
        queue.done(key, None)
    return keys


def test_keys_are_fifo_and_deduplicated() -> None:
    queue = WorkQueue()
    for key in ("b", "a", "b", "c", "a"):
        queue.add(key)

    assert len(queue) == 3
    assert drain(queue, 0.0) == ["b", "a", "c"]
    assert queue.is_idle


def test_a_key_is_never_taken_twice_at_once() -> None:
    queue = WorkQueue()
    queue.add("a")

    assert queue.take(0.0) == "a"
    queue.add("a")
    queue.add_at("a", 0.0)
    assert queue.take(0.0) is None
    assert not queue.is_idle


def test_key_added_while_processing_runs_once_more() -> None:
    queue = WorkQueue()
    queue.add("a")
    queue.take(0.0)
    queue.add("a")
    queue.add("a")

    queue.done("a", None)
    assert drain(queue, 0.0) == ["a"]


@pytest.mark.parametrize(
    ("wakes", "expected"),
    [
        ([5.0], 5.0),
        ([5.0, 3.0], 3.0),
        ([3.0, 5.0], 3.0),
        ([3.0, 3.0], 3.0),
        ([math.inf], None),
        ([math.inf, 4.0], 4.0),
        ([], None),
    ],
)
def test_the_earliest_wake_wins(wakes: list[float], expected: float | None) -> None:
    queue = WorkQueue()
    for at in wakes:
        queue.add_at("a", at)

    assert queue.next_at() == expected
    if expected is not None:
        assert drain(queue, expected - 0.001) == []
        assert drain(queue, expected) == ["a"]
    assert queue.next_at() is None


def test_processing_replaces_the_pending_wake_time() -> None:
    queue = WorkQueue()
    queue.add_at("a", 5.0)
    queue.add("a")
    queue.take(1.0)
    queue.done("a", 9.0)

    assert queue.next_at() == 9.0
    assert drain(queue, 5.0) == []


def test_backoff_grows_and_resets_on_success() -> None:
    queue = WorkQueue()
    queue.add("a")
    now, delays = 0.0, []
    for _ in range(9):
        assert queue.take(now) == "a"
        delays.append(queue.failed("a", now))
        now += delays[-1]

    assert delays[:4] == [MIN_BACKOFF_S, 0.2, 0.4, 0.8]
    assert delays[-1] == MAX_BACKOFF_S
    assert queue.take(now) == "a"
    queue.done("a", None)
    queue.add("a")
    queue.take(now)
    assert queue.failed("a", now) == MIN_BACKOFF_S


@pytest.mark.parametrize(
    ("retry_after_s", "delay_s"), [(0.0, 0.1), (5.0, 5.0), (9e9, MAX_RETRY_AFTER_S)]
)
def test_retry_after_is_honored_up_to_a_cap(retry_after_s: float, delay_s: float) -> None:
    queue = WorkQueue()
    queue.add("a")
    queue.take(0.0)

    assert queue.failed("a", 0.0, retry_after_s) == delay_s
    assert queue.next_at() == delay_s


def test_change_overrides_backoff() -> None:
    queue = WorkQueue()
    queue.add("a")
    queue.take(0.0)
    queue.add("a")
    queue.failed("a", 0.0)

    assert queue.take(0.0) == "a"


@pytest.mark.parametrize("how", ["added", "woken"])
def test_hot_key_is_rate_limited_alone(how: str) -> None:
    queue = WorkQueue()
    queue.add("a")
    steps = 0
    while (key := queue.take(7.0)) is not None:
        steps += 1
        queue.done(key, 7.0 if how == "woken" else None)
        if how == "added":
            queue.add("a")
    queue.add("b")

    assert steps == MAX_RUNS_PER_WINDOW
    assert drain(queue, 7.0) == ["b"]
    assert queue.next_at() == 7.0 + RATE_WINDOW_S
    assert drain(queue, 7.0 + RATE_WINDOW_S) == ["a"]


def test_stale_heap_entries_are_compacted() -> None:
    queue = WorkQueue()
    for tick in range(5_000):
        queue.add("a")
        queue.take(float(tick))
        queue.done("a", 1e6 if tick % 2 else 2e6 + tick)

    assert len(queue._heap) <= MAX_STALE_ENTRIES + 3
    assert queue.next_at() == 1e6


def test_nan_wake_time_is_rejected() -> None:
    with pytest.raises(AssertionError):
        WorkQueue().add_at("a", math.nan)


def test_done_requires_a_key_in_process() -> None:
    with pytest.raises(AssertionError):
        WorkQueue().done("a", None)


KEYS = st.sampled_from("abcd")
DELAYS = st.sampled_from([0.0, 0.05, 0.1, 0.5, 1.0, 3.0])


class QueueNodeClaim(RuleBasedStateMachine):
    """``due_at`` is the latest time at which each key must be processed again."""

    def __init__(self) -> None:
        super().__init__()
        self.queue = WorkQueue()
        self.now = 0.0
        self.processing: set[Key] = set()
        self.due_at: dict[Key, float] = {}
        self.steps: list[tuple[float, Key]] = []

    def expect(self, key: Key, at: float) -> None:
        self.due_at[key] = min(at, self.due_at.get(key, math.inf))

    @rule(key=KEYS)
    def add(self, key: Key) -> None:
        self.queue.add(key)
        self.expect(key, self.now)

    @rule(key=KEYS, delay=DELAYS)
    def wake(self, key: Key, delay: float) -> None:
        self.queue.add_at(key, self.now + delay)
        self.expect(key, self.now + delay)

    @rule(delay=DELAYS)
    def let_time_pass(self, delay: float) -> None:
        self.now += delay

    @rule()
    def take(self) -> None:
        key = self.queue.take(self.now)
        if key is None:
            for other, at in self.due_at.items():
                assert other in self.processing or at > self.now or self.is_rate_limited(other)
            return
        assert key not in self.processing
        assert self.due_at.pop(key) <= self.now
        self.processing.add(key)
        self.steps.append((self.now, key))

    def is_rate_limited(self, key: Key) -> bool:
        since = self.now - RATE_WINDOW_S
        return (
            sum(1 for at, other in self.steps if other == key and at > since) >= MAX_RUNS_PER_WINDOW
        )

    @precondition(lambda self: self.processing)
    @rule(data=st.data(), delay=st.one_of(st.none(), DELAYS))
    def finish(self, data: st.DataObject, delay: float | None) -> None:
        key = data.draw(st.sampled_from(sorted(self.processing, key=str)))
        self.processing.remove(key)
        if data.draw(st.booleans()):
            self.expect(key, self.now + self.queue.failed(key, self.now))
        else:
            self.queue.done(key, None if delay is None else self.now + delay)
            if delay is not None:
                self.expect(key, self.now + delay)

    @invariant()
    def nothing_is_lost(self) -> None:
        """A caller that sleeps until ``next_at`` misses no key."""
        due = [
            at for key, at in self.due_at.items() if key not in self.processing and at > self.now
        ]
        next_at = self.queue.next_at()
        if due and not len(self.queue):
            assert next_at is not None
            assert next_at <= min(due) or any(map(self.is_rate_limited, self.due_at))
        assert self.queue.is_idle == (not len(self.queue) and not self.processing)

    def teardown(self) -> None:
        for key in sorted(self.processing, key=str):
            self.queue.done(key, None)
        remaining = set(self.due_at)
        for _ in range(100):
            self.now += RATE_WINDOW_S
            remaining -= set(drain(self.queue, self.now))

        assert remaining == set()


TestQueue = QueueNodeClaim.TestCase


def test_resumed_key_jumps_the_queue_at_most_twice() -> None:
    queue, order = WorkQueue(), []
    queue.add("a")
    queue.add("b")
    for _ in range(9):
        order.append(key := queue.take(0.0))
        queue.resume(key)

    assert order == list("aaabbbaaa")
