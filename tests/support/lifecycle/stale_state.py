"""Shared setup for the termination stale state tests."""

from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.steps.effects import Delete


def deleted_pods(env: FakeEnvironment) -> list[str]:
    return [effect.ref.name for effect in env.effects_by_type(Delete) if effect.ref.kind == "Pod"]
