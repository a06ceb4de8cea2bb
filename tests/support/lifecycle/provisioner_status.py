"""Accessors for a Provisioner and its status in a test environment."""

from __future__ import annotations

from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.model.core.meta import Condition, find_condition
from unmoor.model.karpenter.node_pool import NodePool


def get_provisioner(env: FakeEnvironment, name: str = "default") -> NodePool:
    provisioner = env.view.provisioner(name)
    assert provisioner is not None
    return provisioner


def active_condition(env: FakeEnvironment, name: str = "default") -> Condition:
    condition = find_condition(get_provisioner(env, name).status.conditions, "Active")
    assert condition is not None
    return condition
