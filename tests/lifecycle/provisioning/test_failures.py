"""Provisioning while the cloud, the API server or the machines fail."""

from itertools import pairwise

import pytest

from tests.support import builders
from tests.support.builders import condition, node
from tests.support.engine.objects import make_requirement
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import (
    ANTI_AFFINITY,
    SINGLE,
    list_node_claims,
    mark_unavailable,
    node_pool,
    only_node_claim,
    pending_env,
    pending_pod,
    provisioned_env,
    requirements_by_key,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import MACHINE, PROVISIONING
from unmoor.lifecycle.provisioning.controller import MAX_CREATES_PER_STEP
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import AnyEffect, Create, Launch

UNREACHABLE = Taint(key=names.UNREACHABLE, effect="NoSchedule")


@pytest.mark.parametrize("sold_out", [1, len(SINGLE.offerings)])
def test_in_flight_node_claim_with_unavailable_type_is_not_duplicated(sold_out: int) -> None:
    """Its launch may still succeed. If it fails, the Machine is deleted and replaced."""
    only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [SINGLE.name]}
    node_pools = (node_pool("picky", weight=9, requirements=[only]), node_pool())
    env = provisioned_env(
        pending_pod(), *node_pools, types=(SINGLE, instance_type("other", price=9.0))
    )
    [kept] = list_node_claims(env)
    mark_unavailable(env, SINGLE, SINGLE.offerings[:sold_out])
    env.run(PROVISIONING, for_s=60, tick_s=10)

    assert kept.node_pool_name == "picky"
    assert list_node_claims(env) == [kept]
    assert unschedulable_pods(env) == []


def test_pod_keeps_its_in_flight_node_claim_when_the_type_that_it_fits_is_unavailable() -> None:
    small, large = instance_type("small", cpu=2), instance_type("large", cpu=8)
    either = make_requirement(names.INSTANCE_TYPE, "In", small.name, large.name)
    unlaunched = builders.node_claim("m-a", is_new=True, requirements=(either,))
    types = (small, large, instance_type("other", cpu=16))
    env = provisioned_env(pending_pod(cpu="3"), unlaunched, types=types)
    mark_unavailable(env, large, large.offerings)
    env.run(PROVISIONING, for_s=60, tick_s=10)

    assert [node_claim.name for node_claim in list_node_claims(env)] == ["m-a"]


@pytest.mark.parametrize(("gone_s", "node_claims"), [(60, 1), (280, 1), (320, 2)])
def test_unreachable_node_counts_as_capacity_only_briefly(gone_s: float, node_claims: int) -> None:
    """kube-scheduler binds nothing there, so the pod eventually gets a new machine."""
    env = provisioned_env(node("a", taints=(UNREACHABLE,)), builders.node_claim("m-a"))
    ready = condition("Ready", "Unknown", since=env.moment.wall)
    env.change(env.view.node("a"), status__conditions=(ready,))
    env.put(pending_pod())
    env.run(PROVISIONING, for_s=gone_s, tick_s=10)

    assert len(list_node_claims(env)) == node_claims


def test_node_that_recovers_in_time_needs_no_node_claim() -> None:
    env = provisioned_env(node("a", taints=(UNREACHABLE,)), builders.node_claim("m-a"))
    ready = condition("Ready", "Unknown", since=env.moment.wall)
    env.change(env.view.node("a"), status__conditions=(ready,))
    env.put(pending_pod())
    env.run(PROVISIONING, for_s=200, tick_s=10)
    env.change(env.view.node("a"), spec__taints=())
    env.run(PROVISIONING, for_s=200, tick_s=10)

    assert [created.name for created in list_node_claims(env)] == ["m-a"]


@pytest.mark.parametrize("is_on_sale", [True, False])
def test_node_claim_launched_with_unexpected_type_is_not_duplicated(*, is_on_sale: bool) -> None:
    """The label is set one step before the Launched condition (T316)."""
    launched_type = builders.instance().instance_type
    types = [
        instance_type(name, zones=("z1",), offered_in=[("z1", names.ON_DEMAND)])
        for name in ("asked-for", *([launched_type] if is_on_sale else []))
    ]
    only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["asked-for"]}
    env = provisioned_env(pending_pod(), node_pool(requirements=[only]), types=tuple(types))
    first = only_node_claim(env)
    for _ in range(6):
        env.step(MACHINE, first.name)
        env.run(PROVISIONING, for_s=12, tick_s=6)

    assert only_node_claim(env).metadata.labels[names.INSTANCE_TYPE] == launched_type


def test_insufficient_capacity_launches_one_node_claim_at_a_time() -> None:
    """Until one is launched; then the others follow."""
    env = provisioned_env(
        *(pending_pod(f"web-{number}", spec={"affinity": ANTI_AFFINITY}) for number in range(4))
    )
    no_capacity = Problem(ProblemKind.INSUFFICIENT_CAPACITY, "there is none")
    env.launch_problems = [no_capacity] * 6
    counts = []
    for _ in range(5):
        env.run(MACHINE, PROVISIONING, for_s=10, tick_s=0.5)
        counts.append(len(env.effects_by_type(Create)))
    [message] = {event.message.partition(": ")[2] for event in env.events("FailedScheduling")}

    assert counts == [5, 6, 7, 10, 10]
    assert message == (
        "pool default is on hold, because "
        "its last launch failed with insufficient capacity: there is "
        "none; launching one NodeClaim at a time (at default)"
    )


# Rejected creates


def is_creation(effect: AnyEffect) -> bool:
    return isinstance(effect, Create)


def test_rejected_create_is_reported_on_node_pool_and_pods() -> None:
    env = pending_env(pending_pod())
    env.refuses = is_creation
    env.run(PROVISIONING, for_s=25)
    [reported] = {
        (published.regarding.name, published.message) for published in env.events("FailedCreate")
    }

    assert reported[0] == "default"
    assert (
        "rejected the NodeClaims of NodePool default (forbidden): denied by a webhook"
        in reported[1]
    )
    assert all(published.is_warning for published in env.events("FailedCreate"))
    [event] = env.events("FailedScheduling")
    assert event.message == (
        "pod shop/web-1 is unschedulable on existing and new nodes: "
        "pool default is on hold, because "
        "the API server rejected its NodeClaims (forbidden): denied by a webhook (at default)"
    )


def test_rejected_create_is_retried_singly_with_backoff() -> None:
    pods = [pending_pod(f"web-{number}", spec={"affinity": ANTI_AFFINITY}) for number in range(4)]
    env = pending_env(*pods)
    env.refuses = is_creation
    tried = []
    for _ in range(1_000):
        env.step(PROVISIONING, "all")
        tried.append(len(env.effects_by_type(Create)))
        env.wait(1)
    steps = [at for at in range(1, 1_000) if tried[at] != tried[at - 1]]

    assert [tried[at] - tried[at - 1] for at in steps] == [4, *[1] * (len(steps) - 1)]
    gaps = [later - sooner for sooner, later in pairwise(steps)]
    assert gaps == sorted(gaps)
    assert (gaps[0], gaps[-1]) == (10, 300)
    assert len(env.events("FailedCreate")) == len(steps)


def test_remaining_node_claims_follow_a_successful_create() -> None:
    pods = [pending_pod(f"web-{number}", spec={"affinity": ANTI_AFFINITY}) for number in range(4)]
    env = pending_env(*pods)
    env.refuses = is_creation
    env.run(PROVISIONING, for_s=60)
    env.refuses = lambda _: False
    env.run(PROVISIONING, for_s=60)

    assert len(list_node_claims(env)) == 4
    assert {event.regarding.name for event in env.events("FailedScheduling")} <= {
        pod.name for pod in pods
    }


def test_other_node_pools_are_unaffected() -> None:
    pods = [
        pending_pod(f"web-{name}", spec={"nodeSelector": {names.NODE_POOL: name}})
        for name in ("default", "other")
    ]
    env = pending_env(*pods, node_pool("default"), node_pool("other"))
    env.refuses = lambda effect: isinstance(effect, Create) and effect.ref.name[:7] == "default"
    env.run(PROVISIONING, for_s=60)

    assert [created.node_pool_name for created in list_node_claims(env)] == ["other"]
    assert unschedulable_pods(env) == ["web-default"]


def test_a_node_pool_beyond_its_limit_is_not_tried() -> None:
    env = pending_env(pending_pod(), node_pool(limits={"resources": {"cpu": "20"}}))
    env.refuses = is_creation
    env.run(PROVISIONING, for_s=5)
    before = len(env.effects_by_type(Create))
    env.change(env.view.node_pool("default"), status__resources={"cpu": "100"})
    env.run(PROVISIONING, for_s=60)

    assert before == len(env.effects_by_type(Create)) == 1


# Registration failures


def test_registration_timeout_switches_to_another_offering() -> None:
    """N18."""
    launched = builders.instance("i-0")
    kinds = tuple(
        instance_type(name, price=price, zones=("z1",), offered_in=[("z1", names.ON_DEMAND)])
        for name, price in ((launched.instance_type, 1.0), ("other", 2.0))
    )
    env = provisioned_env(pending_pod(), types=kinds)
    first = only_node_claim(env)
    env.run(MACHINE, PROVISIONING, for_s=930, tick_s=10)
    [second] = [created for created in list_node_claims(env) if not created.is_deleting]
    [event] = env.events("NeverRegistered")
    offering = f"{launched.instance_type} {launched.zone} {launched.capacity_type}"

    assert requirements_by_key(first)[names.INSTANCE_TYPE].values == (
        launched.instance_type,
        "other",
    )
    assert requirements_by_key(second)[names.INSTANCE_TYPE].values == ("other",)
    assert event.message.endswith(f"NodePool default avoids {offering} for 15m")
    requests = [effect.request for effect in env.effects_by_type(Launch)]
    assert [tuple(map(str, request.avoid)) for request in requests] == [(), (offering,)]


def test_nodes_that_never_become_ready_back_off_provisioning() -> None:
    """The second Machine follows after fifteen minutes, and later ones ever more slowly."""
    env = provisioned_env(pending_pod())
    created_at: list[float] = []
    for _ in range(6 * 60):
        env.run(MACHINE, PROVISIONING, for_s=60, tick_s=60)
        for created in list_node_claims(env)[len(created_at) :]:
            created_at.append(env.moment.mono)
            env.put(
                node(
                    f"n-{len(created_at)}",
                    provider_id=created.provider_id,
                    taints=(Taint(key=names.NOT_READY, effect="NoSchedule"),),
                    created_at=env.moment.wall,
                    is_joined=False,
                )
            )
    gaps = [round((later - sooner) / 60) for sooner, later in pairwise(created_at)]

    assert gaps == [15, 30, 60, 120]


@pytest.mark.slow
def test_excess_node_claims_are_created_in_the_next_step() -> None:
    pods = (
        pending_pod(f"web-{at}", spec={"affinity": ANTI_AFFINITY})
        for at in range(MAX_CREATES_PER_STEP + 2)
    )
    env = pending_env(*pods)
    env.step(PROVISIONING, "all")
    env.wait(2)
    env.step(PROVISIONING, "all")  # Requests the instance types.
    step = env.step(PROVISIONING, "all")

    assert len(env.effects_by_type(Create)) == MAX_CREATES_PER_STEP
    assert step.wake_at == env.moment.mono
    env.step(PROVISIONING, "all")
    assert len(env.effects_by_type(Create)) == MAX_CREATES_PER_STEP + 2
