"""A pod becomes pending while a command has cordoned nodes that it would fit."""

from typing import Any

import pytest

from tests.support.builders import replace_fields
from tests.support.lifecycle.consolidation import candidate_names, make_env
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import pending_pod
from tests.support.lifecycle.reconcilers import PROVISIONING
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    created_bodies,
    deleted_nodes,
    first_command,
    is_uncordoned,
    last_command,
    underutilized_env,
)
from tests.support.policy.priced_cluster import SMALL, node, pod
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import NODES

WITH_PROVISIONING = (*RECONCILERS, PROVISIONING)
CORDON = Taint(key=names.UNSCHEDULABLE, effect="NoSchedule")


def schedule_pending(env: FakeEnvironment) -> None:
    """Bind each pending pod to the first schedulable node."""
    free = [stored for stored in env.view.sorted(NODES) if not stored.is_cordoned]
    for pending in env.view.pods_without_node():
        if free:
            env.put(pod(pending.name, free[0].name, "1"))


def cordoned_env(*objects: Any, **fields: Any) -> FakeEnvironment:
    env = make_env(*(node(name, SMALL) for name in "abc"), *objects, nodes="abc", **fields)
    env.run(*WITH_PROVISIONING, for_s=3)
    assert candidate_names(env) == ["a", "b", "c"]
    for name in "abc":
        current = env.view.node(name)
        assert current is not None
        assert current.is_cordoned
        env.put(replace_fields(current, spec=replace_fields(current.spec, taints=(CORDON,))))
    return env


def test_node_is_uncordoned_instead_of_creating_a_node_claim() -> None:
    env = cordoned_env()
    env.put(pending_pod("new-1", cpu="1"))
    env.run(*WITH_PROVISIONING, for_s=6)
    assert is_uncordoned(env, "a")

    schedule_pending(env)
    env.run(*WITH_PROVISIONING, for_s=60)
    assert created_bodies(env, "NodeClaim") == []
    assert deleted_nodes(env) == ["b", "c"]
    assert first_command(env).phase is DisruptionPhase.SUCCEEDED


def test_only_the_needed_nodes_are_uncordoned() -> None:
    env = cordoned_env()
    for number in range(2):
        env.put(pending_pod(f"new-{number}", cpu="1"))
    env.run(*WITH_PROVISIONING, for_s=6)

    assert [is_uncordoned(env, name) for name in "abc"] == [True, True, False]
    assert created_bodies(env, "NodeClaim") == []


def test_replacement_candidate_is_uncordoned_too() -> None:
    env = underutilized_env()
    env.run(*WITH_PROVISIONING, for_s=3)
    assert last_command(env).phase is DisruptionPhase.PENDING
    env.put(pending_pod("new-1", cpu="1"))
    env.run(*WITH_PROVISIONING, for_s=6)

    assert first_command(env).phase is DisruptionPhase.CANCELLED
    assert is_uncordoned(env)
    assert created_bodies(env, "NodeClaim") == []


@pytest.mark.parametrize("cordon_again", [True, False])
def test_node_claim_is_created_after_validation(*, cordon_again: bool) -> None:
    """A user's cordon is never removed for a pending pod."""
    env = make_env(node("a", SMALL, is_cordoned=cordon_again), nodes="a")
    if not cordon_again:
        env.run(*WITH_PROVISIONING, for_s=VALIDATION_S + 1)
        assert first_command(env).phase is not DisruptionPhase.PENDING
    env.put(pending_pod("new-1", cpu="1"))
    env.run(*WITH_PROVISIONING, for_s=6)

    assert len(created_bodies(env, "NodeClaim")) == 1
