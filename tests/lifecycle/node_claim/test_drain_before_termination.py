"""A node is drained before its instance terminates, whether or not it was registered."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    instance,
    node,
    node_claim,
    node_pool,
    pdb,
    pod,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import GARBAGE_COLLECTION, MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import get_node, terminated_ids
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.steps.effects import AnyEffect, Delete, Observe, Terminate

FINALIZER = names.TERMINATION_FINALIZER
STARTUP = Taint(key="example.org/agent", effect="NoExecute")


def test_recreated_node_is_registered_again() -> None:
    env = FakeEnvironment(node_claim(startup_taints=(STARTUP,)), node(), instances=[instance()])
    env.settle(MACHINE)
    env.drop(get_node(env))
    env.put(builders.replace_fields(node(is_joined=False), metadata__uid="uid-recreated"))
    env.settle(MACHINE)

    assert get_node(env).metadata.finalizers == (FINALIZER,)
    assert [ref.name for ref in get_node(env).metadata.owner_references] == ["m-a"]
    assert get_node(env).spec.taints == (STARTUP,)
    assert not get_node(env).is_initialized

    env.change(get_node(env), spec__taints=())
    env.settle(MACHINE)
    assert get_node(env).is_initialized
    assert get_node(env).spec.taints == ()


@pytest.mark.parametrize(
    "node_claim_fields",
    [{}, {"provider_id": "", "conditions": (), "annotations": {names.LINKED: "sim:///a"}}],
    ids=["launched", "linked"],
)
def test_unregistered_node_is_still_drained(
    node_claim_fields: dict[str, Any],
) -> None:
    env = FakeEnvironment(
        node_claim(deleted_at=builders.NOW, **node_claim_fields),
        node(is_joined=False),
        pod(),
        pdb(),
        instances=[instance()],
    )
    env.run(MACHINE, TERMINATION, for_s=30)
    assert env.names("Pod") == ["web-1"]
    assert terminated_ids(env) == []
    assert get_node(env).is_deleting

    env.drop(env.view._objects["PodDisruptionBudget"]["shop", "web"])
    env.run(MACHINE, TERMINATION, for_s=60)
    assert env.names("Node") == env.names("NodeClaim") == []
    assert set(terminated_ids(env)) == {"sim:///a"}


def test_node_of_orphaned_instance_is_drained_without_finalizer() -> None:
    env = FakeEnvironment(
        node(finalizers=()), pod(), pdb(), node_pool(), instances=[instance(token="x-1")]
    )
    env.run(GARBAGE_COLLECTION, TERMINATION, for_s=60)

    assert env.names("Pod") == ["web-1"]
    assert terminated_ids(env) == []
    assert get_node(env).is_deleting


class LaggingWatchEnvironment(FakeEnvironment):
    """The Machine watch lags, so only a live read finds ``unwatched_machine``."""

    unwatched_node_claim: NodeClaim | None = None

    def apply(self, effect: AnyEffect) -> Problem | None:
        is_live_read = isinstance(effect, Observe) and effect.kind is QueryKind.OBJECT
        if is_live_read and self.unwatched_node_claim is not None:
            self.put(self.unwatched_node_claim)
        return super().apply(effect)


def test_node_claim_missed_by_watch_keeps_its_instance() -> None:
    env = LaggingWatchEnvironment(node(), pod(), node_pool(), instances=[instance()])
    env.unwatched_node_claim = node_claim()
    env.run(GARBAGE_COLLECTION, for_s=60)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []
    assert env.names("NodeClaim") == ["m-a"]


def test_failed_node_claim_read_blocks_instance_gc() -> None:
    env = FakeEnvironment(node_pool(), instances=[instance()])
    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.OBJECT
    env.run(GARBAGE_COLLECTION, for_s=60)
    assert env.effects_by_type(Terminate) == []

    env.fails = lambda _: False
    env.run(GARBAGE_COLLECTION, for_s=60)
    assert terminated_ids(env) == ["sim:///a"]
