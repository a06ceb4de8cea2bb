"""A candidate or a replacement is removed in each phase of a command (R18).

An interruption, a user or the cloud deletes the Node or the Machine, or both disappear.
"""

from collections.abc import Callable

import pytest

from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    deleted_nodes,
    first_command,
    is_uncordoned,
    last_command,
    launching_env,
    register_replacement_node,
    replacement,
    underutilized_env,
)
from unmoor.model.disruption import DisruptionPhase, ExclusionReason
from unmoor.steps.effects import Create, Delete, Patch

Removal = Callable[[FakeEnvironment, str], None]
"""Removes the named node, its Machine, or both."""


def delete_node(env: FakeEnvironment, name: str) -> None:
    env.change(env.view.node(name), metadata__deletion_timestamp=env.moment.wall)


def delete_node_claim(env: FakeEnvironment, name: str) -> None:
    node = env.view.node(name)
    assert node is not None
    env.change(env.view.node_claim_for_node(node), metadata__deletion_timestamp=env.moment.wall)


def force_delete(env: FakeEnvironment, name: str) -> None:
    """Remove both objects, bypassing their finalizers."""
    node = env.view.node(name)
    assert node is not None
    env.drop(env.view.node_claim_for_node(node))
    env.drop(node)


REMOVALS: tuple[Removal, ...] = (delete_node, delete_node_claim, force_delete)


def pending() -> FakeEnvironment:
    env = underutilized_env()
    env.run(*RECONCILERS, for_s=VALIDATION_S - 5)
    assert last_command(env).phase is DisruptionPhase.PENDING
    return env


def launching() -> FakeEnvironment:
    env = launching_env()
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    return env


def deleting() -> FakeEnvironment:
    """The phase is Deleting, but the node has not been deleted yet."""
    env = launching_env()
    register_replacement_node(env)
    env.fails = lambda effect: isinstance(effect, Delete)
    env.run(*RECONCILERS, for_s=20)
    assert last_command(env).phase is DisruptionPhase.DELETING
    env.fails = lambda _: False
    env.restart()
    env.effects.clear()
    return env


@pytest.mark.parametrize("remove", REMOVALS)
@pytest.mark.parametrize("state", [pending, launching, deleting])
def test_removed_candidate_ends_its_command(
    state: Callable[[], FakeEnvironment], remove: Removal
) -> None:
    env = state()
    remove(env, "a")
    env.run(*RECONCILERS, for_s=60)

    assert first_command(env).phase.is_final
    assert "a" not in env.names("Node")
    assert len(env.effects_by_type(Create)) <= 2  # the command, and at most one machine


@pytest.mark.parametrize("remove", REMOVALS)
def test_replacement_removed_while_launching_keeps_the_node(remove: Removal) -> None:
    env = launching_env()
    register_replacement_node(env)
    env.fails = lambda effect: isinstance(effect, Patch) and "Deleting" in str(effect.body)
    env.run(*RECONCILERS, for_s=5)
    env.fails = lambda _: False

    remove(env, "new")
    env.run(*RECONCILERS, for_s=20)

    first = first_command(env)
    assert first.phase is DisruptionPhase.CANCELLED
    assert {exclusion.reason for exclusion in first.status.excluded.values()} == {
        ExclusionReason.REPLACEMENT_FAILED
    }
    assert is_uncordoned(env)
    assert "a" not in deleted_nodes(env)


@pytest.mark.parametrize("remove", REMOVALS)
def test_replacement_removed_just_before_deletion_keeps_the_node(remove: Removal) -> None:
    env = deleting()

    remove(env, "new")
    env.run(*RECONCILERS, for_s=20)

    first = first_command(env)
    assert first.phase is DisruptionPhase.CANCELLED
    assert f"replacement {first.spec.replacements[0].name} " in first.status.excluded["a"].message
    assert is_uncordoned(env)
    assert "a" not in deleted_nodes(env)
    assert env.events("DeprovisioningCancelled")


@pytest.mark.parametrize("remove", REMOVALS)
def test_replacement_removed_after_deletion_does_not_cancel(remove: Removal) -> None:
    env = deleting()
    env.step(DISRUPTION, "all")
    assert "a" in deleted_nodes(env)

    remove(env, "new")
    env.run(*RECONCILERS, for_s=60)

    assert first_command(env).phase is DisruptionPhase.SUCCEEDED
    assert "a" not in env.names("Node")
    assert replacement(env) is None
