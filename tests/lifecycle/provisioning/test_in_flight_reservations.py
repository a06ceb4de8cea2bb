"""An in-flight machine stays reserved for the pods that it was created for."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import structs

from tests.support.builders import node
from tests.support.engine.states import instance_type
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    launch_node_claims,
    list_node_claims,
    node_pool,
    pending_pod,
    provisioned_env,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.model import names
from unmoor.model.requirement import IN
from unmoor.steps.effects import Nominate, Publish

SMALL, BIG = instance_type("small", cpu=4), instance_type("m.large", cpu=4, price=9.0)
BIG_SELECTOR = {"nodeSelector": {names.INSTANCE_TYPE: "m.large"}}


def single_type_node_pool(name: str, of_type: str, **fields: Any) -> Any:
    requirement = {"key": names.INSTANCE_TYPE, "operator": IN, "values": [of_type]}
    return node_pool(name, requirements=[requirement], **fields)


def special_node_claim_env() -> FakeEnvironment:
    """A pod that needs the expensive type has its Machine; other pods get the cheap type."""
    env = provisioned_env(
        pending_pod("rare", cpu="1", spec=BIG_SELECTOR),
        single_type_node_pool("general", "small", weight=10),
        single_type_node_pool("special", "m.large"),
        types=(SMALL, BIG),
    )
    assert [node_claim.node_pool_name for node_claim in list_node_claims(env)] == ["special"]
    return env


def add_pending_pod(env: FakeEnvironment, pod: Any) -> None:
    env.put(pod)
    env.run(PROVISIONING, for_s=4)


def restart(env: FakeEnvironment) -> None:
    env.restart()
    env.run(PROVISIONING, for_s=4)


def do_nothing(_: FakeEnvironment) -> None: ...


def add_same_named_node(env: FakeEnvironment) -> None:
    """Add an unrelated node that has the Machine's name."""
    [first] = list_node_claims(env)
    env.put(node(first.name, allocatable={"cpu": "0"}))


@pytest.mark.parametrize("action", [do_nothing, launch_node_claims, restart, add_same_named_node])
def test_larger_later_pods_do_not_take_the_reservation(
    action: Callable[[FakeEnvironment], None],
) -> None:
    """T316."""
    env = special_node_claim_env()
    action(env)
    for number in range(5):
        add_pending_pod(env, pending_pod(f"large-{number}", cpu="3"))

    node_pools = [node_claim.node_pool_name for node_claim in list_node_claims(env)]
    assert node_pools.count("special") == 1
    assert node_pools.count("general") == 5


def test_reservation_survives_restart() -> None:
    env = special_node_claim_env()
    [first] = list_node_claims(env)
    assert first.metadata.annotations[names.CREATED_FOR] == "shop/rare"
    env.put(pending_pod("large", cpu="3"))
    restart(env)

    assert sorted(node_claim.node_pool_name for node_claim in list_node_claims(env)) == [
        "general",
        "special",
    ]


@pytest.mark.parametrize("value", ["", ",", "rare", "shop/", "/", "shop/rare/", "x" * 100_000])
def test_malformed_made_for_annotation_is_harmless(value: str) -> None:
    env = special_node_claim_env()
    [first] = list_node_claims(env)
    metadata = structs.replace(first.metadata, annotations={names.CREATED_FOR: value})
    env.put(structs.replace(first, metadata=metadata))
    restart(env)

    assert len(list_node_claims(env)) == 1, "there is room for it all the same"


def test_remaining_capacity_is_available_to_other_pods() -> None:
    env = special_node_claim_env()
    add_pending_pod(env, pending_pod("small", cpu="2"))

    assert len(list_node_claims(env)) == 1


def test_nominations_are_stable() -> None:
    env = provisioned_env(
        pending_pod("a-0", cpu="2"),
        pending_pod("a-1", cpu="1"),
        single_type_node_pool("general", "small"),
        types=(SMALL,),
    )
    for number in range(4):
        add_pending_pod(env, pending_pod(f"b-{number}", cpu="3"))

    events = [
        event for event in env.effects_by_type(Publish) if event.regarding.name.startswith("a-")
    ]
    assert len(events) == 2
    last = env.effects_by_type(Nominate)[-1].nominations
    assert {len(pods) for pods in last.values()} == {1, 2}


@pytest.mark.parametrize("action", [do_nothing, restart])
def test_nomination_order_is_preserved(action: Callable[[FakeEnvironment], None]) -> None:
    """The larger pod was placed second, after relaxing; the reverse order would not fit."""
    spread = {
        "topologyKey": names.ZONE,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }
    soft = {**spread, "topologyKey": "rack", "whenUnsatisfiable": "ScheduleAnyway"}
    large = pending_pod("large", cpu="2", spec={"topologySpreadConstraints": [soft]})
    small = pending_pod("small", cpu="1", spec={"topologySpreadConstraints": [spread]})
    env = provisioned_env(large, small, single_type_node_pool("general", "small"), types=(SMALL,))
    assert len(list_node_claims(env)) == 1
    action(env)
    env.run(PROVISIONING, for_s=60)

    assert len(list_node_claims(env)) == 1
