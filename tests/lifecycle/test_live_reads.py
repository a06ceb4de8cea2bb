"""Live reads find pods and nodes that a watch missed, before anything is deleted."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    instance,
    node,
    node_claim,
    node_pool,
    pdb,
    pod,
)
from tests.support.lifecycle.disruption_controller import (
    WITH_CONDITIONS,
    empty_node_claim,
    empty_nodes_env,
    only_command,
)
from tests.support.lifecycle.drain import manual_drain
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from tests.support.lifecycle.stale_state import deleted_pods
from tests.support.lifecycle.termination_controller import evicted
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Delete, Observe, Terminate
from unmoor.steps.verdict import Reason, Verdict


def listed_nodes(env: FakeEnvironment) -> list[str]:
    """The nodes whose pods were listed live."""
    return [
        effect.subject for effect in env.effects_by_type(Observe) if effect.kind is QueryKind.PODS
    ]


def termination_verdicts(env: FakeEnvironment, reason: Reason, key: str = "a") -> list[Verdict]:
    return [verdict for verdict in env.step(TERMINATION, key).verdicts if verdict.reason is reason]


# End of a drain


def test_pod_missed_by_watch_is_found_and_evicted() -> None:
    env = deleted_node_env()
    env.missed_by_watch.append(pod(grace_s=20))
    env.run(TERMINATION, for_s=24)
    assert evicted(env) == ["web-1"]
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=3)
    assert env.names("Pod") == env.names("Node") == []
    assert len(env.effects_by_type(Terminate)) == 1


def test_pods_are_listed_once_after_view_is_empty() -> None:
    env = deleted_node_env(pod(grace_s=30))
    env.run(TERMINATION, for_s=29)
    assert listed_nodes(env) == []

    env.run(TERMINATION, for_s=3)
    assert listed_nodes(env) == ["a"]
    assert env.names("Node") == []


def test_pods_are_not_listed_before_cordon_wait_ends() -> None:
    """A pod may still be bound right after the list."""
    env = deleted_node_env()
    env.view._observations[QueryKind.PODS]["a"] = Observation(env.moment, env.moment.mono)
    env.run(TERMINATION, for_s=4)
    assert listed_nodes(env) == []

    env.missed_by_watch.append(pod())
    env.run(TERMINATION, for_s=3)
    assert listed_nodes(env) == ["a"]
    assert evicted(env) == ["web-1"]


def test_pods_are_not_listed_if_instance_is_gone() -> None:
    env = deleted_node_env(pod(grace_s=600))
    env.cloud.clear()
    env.run(TERMINATION, for_s=6)

    assert env.names("Node") == []
    assert listed_nodes(env) == []


def test_pods_are_listed_for_node_without_instance() -> None:
    env = FakeEnvironment(node(deleted_at=builders.NOW, provider_id=""))
    env.missed_by_watch.append(pod(grace_s=20))
    env.run(TERMINATION, for_s=20)
    assert env.names("Node") == ["a"]

    env.run(TERMINATION, for_s=10)
    assert env.names("Pod") == env.names("Node") == []


@pytest.mark.parametrize("kind", [ProblemKind.FORBIDDEN, ProblemKind.FAILED, ProblemKind.UNKNOWN])
def test_failed_list_blocks_termination_and_is_reported(kind: ProblemKind) -> None:
    env = deleted_node_env()
    env.live_read_problem = Problem(kind, "etcd is down")
    env.run(TERMINATION, for_s=60)
    assert env.effects_by_type(Terminate) == []
    assert env.names("Node") == ["a"]
    assert 50 <= len(listed_nodes(env)) <= 60  # once a second

    (verdict,) = termination_verdicts(env, Reason.AWAITING_CONFIRMATION)
    assert verdict.message.startswith("node/a: ")
    assert "while listing the node's pods" in verdict.message
    assert f"({kind}): etcd is down" in verdict.message
    assert termination_verdicts(env, Reason.DRAINED) == []

    env.live_read_problem = None
    env.run(TERMINATION, for_s=3)
    assert len(env.effects_by_type(Terminate)) == 1


def test_retry_after_is_honoured() -> None:
    env = deleted_node_env()
    env.live_read_problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "slowly", 429, retry_after_s=20)
    env.run(TERMINATION, for_s=60)

    assert len(listed_nodes(env)) == 3


def test_stale_list_is_repeated() -> None:
    """The terminate call failed, and a pod that tolerates the cordon was bound meanwhile."""
    env = deleted_node_env(settings=Settings(timing=Timing(terminate_retry_interval_s=15)))
    env.fails = lambda effect: isinstance(effect, Terminate)
    env.run(TERMINATION, for_s=6)
    env.fails = lambda _: False
    env.missed_by_watch.append(pod(grace_s=20))
    env.run(TERMINATION, for_s=20)
    assert evicted(env) == ["web-1"]
    assert len(env.effects_by_type(Terminate)) == 1  # the one that was lost

    env.run(TERMINATION, for_s=20)
    assert len(env.effects_by_type(Terminate)) == 2


def test_pod_missed_by_watch_is_deleted_before_deadline_terminates_instance() -> None:
    env = deleted_node_env(pod(), pdb(), annotations={names.DRAIN_DEADLINE: "1m"})
    env.stuck_pods |= {"web-1", "web-2"}
    env.missed_by_watch.append(pod("web-2"))
    env.run(TERMINATION, for_s=62)
    assert sorted(set(deleted_pods(env))) == ["web-1", "web-2"]
    assert env.effects_by_type(Terminate) == []

    env.run(TERMINATION, for_s=10)
    assert len(env.effects_by_type(Terminate)) == 1


def test_manual_drain_is_not_reported_done_before_confirmation() -> None:
    reconciler = manual_drain()
    env = FakeEnvironment(node())
    env.missed_by_watch.append(pod(grace_s=20))
    seen_reasons: list[Reason] = []
    for _ in range(24):
        env.settle(reconciler)
        seen_reasons += [verdict.reason for verdict in env.step(reconciler, "a").verdicts]
        env.wait(1)
    assert evicted(env) == ["web-1"]
    assert Reason.DRAINED not in seen_reasons

    env.run(reconciler, for_s=4)
    assert [item.reason for item in env.step(reconciler, "a").verdicts] == [Reason.DRAINED]


# Commands


def test_node_with_missed_pod_is_excluded_and_others_are_deleted() -> None:
    env = empty_nodes_env("ab")
    env.missed_by_watch.append(pod(on="a"))
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == ["a"]
    assert list(only_command(env).status.excluded) == ["a"]
    assert env.names("Pod") == ["web-1"]
    assert not env.view.pods_on("a")[0].is_deleting
    kept = env.view.node("a")
    assert kept is not None
    assert not kept.is_cordoned


def test_pods_are_listed_before_nodes_are_deleted() -> None:
    env = empty_nodes_env("ab")
    env.run(DISRUPTION, for_s=4)
    assert listed_nodes(env) == []

    env.run(DISRUPTION, for_s=3)
    assert listed_nodes(env) == ["a", "b"]
    order = [effect for effect in env.effects if isinstance(effect, Observe | Delete)]
    assert [type(effect) for effect in order] == [Observe, Observe, Delete, Delete]


def test_failed_list_blocks_the_command() -> None:
    env = empty_nodes_env("ab")
    env.live_read_problem = Problem(ProblemKind.FAILED, "etcd is down")
    env.run(DISRUPTION, for_s=60)
    messages = [verdict.message for verdict in env.step(DISRUPTION, "all").verdicts]
    assert only_command(env).phase is DisruptionPhase.PENDING
    assert env.effects_by_type(Delete) == []
    assert any("node/b" in message and "etcd is down" in message for message in messages)

    env.live_read_problem = None
    env.run(*WITH_CONDITIONS, for_s=30)
    assert env.names("Node") == []


def test_list_stays_valid_until_all_candidates_are_listed() -> None:
    """Each node is listed again at the end of its drain."""
    env = empty_nodes_env("ab")
    env.fails = lambda effect: isinstance(effect, Observe) and effect.subject == "b"
    env.run(DISRUPTION, for_s=60)
    assert listed_nodes(env).count("a") == 1
    assert listed_nodes(env).count("b") > 1

    env.fails = lambda _: False
    env.run(DISRUPTION, for_s=3)
    assert listed_nodes(env).count("a") == 1
    assert only_command(env).phase is DisruptionPhase.DELETING


# Machine deletion


def deleted_node_claim_env(*missed: Any, **fields: Any) -> FakeEnvironment:
    """A machine was deleted, and no node of it is in the view."""
    env = FakeEnvironment(
        node_claim(deleted_at=builders.NOW, **fields), node_pool(), instances=[instance()]
    )
    env.missed_by_watch += missed
    return env


def test_instance_is_not_terminated_under_node_missed_by_watch() -> None:
    env = deleted_node_claim_env(node(), pod(grace_s=20))
    env.run(MACHINE, TERMINATION, for_s=20)
    assert evicted(env) == ["web-1"]
    assert env.effects_by_type(Terminate) == []

    env.run(MACHINE, TERMINATION, for_s=20)
    assert env.names("Node") == env.names("NodeClaim") == []
    assert len(env.effects_by_type(Terminate)) == 1


@pytest.mark.parametrize(
    "missed", [(), (node(provider_id="sim:///b"),)], ids=["no node", "recreated node"]
)
def test_instance_without_node_is_terminated(missed: tuple[Any, ...]) -> None:
    env = deleted_node_claim_env(*missed)
    env.run(MACHINE, for_s=2)

    assert [effect.kind for effect in env.effects_by_type(Observe)] == [QueryKind.OBJECT]
    assert len(env.effects_by_type(Terminate)) == 1


def test_all_nodes_are_listed_for_node_claim_that_never_had_one() -> None:
    env = deleted_node_claim_env(node_name="")
    env.run(MACHINE, for_s=2)

    assert [effect.kind for effect in env.effects_by_type(Observe)] == [QueryKind.NODES]
    assert len(env.effects_by_type(Terminate)) == 1


def test_pods_are_listed_once_by_command_and_once_by_drain() -> None:
    env = FakeEnvironment(
        node_pool(ttl_after_empty_s=30), node(), empty_node_claim(), instances=[instance()]
    )
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == env.names("NodeClaim") == []
    assert listed_nodes(env) == ["a", "a"]
