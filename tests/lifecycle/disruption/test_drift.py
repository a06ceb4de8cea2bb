"""Running drift commands."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import condition, instance, replace_fields, with_budgets
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    REPLACEMENT_TIMEOUT_S,
    VALIDATION_S,
    created_bodies,
    deleted_nodes,
    first_command,
    is_uncordoned,
    last_command,
    register_replacement_node,
    replacement,
)
from tests.support.policy.priced_cluster import TYPES, node, pod
from tests.support.policy.rolling_replacement import due_node
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EMPTY
from unmoor.steps.verdict import Method, Reason


def test_drifted_node_is_deleted_after_replacement_is_ready() -> None:
    env = FakeEnvironment(
        node_pool("default"),
        *due_node("a", Method.DRIFT),
        pod("web-1", "a"),
        instances=[instance("a")],
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=1)
    assert (last_command(env).spec.method, is_uncordoned(env, "a")) == ("drift", False)

    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    assert len(created_bodies(env, "NodeClaim")) == 1
    assert deleted_nodes(env) == []  # The replacement is not ready yet.

    register_replacement_node(env)
    env.run(*RECONCILERS, for_s=60)
    assert deleted_nodes(env) == ["a"]


def test_command_adds_a_replacement_if_another_pod_takes_its_room() -> None:
    old = (*due_node("a", Method.DRIFT), pod("web-1", "a", "1500m"))
    env = FakeEnvironment(node_pool("default"), *old, instances=[instance("a")])
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    register_replacement_node(env)
    env.put(pod("other-1", "new", env.view.node("new").status.allocatable["cpu"]))

    env.run(*RECONCILERS, for_s=20)

    [added] = first_command(env).status.added.replacements
    assert (len(created_bodies(env, "NodeClaim")), deleted_nodes(env)) == (2, [])
    provider_id = env.view.node_claim(added.name).provider_id
    env.put(builders.node("added", provider_id=provider_id, is_joined=False))
    env.run(*RECONCILERS, for_s=20)
    assert deleted_nodes(env) == ["a"]


def test_drifted_node_is_uncordoned_when_replacement_times_out() -> None:
    env = FakeEnvironment(
        node_pool("default"),
        *due_node("a", Method.DRIFT),
        pod("web-1", "a"),
        instances=[instance("a")],
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + REPLACEMENT_TIMEOUT_S + 10, tick_s=5)

    assert first_command(env).phase is DisruptionPhase.CANCELLED
    assert deleted_nodes(env) == []
    assert is_uncordoned(env, "a")


def test_replacement_drifted_at_launch_cancels_command() -> None:
    """Otherwise the rollout would never end."""
    env = FakeEnvironment(
        node_pool("default"),
        *due_node("a", Method.DRIFT),
        pod("web-1", "a"),
        instances=[instance("a")],
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    launched = replacement(env)
    assert launched is not None
    drifted = condition(CLAIM_DRIFTED, reason="RequirementsDrifted")
    env.put(replace_fields(launched, status__conditions=(*launched.status.conditions, drifted)))
    env.run(*RECONCILERS, for_s=10)

    assert first_command(env).phase is DisruptionPhase.CANCELLED
    assert "RequirementsDrifted" in first_command(env).status.message
    assert deleted_nodes(env) == []
    assert is_uncordoned(env, "a")
    assert env.view.node_claim(launched.name) is None


@PROVISIONER_ONLY  # A NodePool's canary halts its rollout instead.
def test_unbootable_image_does_not_starve_other_node_pools() -> None:
    """Trying each drifted node for ten minutes would block other commands for hours. Covers R59."""
    bad_selector = {"nodeSelector": {names.PROVISIONER_NAME: "bad"}}
    drifted = [
        obj
        for index, name in enumerate("abc")
        for obj in (
            *due_node(name, Method.DRIFT, index - 60, node_pool="bad"),
            pod(f"{name}-1", name, cpu="20", spec=bad_selector),
        )
    ]
    idle: tuple[Any, Any] = node("idle", node_pool="good")
    empty = (*idle[1].status.conditions, condition(CLAIM_EMPTY, since=builders.NOW))
    env = FakeEnvironment(
        node_pool("bad"),
        node_pool("good", ttlSecondsAfterEmpty=60),
        *drifted,
        idle[0],
        replace_fields(idle[1], status__conditions=empty),
        instances=map(instance, ("a", "b", "c", "idle")),
        settings=Settings(max_consecutive_failures=0),
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=3 * (VALIDATION_S + REPLACEMENT_TIMEOUT_S), tick_s=10)

    assert deleted_nodes(env) == ["idle"]
    assert "2 consecutive commands" in " ".join(
        event.message for event in env.events("DeprovisioningBlocked")
    )


def test_empty_drifted_nodes_are_deleted_in_one_command() -> None:
    drifted = [obj for name in "ab" for obj in due_node(name, Method.DRIFT)]
    env = FakeEnvironment(
        node_pool("default"), *drifted, *node("c"), instances=map(instance, "abc")
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + 20)

    assert deleted_nodes(env) == ["a", "b"]


def test_every_blocker_of_a_drifted_node_is_reported() -> None:
    """A PDB, an annotation, and a budget of zero nodes."""
    env = FakeEnvironment(
        with_budgets(node_pool("default"), "0"),
        *due_node("a", Method.DRIFT),
        pod("web-1", "a"),
        pod("db-1", "a", labels={"app": "db"}, annotations={names.DO_NOT_EVICT: "true"}),
        *due_node("b", Method.DRIFT),
        pod("api-1", "b", labels={"app": "api"}),
        builders.pdb("held", namespace="shop", allowed=0, selector={"app": "web"}),
        instances=[instance("a"), instance("b")],
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=15)

    verdicts = [
        verdict for verdict in env.step(DISRUPTION, "all").verdicts if verdict.method == "drift"
    ]
    assert [(verdict.subject.name, verdict.reason) for verdict in verdicts] == [
        ("a", Reason.PDB_BLOCKED),
        ("a", Reason.DO_NOT_EVICT),
        ("b", Reason.BUDGET_EXHAUSTED),
    ]
    messages: dict[str, list[str]] = {}
    for event in env.events("DeprovisioningBlocked"):
        messages.setdefault(event.regarding.name, []).append(event.message)
    annotation_message, pdb_message = sorted(set(messages["a"]))
    assert annotation_message.startswith("drift is blocked: pod shop/db-1 has the annotation")
    assert "PDB shop/held: 0 disruptions allowed" in pdb_message
    assert set(messages["m-a"]) == {annotation_message, pdb_message}


@PROVISIONER_ONLY  # A NodePool starts with one canary, and its commands may share a workload.
@pytest.mark.parametrize(("limit", "expected"), [(None, 1), (2, 2), (5, 3)])
def test_commands_launch_together_up_to_the_limit(limit: int | None, expected: int) -> None:
    """Node ``d`` waits in any case, since it shares a workload with ``a``."""
    pods = {"a": "web-1", "b": "api-1", "c": "db-1", "d": "web-2"}
    env = FakeEnvironment(
        node_pool("default"),
        *(obj for name in pods for obj in due_node(name, Method.DRIFT)),
        *(pod(pod_name, name, labels={}) for name, pod_name in pods.items()),
        instances=[instance(name) for name in pods],
        settings=Settings(max_concurrent_commands=limit),
    )
    env.types = TYPES
    env.run(*RECONCILERS, for_s=20)
    env.restart()
    env.run(*RECONCILERS, for_s=40)

    assert [name for name in pods if not is_uncordoned(env, name)] == [*"abc"[:expected]]
    assert len(created_bodies(env, "NodeClaim")) == expected
