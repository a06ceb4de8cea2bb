"""The reconcile loop: triggers, per-key serialization, rate limits and passes."""

from typing import Any

import pytest

from tests.support.runtime.loop_harness import (
    ON_BOTH,
    ON_NODES,
    LoopHarness,
    StepFn,
    label_patch,
    node_name,
    noop_step,
    pod_nodes,
)
from tests.support.runtime.scripted_api import SlowRequest, advance_time
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.runtime.reconcile.loop import (
    LIVE_KEYS_TTL_S,
    MAX_CONCURRENT_KEYS,
    SCAN_BATCH,
    InlineExecutor,
)
from unmoor.runtime.reconcile.reconciler import SINGLETON_KEY, ExecutionMode, WatchSpec, new_or_old
from unmoor.runtime.reconcile.workqueue import MAX_RUNS_PER_WINDOW
from unmoor.steps.effects import Observe, Patch
from unmoor.steps.step import Step

# Triggers


def test_existing_objects_are_reconciled_at_start_in_name_order() -> None:
    env = LoopHarness()
    for name in ("c", "a", "b"):
        env.add("Node", name)
    env.run([env.reconciler(noop_step, watches=ON_NODES)])

    assert env.steps == [(0.0, "a"), (0.0, "b"), (0.0, "c")]


def test_reconciling_starts_before_the_scan_finishes() -> None:
    env = LoopHarness()
    count = 3 * SCAN_BATCH
    for number in range(count):
        env.add("Node", f"n{number:04}")
    scanned: list[str] = []

    def map_fn(view: View, old: Any, new: Any) -> list[str]:
        scanned.append(new_or_old(old, new).name)
        return node_name(view, old, new)

    def step(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        if key == "n0000":
            assert not env.loop.is_idle
            assert len(scanned) < count
        return noop_step(view, key, memory, moment)

    env.run([env.reconciler(step, watches=(WatchSpec("Node", map_fn),))])

    assert env.keys() == [f"n{number:04}" for number in range(count)]
    assert env.crashes() == []


def test_gaining_leadership_restarts_the_scan() -> None:
    env = LoopHarness()
    names = [f"n{number:04}" for number in range(3 * SCAN_BATCH)]
    for name in names:
        env.add("Node", name)
    has_led: list[bool] = []

    def step(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        if not has_led:
            has_led.append(True)
            env.loop.start_leading()
        return noop_step(view, key, memory, moment)

    env.run([env.reconciler(step, watches=ON_NODES)])

    assert set(env.keys()) == set(names)
    assert env.loop.is_idle


def test_watches_without_at_start_are_not_scanned() -> None:
    env = LoopHarness()
    env.add("Node", "a")
    env.add("Pod", "web-1", "shop", spec={"nodeName": "b"})

    async def scenario() -> None:
        await advance_time(1)
        assert env.keys() == ["a"]
        env.add("Pod", "web-1", "shop", spec={"nodeName": "c"})
        await advance_time(1)
        assert env.keys() == ["a", "b", "c"]

    reconciler = env.reconciler(
        noop_step, watches=(*ON_NODES, WatchSpec("Pod", pod_nodes, at_start=False))
    )
    env.run([reconciler], scenario)


def test_change_enqueues_old_and_new_key() -> None:
    env = LoopHarness()
    env.add("Pod", "web-1", "shop", spec={"nodeName": "a"})

    async def scenario() -> None:
        await advance_time(1)
        env.steps.clear()
        env.add("Pod", "web-1", "shop", spec={"nodeName": "b"})
        await advance_time(1)
        assert env.keys() == ["a", "b"]

    env.run([env.reconciler(noop_step, watches=ON_BOTH)], scenario)


def test_deletion_enqueues_and_unwatched_kinds_do_not() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")

    async def scenario() -> None:
        await advance_time(1)
        env.add("Machine", "m")
        await advance_time(1)
        env.remove(ref)
        await advance_time(1)

    env.run([env.reconciler(noop_step, watches=ON_NODES)], scenario)
    assert env.steps == [(0.0, "a"), (2.0, "a")]


def test_step_sets_its_requeue_time() -> None:
    env = LoopHarness()
    env.add("Node", "a")

    def step(_view: View, _key: Any, _memory: Any, moment: Moment) -> Step[Any]:
        return Step(wake_at=moment.after(0.1) if moment.mono < 0.25 else None)

    env.run([env.reconciler(step, watches=ON_NODES)])
    assert env.times("a") == [0.0, 0.1, 0.2, pytest.approx(0.3)]


def test_singleton_is_resynced_periodically() -> None:
    env = LoopHarness()
    reconciler = env.reconciler(
        noop_step, is_singleton=True, resync_s=lambda view: view.settings.timing.resync_interval_s
    )
    env.run([reconciler], 200.0)

    assert env.times() == [0.0, 60.0, 120.0, 180.0]


def test_resync_stops_after_object_is_deleted() -> None:
    env = LoopHarness()
    env.add("Node", "stays")
    removed = env.add("Node", "goes")

    async def scenario() -> None:
        await advance_time(100.0)
        env.add("Node", "comes")
        env.remove(removed)
        await advance_time(3 * LIVE_KEYS_TTL_S)

    env.run([env.reconciler(noop_step, watches=ON_NODES, resync_s=lambda _: 50.0)], scenario)
    assert max(env.times("goes")) <= 100.0 + LIVE_KEYS_TTL_S
    assert len(env.times("stays")) == len(range(0, int(3 * LIVE_KEYS_TTL_S) + 100, 50))
    assert env.times("comes") == [100.0 + 50.0 * n for n in range(37)]


def test_reconcilers_do_not_block_each_other() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    env.api.inject("patch", SlowRequest(5.0))

    def slow(view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        node = view.node(key)
        is_done = node is not None and node.metadata.labels
        return Step() if is_done else Step(effects=(label_patch(ref, "x"),))

    reconcilers = [
        env.reconciler(slow, "slow", watches=ON_NODES),
        env.reconciler(noop_step, "quick", watches=ON_NODES),
    ]
    env.run(reconcilers)

    assert env.times("a") == [0.0, 0.0, 5.0, 5.0]


# Per-key serialization


def test_key_is_not_reconciled_while_its_effects_run() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    env.api.inject("patch", SlowRequest(3.0), SlowRequest(3.0))

    def step(_view: View, _key: Any, memory: Any, _moment: Moment) -> Step[Any]:
        count = memory or 0
        effects = (label_patch(ref, f"{count}"),) if count < 2 else ()
        return Step(effects=effects, memory=count + 1)

    async def scenario() -> None:
        for _ in range(10):
            await advance_time(0.5)
            env.add("Pod", "web-1", "shop", spec={"nodeName": "a"})
        await advance_time(5)

    env.run([env.reconciler(step, watches=ON_BOTH)], scenario)
    assert env.times("a") == [0.0, 3.0, 6.0]


def test_next_step_reads_own_writes() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")
    seen: list[dict[str, str]] = []

    def step(view: View, key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        node = view.node(key)
        assert node is not None
        seen.append(node.metadata.labels)
        return Step() if node.metadata.labels else Step(effects=(label_patch(ref, "x"),))

    env.run([env.reconciler(step, watches=ON_NODES)])
    assert seen == [{}, {"mark": "x"}]


def test_worker_at_its_limit_delays_due_keys() -> None:
    env = LoopHarness()
    names = [f"n{number}" for number in range(MAX_CONCURRENT_KEYS)]
    refs = {ref.name: ref for ref in (env.add("Node", name) for name in ("a", *names))}
    env.api.inject("patch", *[SlowRequest(60.0)] * MAX_CONCURRENT_KEYS)

    def step(_view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
        if key == "a":
            return Step(wake_at=moment.after(0.5))
        return Step(memory=1, effects=() if memory else (label_patch(refs[key], "x"),))

    env.run([env.reconciler(step, watches=ON_NODES)], 61.0)
    assert env.times("a")[:2] == [0.0, 60.0]


def test_keys_in_flight_are_limited() -> None:
    env = LoopHarness()
    count = 2 * MAX_CONCURRENT_KEYS + 5
    refs = {ref.name: ref for ref in (env.add("Node", f"n{n:03}") for n in range(count))}
    env.api.inject("patch", *[SlowRequest(1.0)] * count)

    def step(view: View, key: Any, _memory: Any, moment: Moment) -> Step[Any]:
        node = view.node(key)
        assert node is not None
        if node.metadata.labels:
            return Step(wake_at=moment.mono + 0.1)  # so that something is due all the time
        return Step(effects=(label_patch(refs[key], "x"),))

    async def scenario() -> None:
        await advance_time(0.5)
        assert len(env.steps) == MAX_CONCURRENT_KEYS
        await advance_time(1.0)
        assert {key for _, key in env.steps} == set(sorted(refs)[: 2 * MAX_CONCURRENT_KEYS])
        await advance_time(2.0)
        assert {key for _, key in env.steps} == set(refs)

    env.run([env.reconciler(step, watches=ON_NODES)], scenario)


# Hot loops


def always_queries(_view: View, _key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
    return Step(effects=(Observe(kind=QueryKind.OBJECT, subject="x", ref=DISRUPTIONS.ref("d")),))


def always_requeues(_view: View, _key: Any, _memory: Any, moment: Moment) -> Step[Any]:
    return Step(wake_at=moment.mono)


@pytest.mark.parametrize("step", [always_queries, always_requeues])
def test_hot_key_is_rate_limited_alone(step: StepFn) -> None:
    env = LoopHarness()
    reconciler = env.reconciler(step, "spinning", is_singleton=True)
    other = env.reconciler(
        lambda _view, _key, _memory, moment: Step(wake_at=moment.after(0.1)), watches=ON_NODES
    )
    env.add("Node", "a")
    env.run([reconciler, other], 9.95)

    assert len(env.times()) == 10 * MAX_RUNS_PER_WINDOW
    assert len(env.times("a")) == 100


def test_key_that_keeps_updating_its_object_is_rate_limited() -> None:
    env = LoopHarness()
    ref = env.add("Node", "a")

    def step(_view: View, _key: Any, memory: Any, _moment: Moment) -> Step[Any]:
        count = (memory or 0) + 1
        return Step(effects=(label_patch(ref, f"{count}"),), memory=count)

    env.run([env.reconciler(step, watches=ON_NODES)], 9.5)
    assert len(env.times("a")) == 10 * MAX_RUNS_PER_WINDOW


def test_idle_loop_runs_no_steps() -> None:
    env = LoopHarness()
    env.add("Node", "a")
    env.run([env.reconciler(noop_step, watches=ON_NODES)], 1e6)

    assert env.times("a") == [0.0]


# Passes on the executor


def test_pass_gets_a_frozen_view_and_blocks_nothing() -> None:
    async def delay() -> None:
        await advance_time(5.0)

    env = LoopHarness(executor=InlineExecutor(delay))
    views: list[View] = []

    def step(view: View, _key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        views.append(view)
        return Step()

    async def scenario() -> None:
        await advance_time(2.0)
        env.add("Node", "late")
        await advance_time(10.0)

    reconcilers = [
        env.reconciler(
            step,
            "pass",
            mode=ExecutionMode.WORKER,
            is_singleton=True,
            watches=(WatchSpec("Node", lambda *_: [SINGLETON_KEY]),),
        ),
        env.reconciler(noop_step, "quick", watches=ON_NODES),
    ]
    env.run(reconcilers, scenario)
    assert env.times("late") == [2.0]
    assert env.times() == [0.0, 5.0]
    assert [view.node("late") is not None for view in views] == [False, True]
    assert env.store not in views


def test_stale_pass_effects_fail_their_preconditions() -> None:
    async def delay() -> None:
        await advance_time(5.0)

    env = LoopHarness(executor=InlineExecutor(delay))
    ref = env.add("Node", "a")

    def step(view: View, _key: Any, _memory: Any, _moment: Moment) -> Step[Any]:
        node = view.node("a")
        assert node is not None
        version = node.metadata.resource_version
        patch = Patch(ref=ref, body={"spec": {"unschedulable": True}}, resource_version=version)
        return Step() if node.is_cordoned else Step(effects=(patch,))

    async def scenario() -> None:
        await advance_time(2.0)
        env.add("Node", "a", meta={"labels": {"unrelated": "label"}})
        await advance_time(20.0)

    env.run([env.reconciler(step, mode=ExecutionMode.WORKER, is_singleton=True)], scenario)
    first, second, *_ = env.trace.all()
    assert first.outcomes[0].problem is not None
    assert first.outcomes[0].problem.kind is ProblemKind.CONFLICT
    assert second.outcomes[0].problem is None
    assert first.version < second.version
    assert env.times()[:2] == pytest.approx([0.0, 5.1])
