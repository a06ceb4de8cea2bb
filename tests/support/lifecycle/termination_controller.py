"""Shared setup for the termination controller tests."""

from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import TERMINATION
from unmoor.steps.effects import Evict
from unmoor.steps.verdict import Reason


def evicted(env: FakeEnvironment) -> list[str]:
    return [effect.ref.name for effect in env.effects_by_type(Evict)]


def verdict_reasons(env: FakeEnvironment) -> set[Reason]:
    return {verdict.reason for verdict in env.step(TERMINATION, "a").verdicts}
