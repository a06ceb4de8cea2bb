"""A rejected write is stored as an observation until a later write succeeds."""

import pytest

from tests.support.runtime.interpreter_harness import InterpreterHarness, cordon
from tests.support.runtime.scripted_api import Fault, api_error
from unmoor.model.kinds import DISRUPTIONS, PROVISIONERS
from unmoor.model.state.observations import QueryKind
from unmoor.runtime.ports import Unreachable
from unmoor.steps.effects import Create, Evict


@pytest.mark.parametrize(
    ("fault", "is_rejection"),
    [
        (api_error(403, "Forbidden", "admission webhook denied the request"), True),
        (api_error(422, "Invalid"), True),
        (api_error(500, "InternalError", "failed calling webhook"), True),
        (api_error(409, "Conflict"), False),
        (api_error(429, "TooManyRequests"), False),
        (Unreachable("reset"), False),
    ],
    ids=str,
)
def test_only_definite_rejections_are_recorded(fault: Fault, *, is_rejection: bool) -> None:
    env = InterpreterHarness()
    env.api.inject("patch", fault)
    env.execute(cordon(env.node))
    observation = env.store.observation(QueryKind.WRITE, env.node.uid)

    assert (observation is not None) == is_rejection
    assert observation is None or observation.problem is not None


def test_successful_write_clears_the_rejection() -> None:
    env = InterpreterHarness()
    env.api.inject("patch", api_error(403, "Forbidden"), None)
    env.execute(cordon(env.node))
    env.execute(cordon(env.node))
    observation = env.store.observation(QueryKind.WRITE, env.node.uid)

    assert observation is not None
    assert observation.result is True


def test_evictions_are_recorded_separately() -> None:
    env = InterpreterHarness()
    env.api.inject("create", api_error(403, "Forbidden"))
    env.execute(Evict(ref=env.pod))

    assert env.store.observation(QueryKind.WRITE, env.pod.uid) is None
    assert env.store.observation(QueryKind.EVICTION, env.pod.uid) is not None


def test_rejected_create_is_recorded_for_its_owner() -> None:
    """It stays until a create succeeds; an unknown outcome changes nothing."""
    env = InterpreterHarness()
    owner = PROVISIONERS.ref("default", uid="uid-default")
    env.api.inject("create", None, api_error(403, "Forbidden", "quota"), Unreachable("reset"), None)
    results = []
    for number in range(4):
        ref = DISRUPTIONS.ref(f"expire-{number}")
        body = {"spec": {"method": "expiration", "nodes": []}}
        env.execute(Create(ref=ref, body=body, owner=owner))
        observation = env.store.observation(QueryKind.CREATION, owner.uid)
        results.append(
            observation and (observation.problem.message if observation.problem else "done")
        )

    assert results == [None, "quota", "quota", "done"]
