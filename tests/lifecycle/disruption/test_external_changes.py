"""Users change commands, nodes and the history while a command runs."""

from typing import Any

from tests.support import builders
from tests.support.builders import disruption, node, node_claim
from tests.support.lifecycle.disruption_controller import (
    empty_nodes_env,
    only_command,
    verdict_reasons,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, TERMINATION
from tests.support.lifecycle.scenarios import get_node
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS, NODES
from unmoor.steps.effects import Create, Delete
from unmoor.steps.verdict import Reason

STUCK_DELETING: dict[str, Any] = {
    "metadata__finalizers": ("example.org/hold",),
    "metadata__deletion_timestamp": builders.NOW,
}


def test_node_that_became_unmanaged_is_not_deleted() -> None:
    env = FakeEnvironment(
        node(is_ours=False, disruption="emptiness-1"),
        node_claim(is_ours=False),
        disruption(phase=DisruptionPhase.DELETING),
    )
    env.settle(DISRUPTION)

    assert not get_node(env).is_deleting
    assert only_command(env).phase is DisruptionPhase.CANCELLED
    assert "managed-by" in only_command(env).status.excluded["a"].message
    assert not get_node(env).is_cordoned


def test_removing_annotation_and_cordon_cancels_command() -> None:
    env = FakeEnvironment(node(), node_claim(), disruption(phase=DisruptionPhase.DELETING))
    env.settle(DISRUPTION)

    assert not get_node(env).is_deleting
    assert only_command(env).phase is DisruptionPhase.CANCELLED


def test_deleting_command_with_finalizer_uncordons_its_nodes() -> None:
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    env.change(only_command(env), **STUCK_DELETING)
    env.step(DISRUPTION, "all")
    assert not get_node(env).is_cordoned

    (first,) = env.names("Disruption")
    env.run(DISRUPTION, for_s=12)
    assert env.names("Disruption") == [first, f"{first}-2"]
    assert len(env.effects_by_type(Create)) == 2


def test_finished_command_with_finalizer_blocks_nothing() -> None:
    old = disruption("old", phase=DisruptionPhase.SUCCEEDED)
    stuck = builders.replace_fields(old, **STUCK_DELETING)
    env = empty_nodes_env("a", stuck, settings=Settings(disruption_history_limit=0))
    env.step(DISRUPTION, "all")

    assert len(env.effects_by_type(Create)) == 1
    assert env.effects_by_type(Delete) == []


def test_failed_rollback_blocks_nothing() -> None:
    old = disruption("old", phase=DisruptionPhase.CANCELLED)
    env = empty_nodes_env("a", node("b", disruption="old"), old)
    env.fails = lambda effect: getattr(effect, "ref", None) == NODES.ref("b", uid="uid-node-b")
    env.step(DISRUPTION, "all")

    assert len(env.effects_by_type(Create)) == 1
    assert Reason.ROLLED_BACK in verdict_reasons(env)


def test_long_history_is_pruned_in_batches() -> None:
    old = [disruption(f"old-{i}", phase=DisruptionPhase.SUCCEEDED) for i in range(250)]
    env = FakeEnvironment(*old, settings=Settings(disruption_history_limit=5))
    env.step(DISRUPTION, "all")
    assert len(env.effects_by_type(Delete)) == 100

    env.settle(DISRUPTION)
    assert len(env.names("Disruption")) == 5


def test_older_of_two_commands_runs_first() -> None:
    """Two controller replicas created them; the names are irrelevant."""
    older = disruption("emptiness-b", nodes=("b",), created_at=builders.at(-60))
    younger = disruption("emptiness-a", nodes=("a",))
    env = empty_nodes_env("ab", older, younger)
    env.settle(DISRUPTION)

    assert env.view.node("b").is_cordoned  # type: ignore[union-attr]
    assert not env.view.node("a").is_cordoned  # type: ignore[union-attr]


def test_command_edited_to_observed_releases_nodes_and_blocks_nothing() -> None:
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.change(only_command(env), status__phase=DisruptionPhase.OBSERVED)
    before = only_command(env).name
    env.run(DISRUPTION, TERMINATION, for_s=30)

    assert [cmd.phase for cmd in env.view.sorted(DISRUPTIONS) if cmd.name != before] == [
        DisruptionPhase.SUCCEEDED
    ]
    assert env.names("Node") == []
