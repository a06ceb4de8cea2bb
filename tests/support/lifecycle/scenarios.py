"""Initial environments and accessors that several test modules share."""

from typing import Any

from tests.support import builders
from tests.support.builders import condition, instance, node, node_claim
from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.model.config.settings import Settings
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, CLAIM_REGISTERED, NodeClaim
from unmoor.steps.effects import Terminate

LAUNCHED = (condition(CLAIM_LAUNCHED), condition(CLAIM_REGISTERED, "False", since=builders.NOW))


def get_node_claim(env: FakeEnvironment, name: str = "m-a") -> NodeClaim:
    current = env.view.node_claim(name)
    assert current is not None
    return current


def get_node(env: FakeEnvironment, name: str = "a") -> Node:
    current = env.view.node(name)
    assert current is not None
    return current


def new_node_claim_env(**fields: Any) -> FakeEnvironment:
    return FakeEnvironment(node_claim(is_new=True, **fields))


def launched_env(*others: Any, **fields: Any) -> FakeEnvironment:
    """A launched Machine without a node."""
    fields.setdefault("conditions", LAUNCHED)
    return FakeEnvironment(node_claim(node_name="", **fields), *others, instances=[instance()])


def registered_env(joined: Node, **fields: Any) -> FakeEnvironment:
    """A Machine for which this node has registered."""
    conditions = (condition(CLAIM_LAUNCHED), condition(CLAIM_REGISTERED))
    return FakeEnvironment(
        node_claim(conditions=conditions, **fields), joined, instances=[instance()]
    )


def deleted_node_env(
    *others: Any, settings: Settings = Settings(), **fields: Any
) -> FakeEnvironment:
    """Managed node a was just deleted, and its claim has no finalizer."""
    fields.setdefault("deleted_at", builders.NOW)
    return FakeEnvironment(
        node(**fields),
        builders.node_claim(finalizers=()),
        *others,
        instances=[instance()],
        settings=settings,
    )


def terminated_ids(env: FakeEnvironment) -> list[str]:
    """The provider IDs of all terminate calls."""
    return [effect.provider_id for effect in env.effects_by_type(Terminate)]
