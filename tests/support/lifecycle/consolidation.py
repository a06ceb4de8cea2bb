"""Shared setup for the disruption consolidation tests."""

from tests.support.builders import instance
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.replacements import last_command
from tests.support.policy.priced_cluster import (
    SMALL,
    TYPES,
    consolidating_pool,
    node,
)
from unmoor.model.core.meta import Object


def make_env(*objects: Object | tuple[Object, ...], nodes: str) -> FakeEnvironment:
    """An environment with these objects. Each letter in ``nodes`` gets an instance."""
    flat = [obj for group in objects for obj in (group if isinstance(group, tuple) else (group,))]
    env = FakeEnvironment(consolidating_pool(), *flat, instances=[instance(name) for name in nodes])
    env.types = TYPES
    return env


def small_nodes_env(nodes: str, *pods: Object) -> FakeEnvironment:
    """Nodes of the cheapest type, so that none can be replaced."""
    return make_env(*(node(name, SMALL) for name in nodes), *pods, nodes=nodes)


def candidate_names(env: FakeEnvironment) -> list[str]:
    return [candidate.name for candidate in last_command(env).spec.nodes]
