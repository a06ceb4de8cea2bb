"""An expired patch never reaches the server."""

import pytest

from tests.support.runtime.interpreter_harness import InterpreterHarness, cordon
from tests.support.runtime.scripted_api import SlowRequest
from unmoor.model.state.observations import ProblemKind
from unmoor.runtime.reconcile.interpreter import MAX_CONCURRENT_REQUESTS


@pytest.mark.parametrize(("delay_s", "problem"), [(14, None), (16, ProblemKind.UNKNOWN)])
def test_expired_patch_is_cancelled_in_the_client(
    delay_s: float, problem: ProblemKind | None
) -> None:
    env = InterpreterHarness()
    env.api.inject("patch", SlowRequest(delay_s))

    assert env.problem_kind(cordon(env.node, expires_at=15)) is problem
    assert env.cached(env.node).is_cordoned == (problem is None)


def test_patch_that_expires_in_the_queue_is_not_sent() -> None:
    env = InterpreterHarness()
    others = [cordon(env.add("Node", f"n{n}")) for n in range(MAX_CONCURRENT_REQUESTS)]
    env.api.inject("patch", *[SlowRequest(16)] * len(others))

    *_, last = env.execute(*others, cordon(env.node, expires_at=15))

    assert last.problem is not None
    assert "before it was sent" in last.problem.message
    assert not env.cached(env.node).is_cordoned
