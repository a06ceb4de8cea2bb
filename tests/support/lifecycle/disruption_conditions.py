"""Shared setup for the machine disruption conditions tests."""

from typing import Any

from tests.support.builders import condition, node_claim, node_pool
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS
from tests.support.lifecycle.scenarios import get_node_claim
from unmoor.model.core.meta import Condition
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_INITIALIZED

EMPTY = condition(CLAIM_EMPTY)


def make_env(*others: Any, ttl_s: int | None = 30, **fields: Any) -> FakeEnvironment:
    fields.setdefault("conditions", (condition(CLAIM_INITIALIZED), EMPTY))
    return FakeEnvironment(node_claim(**fields), node_pool(ttl_after_empty_s=ttl_s), *others)


def empty_condition(env: FakeEnvironment) -> Condition | None:
    env.settle(CONDITIONS)
    return get_node_claim(env).condition(CLAIM_EMPTY)
