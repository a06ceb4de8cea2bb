"""Retry-After is honored, including by the read-back after a failure."""

from collections.abc import Callable

import pytest

from tests.support.runtime.interpreter_harness import InterpreterHarness, cordon
from tests.support.runtime.scripted_api import api_error
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.observations import ProblemKind
from unmoor.runtime.ports import Unreachable
from unmoor.steps.effects import AnyEffect, Create, Delete, Evict


@pytest.mark.parametrize(
    ("verb", "make_effect"),
    [
        ("patch", lambda env: cordon(env.node)),
        ("create", lambda _: Create(ref=DISRUPTIONS.ref("d"), body={"spec": {}})),
        ("delete", lambda env: Delete(ref=env.node)),
        ("eviction", lambda env: Evict(ref=env.pod)),
    ],
)
def test_write_with_retry_after_is_not_read_back(
    verb: str, make_effect: Callable[[InterpreterHarness], AnyEffect]
) -> None:
    env = InterpreterHarness()
    env.api.inject(verb, api_error(503, "ServiceUnavailable", retry_after_s=20.0))
    [outcome] = env.execute(make_effect(env))

    assert outcome.problem is not None
    assert outcome.problem.kind is ProblemKind.UNKNOWN
    assert outcome.problem.retry_after_s == 20.0
    assert len(env.verbs()) == 1


def test_retry_after_of_read_back_is_kept() -> None:
    env = InterpreterHarness()
    env.api.inject("patch", Unreachable("reset"))
    env.api.inject("get", api_error(429, "TooManyRequests", retry_after_s=20.0))
    [outcome] = env.execute(cordon(env.node))

    assert outcome.problem is not None
    assert outcome.problem.kind is ProblemKind.UNKNOWN
    assert outcome.problem.retry_after_s == 20.0
