"""The Expired condition and the node annotation (R14)."""

import pytest

from tests.support.builders import at, condition, node, node_claim
from tests.support.lifecycle.drift_condition import (
    DISRUPTION_ANNOTATION,
    INITIALIZED,
    drift_condition,
    hashed_node_pool,
    make_env,
    node_annotation,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import CONDITIONS
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EMPTY, CLAIM_EXPIRED
from unmoor.model.moment import rfc3339


def is_expired_now(env: FakeEnvironment) -> bool:
    env.settle(CONDITIONS)
    return get_node_claim(env).has(CLAIM_EXPIRED)


# T116
# T117
# T118
# T119
@pytest.mark.parametrize(
    ("ttl_s", "node_claim_s", "node_s", "is_expired"),
    [
        pytest.param(None, -60, -60, False, id="T115"),
        pytest.param(30, -60, -60, True, id="T116"),
        pytest.param(200, -60, -60, False, id="T117"),
        pytest.param(30, -1, -60, True, id="T118"),
        pytest.param(30, -60, -1, True, id="T119"),
        pytest.param(60, -60, -60, True, id="to the second"),
        pytest.param(0, 0, 0, True, id="always"),
    ],
)
def test_expired_condition_follows_the_lifetime(
    ttl_s: int | None, node_claim_s: int, node_s: int, *, is_expired: bool
) -> None:
    """Covers T115 to T119."""
    spec = {} if ttl_s is None else {"ttlSecondsUntilExpired": ttl_s}
    env = FakeEnvironment(
        node_claim(
            created_at=at(node_claim_s), conditions=(*INITIALIZED, condition(CLAIM_EXPIRED))
        ),
        node(created_at=at(node_s), annotations={DISRUPTION_ANNOTATION: "expired"}),
        node_pool("default", **spec),
    )

    assert is_expired_now(env) is is_expired
    assert (node_annotation(env) == "expired") is is_expired


def test_requeues_at_expiry() -> None:
    """Covers T120."""
    env = FakeEnvironment(
        node_claim(created_at=at(-100)),
        node(created_at=at(-100)),
        node_pool("default", ttlSecondsUntilExpired=200),
    )

    assert env.settle(CONDITIONS) == env.moment.mono + 100
    env.wait(100)
    assert is_expired_now(env)
    (current,) = [c for c in get_node_claim(env).status.conditions if c.type == CLAIM_EXPIRED]
    assert current.message == f"expired at {rfc3339(at(100))}, after 3m20s (expireAfter)"


def test_expired_condition_is_not_rewritten() -> None:
    env = FakeEnvironment(
        node_claim(created_at=at(-100)),
        node(created_at=at(-100)),
        node_pool("default", ttlSecondsUntilExpired=30),
    )
    assert is_expired_now(env)
    version = get_node_claim(env).metadata.resource_version

    env.wait(3600)
    env.settle(CONDITIONS)
    assert get_node_claim(env).metadata.resource_version == version


# T122
def test_all_conditions_are_set_and_removed_together() -> None:
    """Covers T121, T122."""
    short = {"ttlSecondsUntilExpired": 0, "ttlSecondsAfterEmpty": 0}
    env = make_env(now=hashed_node_pool(labels={"a": "b"}, **short))
    drift_condition(env)
    all_three = (CLAIM_EXPIRED, CLAIM_DRIFTED, CLAIM_EMPTY)

    assert all(get_node_claim(env).has(kind) for kind in all_three)
    assert node_annotation(env) == "expired"  # the first of the methods
    env.put(hashed_node_pool())
    drift_condition(env)
    assert not any(get_node_claim(env).has(kind) for kind in all_three)
    assert node_annotation(env) is None


# The node annotation (R14)


def test_foreign_annotation_value_is_kept() -> None:
    env = make_env(
        now=hashed_node_pool(labels={"a": "b"}),
        node_annotations={DISRUPTION_ANNOTATION: "rebooting"},
    )

    assert drift_condition(env) is not None
    assert node_annotation(env) == "rebooting"


def test_annotation_value_is_kept_while_it_applies() -> None:
    expiring = hashed_node_pool(labels={"a": "b"}, ttlSecondsUntilExpired=0)
    env = make_env(now=expiring, node_annotations={DISRUPTION_ANNOTATION: "drifted"})
    drift_condition(env)

    assert node_annotation(env) == "drifted"
