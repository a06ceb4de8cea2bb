"""The next command waits until evicted workloads are ready again (R3)."""

from typing import Any

from tests.support import builders
from tests.support.builders import (
    at,
    condition,
    instance,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle import replacements
from tests.support.lifecycle.disruption_controller import only_command, verdict_reasons
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION, MACHINE, TERMINATION
from tests.support.lifecycle.workload_recovery import recovering_env, web
from tests.support.policy import priced_cluster
from unmoor.drain.recovery import workload_recovery
from unmoor.lifecycle.disruption import record
from unmoor.model.disruption import DisruptedNode, DisruptionPhase
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.cooldown import find_workload_cooldowns
from unmoor.policy.types import Command
from unmoor.steps.verdict import Method, Reason

COMMAND = Command(
    method=Method.EMPTINESS, reason="a test", nodes=(DisruptedNode(name="a", uid="uid-node-a"),)
)

READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def committed_env(*others: Any) -> FakeEnvironment:
    """A validated command whose node is cordoned."""
    env = FakeEnvironment(node_pool(), node(), node_claim(), *others, instances=[instance()])
    env.apply(record.build_create_effect(env.view, COMMAND, env.moment))
    env.change(only_command(env), status__phase=DisruptionPhase.DELETING)
    env.put(node(disruption=only_command(env).name))
    return env


def test_affected_workloads_are_recorded_with_the_command() -> None:
    """Covers R3."""
    env = committed_env(web(2), node("b", is_ours=False), pod("web-1"), pod("web-2", on="b"))
    [moved] = only_command(env).spec.moved
    assert (moved.kind, moved.namespace, moved.name, moved.ready) == (
        "ReplicaSet",
        "shop",
        "web",
        2,
    )

    env.run(DISRUPTION, TERMINATION, MACHINE, for_s=60)
    assert env.names("Node") == ["b"]
    assert env.names("Pod") == ["web-2"]
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY
    assert Reason.WORKLOADS_RECOVERING in verdict_reasons(env)

    env.put(pod("web-3", on="b"))
    env.settle(DISRUPTION)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_pods_bound_after_commit_are_awaited_too() -> None:
    """Their workload gets the move cooldown as well. Covers R3."""
    env = FakeEnvironment(
        node_pool(), node(), node_claim(), web(1), pod("web-1"), instances=[instance()]
    )
    env.apply(record.build_create_effect(env.view, COMMAND, env.moment))
    api = builders.owner("ReplicaSet", "api")
    env.put(pod("api-1", owners=(api,)))
    env.put(pod("api-2", on="b", owners=(api,)))
    recorded = only_command(env)
    late_owners = workload_recovery.find_new_owners(env.view, recorded, env.moment)

    assert [(created.name, created.ready) for created in late_owners] == [("api", 2)]
    status = builders.replace_fields(recorded.status, moved=late_owners)
    late = builders.replace_fields(recorded, status=status)
    assert [workload.name for workload in late.moved] == ["web", "api"]
    assert workload_recovery.find_new_owners(env.view, late, env.moment) == ()


def test_validation_records_late_workloads() -> None:
    """A pod is bound to the node after the decision. Covers R3."""
    env = replacements.underutilized_env()
    env.run(DISRUPTION, for_s=1)
    assert replacements.last_command(env).phase is DisruptionPhase.PENDING
    env.put(priced_cluster.pod("api-1", "a", "1m", status=READY))
    env.run(*replacements.RECONCILERS, for_s=replacements.VALIDATION_S + 5)
    # The pod may be gone again by the final validation.
    assert replacements.last_command(env).status.moved == ()
    replacements.register_replacement_node(env)
    env.run(*replacements.RECONCILERS, for_s=60)

    recorded = replacements.last_command(env)
    assert {owner.name: owner.ready for owner in recorded.status.moved} == {"api": 1, "web": 0}
    assert replacements.deleted_nodes(env)[0] == "a"


def test_a_workload_without_a_ready_pod_gets_a_cooldown_but_is_not_awaited() -> None:
    env = replacements.underutilized_env()
    env.put(priced_cluster.pod("slow-1", "a", "1m", status={"phase": "Running"}))
    env.run(*replacements.RECONCILERS, for_s=replacements.VALIDATION_S + 6)
    replacements.register_replacement_node(env)
    env.run(*replacements.RECONCILERS, for_s=60)
    command = replacements.last_command(env)
    env.put(builders.replace_fields(command, status__finished_at=env.moment.wall))

    cooldowns = find_workload_cooldowns(DisruptionContext(env.view, env.moment))

    assert builders.owner("ReplicaSet", "slow").uid in cooldowns
    assert "slow" not in [owner.name for owner in command.moved]


def test_command_without_evictions_ends_with_its_nodes() -> None:
    """Covers R3."""
    env = committed_env(pod("agent", owners=(builders.DAEMON_SET,)))
    assert only_command(env).spec.moved == ()

    env.run(DISRUPTION, TERMINATION, MACHINE, for_s=60)
    assert not list(env.view.present_nodes())
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_the_next_command_waits_for_the_moved_pods() -> None:
    """Covers R3."""
    env = recovering_env(2, pod("web-1"), pod("web-2", is_ready=False))
    env.run(DISRUPTION, for_s=30)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY
    assert Reason.WORKLOADS_RECOVERING in verdict_reasons(env)

    env.put(pod("web-3"))
    env.settle(DISRUPTION)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED


def test_recovery_wait_times_out_after_ten_minutes() -> None:
    """Covers R3."""
    env = recovering_env(2, pod("web-1"))
    env.run(DISRUPTION, for_s=599, tick_s=1)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    env.run(DISRUPTION, for_s=2)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert "ReplicaSet shop/web has 1 of 2 pods ready" in only_command(env).status.message
    assert env.events("DeprovisioningUnsettled")[0].is_warning


def test_an_unschedulable_pod_of_a_scale_up_does_not_end_the_wait():
    unschedulable = (condition("PodScheduled", "False", reason="Unschedulable"),)
    moved = pod("web-2", is_ready=False, created_at=at(0))
    added = pod("web-3", on="", phase="Pending", conditions=unschedulable, created_at=at(0))
    env = recovering_env(2, pod("web-1"), moved, added)
    env.run(DISRUPTION, for_s=60)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    env.put(pod("web-2", created_at=at(0)))
    env.settle(DISRUPTION)
    status = only_command(env).status
    assert (status.phase, status.message, status.unschedulable) == ("Succeeded", "", {})


def test_unschedulable_pod_ends_the_wait_after_scheduler_retry() -> None:
    """Covers R3."""
    unschedulable = (condition("PodScheduled", "False", reason="Unschedulable"),)
    replacement_pod = pod(
        "web-2", on="", phase="Pending", conditions=unschedulable, created_at=at(0)
    )
    env = recovering_env(2, pod("web-1"), replacement_pod)
    env.run(DISRUPTION, for_s=12)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    env.run(DISRUPTION, for_s=5)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
    assert "shop/web-2 is unschedulable" in only_command(env).status.message
    assert list(only_command(env).status.unschedulable.values()) == ["shop/web-2"]
    assert set(only_command(env).status.unschedulable) == {
        workload.uid for workload in only_command(env).spec.moved
    }


def test_a_pod_that_was_pending_before_the_command_does_not_end_the_wait() -> None:
    """Covers R3."""
    unschedulable = (condition("PodScheduled", "False", reason="Unschedulable"),)
    env = recovering_env(
        2, pod("web-1"), pod("web-2", on="", phase="Pending", conditions=unschedulable)
    )
    env.run(DISRUPTION, for_s=30)

    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY


def test_missing_phase_since_falls_back_to_creation_time() -> None:
    """Otherwise an edited status would block all disruption forever."""
    env = recovering_env(3)
    env.change(only_command(env), status__phase_since=None)
    env.run(DISRUPTION, for_s=590, tick_s=10)
    assert only_command(env).phase is DisruptionPhase.WORKLOAD_RECOVERY

    env.run(DISRUPTION, for_s=20, tick_s=10)
    assert only_command(env).phase is DisruptionPhase.SUCCEEDED
