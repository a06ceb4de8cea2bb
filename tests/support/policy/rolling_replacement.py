"""Shared setup for the methods rolling replacement tests."""

from typing import Any

import msgspec
import pytest

from tests.support.builders import at, condition, replace_fields
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.policy.methods import drift, expiration
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Method

EACH_METHOD = pytest.mark.parametrize("method", [Method.EXPIRATION, Method.DRIFT])
CONDITION_TYPES = {Method.EXPIRATION: CLAIM_EXPIRED, Method.DRIFT: CLAIM_DRIFTED}
PROPOSE = {Method.EXPIRATION: expiration.propose, Method.DRIFT: drift.propose}
EXPIRING_POOL = consolidating_pool(consolidation=None, ttlSecondsUntilExpired=30)


def due_node(
    name: str, method: Method, since_s: float = -60.0, status: str = "True", **overrides: Any
) -> tuple[Object, Object]:
    """Return a node and claim that the given method should disrupt."""
    pair: tuple[Any, Any] = node(name, **overrides)
    trigger = condition(CONDITION_TYPES[method], status, since=at(since_s))
    if method is Method.DRIFT:
        trigger = msgspec.structs.replace(
            trigger, reason="AMIDrift", message="image ami-1 -> ami-2"
        )
    conditions = (*pair[1].status.conditions, trigger)
    return pair[0], replace_fields(pair[1], status__conditions=conditions)


def propose(method: Method, *objects: Any, **overrides: Any) -> Proposal:
    return PROPOSE[method](make_context(EXPIRING_POOL, *objects, **overrides))
