"""Observations of instance types, unavailable offerings and nominations."""

from tests.support.runtime.interpreter_harness import REQUEST, InterpreterHarness, ScriptedCloud
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.runtime.ports import CloudError
from unmoor.steps.effects import Launch, MarkUnavailable, Nominate, Observe


def test_instance_types_are_queried_from_the_cloud() -> None:
    env = InterpreterHarness(ScriptedCloud())
    effect = Observe(kind=QueryKind.INSTANCE_TYPES, subject="sim")

    assert env.problem_kind(effect) is None
    observation = env.store.observation(QueryKind.INSTANCE_TYPES, "sim")
    assert observation is not None
    assert observation.result == ()


def test_failed_launch_records_unavailable_offerings() -> None:
    cloud = ScriptedCloud()
    offering = OfferingName("m5.large", "z1", "spot")
    cloud.error = CloudError("insufficient-capacity", "none", sold_out=(offering,))
    env = InterpreterHarness(cloud)

    assert env.problem_kind(Launch(node_claim=env.node, request=REQUEST))
    assert env.store.observation(QueryKind.UNAVAILABLE_OFFERING, "m5.large z1 on-demand") is None
    observation = env.store.observation(QueryKind.UNAVAILABLE_OFFERING, "m5.large z1 spot")
    assert observation is not None
    assert observation.result == 1


def test_capacity_errors_are_recorded_for_the_owner() -> None:
    cloud = ScriptedCloud()
    env = InterpreterHarness(cloud)
    owner = PROVISIONERS.ref("default", uid="u1")
    launch = Launch(node_claim=env.node, request=REQUEST, owner=owner)
    results: list[object] = []
    for error in (
        None,
        CloudError("insufficient-capacity", "none"),
        CloudError("failed", "not today"),
        None,
    ):
        cloud.error = error
        env.problem_kind(launch)
        observation = env.store.observation(QueryKind.CAPACITY, "u1")
        problem = observation.problem if observation is not None else None
        results.append(problem.kind if problem is not None else observation and observation.result)

    no_capacity = ProblemKind.INSUFFICIENT_CAPACITY
    assert results == [None, no_capacity, no_capacity, True]


def test_nomination_makes_no_api_call() -> None:
    env = InterpreterHarness()
    calls = list(env.api.calls)

    assert env.problem_kind(Nominate(nominations={"node/a": (("shop", "web-1"),)})) is None
    assert env.api.calls == calls
    observation = env.store.observation(QueryKind.NOMINATION, "node/a")
    assert observation is not None
    assert observation.result == (("shop", "web-1"),)


def test_registration_failures_are_recorded_locally() -> None:
    env = InterpreterHarness()
    calls = list(env.api.calls)

    assert env.problem_kind(MarkUnavailable(subject="default m5.large z1 spot", count=2)) is None
    assert env.api.calls == calls
    observation = env.store.observation(QueryKind.REGISTRATION_FAILURES, "default m5.large z1 spot")
    assert observation is not None
    assert observation.result == 2
