"""A replacement is ready before the node that it replaces is deleted."""

import pytest

from tests.support import builders
from tests.support.builders import pdb
from tests.support.lifecycle.reconcilers import MACHINE
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    REPLACEMENT_TIMEOUT_S,
    VALIDATION_S,
    created_bodies,
    deleted_nodes,
    first_command,
    is_uncordoned,
    last_command,
    launching_env,
    register_replacement_node,
    replacement,
    underutilized_env,
    verdict_reasons,
)
from tests.support.policy.priced_cluster import node, pod
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Patch
from unmoor.steps.verdict import Reason

# Successful replacement


def test_replacement_is_ready_before_node_is_deleted() -> None:
    env = launching_env()
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    assert env.view.node("a").is_cordoned  # type: ignore[union-attr]
    assert deleted_nodes(env) == []

    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=40)
    assert last_command(env).phase is DisruptionPhase.SUCCEEDED
    assert env.names("Node") == ["new"]
    assert len(env.names("NodeClaim")) == len(created_bodies(env, "NodeClaim")) == 1
    assert replacement(env).replacement_for == ""  # type: ignore[union-attr]


def test_no_node_claim_is_created_before_validation() -> None:
    env = underutilized_env()
    env.run(*RECONCILERS, for_s=VALIDATION_S - 2)

    assert last_command(env).phase is DisruptionPhase.PENDING
    assert env.view.node("a").is_cordoned  # type: ignore[union-attr]
    assert created_bodies(env, "NodeClaim") == []


def test_phase_is_persisted_before_node_claim_is_created() -> None:
    env = underutilized_env()
    env.fails = lambda effect: isinstance(effect, Patch) and "Launching" in str(effect.body)
    env.run(*RECONCILERS, for_s=60)

    assert created_bodies(env, "NodeClaim") == []


def test_node_claim_matches_plan_and_names_its_command() -> None:
    env = launching_env()
    [body] = created_bodies(env, "NodeClaim")
    node_claim = replacement(env)
    assert node_claim is not None

    [type_requirement] = [
        requirement
        for requirement in node_claim.spec.requirements
        if requirement.key == names.INSTANCE_TYPE
    ]
    assert type_requirement.values == last_command(env).spec.replacements[0].instance_types
    assert node_claim.replacement_for == last_command(env).name
    assert body["metadata"]["annotations"][names.CREATED_FOR] == "shop/web-1"
    assert body["metadata"]["finalizers"] == [names.TERMINATION_FINALIZER]


def test_node_claim_records_replaced_types() -> None:
    [body] = created_bodies(launching_env(), "NodeClaim")

    assert body["metadata"]["annotations"][names.REPLACED_TYPES] == "large"


def test_replacement_annotation_is_not_copied_to_node() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=3)

    assert names.REPLACEMENT_FOR not in env.view.node("new").metadata.annotations  # type: ignore[union-attr]


@BOTH_KINDS
def test_metrics_and_events(
    pool_kind,
) -> None:
    env = launching_env()
    [sample] = [sample for sample in env.metrics if sample.name == "machines_created"]
    assert sample.labels == {"reason": "consolidation/replace", "provisioner": "default"}
    [event] = {
        (published.regarding.name, published.message)
        for published in env.events("DeprovisioningLaunching")
    }
    assert event[0] == last_command(env).spec.replacements[0].name
    assert "consolidation/replace of a" in event[1]
    assert {published.message for published in env.events("DeprovisioningWaitingReadiness")} == {
        f"waiting for the {pool_kind.terms.claim_noun} to become ready ({last_command(env).name})"
    }

    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=40)
    [duration] = [sample for sample in env.metrics if "initialized_seconds" in sample.name]
    assert duration.value == pytest.approx(5, abs=3)
    [sample] = [sample for sample in env.metrics if sample.name == "machines_terminated"]
    assert sample.labels == {"reason": "consolidation/replace", "provisioner": "default"}


def test_replacement_survives_restarts() -> None:
    env = underutilized_env()
    for _ in range(20):
        env.run(*RECONCILERS, for_s=8)
        env.restart()
        env.run(*RECONCILERS, for_s=VALIDATION_S + 1)
        if replacement(env) is not None and replacement(env).provider_id:  # type: ignore[union-attr]
            break
    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=2)
    env.restart()
    env.run(*RECONCILERS, for_s=40)

    assert last_command(env).phase is DisruptionPhase.SUCCEEDED
    assert env.names("Node") == ["new"]
    assert len(created_bodies(env, "NodeClaim")) == 1


# Validation


def test_late_pod_that_does_not_fit_cancels_command() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.put(pod("late-1", "a", "30"))
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert "need 1 new node in addition to its 1" in last_command(env).status.message
    assert is_uncordoned(env)
    assert deleted_nodes(env) == ["new"]
    assert Reason.REPLACEMENT_FAILED in verdict_reasons(env)


def test_outdated_plan_is_not_launched() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    env.put(pod("late-1", "a", "3"))
    env.run(*RECONCILERS, for_s=VALIDATION_S + 1)

    command = first_command(env)
    assert (command.replans, command.spec.moved_pods) == (1, 2)
    assert len(created_bodies(env, "NodeClaim")) == len(command.replacements)


def test_no_node_claim_is_created_if_pods_now_fit_elsewhere() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    for obj in node("b"):
        env.put(obj)
    env.put(pod("api-1", "b", "20"))
    env.run(*RECONCILERS, for_s=VALIDATION_S + 1)

    assert created_bodies(env, "NodeClaim") == []
    assert "need 0 new nodes, not 1" in env.events("DeprovisioningReplanned")[0].message


def test_instance_types_are_fetched_before_validation() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    del env.view._observations[QueryKind.INSTANCE_TYPES]
    env.run(*RECONCILERS, for_s=VALIDATION_S + 3)

    assert last_command(env).phase is DisruptionPhase.LAUNCHING


def test_failed_instance_type_list_cancels_pending_command() -> None:
    env = underutilized_env()
    env.settle(*RECONCILERS)
    problem = Problem(ProblemKind.FAILED, "access denied")
    env.view._observations[QueryKind.INSTANCE_TYPES][builders.SCHEME] = Observation(
        env.moment, None, problem
    )
    env.run(*RECONCILERS, for_s=VALIDATION_S + 1)
    first = first_command(env)

    assert first.phase is DisruptionPhase.CANCELLED
    assert "access denied" in first.status.message
    assert created_bodies(env, "NodeClaim") == []


@pytest.mark.parametrize("overrides", [{"is_ready": False}, {"is_cordoned": True}])
def test_temporarily_unready_replacement_is_awaited(
    overrides: dict[str, bool],
) -> None:
    env = launching_env()
    register_replacement_node(env)
    env.settle(MACHINE)
    assert replacement(env).is_initialized  # type: ignore[union-attr]
    register_replacement_node(env, **overrides, is_joined=True)
    env.run(*RECONCILERS, for_s=60)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING

    register_replacement_node(env, is_joined=True)
    env.run(*RECONCILERS, for_s=40)
    assert first_command(env).phase is DisruptionPhase.SUCCEEDED


@pytest.mark.parametrize(("for_s", "is_over"), [(60, False), (REPLACEMENT_TIMEOUT_S, True)])
def test_transient_cloud_error_does_not_cancel_launched_command(
    for_s: float, *, is_over: bool
) -> None:
    env = launching_env()
    problem = Problem(ProblemKind.FAILED, "throttled")
    observations = env.view._observations[QueryKind.INSTANCE_TYPES]
    env.types_problem = problem
    observations[builders.SCHEME] = Observation(env.moment, None, problem)
    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=for_s, tick_s=5)
    assert (first_command(env).phase is DisruptionPhase.CANCELLED) is is_over
    if not is_over:
        assert deleted_nodes(env) == []

    env.types_problem = None
    env.run(*RECONCILERS, for_s=60)
    assert (first_command(env).phase is DisruptionPhase.SUCCEEDED) is not is_over


def test_temporarily_exhausted_pdb_is_awaited() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.put(pdb(allowed=0))
    env.run(*RECONCILERS, for_s=60)
    assert last_command(env).phase is DisruptionPhase.LAUNCHING
    assert any("replacements are ready, but blocked" in event.message for event in env.events())

    env.put(pdb(allowed=1))
    env.run(*RECONCILERS, for_s=40)
    assert last_command(env).phase is DisruptionPhase.SUCCEEDED


def test_permanently_exhausted_pdb_cancels_and_deletes_replacement() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.put(pdb(allowed=0))
    env.run(*RECONCILERS, for_s=REPLACEMENT_TIMEOUT_S + 30, tick_s=5)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert is_uncordoned(env)
    assert env.names("Node") == ["a"]
    assert env.names("NodeClaim") == ["m-a"]
