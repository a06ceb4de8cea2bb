"""Accessors for a pool and its status in a test environment."""

from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.model.core.meta import Condition, find_condition
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_pool import NodePool


def get_node_pool(env: FakeEnvironment, name: str = "default") -> NodePool:
    node_pool = env.view.node_pool(name)
    assert node_pool is not None
    return node_pool


def active_condition(env: FakeEnvironment, name: str = "default") -> Condition:
    """Return the condition that says whether the pool's own spec can be used."""
    kind = "ValidationSucceeded" if env.view.identity.api is KarpenterApi.V1 else "Active"
    condition = find_condition(get_node_pool(env, name).status.conditions, kind)
    assert condition is not None
    return condition
