"""The reconcile loop under failures, crashes, lost leadership and shutdown."""

import asyncio
from typing import Any

import pytest

from tests.support.runtime.loop_harness import ON_NODES, LoopHarness, label_patch, noop_step
from tests.support.runtime.scripted_api import LostResponse, SlowRequest, advance_time, api_error
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.loop import MAX_MEMORIES, NOT_LEADING_POLL_S, InlineExecutor
from unmoor.runtime.reconcile.reconciler import ExecutionMode, Key, WatchSpec
from unmoor.runtime.reconcile.workqueue import MAX_BACKOFF_S
from unmoor.runtime.trace import StepRecord
from unmoor.steps.effects import AnyEffect, Create, Observe, Publish, Terminate
from unmoor.steps.step import Step

# Failures and observations


def test_failing_effect_is_retried_with_backoff() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    env.api.inject("patch", *[api_error(500, "InternalError")] * 100)

    def step(_view: View, _key: Any, _memory: Any, moment: Moment) -> Step[Any]:
        return Step(effects=(label_patch(ref, "x"),), wake_at=moment.mono)

    env.run([env.reconciler(step, watches=ON_NODES)], 60.0)
    assert env.times("a")[:5] == pytest.approx([0.0, 0.1, 0.3, 0.7, 1.5])
    assert env.times("a")[-1] - env.times("a")[-2] == pytest.approx(MAX_BACKOFF_S)
    outcome = env.trace.all()[0].outcomes[0]
    assert outcome.problem is not None
    assert outcome.problem.kind is ProblemKind.FAILED


def test_retry_after_is_honored() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    env.api.inject("patch", api_error(429, "TooManyRequests", retry_after_s=7.0))

    def step(view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        node = view.node(key)
        is_done = node is not None and node.metadata.labels
        return Step() if is_done else Step(effects=(label_patch(ref, "x"),))

    env.run([env.reconciler(step, watches=ON_NODES)], 20.0)
    assert env.times("a") == [0.0, 7.0, 7.0]


@pytest.mark.parametrize(
    ("effect", "is_retried"),
    [
        (label_patch(Ref("Node", "gone", uid="u"), "x"), False),
        (Create(ref=DISRUPTIONS.ref("d"), body={}), True),
        (Publish(regarding=Ref("Node", "a"), reason="R", message="m"), False),
    ],
    ids=["patch", "create", "publish"],
)
def test_not_found_is_retried_only_for_create(effect: AnyEffect, *, is_retried: bool) -> None:
    env = LoopHarness()
    env.api.inject("create", *[api_error(404, "NotFound", "namespace not found")] * 9)
    env.run([env.reconciler(lambda *_: Step(effects=(effect,)), is_singleton=True)], 1.0)

    assert (len(env.steps) > 1) == is_retried


def test_key_is_requeued_at_once_after_a_query() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")

    def step(view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        if view.observation(QueryKind.OBJECT, key) is not None:
            return Step()
        return Step(effects=(Observe(kind=QueryKind.OBJECT, subject=key, ref=ref),))

    env.run([env.reconciler(step, watches=ON_NODES)])
    assert env.times("a") == [0.0, 0.0]


def test_query_with_unknown_outcome_is_retried_with_backoff() -> None:
    env = LoopHarness()
    env.run(
        [env.reconciler(lambda *_: Step(effects=(Terminate(provider_id="x"),)), is_singleton=True)]
    )

    assert env.times()[:4] == pytest.approx([0.0, 0.1, 0.3, 0.7])


def test_write_with_lost_response_is_seen_by_next_step() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    env.api.inject("patch", LostResponse())
    seen: list[bool] = []

    def step(view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        node = view.node(key)
        assert node is not None
        seen.append(bool(node.metadata.labels))
        return Step() if seen[-1] else Step(effects=(label_patch(ref, "x"),))

    env.run([env.reconciler(step, watches=ON_NODES)])
    assert set(seen[1:]) == {True}
    assert [verb for _, verb, _ in env.api.calls] == ["patch", "get"]


# Crashes


def boom(_view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
    if key == "bad":
        raise ZeroDivisionError(f"stepping {key}")
    return Step()


@pytest.mark.parametrize("mode", list(ExecutionMode))
def test_crash_is_traced_and_other_keys_continue(mode: ExecutionMode) -> None:
    env = LoopHarness()
    for name in ("bad", "good"):
        env.add("Node", name)

    async def scenario() -> None:
        await advance_time(5)
        env.add("Node", "good", spec={"unschedulable": True})
        await advance_time(5)

    reconcilers = [
        env.reconciler(boom, "crashing", watches=ON_NODES, mode=mode),
        env.reconciler(noop_step, "other", is_singleton=True, resync_s=lambda _: 4.0),
    ]
    env.run(reconcilers, scenario)
    assert env.times("bad")[:4] == pytest.approx([0.0, 0.1, 0.3, 0.7])
    assert env.times("good") == [0.0, 5.0]
    assert env.times() == [0.0, 4.0, 8.0]
    assert set(env.crashes()) == {"ZeroDivisionError: stepping bad"}
    assert "in boom" in env.trace.for_key("crashing", "bad")[0].crash


def test_a_crash_loses_the_memory_of_its_key_only() -> None:
    env = LoopHarness()
    env.add("Node", "a")
    env.add("Node", "b")
    memories: list[tuple[Key, Any]] = []

    def step(_view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        memories.append((key, memory))
        if key == "a" and memory == 1:
            raise ValueError
        return Step(memory=(memory or 0) + 1, wake_at=moment.after(1.0))

    env.run([env.reconciler(step, watches=ON_NODES)], 2.5)
    assert [memory for key, memory in memories if key == "b"] == [None, 1, 2]
    assert [memory for key, memory in memories if key == "a"] == [None, 1, None, 1, None]


def test_an_effect_that_crashes_is_a_crash_with_all_outcomes() -> None:
    env = LoopHarness()
    ref, other = env.add("Node", "a"), env.add("Node", "b")
    env.api.inject("patch", KeyError("ours"))
    watches = (WatchSpec("Node", lambda _view, _old, _new: ["both"]),)

    memories: list[Any] = []

    def step(view: View, _key: Any, memory: Any, _moment: Moment) -> Step[Any]:
        memories.append(memory)
        node = view.node("a")
        is_done = node is not None and node.metadata.labels
        return (
            Step()
            if is_done
            else Step(effects=(label_patch(ref, "x"), label_patch(other, "x")), memory=1)
        )

    env.run([env.reconciler(step, watches=watches)])
    [first, second] = env.trace.all()
    assert memories == [None, None, 1]
    assert "KeyError: 'ours'" in first.crash
    assert [outcome.problem is None for outcome in first.outcomes] == [False, True]
    assert [outcome.problem is None for outcome in second.outcomes] == [True, True]


def test_map_function_crash_is_recorded_and_other_objects_continue() -> None:
    env = LoopHarness()

    def keys(_view: View, _old: Any, new: Any) -> list[str]:
        return [{"a": "fine"}[new.name]]

    async def scenario() -> None:
        env.add("Node", "odd")
        env.add("Node", "a")
        await advance_time(1)

    env.run([env.reconciler(noop_step, watches=(WatchSpec("Node", keys),))], scenario)
    assert env.keys() == ["fine"]
    assert env.crashes() == ["KeyError: 'odd'"]
    assert len(env.trace.for_key("row", "node/odd")) == 1


def test_observer_crash_is_recorded_and_loop_continues() -> None:
    def observer(_record: StepRecord) -> None:
        raise RuntimeError("no metrics today")

    env = LoopHarness(observer)
    env.add("Node", "a")
    env.run([env.reconciler(noop_step, watches=ON_NODES, resync_s=lambda _: 4.0)])

    assert env.times("a") == [0.0, 4.0, 8.0]
    assert set(env.crashes()) == {"RuntimeError: no metrics today"}


# Leadership


def test_only_the_leader_reconciles_and_it_requeues_all_keys() -> None:
    env = LoopHarness()
    env.is_leading = False
    env.add("Node", "a")

    async def scenario() -> None:
        await advance_time(30)
        env.add("Node", "b")
        await advance_time(30)
        assert env.steps == []
        env.is_leading = True
        env.loop.start_leading()
        await advance_time(1)
        assert env.keys() == ["a", "b"]
        env.is_leading = False
        env.add("Node", "a", spec={"unschedulable": True})
        await advance_time(30)
        assert len(env.steps) == 2
        env.is_leading = True
        env.loop.start_leading()
        await advance_time(1)
        assert env.keys() == ["a", "b", "a", "b"]

    env.run([env.reconciler(noop_step, watches=ON_NODES)], scenario)


def test_leadership_is_polled_without_notification() -> None:
    env = LoopHarness()
    env.is_leading = False
    env.add("Node", "a")

    async def scenario() -> None:
        await advance_time(NOT_LEADING_POLL_S + 0.5)
        env.is_leading = True
        await advance_time(2 * NOT_LEADING_POLL_S)

    env.run([env.reconciler(noop_step, watches=ON_NODES)], scenario)
    assert env.times("a") == [2 * NOT_LEADING_POLL_S]


def test_pass_effects_are_dropped_after_leadership_is_lost() -> None:
    async def delay() -> None:
        await advance_time(5.0)

    env = LoopHarness(executor=InlineExecutor(delay))
    ref = env.add("Node", "a")

    async def scenario() -> None:
        await advance_time(2.0)
        env.is_leading = False
        await advance_time(20.0)

    reconciler = env.reconciler(
        lambda *_: Step(effects=(label_patch(ref, "x"),)),
        mode=ExecutionMode.WORKER,
        is_singleton=True,
    )
    env.run([reconciler], scenario)
    assert env.api.calls == []
    assert env.trace.all()[0].outcomes[0].problem is not None
    assert len(env.steps) == 1


def test_memory_may_be_lost_at_any_moment() -> None:
    env = LoopHarness()
    env.add("Node", "a")
    memories: list[Any] = []

    def step(_view: View, _key: Any, memory: Any, moment: Moment) -> Step[Any]:
        memories.append(memory)
        return Step(memory=(memory or 0) + 1, wake_at=moment.after(1.0))

    async def scenario() -> None:
        await advance_time(2.5)
        env.loop.clear_memory()
        await advance_time(2.0)
        env.loop.start_leading()
        await advance_time(0.1)

    env.run([env.reconciler(step, watches=ON_NODES)], scenario)
    assert memories == [None, 1, 2, None, 1, None]


def test_memories_are_bounded() -> None:
    env = LoopHarness()
    reconciler = env.reconciler(
        lambda *_: Step(memory="much"), watches=(WatchSpec("Node", lambda *_: []),)
    )

    async def scenario() -> None:
        await asyncio.sleep(0)
        for number in range(MAX_MEMORIES + 10):
            env.loop._workers[0].queue.add(f"{number}")
        env.loop.enqueue_all()
        await advance_time(1)
        assert len(env.loop._workers[0].memories) == MAX_MEMORIES
        assert env.loop.is_idle

    env.run([reconciler], scenario)


# Shutdown


@pytest.mark.parametrize("mode", list(ExecutionMode))
def test_stop_during_effects_leaves_no_tasks(mode: ExecutionMode) -> None:
    async def delay() -> None:
        await advance_time(1.0)

    env = LoopHarness(executor=InlineExecutor(delay))
    refs = {name: env.add("Node", name) for name in "abc"}
    env.api.inject("patch", *[SlowRequest(60.0)] * 3)

    def step(_view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        return Step(effects=(label_patch(refs[key], "x"),))

    env.run([env.reconciler(step, watches=ON_NODES, mode=mode)], 5.0)
    assert len(env.api.calls) == 3
    assert env.trace.all() == []
