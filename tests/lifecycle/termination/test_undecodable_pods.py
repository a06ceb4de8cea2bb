"""An undecodable pod blocks the drain and disruption of its node, and is reported."""

from typing import Any

import pytest

from tests.support.builders import at, condition, daemon_pod, node, pdb, pod
from tests.support.lifecycle.disruption_conditions import EMPTY, empty_condition, make_env
from tests.support.lifecycle.disruption_controller import (
    WITH_CONDITIONS,
    empty_nodes_env,
    only_command,
)
from tests.support.lifecycle.drain import manual_drain
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, DISRUPTION, TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from tests.support.lifecycle.termination_controller import evicted
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import DecodeFailure
from unmoor.steps.effects import Delete, Terminate
from unmoor.steps.verdict import Method, Reason

KEY = ("shop", "odd-1")
PROBLEM = 'Expected `int`, got `str` - at `$.spec.priority`, where "high" stands'


def add_undecodable_pod(env: FakeEnvironment, *, on: str = "a") -> None:
    env.view._undecodable["Pod"][KEY] = DecodeFailure(PROBLEM, on)


def clear_decode_errors(env: FakeEnvironment) -> None:
    env.view._undecodable["Pod"].clear()


def test_blocks_drain_and_is_reported_with_field_value_and_remedy() -> None:
    env = deleted_node_env(pod(grace_s=5))
    add_undecodable_pod(env)
    env.run(TERMINATION, for_s=120)
    assert evicted(env) == ["web-1"]
    assert env.names("Node") == ["a"]
    assert env.effects_by_type(Terminate) == []

    (verdict,) = [
        item for item in env.step(TERMINATION, "a").verdicts if item.reason is Reason.UNREADABLE_POD
    ]
    assert "pod shop/odd-1 cannot be decoded" in verdict.message
    assert '`$.spec.priority`, where "high" stands' in verdict.message
    assert "delete the pod" in verdict.message
    assert any("shop/odd-1" in event.message for event in env.events("FailedDraining"))


def test_drain_continues_once_pod_is_decodable() -> None:
    env = deleted_node_env()
    add_undecodable_pod(env)
    env.run(TERMINATION, for_s=60)
    clear_decode_errors(env)
    env.put(pod("odd-1", grace_s=10))
    env.run(TERMINATION, for_s=9)
    assert evicted(env) == ["odd-1"]
    assert env.names("Node") == ["a"]

    env.run(TERMINATION, for_s=3)
    assert env.names("Node") == []


@pytest.mark.parametrize("node_name", ["b", ""], ids=["another node", "unknown node"])
def test_other_nodes_are_not_blocked(node_name: str) -> None:
    """The live read's field selector tells which node the pod is on."""
    env = deleted_node_env()
    add_undecodable_pod(env, on=node_name)
    env.run(TERMINATION, for_s=8)

    assert env.names("Node") == []


def test_last_decodable_version_is_used() -> None:
    """An ordinary pod is evicted, and a DaemonSet pod is ignored."""
    env = deleted_node_env(pod("odd-1", grace_s=10))
    add_undecodable_pod(env)
    env.settle(TERMINATION)
    assert evicted(env) == ["odd-1"]

    env = deleted_node_env(daemon_pod("odd-1"))
    env.view._undecodable["Pod"]["kube-system", "odd-1"] = DecodeFailure(PROBLEM, "a")
    env.run(TERMINATION, for_s=8)
    assert len(env.effects_by_type(Terminate)) == 1


def test_pod_last_decoded_while_pending_blocks_its_current_node() -> None:
    env = deleted_node_env(pod("odd-1", on=""))
    add_undecodable_pod(env)
    env.run(TERMINATION, for_s=60)

    assert env.names("Node") == ["a"]


def test_deadline_ends_drain_and_names_remaining_pods() -> None:
    env = deleted_node_env(pod(), pdb(), annotations={names.DRAIN_DEADLINE: "1m"})
    env.stuck_pods.add("web-1")
    add_undecodable_pod(env)
    env.run(TERMINATION, for_s=69)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=3)
    (terminate,) = env.effects_by_type(Terminate)
    assert terminate.cause.endswith("2 pods remaining: shop/web-1, shop/odd-1")
    assert any(event.message == terminate.cause for event in env.events())


def test_manual_drain_reports_the_pod() -> None:
    env = deleted_node_env()
    add_undecodable_pod(env)
    env.run(manual_drain(), for_s=20)
    verdicts = env.step(manual_drain(), "a").verdicts

    assert [verdict.reason for verdict in verdicts] == [Reason.UNREADABLE_POD]


# Emptiness


@pytest.mark.parametrize("before", [EMPTY, None], ids=["was empty", "was not empty"])
def test_node_with_undecodable_pod_is_not_empty(before: Any) -> None:
    conditions = (condition(CLAIM_INITIALIZED), *((before,) if before else ()))
    env = make_env(node(), conditions=conditions)
    add_undecodable_pod(env)
    assert empty_condition(env) is None
    # No event signals that the pod is gone.
    assert env.step(CONDITIONS, "m-a").wake_at is not None

    clear_decode_errors(env)
    current = empty_condition(env)
    assert current is not None
    assert current.last_transition_time == at(0)


def test_node_with_undecodable_pod_is_not_a_candidate() -> None:
    env = empty_nodes_env("a")
    add_undecodable_pod(env)
    step = env.step(DISRUPTION, "all")

    (verdict,) = [verdict for verdict in step.verdicts if verdict.method is Method.EMPTINESS]
    assert verdict.reason is Reason.UNREADABLE_POD
    assert "emptiness is blocked: pod shop/odd-1 cannot be decoded" in verdict.message
    assert env.view.sorted(DISRUPTIONS) == []


def test_node_that_gets_undecodable_pod_is_excluded() -> None:
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    add_undecodable_pod(env)
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == ["a"]
    assert [
        effect.ref.name for effect in env.effects_by_type(Delete) if effect.ref.kind == "Node"
    ] == ["b"]
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
