"""Wall clock skew and jumps shorten no grace period and no wait of a command."""

from typing import Any

import pytest

from tests.support.builders import at, pdb, pod
from tests.support.lifecycle import replacements
from tests.support.lifecycle.drain import volume_attachment, volume_claim
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from tests.support.lifecycle.stale_state import deleted_pods
from tests.support.lifecycle.termination_controller import verdict_reasons
from tests.support.lifecycle.workload_recovery import recovering_env
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import ATTACHMENTS
from unmoor.steps.effects import Delete, Terminate
from unmoor.steps.verdict import Reason

HOUR_S = 3600.0


def skewed_env(
    skew_s: float, *others: Any, settings: Settings = Settings(), **fields: Any
) -> FakeEnvironment:
    env = deleted_node_env(*others, settings=settings, **fields)
    env.skew_s = skew_s
    return env


@pytest.mark.parametrize("skew_s", [61, HOUR_S])
def test_clock_ahead_does_not_shorten_grace_period(skew_s: float) -> None:
    env = skewed_env(skew_s, pod(grace_s=120))
    env.run(TERMINATION, for_s=119)
    assert env.names("Pod") == ["web-1"]
    assert Reason.STUCK_POD not in verdict_reasons(env)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=2)
    assert env.names("Pod") == env.names("Node") == []


def test_stuck_pod_timeout_uses_monotonic_clock() -> None:
    env = skewed_env(HOUR_S, pod(grace_s=30))
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=90)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=2)
    assert len(env.effects_by_type(Terminate)) == 1


def test_restart_resets_stuck_pod_timeout() -> None:
    env = skewed_env(HOUR_S, pod(grace_s=30))
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=60)
    env.restart()
    env.run(TERMINATION, for_s=89)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=3)
    assert len(env.effects_by_type(Terminate)) == 1


def test_clock_behind_delays_stuck_pod_timeout() -> None:
    env = skewed_env(-200, pod(grace_s=30))
    env.stuck_pods.add("web-1")
    env.run(TERMINATION, for_s=289)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=3)
    assert len(env.effects_by_type(Terminate)) == 1


def test_clock_jump_does_not_affect_drain() -> None:
    env = skewed_env(0, pod(grace_s=120))
    env.run(TERMINATION, for_s=10)
    env.skew_s = HOUR_S
    env.run(TERMINATION, for_s=109)
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=3)
    assert len(env.effects_by_type(Terminate)) == 1


# Deadlines


def test_clock_ahead_does_not_expire_deadline_at_once() -> None:
    """That would delete pods regardless of their PDBs."""
    env = skewed_env(2 * HOUR_S, pod(), pdb(), settings=Settings(drain_deadline_s=HOUR_S))
    env.run(TERMINATION, for_s=299)
    assert deleted_pods(env) == []

    env.run(TERMINATION, for_s=3)
    assert deleted_pods(env) == ["web-1"]


def test_a_short_deadline_keeps_its_length() -> None:
    env = skewed_env(2 * HOUR_S, pod(), pdb(), annotations={names.DRAIN_DEADLINE: "1m"})
    env.run(TERMINATION, for_s=59)
    assert deleted_pods(env) == []

    env.run(TERMINATION, for_s=3)
    assert deleted_pods(env) == ["web-1"]


def test_clock_ahead_leaves_minimum_grace_period() -> None:
    slow = pod("slow", grace_s=3600, gone_by=at(HOUR_S))
    env = skewed_env(2 * HOUR_S, slow, settings=Settings(drain_deadline_s=1800))
    env.run(TERMINATION, for_s=299)
    assert deleted_pods(env) == []
    assert env.names("Pod") == ["slow"]

    env.run(TERMINATION, for_s=3)
    assert [e.grace_s for e in env.effects_by_type(Delete) if e.ref.kind == "Pod"] == [1]


def test_volumes_are_awaited_when_deadline_only_seems_expired() -> None:
    env = skewed_env(2 * HOUR_S, settings=Settings(drain_deadline_s=HOUR_S))
    env.put(volume_attachment("data"))
    env.put(volume_claim("data"))
    env.run(TERMINATION, for_s=60)
    assert env.effects_by_type(Terminate) == []

    env.drop(env.view.get(ATTACHMENTS, "attached-data"))
    env.run(TERMINATION, for_s=1)
    assert len(env.effects_by_type(Terminate)) == 1


def test_clock_behind_delays_deadline() -> None:
    env = skewed_env(-60, pod(), pdb(), annotations={names.DRAIN_DEADLINE: "1m"})
    env.run(TERMINATION, for_s=119)
    assert deleted_pods(env) == []

    env.run(TERMINATION, for_s=3)
    assert deleted_pods(env) == ["web-1"]


JUMPS_S = [-86_400.0, -HOUR_S, 0.0, HOUR_S, 86_400.0]


@pytest.mark.parametrize("jump_s", JUMPS_S)
def test_clock_jump_does_not_affect_replacement_timeout(jump_s: float) -> None:
    env = replacements.launching_env()
    replacements.register_replacement_node(env, is_ready=False)
    env.run(*replacements.RECONCILERS, for_s=1)
    env.skew_s = jump_s
    env.run(*replacements.RECONCILERS, for_s=replacements.REPLACEMENT_TIMEOUT_S - 30, tick_s=5)
    assert replacements.first_command(env).phase is DisruptionPhase.LAUNCHING

    env.run(*replacements.RECONCILERS, for_s=50, tick_s=5)
    assert replacements.first_command(env).phase is DisruptionPhase.CANCELLED


@pytest.mark.parametrize("jump_s", JUMPS_S)
def test_clock_jump_does_not_affect_recovery_timeout(jump_s: float) -> None:
    env = recovering_env(2, pod("web-1", on="b", is_ready=False))
    env.run(DISRUPTION, for_s=1)
    env.skew_s = jump_s
    env.run(DISRUPTION, for_s=590, tick_s=10)
    assert replacements.last_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    env.run(DISRUPTION, for_s=20)
    assert replacements.last_command(env).phase is DisruptionPhase.SUCCEEDED


def test_restart_with_clock_behind_waits_at_most_one_timeout() -> None:
    env = replacements.launching_env()
    replacements.register_replacement_node(env, is_ready=False)
    env.skew_s = -86_400.0
    env.restart()
    env.run(*replacements.RECONCILERS, for_s=replacements.REPLACEMENT_TIMEOUT_S + 30, tick_s=5)

    assert replacements.first_command(env).phase is DisruptionPhase.CANCELLED
