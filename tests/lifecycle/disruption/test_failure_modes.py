"""The outcome of a command for each kind of failure (`tests/reports.toml`)."""

import pytest

from tests.support.lifecycle.consolidation import small_nodes_env
from tests.support.lifecycle.disruption_controller import WITH_CONDITIONS, empty_nodes_env
from tests.support.lifecycle.disruption_controller import only_command as command_of
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    REPLACEMENT_TIMEOUT_S,
    VALIDATION_S,
    assert_replacement_failed,
    deleted_nodes,
    is_uncordoned,
    last_command,
    launching_env,
    replacement,
    underutilized_env,
)
from tests.support.policy.priced_cluster import SMALL, node, pod
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import AnyEffect, Delete, Patch

LIVENESS_S = 900
"""The registration timeout."""


@pytest.mark.parametrize("problem", ["fails", "refuses"])
def test_failed_cordon_is_retried_or_node_excluded(problem: str) -> None:
    env = empty_nodes_env("ab")
    setattr(
        env, problem, lambda effect: isinstance(effect, Patch) and effect.ref.uid == "uid-node-a"
    )
    env.run(*WITH_CONDITIONS, for_s=100)
    assert env.effects_by_type(Delete) == [] if problem == "fails" else env.names("Node") == ["a"]

    setattr(env, problem, lambda _: False)
    env.run(*WITH_CONDITIONS, for_s=900, tick_s=5)
    assert env.names("Node") == []


def test_launch_errors_are_retried_until_replacement_timeout() -> None:
    env = underutilized_env()
    env.launch_problems = [Problem(ProblemKind.FAILED, "no such subnet")] * 1000
    env.run(*RECONCILERS, for_s=REPLACEMENT_TIMEOUT_S - 30, tick_s=5)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    node_claim = replacement(env)
    assert node_claim is not None
    assert node_claim.condition(CLAIM_LAUNCHED).reason == "LaunchFailed"

    env.run(*RECONCILERS, for_s=60, tick_s=5)
    assert_replacement_failed(env)
    assert is_uncordoned(env)
    assert env.names("NodeClaim") == ["m-a"]


def test_replacement_timeout_precedes_registration_timeout() -> None:
    env = launching_env()
    env.run(*RECONCILERS, for_s=REPLACEMENT_TIMEOUT_S + 10, tick_s=5)
    assert_replacement_failed(env)
    assert is_uncordoned(env)
    assert REPLACEMENT_TIMEOUT_S < LIVENESS_S

    assert env.names("NodeClaim") == ["m-a"]
    assert [instance.state for instance in env.cloud.values() if instance.token] == [
        InstanceState.SHUTTING_DOWN
    ]


def test_undeletable_node_does_not_block_others() -> None:

    def is_of_a(effect: AnyEffect) -> bool:
        return isinstance(effect, Delete) and effect.ref.uid == "uid-node-a"

    env = empty_nodes_env("abc")
    env.refuses = is_of_a
    env.run(*WITH_CONDITIONS, for_s=120)

    assert env.names("Node") == ["a"]
    assert set(command_of(env).status.excluded) == {"a"}


@PROVISIONER_ONLY  # NodePools run several commands by default.
def test_drain_blocked_by_pdb_blocks_further_commands() -> None:
    """Until it is marked as stalled (R3)."""
    env = small_nodes_env(
        "ab", pod("web-1", "a", "100m"), pod("web-2", "a", "100m"), pod("api-1", "b", "1")
    )
    env.eviction_problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "budget web", 429, 10.0)
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    assert deleted_nodes(env) == ["b"]
    for obj in node("c", SMALL):
        env.put(obj)

    env.run(*RECONCILERS, for_s=580, tick_s=10)

    assert last_command(env).phase is DisruptionPhase.DELETING
    assert len(env.names("Disruption")) == 1
    assert env.names("Node") == ["a", "b", "c"]
    assert any("budget web" in event.message for event in env.events("Draining"))
