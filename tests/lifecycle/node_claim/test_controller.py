"""The Machine lifecycle: launch, liveness and deletion."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    at,
    instance,
    node,
    node_claim,
    node_pool,
    pod,
    replace_fields,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import (
    get_node,
    get_node_claim,
    launched_env,
    new_node_claim_env,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, CLAIM_REGISTERED
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import Delete, Launch, Observe, Patch, Publish, Terminate

CUSTOM_TAINT = Taint(key="example.org/mine", value="1", effect="NoSchedule")
STARTUP = Taint(key="example.org/agent", effect="NoExecute")


# Launch


def test_a_new_node_claim_is_launched_once() -> None:
    """Covers T123."""
    env = new_node_claim_env()
    env.run(MACHINE, for_s=10)

    assert len(env.effects_by_type(Launch)) == 1
    assert get_node_claim(env).provider_id == "sim:///i-0"


def test_launch_sets_condition_labels_and_capacity() -> None:
    """Covers T124."""
    env = new_node_claim_env()
    env.settle(MACHINE)
    current = get_node_claim(env)

    assert ("Launched", "True") in [
        (condition.type, condition.status) for condition in current.status.conditions
    ]
    assert current.metadata.labels[names.CAPACITY_TYPE] == names.ON_DEMAND
    assert current.metadata.labels[names.INSTANCE_TYPE] == "m.large"
    assert current.metadata.annotations[names.PRICE] == "unknown", "the cloud reported no price"
    assert names.PRICE_BOOK not in current.metadata.annotations
    assert current.status.capacity["cpu"] == "4"
    assert env.metric_total("machines_launched") == 1


def test_price_and_price_book_are_annotated() -> None:
    priced = replace_fields(instance("old"), price_usd_per_h=0.045764, price_book="mine.json")
    env = FakeEnvironment(
        node_claim(is_new=True, annotations={names.LINKED: "sim:///old"}), instances=[priced]
    )
    env.settle(MACHINE)
    annotations = get_node_claim(env).metadata.annotations

    assert (annotations[names.PRICE], annotations[names.PRICE_BOOK]) == ("0.04576", "mine.json")


def test_a_linked_node_claim_is_not_launched() -> None:
    """Covers T125."""
    env = FakeEnvironment(
        node_claim(is_new=True, annotations={names.LINKED: "sim:///old"}),
        instances=[instance("old")],
    )
    env.settle(MACHINE)

    current = get_node_claim(env)

    assert env.effects_by_type(Launch) == []
    assert current.is_launched
    assert (current.provider_id, current.zone) == ("sim:///old", "z1")
    assert current.metadata.labels[names.INSTANCE_TYPE] == "m.large"
    assert (current.status.capacity["cpu"], current.status.allocatable["cpu"]) == ("4", "3900m")


def test_linked_node_claim_without_instance_is_deleted() -> None:
    """Covers T125."""
    env = new_node_claim_env(annotations={names.LINKED: "sim:///old"})
    env.settle(MACHINE)

    assert env.names("NodeClaim") == []
    assert [f.labels["reason"] for f in env.metrics if f.name == "machines_terminated"] == [
        "garbage_collected"
    ]


def test_insufficient_capacity_deletes_node_claim() -> None:
    """Covers T126."""
    env = new_node_claim_env()
    env.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, "none " * 100)]
    env.settle(MACHINE)

    assert env.names("NodeClaim") == []
    event = env.events("InsufficientCapacityError")[0]
    assert event.is_warning
    assert "..." in event.message
    assert len(event.message) < 350
    assert [f.labels["reason"] for f in env.metrics if f.name == "machines_terminated"] == [
        "insufficient_capacity"
    ]


def test_attempt_is_persisted_before_launch() -> None:
    env = new_node_claim_env()
    env.settle(MACHINE)
    written = next(
        n
        for n, effect in enumerate(env.effects)
        if isinstance(effect, Patch) and names.LAUNCH_ATTEMPT in str(effect.body)
    )
    launch = next(n for n, effect in enumerate(env.effects) if isinstance(effect, Launch))

    assert written < launch
    assert env.effects_by_type(Launch)[0].request.token == "uid-machine-m-a-1"


def test_lost_response_is_retried_with_same_token() -> None:
    env = new_node_claim_env()
    env.lost_launches = 3
    env.run(MACHINE, for_s=20)

    assert [effect.request.token for effect in env.effects_by_type(Launch)] == [
        "uid-machine-m-a-1"
    ] * 4
    assert len(env.cloud) == 1


def test_a_lost_status_does_not_launch_twice() -> None:
    env = new_node_claim_env()
    env.fails = lambda effect: isinstance(effect, Patch) and effect.subresource == "status"
    env.run(MACHINE, for_s=5)
    env.restart()
    env.fails = lambda _: False
    env.run(MACHINE, for_s=5)

    assert len(env.cloud) == 1
    assert get_node_claim(env).is_launched


def test_definite_failure_starts_new_attempt_with_backoff() -> None:
    env = new_node_claim_env()
    env.launch_problems = [Problem(ProblemKind.FAILED, "no")] * 5
    times = []
    for _ in range(60):
        before = len(env.effects_by_type(Launch))
        env.settle(MACHINE)
        times += [env.moment.mono - 1000.0] * (len(env.effects_by_type(Launch)) - before)
        env.wait(1)

    assert times == [0, 1, 3, 7, 15, 31]
    assert [effect.request.token[-2:] for effect in env.effects_by_type(Launch)] == [
        f"-{number}" for number in range(1, 7)
    ]
    assert get_node_claim(env).is_launched


@BOTH_KINDS
def test_launch_failure_sets_condition(
    pool_kind,
) -> None:
    env = new_node_claim_env()
    env.launch_problems = [Problem(ProblemKind.FAILED, "quota")]
    env.settle(MACHINE)
    failed = get_node_claim(env).condition(CLAIM_LAUNCHED)

    assert failed is not None
    status = "Unknown" if pool_kind is Origin.NODE_POOL else "False"
    assert (failed.status, failed.reason, failed.message) == (status, "LaunchFailed", "quota")


@pytest.mark.parametrize(
    "bad",
    [
        {"requests": {"cpu": "much"}},
        {"requirements": (NodeSelectorRequirement(key="a", operator="Like"),)},
    ],
)
def test_invalid_node_claim_is_reported_and_not_launched(bad: dict[str, Any]) -> None:
    env = new_node_claim_env(**bad)
    env.run(MACHINE, for_s=5)

    assert env.effects_by_type(Launch) == []
    assert "nodeclaim/m-a: spec." in env.events("Invalid")[0].message


def test_the_node_pool_owns_its_node_claims() -> None:
    """Covers R4."""
    env = FakeEnvironment(node_claim(is_new=True), node_pool())
    env.settle(MACHINE)
    owners = get_node_claim(env).metadata.owner_references

    assert [(ref.kind, ref.uid) for ref in owners] == [("NodePool", "uid-provisioner-default")]
    assert owners[0].block_owner_deletion


def test_unmanaged_node_claims_are_ignored() -> None:
    env = FakeEnvironment(
        node_claim(is_new=True, is_ours=False), node_claim("m-b", provider_id="aws:///z/i-1")
    )
    env.run(MACHINE, for_s=5)

    assert env.effects == env.effects_by_type(Publish)


# Liveness


def test_registered_node_claim_is_kept() -> None:
    """Covers T127."""
    env = launched_env(node(is_joined=False))
    env.settle(MACHINE)
    assert get_node_claim(env).is_registered

    env.run(MACHINE, for_s=1300, tick_s=60)

    assert env.names("NodeClaim") == ["m-a"]
    assert env.names("Node") == ["a"]


def test_node_claim_without_node_is_deleted() -> None:
    """Covers T128."""
    env = new_node_claim_env(created_at=builders.NOW)
    env.run(MACHINE, for_s=890, tick_s=10)
    assert get_node_claim(env).is_launched

    env.run(MACHINE, for_s=20, tick_s=10)  # The timeout is 15 min.
    assert env.names("NodeClaim") == []
    assert [f.labels["reason"] for f in env.metrics if f.name == "machines_terminated"] == [
        "liveness"
    ]


def test_node_claim_whose_launch_keeps_failing_is_deleted() -> None:
    """Covers T129."""
    env = new_node_claim_env(created_at=builders.NOW)
    env.launch_problems = [Problem(ProblemKind.FAILED, "no")] * 1000
    env.run(MACHINE, for_s=890, tick_s=10)
    assert not get_node_claim(env).is_launched
    assert len(env.effects_by_type(Launch)) > 10

    env.run(MACHINE, for_s=20, tick_s=10)
    assert env.names("NodeClaim") == []
    assert env.cloud == {}


def test_new_reason_does_not_reset_liveness_timeout() -> None:
    env = new_node_claim_env(created_at=builders.NOW)
    env.launch_problems = [Problem(ProblemKind.FAILED, "no")] * 9
    env.run(MACHINE, for_s=600, tick_s=10)
    current = get_node_claim(env).condition(CLAIM_REGISTERED)

    assert current is not None
    assert (current.reason, current.last_transition_time) == ("NodeNotFound", builders.NOW)


# Deletion


def deleted_node_claim_env(
    *others: Any, instances: tuple[str, ...] = ("a",), **fields: Any
) -> FakeEnvironment:
    return FakeEnvironment(
        node_claim(deleted_at=builders.NOW, **fields),
        *others,
        instances=[instance(name) for name in instances],
    )


def test_node_is_deleted_before_instance() -> None:
    """Covers T081."""
    env = deleted_node_claim_env(node())
    env.settle(MACHINE)
    assert get_node(env).is_deleting
    assert env.effects_by_type(Terminate) == []
    assert env.names("NodeClaim") == ["m-a"]

    env.drop(get_node(env))
    env.settle(MACHINE)
    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///a"]
    assert env.names("NodeClaim") == []


def test_node_is_drained_and_instance_terminated_once() -> None:
    """Covers T081."""
    env = deleted_node_claim_env(node(), pod())
    env.run(MACHINE, TERMINATION, for_s=29)
    assert env.effects_by_type(Terminate) == []

    env.run(MACHINE, TERMINATION, for_s=2)
    assert env.names("Node") == env.names("NodeClaim") == []
    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///a"]


def test_all_nodes_of_the_node_claim_are_deleted() -> None:
    """Covers T082."""
    env = deleted_node_claim_env(*(node(name, provider_id="sim:///a") for name in "abc"))
    env.settle(MACHINE)

    assert [get_node(env, name).is_deleting for name in "abc"] == [True] * 3
    assert sorted(effect.ref.uid for effect in env.effects_by_type(Delete)) == [
        "uid-node-a",
        "uid-node-b",
        "uid-node-c",
    ]


def test_linked_node_claim_terminates_linked_instance() -> None:
    """Covers T083."""
    env = deleted_node_claim_env(
        annotations={names.LINKED: "sim:///old"}, provider_id="", instances=("old",), conditions=()
    )
    env.settle(MACHINE)

    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///old"]
    assert env.names("NodeClaim") == []


def test_node_claim_is_kept_while_its_node_exists() -> None:
    """Covers T084."""
    env = deleted_node_claim_env(node(), pod(), builders.pdb())
    env.run(MACHINE, TERMINATION, for_s=60)

    assert env.names("NodeClaim") == ["m-a"]
    assert env.effects_by_type(Terminate) == []


def test_unlaunched_node_claim_is_removed_without_termination() -> None:
    """Covers T085."""
    env = deleted_node_claim_env(provider_id="", conditions=())
    env.settle(MACHINE)

    assert env.effects_by_type(Terminate) == []
    assert env.names("NodeClaim") == []


def test_nodes_without_provider_id_are_not_deleted() -> None:
    """Covers T086."""
    nodes = [node(name, provider_id="") for name in "abcdefghij"]
    env = deleted_node_claim_env(*nodes, provider_id="", conditions=())
    env.run(MACHINE, for_s=5)

    assert [get_node(env, name).is_deleting for name in "abcdefghij"] == [False] * 10
    assert env.names("NodeClaim") == []


def test_unrecorded_launch_is_terminated_on_deletion() -> None:
    env = new_node_claim_env(created_at=at(0))
    env.fails = lambda effect: isinstance(effect, Patch) and "launched instance" in effect.cause
    env.settle(MACHINE)
    assert not get_node_claim(env).provider_id
    env.change(get_node_claim(env), metadata__deletion_timestamp=builders.NOW)
    env.fails = lambda _: False
    env.settle(MACHINE)

    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///i-0"]


def test_failed_read_of_linked_instance_is_retried() -> None:
    env = FakeEnvironment(
        node_claim(is_new=True, annotations={names.LINKED: "sim:///old"}),
        instances=[instance("old")],
    )
    env.fails = lambda effect: isinstance(effect, Observe)
    env.run(MACHINE, for_s=5)
    failed = get_node_claim(env).condition(CLAIM_LAUNCHED)
    assert failed is not None
    assert failed.reason == "LinkFailed"

    env.fails = lambda _: False
    env.run(MACHINE, for_s=10)
    assert get_node_claim(env).is_launched


def test_single_valued_requirement_becomes_label_unless_cloud_sets_it() -> None:
    requirements = (
        NodeSelectorRequirement(key="team", operator="In", values=("shop",)),
        NodeSelectorRequirement(key="rack", operator="In", values=("r1",)),
        NodeSelectorRequirement(key="size", operator="In", values=("s", "m")),
    )
    env = new_node_claim_env(requirements=requirements, labels={"own": "1"})
    env.cloud["sim:///x"] = instance("x", token="uid-machine-m-a-1", labels={"rack": "r2"})
    env.settle(MACHINE)
    labels = get_node_claim(env).metadata.labels

    assert (labels["team"], labels["rack"], labels["own"]) == ("shop", "r2", "1")
    assert "size" not in labels


def test_failed_termination_is_retried() -> None:
    env = deleted_node_claim_env()
    env.fails = lambda effect: isinstance(effect, Terminate)
    env.run(MACHINE, for_s=12)

    assert 2 <= len(env.effects_by_type(Terminate)) <= 4
    assert env.names("NodeClaim") == ["m-a"]


def test_deleted_node_claim_without_termination_finalizer_is_ignored() -> None:
    env = deleted_node_claim_env(finalizers=("example.org/other",))
    env.run(MACHINE, for_s=5)

    assert env.effects == []
