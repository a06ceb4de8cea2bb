"""Cloud effects, queries, events and concurrent execution."""

import asyncio

import pytest

from tests.support.builders import instance
from tests.support.runtime.interpreter_harness import (
    REQUEST,
    InterpreterHarness,
    ScriptedCloud,
    cordon,
)
from tests.support.runtime.scripted_api import SlowRequest, advance_time, api_error
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.kinds import MACHINES, object_ref
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import CloudError, PortError, Unreachable
from unmoor.runtime.reconcile.interpreter import MAX_CONCURRENT_CLOUD_CALLS, MAX_CONCURRENT_REQUESTS
from unmoor.runtime.trace import EffectOutcome
from unmoor.sim.virtual_time import EPOCH, run
from unmoor.steps.effects import AnyEffect, Launch, Observe, Patch, Publish, Terminate

# Cloud

CLOUD_EFFECTS: list[tuple[AnyEffect, QueryKind | None, str]] = [
    (Launch(node_claim=MACHINES.ref("m", uid="u"), request=REQUEST), QueryKind.LAUNCH, "u-1"),
    (Terminate(provider_id="sim:///a"), QueryKind.TERMINATION, "sim:///a"),
    (Observe(kind=QueryKind.INSTANCE, subject="sim:///a"), QueryKind.INSTANCE, "sim:///a"),
    (Observe(kind=QueryKind.INSTANCES, subject="harbour"), QueryKind.INSTANCES, "harbour"),
]
BY_NAME = {"argnames": ("effect", "kind", "subject"), "argvalues": CLOUD_EFFECTS}


@pytest.mark.parametrize(**BY_NAME)  # type: ignore[arg-type]
def test_cloud_result_is_stored(effect: AnyEffect, kind: QueryKind | None, subject: str) -> None:
    env = InterpreterHarness(ScriptedCloud())

    assert env.problem_kind(effect) is None
    observation = env.store.observation(kind, subject) if kind else None
    if kind is not None:
        assert observation is not None
        assert observation.at.mono == 1.0
        assert observation.problem is None
        assert observation.result in (True, instance("a"), (instance("a"),))


@pytest.mark.parametrize(**BY_NAME)  # type: ignore[arg-type]
@pytest.mark.parametrize(
    "error",
    [
        Unreachable("timeout"),
        CloudError("not-found", "no such instance"),
        CloudError("insufficient-capacity", "insufficient capacity"),
        CloudError("rate-limited", "slowly", retry_after_s=2.0),
        CloudError("invalid", "what?"),
        CloudError("failed", "no"),
    ],
)
def test_cloud_error_is_stored(
    error: PortError, effect: AnyEffect, kind: QueryKind | None, subject: str
) -> None:
    cloud = ScriptedCloud()
    cloud.error = error
    env = InterpreterHarness(cloud)
    expected = to_problem(error)

    [outcome] = env.execute(effect)
    assert outcome.problem == expected
    if kind is not None:
        observation = env.store.observation(kind, subject)
        assert observation is not None
        assert observation.problem == expected


@pytest.mark.parametrize(**BY_NAME)  # type: ignore[arg-type]
def test_cloud_effects_fail_without_a_provider(
    effect: AnyEffect, kind: QueryKind | None, subject: str
) -> None:
    env = InterpreterHarness()
    [outcome] = env.execute(effect)

    assert outcome.problem is not None
    assert outcome.problem.kind is ProblemKind.UNKNOWN
    assert "no cloud provider is configured" in outcome.problem.message
    if kind is not None:
        observation = env.store.observation(kind, subject)
        assert observation is not None
        assert not observation.is_not_found


# Queries and events


@pytest.mark.parametrize("exists", [True, False])
def test_object_query_reads_live(*, exists: bool) -> None:
    env = InterpreterHarness()
    if not exists:
        env.api.remove("Node", "a")
    effect = Observe(kind=QueryKind.OBJECT, subject=str(env.node), ref=env.node)

    assert env.problem_kind(effect) is (None if exists else ProblemKind.NOT_FOUND)
    assert (env.cached(env.node) is not None) == exists
    observation = env.store.observation(QueryKind.OBJECT, "node/a")
    assert observation is not None
    assert observation.is_not_found != exists


def test_eviction_cannot_be_queried_with_observe() -> None:
    [outcome] = InterpreterHarness().execute(Observe(kind=QueryKind.EVICTION, subject="u"))

    assert "recorded by its own effect" in outcome.crash


def test_events_are_passed_to_the_recorder() -> None:
    env = InterpreterHarness()
    event = Publish(regarding=env.node, reason="Drained", message="it is empty")

    assert env.problem_kind(event) is None
    assert env.recorder.events == [event]
    assert env.recorder.times == [EPOCH]


def test_event_dedupe_interval_follows_the_settings() -> None:
    env = InterpreterHarness()
    event = Publish(regarding=env.node, reason="Drained", message="it is empty")
    env.execute(event)
    env.store.configure(Settings(timing=Timing(event_dedupe_ttl_s=7)))
    env.execute(event)

    assert env.recorder.repeats == [120, 7]


def test_unconsolidatable_event_repeats_after_15_minutes() -> None:
    """Covers R10."""
    env = InterpreterHarness()

    env.execute(Publish(regarding=env.node, reason="Unconsolidatable", message="it is full"))

    assert env.recorder.repeats == [900]


# Concurrency


def test_effects_run_concurrently_and_fail_independently() -> None:
    env = InterpreterHarness()
    nodes = [env.add("Node", f"n{number}") for number in range(20)]
    env.api.inject("patch", *[SlowRequest(1.0)] * 10, api_error(409, "Conflict"))

    async def main() -> tuple[EffectOutcome, ...]:
        outcomes = await env.interpreter.execute(tuple(cordon(node) for node in nodes))
        assert asyncio.get_running_loop().time() == 1.0
        return outcomes

    outcomes = run(main())
    assert [o.effect.ref for o in outcomes if isinstance(o.effect, Patch)] == nodes
    assert [i for i, o in enumerate(outcomes) if o.problem is not None] == [10]


def test_crash_in_one_effect_waits_for_the_others() -> None:
    """Otherwise the key would be reconciled again while its effects are still running."""
    env = InterpreterHarness()
    other = env.add("Node", "b")
    env.api.inject("patch", ZeroDivisionError("ours"), SlowRequest(5.0))

    first, second = env.execute(cordon(env.node), cordon(other))
    assert first.problem is not None
    assert first.problem.kind is ProblemKind.UNKNOWN
    assert "ZeroDivisionError: ours" in first.crash
    assert second == EffectOutcome(cordon(other))
    assert env.cached(other).is_cordoned


def test_no_effect_starts_after_leadership_is_lost() -> None:
    env = InterpreterHarness()
    nodes = [env.add("Node", f"n{number}") for number in range(MAX_CONCURRENT_REQUESTS + 5)]
    env.api.inject("patch", *[SlowRequest(1.0)] * MAX_CONCURRENT_REQUESTS)

    async def main() -> tuple[EffectOutcome, ...]:
        loop = asyncio.get_running_loop()
        effects = tuple(cordon(node) for node in nodes)
        return await env.interpreter.execute(effects, lambda: loop.time() < 0.5)

    outcomes = run(main())
    assert [o.problem.kind for o in outcomes if o.problem is not None] == [ProblemKind.FAILED] * 5
    assert len(env.api.calls) == MAX_CONCURRENT_REQUESTS
    env.execute(Publish(regarding=nodes[0], reason="R", message="m"), may_act=lambda: False)
    assert env.recorder.events == []


def test_cloud_calls_are_limited_and_do_not_block_api_calls() -> None:
    cloud = ScriptedCloud()
    env = InterpreterHarness(cloud)
    many = tuple(
        Terminate(provider_id=f"sim:///{n}") for n in range(3 * MAX_CONCURRENT_CLOUD_CALLS)
    )

    async def main() -> None:
        task = asyncio.create_task(env.interpreter.execute(many))
        await env.interpreter.execute((cordon(env.node),))
        assert asyncio.get_running_loop().time() == 0.0
        await task

    run(main())
    assert cloud.max_running == MAX_CONCURRENT_CLOUD_CALLS


def test_cancelling_leaves_nothing_running() -> None:
    env = InterpreterHarness()
    env.api.inject("patch", SlowRequest(60.0))

    async def main() -> None:
        task = asyncio.create_task(env.interpreter.execute((cordon(env.node),)))
        await advance_time(1)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert asyncio.all_tasks() == {asyncio.current_task()}

    run(main())
    assert not env.cached(env.node).is_cordoned
    assert object_ref(env.cached(env.node)) == env.node
