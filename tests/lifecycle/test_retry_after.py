"""Every reconciler honours the cloud's Retry-After."""

from typing import Any

from tests.support import builders
from tests.support.builders import condition, instance, node, node_claim, pdb, pod
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import GARBAGE_COLLECTION, MACHINE, TERMINATION
from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Observe


def throttled(env: FakeEnvironment, retry_after_s: float = 45.0) -> Observation[Any]:
    problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "slowly", retry_after_s=retry_after_s)
    return Observation(env.moment, None, problem)


def test_instance_list_honours_retry_after() -> None:
    env = FakeEnvironment()
    env.step(GARBAGE_COLLECTION, "all")
    env.view._observations[QueryKind.INSTANCES][builders.CLUSTER] = throttled(env)
    env.run(GARBAGE_COLLECTION, for_s=44)
    assert len(env.effects_by_type(Observe)) == 1

    env.run(GARBAGE_COLLECTION, for_s=2)
    assert len(env.effects_by_type(Observe)) == 2


def test_gc_instance_read_honours_retry_after() -> None:
    env = FakeEnvironment(node_claim(conditions=(condition(CLAIM_LAUNCHED),)))
    env.view._observations[QueryKind.INSTANCE]["sim:///a"] = throttled(env)
    env.run(GARBAGE_COLLECTION, for_s=44)
    assert {effect.kind for effect in env.effects_by_type(Observe)} == {QueryKind.INSTANCES}

    env.run(GARBAGE_COLLECTION, for_s=20)
    assert {effect.kind for effect in env.effects_by_type(Observe)} == {
        QueryKind.INSTANCES,
        QueryKind.INSTANCE,
    }


def test_termination_instance_read_honours_retry_after() -> None:
    env = FakeEnvironment(
        node(deleted_at=builders.NOW),
        node_claim(finalizers=()),
        pod(),
        pdb(),
        instances=[instance()],
    )
    env.view._observations[QueryKind.INSTANCE]["sim:///a"] = throttled(env)
    env.run(TERMINATION, for_s=44)
    assert env.effects_by_type(Observe) == []

    env.run(TERMINATION, for_s=3)
    assert len(env.effects_by_type(Observe)) == 1


def test_linked_instance_read_honours_retry_after() -> None:
    env = FakeEnvironment(node_claim(is_new=True, annotations={names.LINKED: "sim:///old"}))
    env.view._observations[QueryKind.INSTANCE]["sim:///old"] = throttled(env)
    env.run(MACHINE, for_s=44)
    assert env.effects_by_type(Observe) == []

    env.run(MACHINE, for_s=3)
    assert len(env.effects_by_type(Observe)) == 1
