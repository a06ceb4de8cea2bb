"""The API server rejects writes to a node, because of a webhook, a policy or RBAC."""

from tests.support.builders import pod
from tests.support.lifecycle.disruption_controller import (
    WITH_CONDITIONS,
    empty_nodes_env,
    only_command,
    verdict_reasons,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.disruption import DisruptionPhase, ExclusionReason
from unmoor.steps.effects import AnyEffect, Delete, Patch
from unmoor.steps.verdict import Reason

BAD = "uid-node-a"
REFUSED = "the API server rejected a write to the node"


def is_write_to_bad_node(effect: AnyEffect) -> bool:
    return isinstance(effect, Patch | Delete) and effect.ref.uid == BAD


def unpatchable_env(nodes: str, settings: Settings = Settings()) -> FakeEnvironment:
    """These nodes are empty, and node a cannot be changed."""
    env = empty_nodes_env(nodes, settings=settings)
    env.refuses = is_write_to_bad_node
    return env


def test_node_is_excluded_after_a_minute_with_the_server_error() -> None:
    env = unpatchable_env("ab")
    env.run(*WITH_CONDITIONS, for_s=55)
    assert only_command(env).phase is DisruptionPhase.PENDING

    env.run(*WITH_CONDITIONS, for_s=40)
    assert env.names("Node") == ["a"]
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    exclusion = only_command(env).status.excluded["a"]
    assert exclusion.reason is ExclusionReason.WRITE_REFUSED
    assert exclusion.message.startswith(f"{REFUSED} (forbidden): denied by a webhook; emptiness-")
    (event,) = {
        (published.regarding.name, published.is_warning) for published in env.events("WriteRefused")
    }
    assert event == ("a", True)


def test_sole_node_cancels_command_and_starts_cooldown() -> None:
    env = unpatchable_env("a")
    env.run(*WITH_CONDITIONS, for_s=100)
    assert only_command(env).phase is DisruptionPhase.CANCELLED
    assert Reason.NODE_UPDATE_REJECTED in verdict_reasons(env)
    assert any(REFUSED in event.message for event in env.events("DeprovisioningBlocked"))
    assert len(env.names("Disruption")) == 1

    env.refuses = lambda _: False
    env.run(*WITH_CONDITIONS, for_s=900, tick_s=5)
    assert env.names("Node") == []


def test_timeout_is_configurable() -> None:
    env = unpatchable_env("a", Settings(timing=Timing(rejected_write_timeout_s=5)))
    env.run(DISRUPTION, for_s=8)

    assert only_command(env).phase is DisruptionPhase.CANCELLED


def test_node_that_becomes_writable_in_time_is_deleted() -> None:
    env = unpatchable_env("ab")
    env.run(*WITH_CONDITIONS, for_s=50)
    env.refuses = lambda _: False
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == []
    assert only_command(env).status.excluded == {}


def test_timeouts_are_not_rejections() -> None:
    env = unpatchable_env("a")
    env.refuses, env.fails = lambda _: False, is_write_to_bad_node
    env.run(DISRUPTION, for_s=300)

    assert only_command(env).phase is DisruptionPhase.PENDING


def test_stale_rejection_is_ignored() -> None:
    env = unpatchable_env("a")
    env.run(DISRUPTION, for_s=10)
    env.refuses, env.fails = lambda _: False, is_write_to_bad_node
    env.memories.clear()
    env.run(DISRUPTION, for_s=300)

    assert only_command(env).phase is DisruptionPhase.PENDING


def test_restart_only_resets_the_timeout() -> None:
    env = unpatchable_env("ab")
    env.run(*WITH_CONDITIONS, for_s=50)
    env.restart()
    env.run(*WITH_CONDITIONS, for_s=50)
    assert only_command(env).phase is DisruptionPhase.PENDING

    env.run(*WITH_CONDITIONS, for_s=50)
    assert env.names("Node") == ["a"]


def test_node_that_cannot_be_uncordoned_blocks_nothing() -> None:
    """The node is already annotated when a pod arrives and writes start to fail."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.refuses = is_write_to_bad_node
    env.run(*WITH_CONDITIONS, for_s=60)
    assert env.names("Node") == ["a"]
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED

    env.refuses = lambda _: False
    env.run(*WITH_CONDITIONS, for_s=20)
    kept = env.view.node("a")
    assert kept is not None
    assert (kept.is_cordoned, kept.disruption) == (False, "")


def test_node_whose_deletion_is_rejected_is_excluded() -> None:
    env = empty_nodes_env("ab")
    env.refuses = lambda effect: is_write_to_bad_node(effect) and isinstance(effect, Delete)
    env.run(DISRUPTION, TERMINATION, MACHINE, for_s=100)

    assert env.names("Node") == ["a"]
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    kept = env.view.node("a")
    assert kept is not None
    assert (kept.is_cordoned, kept.disruption) == (False, "")
