"""An instance is not terminated while a node may belong to it."""

import pytest

from tests.support.builders import (
    NOW,
    instance,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import CONDITIONS, GARBAGE_COLLECTION, MACHINE, TERMINATION
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.model.state.snapshot import DecodeFailure
from unmoor.steps.effects import Terminate

RECONCILERS = (MACHINE, TERMINATION, GARBAGE_COLLECTION, CONDITIONS)
DECODE_ERROR = DecodeFailure("status.conditions: no such time")


def terminated_ids(env: FakeEnvironment) -> list[str]:
    return [effect.provider_id for effect in env.effects_by_type(Terminate)]


@pytest.mark.parametrize(
    ("deleted", "unreadable"),
    [
        (node_claim(deleted_at=NOW), "a"),
        (node_claim(deleted_at=NOW, node_name=""), "whatever"),
    ],
    ids=["its registered node", "any node, if none has registered"],
)
def test_undecodable_node_keeps_instance_of_deleted_node_claim(
    deleted: NodeClaim, unreadable: str
) -> None:
    """Applies after a restart; before it, the last decodable version of the node is known."""
    env = FakeEnvironment(deleted, pod(), instances=[instance()])
    env.view._undecodable["Node"]["", unreadable] = DECODE_ERROR
    env.run(*RECONCILERS, for_s=60)
    assert terminated_ids(env) == []
    event = env.events("NodeDoubtful")[0]
    assert event.is_warning
    assert f"node {unreadable} cannot be decoded (status.conditions: no such time)" in event.message

    env.view._undecodable["Node"].clear()
    env.run(*RECONCILERS, for_s=60)
    assert terminated_ids(env) == ["sim:///a"]


def missed_node_env() -> FakeEnvironment:
    """A node with a pod registered while the watch was stalled."""
    env = FakeEnvironment(pod(grace_s=30), node_pool(), instances=[instance(token="x-1")])
    env.missed_by_watch = [node(is_joined=False)]
    return env


def test_node_missed_by_watch_is_drained_before_termination() -> None:
    env = missed_node_env()
    env.put(node_claim(deleted_at=NOW, node_name=""))
    env.run(*RECONCILERS, for_s=20)
    assert (terminated_ids(env), env.names("Pod")) == ([], ["web-1"])

    env.run(*RECONCILERS, for_s=120)
    assert (terminated_ids(env), env.names("Node"), env.names("NodeClaim")) == (
        ["sim:///a"],
        [],
        [],
    )


def test_node_missed_by_watch_is_drained_before_instance_gc() -> None:
    env = missed_node_env()
    env.run(*RECONCILERS, for_s=20)
    assert (terminated_ids(env), env.names("Pod")) == ([], ["web-1"])

    env.run(*RECONCILERS, for_s=240)
    assert (terminated_ids(env), env.names("Node")) == (["sim:///a"], [])


@pytest.mark.parametrize("node_claims", [(node_claim(deleted_at=NOW, node_name=""),), ()])
def test_failed_node_list_blocks_termination(node_claims: tuple[NodeClaim]) -> None:
    env = missed_node_env()
    for deleted in node_claims:
        env.put(deleted)
    env.missed_by_watch = []
    env.live_read_problem = Problem(ProblemKind.UNKNOWN, "timeout")
    env.run(*RECONCILERS, for_s=300)
    assert terminated_ids(env) == []
    assert "failed while listing nodes" in env.events("NotConfirmed")[0].message

    env.live_read_problem = None
    env.run(*RECONCILERS, for_s=150)
    assert terminated_ids(env) == ["sim:///a"]


def test_undecodable_node_of_another_node_claim_does_not_block() -> None:
    env = FakeEnvironment(node_claim(deleted_at=NOW), instances=[instance()])
    env.view._undecodable["Node"]["", "b"] = DECODE_ERROR
    env.run(*RECONCILERS, for_s=60)
    assert terminated_ids(env) == ["sim:///a"]


def test_recreated_node_without_provider_id_is_drained_before_termination() -> None:
    """A kubelet that is restarted soon still runs the pods that are bound to its node."""
    recreated = node(is_joined=False, provider_id="")
    env = FakeEnvironment(
        node_claim(deleted_at=NOW), recreated, pod(grace_s=30), instances=[instance()]
    )
    env.run(*RECONCILERS, for_s=60)
    assert terminated_ids(env) == []
    assert "node a has no providerID yet" in env.events("NodeDoubtful")[0].message

    env.change(env.view.node("a"), spec__provider_id="sim:///a")
    env.run(*RECONCILERS, for_s=20)
    assert (terminated_ids(env), env.names("Pod")) == ([], ["web-1"])
    env.run(*RECONCILERS, for_s=120)
    assert (terminated_ids(env), env.names("Node"), env.names("NodeClaim")) == (
        ["sim:///a"],
        [],
        [],
    )


def test_same_named_node_of_another_node_claim_does_not_block() -> None:
    other = node(is_joined=False, provider_id="sim:///other")
    env = FakeEnvironment(node_claim(deleted_at=NOW), other, instances=[instance()])
    env.run(*RECONCILERS, for_s=60)
    assert terminated_ids(env) == ["sim:///a"]
    assert env.names("Node") == ["a"]


def test_undecodable_node_blocks_instance_gc() -> None:
    env = FakeEnvironment(node_pool(), pod(), instances=[instance(token="x-1")])
    env.view._undecodable["Node"]["", "a"] = DECODE_ERROR
    env.run(*RECONCILERS, for_s=180)
    assert terminated_ids(env) == []
    assert "node a cannot be decoded" in env.events("InstanceLeftAlone")[0].message

    env.view._undecodable["Node"].clear()
    env.run(*RECONCILERS, for_s=180)
    assert terminated_ids(env) == ["sim:///a"]
