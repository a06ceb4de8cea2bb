"""When a replacement fails, no node is deleted and the replacement is cleaned up."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    REPLACEMENT_TIMEOUT_S,
    VALIDATION_S,
    assert_replacement_failed,
    created_bodies,
    first_command,
    is_node_claim_create,
    is_uncordoned,
    last_command,
    launching_env,
    register_replacement_node,
    replacement,
    underutilized_env,
    verdict_reasons,
)
from tests.support.policy.priced_cluster import TYPES, consolidating_pool
from unmoor.lifecycle.provisioning.controller import Memory, schedule_pods
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.steps.effects import Create
from unmoor.steps.verdict import Reason


def test_insufficient_capacity_keeps_node_and_backs_off_one_minute() -> None:
    """Covers T064."""
    env = underutilized_env()
    env.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none left")]
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    assert_replacement_failed(env)
    assert is_uncordoned(env)
    assert env.names("NodeClaim") == ["m-a"]
    assert Reason.REPLACEMENT_FAILED in verdict_reasons(env)
    blocked = {event.message for event in env.events("DeprovisioningBlocked")}
    assert any("its replacement in disruption" in message for message in blocked)

    env.run(*RECONCILERS, for_s=65)
    assert len(env.names("Disruption")) == 2


def test_backoff_grows_with_failures() -> None:
    env = underutilized_env()
    problem = Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none left")
    env.launch_problems = [problem] * 50
    env.run(*RECONCILERS, for_s=3600, tick_s=2)

    # After 1, 2, 4, 8, 16 and then 30 minutes.
    assert 5 <= len(env.names("Disruption")) <= 6


def test_replacement_not_ready_in_time_is_deleted() -> None:
    env = launching_env()
    register_replacement_node(env, is_ready=False)
    env.run(*RECONCILERS, for_s=REPLACEMENT_TIMEOUT_S - 30, tick_s=5)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING

    env.run(*RECONCILERS, for_s=50, tick_s=5)
    assert_replacement_failed(env)
    assert "Initialized is not True" in last_command(env).status.message
    assert env.names("Node") == ["a"]
    assert env.names("NodeClaim") == ["m-a"]


def test_failing_creates_time_out() -> None:
    env = underutilized_env()
    env.fails = is_node_claim_create
    env.run(*RECONCILERS, for_s=REPLACEMENT_TIMEOUT_S + VALIDATION_S + 10, tick_s=5)

    assert_replacement_failed(env)
    assert "the Machine could not be created" in first_command(env).status.message


def test_deleted_replacement_has_failed() -> None:
    env = launching_env()
    node_claim = replacement(env)
    env.change(node_claim, metadata__deletion_timestamp=env.moment.wall)
    env.run(*RECONCILERS, for_s=10)

    assert_replacement_failed(env)
    assert len(created_bodies(env, "NodeClaim")) == 1


def test_rejected_create_cancels_with_the_server_error() -> None:
    env = underutilized_env()
    env.refuses = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)

    assert_replacement_failed(env)
    assert "denied by a webhook" in last_command(env).status.message


def test_stale_create_error_is_ignored() -> None:
    env = underutilized_env()
    problem = Problem(ProblemKind.FORBIDDEN, "no")
    uid = consolidating_pool().uid
    env.view._observations[QueryKind.CREATION][uid] = Observation(env.moment, None, problem)
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)

    assert last_command(env).phase is DisruptionPhase.LAUNCHING


def test_lost_create_response_causes_no_duplicate() -> None:
    env = underutilized_env()
    env.loses_response = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    env.loses_response = lambda _: False
    env.run(*RECONCILERS, for_s=5)

    assert len(env.names("NodeClaim")) == 2
    assert last_command(env).phase is DisruptionPhase.LAUNCHING


@pytest.mark.parametrize(
    ("change", "expected_text"),
    [
        (
            {"spec__limits": {"cpu": "32"}, "status__resources": {"cpu": "64"}},
            "cannot launch NodeClaims",
        ),
        ({"spec__limits": {"cpu": "1"}}, "is limited to 1"),
        ({"spec__weight": 1000}, "its NodePool is invalid"),
    ],
)
def test_node_pool_that_cannot_launch_cancels_command(
    change: dict[str, Any], expected_text: str
) -> None:
    env = underutilized_env()
    env.fails = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 2)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    env.change(env.view.node_pool("default"), **change)
    messages = [verdict.message for verdict in env.step(DISRUPTION, "all").verdicts]

    assert any(expected_text in message for message in messages), messages


def test_unrelated_node_claim_with_same_name_is_kept() -> None:
    env = underutilized_env()
    env.fails = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 2)
    name = last_command(env).spec.replacements[0].name
    env.put(builders.node_claim(name, is_new=True, is_ours=False))
    env.fails = lambda _: False
    env.run(*RECONCILERS, for_s=10)

    assert_replacement_failed(env)
    assert name in env.names("NodeClaim")


@pytest.mark.parametrize(
    ("edited", "expected_text"),
    [
        ({"requests": {"cpu": "much"}}, "invalid requirements or requests"),
        ({"requests": {"memory": float("inf")}}, "invalid requirements or requests"),
        (
            {"requirements": (NodeSelectorRequirement("example.com/a", "Near", ("x",)),)},
            "invalid requirements or requests",
        ),
        ({"instance_types": ()}, "has no instance types"),
        ({"node_pool": ""}, "was deleted"),
    ],
)
def test_malformed_replacement_spec_cancels_command(
    edited: dict[str, Any], expected_text: str
) -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    recorded = last_command(env)
    edited_spec = builders.replace_fields(recorded.spec.replacements[0], **edited)
    env.change(recorded, spec__replacements=(edited_spec,))
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)

    assert_replacement_failed(env)
    assert expected_text in last_command(env).status.message


@pytest.mark.parametrize("price", ["inf", "-inf", "nan", "-1", "1e999", "cheap", ""])
def test_malformed_price_is_unknown(price: str) -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    recorded = last_command(env)
    edited_spec = builders.replace_fields(recorded.spec.replacements[0], price_usd_per_hour=price)
    env.change(recorded, spec__replacements=(edited_spec,))
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)

    [create] = [effect for effect in env.effects_by_type(Create) if effect.ref.kind == "NodeClaim"]
    assert "price unknown" in create.cause


def test_a_replacement_counts_against_limits_before_it_is_created() -> None:
    """Covers R41."""
    env = underutilized_env()
    env.change(env.view.node_pool("default"), spec__limits={"cpu": "40"})
    env.fails = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 2)
    cluster, _ = schedule_pods(env.view, PendingPods(), TYPES, Memory(), env.moment)

    assert len(env.names("NodeClaim")) == 1
    assert [template.remaining for template in cluster.templates] == [
        {"cpu": 40_000 - 31_900 - 4_000}
    ]


def test_limit_failure_backs_off_without_tripping_circuit_breaker() -> None:
    env = underutilized_env(settings=Settings(max_consecutive_failures=1))
    env.fails = is_node_claim_create
    env.run(*RECONCILERS, for_s=VALIDATION_S + 2)
    env.change(env.view.node_pool("default"), spec__limits={"cpu": "1"})
    env.run(*RECONCILERS, for_s=15)
    assert first_command(env).exceeded_limits

    env.change(env.view.node_pool("default"), spec__limits={})
    env.run(*RECONCILERS, for_s=15)
    assert is_uncordoned(env)
    env.run(*RECONCILERS, for_s=60)
    assert len(env.names("Disruption")) == 2


@pytest.mark.slow
def test_hours_without_capacity_open_no_circuit_breaker():
    env = underutilized_env(settings=Settings(max_consecutive_failures=1))
    env.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none left")] * 50
    env.run(*RECONCILERS, for_s=3 * 3600, tick_s=15)

    assert first_command(env).status.insufficient_capacity
    assert "insufficient capacity: none left" in first_command(env).status.message
    assert len({event.message for event in env.events("InsufficientCapacity")}) == 1
    assert not env.events("DeprovisioningHeld")

    env.launch_problems = []
    attempts = len(env.names("Disruption"))
    env.run(*RECONCILERS, for_s=1900, tick_s=15)
    retry = sorted(map(env.view.disruption, env.names("Disruption")), key=lambda c: c.sort_key)[
        attempts
    ]
    assert retry.status.launched
    assert not retry.status.insufficient_capacity
