"""Shared setup for the shutdown out of service tests."""

from tests.support.lifecycle import lost_node
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.lost_node import is_tainted
from unmoor.lifecycle.shutdown import out_of_service
from unmoor.model.core.meta import Object

RECONCILER = FakeReconciler("out-of-service", out_of_service.reconcile, lambda _: ["a"])


def tainted_env(*objects: Object) -> FakeEnvironment:
    env = lost_node.make_env(*objects)
    env.settle(RECONCILER)
    assert is_tainted(env)
    return env
