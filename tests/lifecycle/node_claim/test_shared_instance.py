"""Two Machines claim one instance: only deleting the last one terminates it."""

import pytest

from tests.support import builders
from tests.support.builders import instance, node, node_claim, owner, pod
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import ALL, MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import get_node
from unmoor.model import names
from unmoor.model.core.meta import Object, OwnerReference
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import Delete, Evict, Patch, Terminate
from unmoor.steps.verdict import Reason

FIRST = owner("NodeClaim", "m-a", "uid-machine-m-a")
SECOND = owner("NodeClaim", "m-b", "uid-machine-m-b")
UNREGISTERED = (
    builders.condition("Launched"),
    builders.condition("Registered", "False", since=builders.NOW),
)
DUPLICATE = node_claim("m-b", provider_id="sim:///a")


def owner_uids(env: FakeEnvironment) -> list[str]:
    return [ref.uid for ref in get_node(env).metadata.owner_references]


def deleted_node_claim_env(
    *others: Object, owners: tuple[OwnerReference, ...] = (FIRST,)
) -> FakeEnvironment:
    return FakeEnvironment(
        node_claim(deleted_at=builders.NOW),
        node(owners=owners),
        pod(),
        *others,
        instances=[instance()],
    )


def test_deleting_one_node_claim_keeps_instance_and_node() -> None:
    env = deleted_node_claim_env(DUPLICATE)
    env.run(MACHINE, TERMINATION, for_s=300, tick_s=5)

    assert env.names("NodeClaim") == ["m-b"]
    assert env.names("Node") == ["a"]
    assert (
        env.effects_by_type(Terminate)
        == env.effects_by_type(Delete)
        == env.effects_by_type(Evict)
        == []
    )


def test_node_ownership_is_transferred_first() -> None:
    """A node whose only owner is deleted would be garbage collected."""
    env = deleted_node_claim_env(DUPLICATE)
    env.step(MACHINE, "m-a")
    assert owner_uids(env) == [SECOND.uid]
    assert env.names("NodeClaim") == ["m-a", "m-b"]

    env.step(MACHINE, "m-a")
    assert env.names("NodeClaim") == ["m-b"]


@pytest.mark.parametrize(
    ("other", "expected_owners"),
    [
        (DUPLICATE, [SECOND.uid]),
        (node_claim("m-b", provider_id="sim:///a", is_ours=False), []),
        (node_claim("m-b", is_new=True, annotations={names.LINKED: "sim:///a"}), [SECOND.uid]),
    ],
    ids=["ours", "other-owner", "linked-and-not-launched"],
)
def test_any_other_claimant_keeps_the_instance(other: Object, expected_owners: list[str]) -> None:
    env = deleted_node_claim_env(other)
    env.settle(MACHINE)

    assert env.view.node_claim("m-a") is None
    assert owner_uids(env) == expected_owners
    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []


def test_event_is_published_on_both_node_claims() -> None:
    env = deleted_node_claim_env(DUPLICATE, owners=(FIRST, SECOND))
    env.settle(MACHINE)
    events = [
        event
        for event in env.events("ClaimedTwice")
        if "the instance and its node are kept" in event.message
    ]

    assert sorted(event.regarding.name for event in events) == ["m-a", "m-b"]
    assert "delete that NodeClaim too to terminate them" in events[0].message


def test_deleting_last_node_claim_terminates_instance() -> None:
    env = deleted_node_claim_env(node_claim("m-b", provider_id="sim:///a", deleted_at=builders.NOW))
    env.run(MACHINE, TERMINATION, for_s=60)

    assert env.names("NodeClaim") == env.names("Node") == []
    assert {effect.provider_id for effect in env.effects_by_type(Terminate)} == {"sim:///a"}


def test_deleting_node_terminates_instance_despite_other_claimants() -> None:
    env = FakeEnvironment(
        node(deleted_at=builders.NOW),
        node_claim(),
        node_claim("m-b", provider_id="sim:///a"),
        node_claim("m-c", is_new=True, annotations={names.LINKED: "sim:///a"}),
        instances=[instance()],
    )
    env.run(TERMINATION, MACHINE, for_s=30)

    assert env.names("Node") == env.names("NodeClaim") == []
    assert env.cloud["sim:///a"].state.is_terminating


def test_duplicate_claim_only_warns() -> None:
    env = FakeEnvironment(node_claim(), DUPLICATE, node(), instances=[instance()])
    env.run(*ALL, for_s=120)
    verdicts = [
        verdict
        for verdict in env.step(MACHINE, "m-b").verdicts
        if verdict.reason is Reason.DUPLICATE_PROVIDER_ID
    ]

    assert (
        "m-b and m-a claim the same instance sim:///a; delete the duplicate" in verdicts[0].message
    )
    assert {event.regarding.name for event in env.events("ClaimedTwice")} == {"m-a", "m-b"}
    assert env.effects_by_type(Delete) == env.effects_by_type(Terminate) == []


def test_second_node_claim_becomes_node_owner_too() -> None:
    second = node_claim("m-b", provider_id="sim:///a", conditions=UNREGISTERED)
    env = FakeEnvironment(node_claim(), second, node(owners=(FIRST,)), instances=[instance()])
    env.settle(MACHINE)

    assert owner_uids(env) == [FIRST.uid, SECOND.uid]
    current = env.view.node_claim("m-b")
    assert current is not None
    assert current.is_registered


def test_unmanaged_node_is_not_patched() -> None:
    unmanaged = node_claim(is_ours=False)
    second = node_claim("m-b", provider_id="sim:///a", conditions=UNREGISTERED)
    env = FakeEnvironment(
        unmanaged, second, node(owners=(FIRST,), is_ours=False), instances=[instance()]
    )
    env.settle(MACHINE)

    assert [effect for effect in env.effects_by_type(Patch) if effect.ref.kind == "Node"] == []


# Invalid links


def test_link_to_another_cloud_does_not_block_deletion() -> None:
    linked = {names.LINKED: "aws:///us-east-1a/i-1"}
    env = FakeEnvironment(
        node_claim(deleted_at=builders.NOW, provider_id="", conditions=(), annotations=linked)
    )
    env.settle(MACHINE)

    assert env.names("NodeClaim") == []
    assert env.effects_by_type(Terminate) == []


def test_malformed_link_does_not_block_deletion() -> None:
    linked = {names.LINKED: "sim://nonsense"}
    env = FakeEnvironment(
        node_claim(deleted_at=builders.NOW, provider_id="", conditions=(), annotations=linked)
    )
    env.termination_problem = Problem(ProblemKind.INVALID, "invalid provider id")
    env.run(MACHINE, for_s=10)

    assert env.names("NodeClaim") == []


def test_rejected_termination_is_reported() -> None:
    env = FakeEnvironment(node_claim(deleted_at=builders.NOW), instances=[instance()])
    env.termination_problem = Problem(ProblemKind.FORBIDDEN, "access denied")
    env.run(MACHINE, for_s=30)

    assert env.names("NodeClaim") == ["m-a"]
    event = env.events("TerminationRefused")[0]
    assert (event.regarding.name, event.is_warning) == ("m-a", True)
    assert "sim:///a (forbidden): access denied" in event.message
