"""The disruption controller, tested with emptiness commands from proposal to completion."""

from datetime import datetime, timedelta, timezone

import pytest

from tests.support import builders
from tests.support.builders import (
    disruption,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle.disruption_controller import (
    WITH_CONDITIONS,
    empty_node_claim,
    empty_nodes_env,
    only_command,
    verdict_reasons,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, DISRUPTION, TERMINATION
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase, ExclusionReason, NodeExclusion
from unmoor.model.kinds import DISRUPTIONS, MACHINES
from unmoor.steps.effects import Create, Delete, Patch
from unmoor.steps.verdict import Reason

FOREIGN_FINALIZER = "example.org/hold"


def test_empty_nodes_are_deleted_in_one_command() -> None:
    env = empty_nodes_env("ab")
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == env.names("NodeClaim") == []
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert [candidate.name for candidate in only_command(env).spec.nodes] == ["a", "b"]
    assert env.metric_total("deprovisioning_actions_performed") == 1
    assert env.metric_total("machines_terminated") == 2
    assert len(env.events("DeprovisioningTerminating")) == 4


def test_unlaunched_node_claim_does_not_block_disruption() -> None:
    """Its launch may fail for hours (R39)."""
    env = empty_nodes_env("a", node_claim("m-new", provider_id=""))
    env.run(DISRUPTION, TERMINATION, CONDITIONS, for_s=30)

    assert env.names("Node") == []
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert [created.name for created in env.view.sorted(MACHINES) if not created.provider_id] == [
        "m-new"
    ]


def test_disruption_is_created_before_any_other_write() -> None:
    env = empty_nodes_env("a")
    step = env.step(DISRUPTION, "all")

    assert [type(effect) for effect in step.effects] == [Create]


def test_eligible_metric_is_emitted_only_between_commands() -> None:
    env = empty_nodes_env("ab")
    eligible = {
        sample.labels["deprovisioner"]: sample.value
        for sample in env.step(DISRUPTION, "all").metrics
        if sample.name == "deprovisioning_eligible_machines"
    }

    assert eligible["emptiness"] == 2
    during = {sample.name for sample in env.step(DISRUPTION, "all").metrics}
    assert during == {
        "deprovisioning_braked",
        "deprovisioning_paused",
        "deprovisioning_running_commands",
        "deprovisioning_stalled_commands",
        "deprovisioning_rollout_halted",
        "deprovisioning_node_class_stale",
        "instances_stuck_terminating",
        "nodes_drifted",
        "nodes_not_starting_pods",
        "workloads_not_recovered",
        "zone_down",
    }


def test_cordon_and_annotation_are_one_patch() -> None:
    """Covers R2."""
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    marked = env.view.node("a")

    assert marked is not None
    assert marked.is_cordoned
    assert marked.disruption == only_command(env).name
    patches = [p for p in env.effects_by_type(Patch) if p.ref.kind == "Node"]
    assert len(patches) == 1


def test_nodes_are_deleted_only_after_phase_is_persisted() -> None:
    env = empty_nodes_env("a")
    env.fails = lambda effect: isinstance(effect, Patch) and "Deleting" in str(effect.body)
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == ["a"]
    assert [e for e in env.effects_by_type(Delete) if e.ref.kind == "Node"] == []


def test_node_that_gets_a_pod_is_excluded_and_others_are_deleted() -> None:
    """Covers C17."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == ["a"]
    kept = env.view.node("a")
    assert kept is not None
    assert (kept.is_cordoned, kept.disruption, kept.has_managed_cordon) == (False, "", False)
    assert list(only_command(env).status.excluded) == ["a"]
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_exclusion_is_persisted_before_annotation_is_removed() -> None:
    """Covers R30."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.fails = lambda effect: isinstance(effect, Patch) and effect.subresource == "status"
    env.run(DISRUPTION, for_s=20)

    kept = env.view.node("a")
    assert kept is not None
    assert kept.disruption == only_command(env).name


def test_command_is_cancelled_when_all_nodes_are_excluded() -> None:
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.run(*WITH_CONDITIONS, for_s=30)

    assert only_command(env).phase is DisruptionPhase.CANCELLED
    assert not env.view.node("a").is_cordoned  # type: ignore[union-attr]


def test_nominated_node_is_excluded() -> None:
    """Covers C15."""
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    env.put(pod("coming", on="", nominated_to="a", phase="Pending"))
    env.run(DISRUPTION, for_s=10)

    assert env.names("Node") == ["a"]
    assert only_command(env).phase is DisruptionPhase.CANCELLED


def test_user_cordon_is_never_removed() -> None:
    """Covers R27."""
    env = empty_nodes_env("a")
    env.change(env.view.node("a"), spec__unschedulable=True)
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.run(DISRUPTION, for_s=30)
    kept = env.view.node("a")

    assert kept is not None
    assert (kept.is_cordoned, kept.disruption) == (True, "")


@pytest.mark.parametrize(
    ("names_of_nodes", "summary"),
    [("a", "a"), ("ab", "a, b"), ("abc", "a, b and 1 more"), ("abcde", "a, b and 3 more")],
)
def test_command_summary_lists_nodes(names_of_nodes: str, summary: str) -> None:
    env = empty_nodes_env(names_of_nodes)
    env.settle(DISRUPTION)

    assert only_command(env).spec.summary == summary


def test_user_uncordon_cancels_command_and_starts_cooldown() -> None:
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.change(env.view.node("a"), spec__unschedulable=False)
    assert Reason.CANCELLED_BY_UNCORDON in verdict_reasons(env)

    first = only_command(env)
    env.run(*WITH_CONDITIONS, for_s=60)
    assert first.phase is DisruptionPhase.CANCELLED
    # The next command deletes the other node; the uncordoned one is in its cooldown.
    assert env.names("Node") == ["a"]
    assert not env.view.node("a").is_cordoned  # type: ignore[union-attr]
    assert Reason.MANUALLY_UNCORDONED in verdict_reasons(env)
    assert {event.regarding.name for event in env.events("DeprovisioningBlocked")} == {"a", "m-a"}

    env.run(*WITH_CONDITIONS, for_s=900, tick_s=5)
    assert env.names("Node") == []


def test_user_deletion_of_candidate_is_honoured() -> None:
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.change(env.view.node("a"), metadata__deletion_timestamp=env.moment.wall)
    env.run(*WITH_CONDITIONS, for_s=30)

    assert env.names("Node") == []
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_annotation_without_disruption_is_rolled_back() -> None:
    env = FakeEnvironment(node(disruption="emptiness-lost"), node_claim(), pod())
    env.run(DISRUPTION, for_s=2)
    kept = env.view.node("a")

    assert kept is not None
    assert (kept.is_cordoned, kept.disruption, kept.has_managed_cordon) == (False, "", False)


def test_annotation_of_finished_command_is_rolled_back() -> None:
    finished = disruption("old", phase=DisruptionPhase.SUCCEEDED)
    env = FakeEnvironment(node(disruption="old"), node_claim(), pod(), finished)
    step = env.step(DISRUPTION, "all")

    assert Reason.ROLLED_BACK in [verdict.reason for verdict in step.verdicts]
    assert not env.view.node("a").is_cordoned  # type: ignore[union-attr]


def test_restart_resumes_command() -> None:
    """Covers E20."""
    env = empty_nodes_env("ab")
    for _ in range(200):
        env.step(DISRUPTION, "all")
        env.wait(0.5)
        env.restart()
        if only_command(env).phase is not DisruptionPhase.PENDING:
            break
    # Each restart resets the validation wait, so the command stays Pending.
    assert only_command(env).phase is DisruptionPhase.PENDING

    env.run(*WITH_CONDITIONS, for_s=30)
    assert env.names("Node") == []
    assert len(env.view.all(DISRUPTIONS)) == 1


@PROVISIONER_ONLY  # NodePools run several commands by default.
def test_one_command_at_a_time() -> None:
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    env.put(node("b"))
    env.put(empty_node_claim("b"))
    env.run(DISRUPTION, for_s=20)

    assert len(env.view.all(DISRUPTIONS)) == 1
    assert Reason.COMMAND_RUNNING in verdict_reasons(env)


def test_recreated_node_with_same_name_is_not_deleted() -> None:
    env = FakeEnvironment(
        node(), node_claim(), pod(), disruption(phase=DisruptionPhase.DELETING), node_pool()
    )
    env.change(env.view.node("a"), metadata__uid="uid-recreated")
    env.settle(DISRUPTION)

    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert env.names("Node") == ["a"]


def test_repeated_command_gets_a_new_name() -> None:
    env = empty_nodes_env("a")
    env.settle(DISRUPTION)
    first = only_command(env)
    env.put(pod(on="a"))
    env.run(DISRUPTION, for_s=10)
    env.drop(env.view._objects["Pod"]["shop", "web-1"])
    env.settle(DISRUPTION)

    assert env.names("Disruption") == [first.name, f"{first.name}-2"]


def test_history_is_bounded() -> None:
    old = [
        disruption(
            f"old-{number:03}",
            phase=DisruptionPhase.SUCCEEDED,
            finished_at=builders.NOW - timedelta(hours=number),
        )
        for number in range(8)
    ]
    env = FakeEnvironment(*old, settings=Settings(disruption_history_limit=5))
    env.settle(DISRUPTION)

    assert env.names("Disruption") == [f"old-{number:03}" for number in range(5)]


def test_history_keeps_newest_despite_clock_jumps() -> None:
    """Otherwise the backoff after a failure would be lost at once."""
    commands = [
        disruption(
            f"old-{number}",
            phase=DisruptionPhase.SUCCEEDED,
            created_at=builders.at(number),
            finished_at=builders.at(-3_600 * number),
        )
        for number in range(3)
    ]
    env = FakeEnvironment(*commands, settings=Settings(disruption_history_limit=1))
    env.settle(DISRUPTION)

    assert env.names("Disruption") == ["old-2"]


@pytest.mark.parametrize("phase", ["Deleting", "Succeeded"])
def test_failed_status_patch_is_retried(phase: str) -> None:
    env = empty_nodes_env("a")
    env.fails = lambda effect: isinstance(effect, Patch) and phase in str(effect.body)
    env.run(*WITH_CONDITIONS, for_s=20)
    assert not only_command(env).phase.is_final

    env.fails = lambda _: False
    env.run(*WITH_CONDITIONS, for_s=30)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_foreign_node_finalizer_is_kept_after_the_command_has_ended() -> None:
    env = empty_nodes_env("a")
    env.change(
        env.view.node("a"), metadata__finalizers=(FOREIGN_FINALIZER, names.TERMINATION_FINALIZER)
    )
    env.run(*WITH_CONDITIONS, for_s=60)

    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert env.view.node("a").metadata.finalizers == (FOREIGN_FINALIZER,)  # type: ignore[union-attr]


def test_command_is_cancelled_if_nodes_vanish_before_deletion() -> None:
    env = empty_nodes_env("a")
    env.step(DISRUPTION, "all")
    env.drop(env.view.node("a"))
    env.settle(DISRUPTION)

    assert only_command(env).phase is DisruptionPhase.CANCELLED


def test_annotation_is_kept_while_live_read_fails() -> None:
    """The Disruption informer may lag behind the Node informer."""
    env = FakeEnvironment(node(disruption="emptiness-new"), node_claim(), pod())
    env.fails = lambda effect: not isinstance(effect, Patch)
    env.run(DISRUPTION, for_s=20)

    assert env.view.node("a").disruption == "emptiness-new"  # type: ignore[union-attr]


def test_out_of_range_timestamp_blocks_nothing() -> None:
    end_of_time = datetime(9999, 12, 31, 22, tzinfo=timezone(timedelta(hours=-14)))
    malformed = disruption(
        nodes=("a",),
        phase=DisruptionPhase.CANCELLED,
        finished_at=end_of_time,
        excluded={"a": NodeExclusion(reason=ExclusionReason.UNCORDONED)},
    )
    env = empty_nodes_env("ab", malformed)
    env.run(*WITH_CONDITIONS, for_s=60)

    assert env.names("Node") == []


@pytest.mark.parametrize(("ahead_s", "is_held"), [(899, True), (900, False), (1e9, False)])
def test_future_timestamp_extends_cooldown_only_briefly(ahead_s: float, *, is_held: bool) -> None:
    cancelled = disruption(
        nodes=("a",),
        phase=DisruptionPhase.CANCELLED,
        finished_at=builders.at(ahead_s),
        excluded={"a": NodeExclusion(reason=ExclusionReason.UNCORDONED)},
    )
    env = empty_nodes_env("ab", cancelled)
    env.settle(DISRUPTION)

    [running] = [cmd for cmd in env.view.sorted(DISRUPTIONS) if cmd.is_running]
    assert ("a" not in [candidate.name for candidate in running.spec.nodes]) is is_held
