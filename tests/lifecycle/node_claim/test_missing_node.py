"""A Machine whose Node was force-deleted while its instance keeps running."""

from datetime import datetime, timedelta, timezone

import pytest

from tests.support import builders
from tests.support.builders import at, instance, node, node_claim, pod
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, GARBAGE_COLLECTION, MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.karpenter.node_claim import CLAIM_REGISTERED
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import DecodeFailure
from unmoor.steps.effects import Delete, Observe, Terminate

RECONCILERS = (MACHINE, TERMINATION, GARBAGE_COLLECTION, CONDITIONS)
MINUTE = 60
TICK_S = 10.0


def missing_node_env(settings: Settings = Settings()) -> FakeEnvironment:
    """Machine m-a is initialized, then its node disappears."""
    env = FakeEnvironment(node_claim(), node(), instances=[instance()], settings=settings)
    env.run(*RECONCILERS, for_s=30, tick_s=TICK_S)
    assert env.effects_by_type(Delete) == []
    env.drop(env.view.node("a"))
    return env


def test_warning_with_deadline_is_published_at_once() -> None:
    env = missing_node_env()
    env.settle(*RECONCILERS)
    event = env.events("NodeLost")[0]

    assert (event.regarding.name, event.is_warning) == ("m-a", True)
    assert "node a of NodeClaim m-a was removed without being terminated" in event.message
    assert (
        "if no node registers by 2024-05-01T13:00:30Z (timing.missingNodeTimeout)" in event.message
    )
    condition = get_node_claim(env).condition(CLAIM_REGISTERED)
    assert condition is not None
    assert (condition.status, condition.reason) == ("Unknown", "NodeLost")
    assert not get_node_claim(env).has("Ready")


def test_node_claim_is_deleted_after_an_hour() -> None:
    env = missing_node_env()
    env.run(*RECONCILERS, for_s=59 * MINUTE, tick_s=TICK_S)
    assert env.effects_by_type(Delete) == env.effects_by_type(Terminate) == []

    env.run(*RECONCILERS, for_s=2 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == []
    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///a"]
    assert "has been missing for 60m" in env.events("NodeLost")[-1].message
    assert [f.labels["reason"] for f in env.metrics if f.name == "machines_terminated"] == [
        "liveness"
    ]


def test_missing_node_is_confirmed_with_live_reads() -> None:
    """A watch may have missed it."""
    env = missing_node_env()
    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.OBJECT
    env.run(*RECONCILERS, for_s=10 * MINUTE, tick_s=TICK_S)
    assert get_node_claim(env).is_registered

    env.fails = lambda _: False
    env.run(*RECONCILERS, for_s=2 * MINUTE, tick_s=TICK_S)
    assert not get_node_claim(env).is_registered

    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.OBJECT
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)
    assert env.effects_by_type(Delete) == []


def test_restart_does_not_reset_the_timeout() -> None:
    env = missing_node_env()
    for _ in range(6):
        env.run(*RECONCILERS, for_s=9 * MINUTE, tick_s=TICK_S)
        env.restart()
    assert env.effects_by_type(Delete) == []

    env.run(*RECONCILERS, for_s=7 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == []


def test_timeout_is_configurable() -> None:
    env = missing_node_env(Settings(timing=Timing(missing_node_timeout_s=120)))
    env.run(*RECONCILERS, for_s=3 * MINUTE, tick_s=TICK_S)

    assert env.names("NodeClaim") == []


def test_reregistered_node_restores_the_node_claim() -> None:
    env = missing_node_env()
    env.run(*RECONCILERS, for_s=30 * MINUTE, tick_s=TICK_S)
    env.put(builders.replace_fields(node(is_joined=False), metadata__uid="uid-node-again"))
    env.put(pod())
    env.run(*RECONCILERS, for_s=120 * MINUTE, tick_s=TICK_S)

    assert get_node_claim(env).has("Ready")
    current = env.view.node("a")
    assert current is not None
    assert current.is_initialized
    assert names.TERMINATION_FINALIZER in current.metadata.finalizers
    assert env.effects_by_type(Delete) == env.effects_by_type(Terminate) == []


def test_bound_pod_keeps_the_instance() -> None:
    """Without PodGC the pods stay bound, and may still be running."""
    env = missing_node_env()
    missed = pod("web-1", namespace="shop")
    env.missed_by_watch = [missed]
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)

    assert env.effects_by_type(Delete) == env.effects_by_type(Terminate) == []
    event = env.events("NodeLost")[-1]
    assert (
        "but pod shop/web-1 is still bound to it; keeping the NodeClaim until no pod is bound"
        in event.message
    )

    env.drop(missed)
    env.run(*RECONCILERS, for_s=2 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == []


def test_failed_pod_list_keeps_the_instance() -> None:
    env = missing_node_env()
    env.live_read_problem = Problem(ProblemKind.UNKNOWN, "timeout")
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)
    assert env.effects_by_type(Delete) == []

    env.live_read_problem = None
    env.run(*RECONCILERS, for_s=1 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == []


def test_undecodable_pod_keeps_the_instance_and_finished_pod_does_not() -> None:
    env = missing_node_env()
    env.put(pod("done", phase="Succeeded"))
    env.view._undecodable["Pod"]["default", "odd"] = DecodeFailure("spec: no", "a")
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == ["m-a"]
    assert "but pod default/odd is still bound to it" in env.events("NodeLost")[-1].message

    env.view._undecodable["Pod"].clear()
    env.run(*RECONCILERS, for_s=2 * MINUTE, tick_s=TICK_S)
    assert env.names("NodeClaim") == []


def test_pods_of_same_named_node_of_another_node_claim_are_ignored() -> None:
    env = missing_node_env()
    env.put(node(provider_id="sim:///other", is_joined=False))
    env.put(pod())
    env.run(*RECONCILERS, for_s=62 * MINUTE, tick_s=TICK_S)

    assert env.names("NodeClaim") == []
    assert env.names("Node") == ["a"]


def test_node_without_provider_id_is_awaited() -> None:
    env = missing_node_env()
    recreated = builders.replace_fields(
        node(is_joined=False, provider_id=""), metadata__uid="uid-node-again"
    )
    env.put(recreated)
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)
    assert env.events("NodeLost") == []

    env.drop(recreated)
    env.run(*RECONCILERS, for_s=30 * MINUTE, tick_s=TICK_S)
    env.put(recreated)
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)
    assert env.effects_by_type(Delete) == []

    env.change(env.view.node("a"), spec__provider_id="sim:///a")
    env.run(*RECONCILERS, for_s=2 * MINUTE, tick_s=TICK_S)
    assert get_node_claim(env).is_registered


def test_undecodable_node_suspends_missing_node_detection() -> None:
    env = missing_node_env()
    env.view._undecodable["Node"]["", "b"] = DecodeFailure("spec.taints: expected array", "")
    env.run(*RECONCILERS, for_s=120 * MINUTE, tick_s=TICK_S)

    assert env.events("NodeLost") == []
    assert env.names("NodeClaim") == ["m-a"]


def test_node_claim_with_terminated_instance_is_collected_at_once() -> None:
    env = missing_node_env()
    env.cloud["sim:///a"] = instance(state=InstanceState.TERMINATED)
    env.view._observations.clear()
    env.run(GARBAGE_COLLECTION, MACHINE, for_s=3 * MINUTE, tick_s=TICK_S)

    assert env.names("NodeClaim") == []


@pytest.mark.parametrize("minutes", [14, 16])
def test_node_claim_that_never_had_a_node_is_deleted_after_15_minutes(
    minutes: int,
) -> None:
    """Covers T128."""
    waiting = (
        builders.condition("Launched"),
        builders.condition(CLAIM_REGISTERED, "False", since=at(0)),
    )
    env = FakeEnvironment(node_claim(conditions=waiting, node_name=""), instances=[instance()])
    env.run(*RECONCILERS, for_s=minutes * MINUTE, tick_s=TICK_S)

    assert env.names("NodeClaim") == (["m-a"] if minutes < 15 else [])


def test_out_of_range_transition_time_is_reported_and_node_claim_kept() -> None:
    end_of_time = datetime(9999, 12, 31, 22, tzinfo=timezone(timedelta(hours=-14)))
    conditions = (
        builders.condition("Launched"),
        builders.condition(CLAIM_REGISTERED, "Unknown", since=end_of_time),
    )
    env = FakeEnvironment(node_claim(conditions=conditions), instances=[instance()])
    env.run(*RECONCILERS, for_s=90 * MINUTE, tick_s=TICK_S)

    assert env.names("NodeClaim") == ["m-a"]
    assert "by 9999-12-31T23:59:59Z" in env.events("NodeLost")[0].message
