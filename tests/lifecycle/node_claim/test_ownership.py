"""Unmanaged NodeClaims are not changed. Those annotated as unmoor's get an event."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import IDENTITY, condition, instance, node, node_claim
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import ALL, NODE_CLAIM
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, CLAIM_REGISTERED
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.steps.effects import Publish
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS

NO_CLOUD = OperatorIdentity(cluster=IDENTITY.cluster)
LAUNCHED = (condition(CLAIM_LAUNCHED), condition(CLAIM_REGISTERED, "False", since=builders.NOW))
DAY_S = 86_400.0
UNKNOWN_CLAIM_EVENT = "MachineUnknown"
"""The event has its released name in both API versions."""


@pytest.mark.parametrize(
    "fields",
    [
        {"is_new": True},
        {"conditions": LAUNCHED, "node_name": ""},
        {"deleted_at": builders.NOW},
        {"provider_id": "", "conditions": ()},
        {"provider_id": "i-1"},
    ],
    ids=["new", "launched", "deleted", "not launched", "provider id without a cloud"],
)
def test_node_claim_is_not_changed_without_a_cloud(fields: dict[str, Any]) -> None:
    env = FakeEnvironment(node_claim(**fields), node(), instances=[instance()], identity=NO_CLOUD)
    env.run(*ALL, for_s=DAY_S, tick_s=600)

    assert env.effects == env.effects_by_type(Publish)
    assert env.names("NodeClaim") == ["m-a"]
    [message] = {event.message for event in env.events(UNKNOWN_CLAIM_EVENT)}
    assert "no cloud is configured" in message
    assert "start with --cloud NAME" in message


@pytest.mark.parametrize(
    ("fields", "identity", "reason", "is_reported"),
    [
        ({"is_new": True}, NO_CLOUD, Reason.NODE_CLAIM_UNKNOWN, True),
        ({"provider_id": "aws:///z/i-1"}, IDENTITY, Reason.NODE_CLAIM_UNKNOWN, True),
        ({"is_ours": False}, IDENTITY, Reason.NOT_MANAGED, False),
        ({"is_ours": False}, NO_CLOUD, Reason.NOT_MANAGED, False),
    ],
    ids=["no cloud", "another cloud", "unmanaged", "unmanaged, no cloud"],
)
def test_verdict_says_why_a_node_claim_is_not_managed(
    fields: dict[str, Any], identity: OperatorIdentity, reason: Reason, *, is_reported: bool
) -> None:
    env = FakeEnvironment(node_claim(**fields), identity=identity)
    [verdict] = env.step(NODE_CLAIM, "m-a").verdicts

    assert verdict.reason is reason
    assert verdict.is_blocking
    assert bool(env.events()) == is_reported
