"""The Empty condition and its transition time."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    at,
    condition,
    daemon_pod,
    mirror_pod,
    node,
    node_claim,
    pod,
    provisioner,
)
from tests.support.lifecycle.disruption_conditions import EMPTY, empty_condition, make_env
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.lifecycle import conditions
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.lifecycle.node_claim.disruption_conditions import ConditionResult
from unmoor.model.karpenter.node_claim import (
    CLAIM_DRIFTED,
    CLAIM_EMPTY,
    CLAIM_EXPIRED,
    CLAIM_INITIALIZED,
    CLAIM_LAUNCHED,
)
from unmoor.steps.step import Step

DISRUPTION_CONDITIONS = {CLAIM_DRIFTED, CLAIM_EMPTY, CLAIM_EXPIRED}


def test_empty_node_gets_condition() -> None:
    """Covers T108."""
    env = make_env(node(), conditions=(condition(CLAIM_INITIALIZED),))
    current = empty_condition(env)

    assert current is not None
    assert (current.status, current.last_transition_time) == ("True", builders.NOW)
    assert [sample.labels for sample in env.metrics if sample.name == "machines_disrupted"] == [
        {"type": "empty", "provisioner": "default"}
    ]


def test_condition_is_removed_without_ttl() -> None:
    """Covers T109."""
    assert empty_condition(make_env(node(), ttl_s=None)) is None


def test_condition_is_removed_when_not_initialized() -> None:
    """Covers T110."""
    conditions = (condition(CLAIM_INITIALIZED, "False"), EMPTY)

    assert empty_condition(make_env(node(), conditions=conditions)) is None


def test_condition_is_removed_without_initialized_condition() -> None:
    """Covers T111."""
    assert empty_condition(make_env(node(), conditions=(condition(CLAIM_LAUNCHED), EMPTY))) is None


def test_condition_is_removed_without_node() -> None:
    """Covers T112."""
    assert empty_condition(make_env()) is None


def test_condition_is_removed_with_a_pod() -> None:
    """Covers T113."""
    assert empty_condition(make_env(node(), pod())) is None


def test_condition_is_removed_while_nominated_and_rechecked_in_30s() -> None:
    """Covers T114."""
    env = make_env(node(), pod("coming", on="", nominated_to="a", phase="Pending"))
    step = env.step(CONDITIONS, "m-a")

    assert empty_condition(env) is None
    assert step.wake_at == env.moment.mono + 30


OTHER_CONDITIONS = (CLAIM_EXPIRED, CLAIM_DRIFTED)
"""Stand-ins for expiration and drift in T121 and T122."""


def apply_single_patch(env: FakeEnvironment, step: Step[Any]) -> set[str]:
    """Apply the step's only patch, and return the resulting disruption conditions."""
    (patch,) = step.effects
    assert env.apply(patch) is None
    conditions = get_node_claim(env).status.conditions
    return {cond.type for cond in conditions if cond.type in DISRUPTION_CONDITIONS}


def test_conditions_are_set_in_one_patch() -> None:
    stored = node_claim(conditions=(condition(CLAIM_INITIALIZED),))
    results = [
        ConditionResult(kind, conditions.true(kind)) for kind in (CLAIM_EMPTY, *OTHER_CONDITIONS)
    ]
    step = disruption_conditions.patch_conditions(stored, results, builders.moment())

    assert apply_single_patch(FakeEnvironment(stored), step) == {
        "Empty",
        "Expired",
        "Drifted",
    }


def test_conditions_are_removed_in_one_patch() -> None:
    types = (CLAIM_INITIALIZED, CLAIM_EMPTY, *OTHER_CONDITIONS)
    stored = node_claim(conditions=tuple(condition(kind) for kind in types))
    results = [ConditionResult(kind) for kind in (CLAIM_EMPTY, *OTHER_CONDITIONS)]
    step = disruption_conditions.patch_conditions(stored, results, builders.moment())

    assert apply_single_patch(FakeEnvironment(stored), step) == set()


@pytest.mark.parametrize(
    ("bound_pod", "is_empty"),
    [
        (pod(gone_by=at(20)), False),  # R5, against C25 (a)
        (pod(gone_by=at(-61)), True),  # stuck
        (pod(phase="Succeeded"), True),  # C25 (c)
        (daemon_pod(), True),  # C25 (d)
        (mirror_pod(), True),
    ],
    ids=["terminating", "stuck", "finished", "daemon", "static"],
)
def test_which_pods_keep_a_node_non_empty(bound_pod: Any, is_empty: bool) -> None:  # noqa: FBT001 - a table
    """A terminating pod keeps its node non-empty; stuck, finished and per-node pods do not.

    Covers C25.
    """
    current = empty_condition(
        make_env(node(), bound_pod, conditions=(condition(CLAIM_INITIALIZED),))
    )

    assert (current is not None) == is_empty


def test_requeues_when_terminating_pod_becomes_stuck() -> None:
    env = make_env(node(), pod(gone_by=at(20)))
    step = env.step(CONDITIONS, "m-a")

    assert step.wake_at == env.moment.mono + 80.1


def test_transition_time_changes_only_with_status() -> None:
    """Covers R5."""
    env = make_env(node())
    env.run(CONDITIONS, for_s=5)
    env.restart()
    current = empty_condition(env)

    assert current is not None
    assert current.last_transition_time == builders.LONG_AGO


def test_ttl_with_consolidation_leaves_condition_unchanged() -> None:
    """Only a Provisioner can set both. Covers R6."""
    env = FakeEnvironment(
        node_claim(conditions=(condition(CLAIM_INITIALIZED), EMPTY)),
        provisioner(ttl_after_empty_s=30, is_consolidated=True),
        node(),
    )
    # Setting both is invalid: the condition is kept, and no method acts on it.
    assert empty_condition(env) == EMPTY


def test_condition_is_unchanged_without_node_pool() -> None:
    env = FakeEnvironment(node_claim(conditions=(condition(CLAIM_INITIALIZED), EMPTY)), node())

    assert empty_condition(env) == EMPTY
