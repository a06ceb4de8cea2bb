"""A provisioner's status, hash annotation and validation events."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    IDENTITY,
    at,
    node,
    node_claim,
    node_pool,
    replace_fields,
    with_budgets,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_pool import make_env
from tests.support.lifecycle.node_pool_status import active_condition, get_node_pool
from tests.support.lifecycle.reconcilers import PROVISIONER
from tests.support.pool_kinds import BOTH_KINDS, PROVISIONER_ONLY
from unmoor.lifecycle.status import undecodable
from unmoor.lifecycle.status.node_pool import MAX_CONDITION_ERRORS, MAX_REPORTED_ERRORS
from unmoor.model import names
from unmoor.model.core.meta import Condition, Object
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_pool import with_claim_spec, with_disruption
from unmoor.model.state.snapshot import DecodeFailure, OperatorIdentity
from unmoor.steps.effects import Patch
from unmoor.steps.step import Step
from unmoor.steps.verdict import Reason

HASH = names.NODE_POOL_HASH
FOREIGN = "2048156721467254012"
"""A hash that another controller wrote."""


def take_patches(env: FakeEnvironment) -> list[Patch]:
    """Return and clear the recorded patches."""
    patches = env.effects_by_type(Patch)
    env.effects.clear()
    return patches


def node_pool_node(name: str = "default", *, on: str = "a", **status: Any) -> Node:
    labels = {**node(on).metadata.labels, names.NODE_POOL: name}
    return replace_fields(node(on), metadata__labels=labels, **status)


# Validation


@BOTH_KINDS
def test_valid_node_pool_becomes_active_once() -> None:
    env = make_env(node_pool())

    assert (active_condition(env).status, active_condition(env).last_transition_time) == (
        "True",
        at(0),
    )
    assert env.events() == []
    assert len(take_patches(env)) == 2
    env.run(PROVISIONER, for_s=1000, tick_s=50)
    assert take_patches(env) == []


@BOTH_KINDS
def test_error_has_field_value_and_remedy(
    pool_kind,
) -> None:
    env = make_env(node_pool(weight=1000))

    reason = "NodePoolValidationFailed" if pool_kind is Origin.NODE_POOL else "Invalid"
    assert (active_condition(env).status, active_condition(env).reason) == ("False", reason)
    assert (
        active_condition(env).message == "spec.weight is '1000': must be at most 100; use 1 to 100"
    )
    (event,) = env.events("Invalid")
    assert (
        event.message == f"{pool_kind.terms.format_ref('default')}: {active_condition(env).message}"
    )
    assert event.is_warning
    assert event.regarding.name == "default"


@BOTH_KINDS
def test_malformed_budget_is_reported_on_its_node_pool(
    pool_kind,
) -> None:
    """It blocks disruption, but not provisioning. Covers W01."""
    bad = {"nodes": "10%", "schedule": "0 0 * * sat-sun", "duration": "24h"}
    env = make_env(with_budgets(node_pool(), bad))

    (event,) = env.events("Invalid")
    assert f"{pool_kind.terms.budgets}[0].schedule is '0 0 * * sat-sun'" in event.message
    assert 'such as "0 0 * * sat,sun"' in event.message
    assert active_condition(env).status == "True"


def test_excess_errors_are_counted() -> None:
    many = tuple(Taint(key=f"t{number}", effect="Boom") for number in range(90))
    env = make_env(with_claim_spec(node_pool(), taints=many))

    assert active_condition(env).message.count("unsupported value") == MAX_CONDITION_ERRORS
    assert active_condition(env).message.endswith(". 87 more fields are invalid")
    assert len(env.events("Invalid")) == MAX_REPORTED_ERRORS + 1
    assert "80 more" in env.events("Invalid")[-1].message


def test_invalid_node_pool_does_not_affect_others() -> None:
    env = make_env(node_pool(weight=1000), node_pool("good"), node_claim(node_pool="good"))

    assert (active_condition(env).status, active_condition(env, "good").status) == ("False", "True")
    assert get_node_pool(env, "good").status.resources["cpu"] == "4"


def test_transition_time_changes_only_with_status() -> None:
    env = make_env(node_pool(weight=1000))
    env.wait(60)
    env.change(get_node_pool(env), spec__weight=2000)
    env.settle(PROVISIONER)
    assert "'2000'" in active_condition(env).message
    assert active_condition(env).last_transition_time == at(0)

    env.change(get_node_pool(env), spec__weight=10)
    env.settle(PROVISIONER)
    assert (active_condition(env).status, active_condition(env).last_transition_time) == (
        "True",
        at(60),
    )


def test_foreign_conditions_are_kept() -> None:
    other = Condition(type="Other", status="True", last_transition_time=at(-5))
    env = make_env(replace_fields(node_pool(), status__conditions=(other,)))

    assert get_node_pool(env).status.conditions[0] == other
    assert active_condition(env).status == "True"


# Resources


def test_each_instance_counts_once() -> None:
    deleting = node_claim("m-c", node_name="c", deleted_at=at(0))
    env = make_env(
        node_pool(),
        node_claim("m-a", node_name="a"),
        node_pool_node(on="a"),
        node_claim("m-b", node_name=""),
        deleting,
        node_claim("m-new", is_new=True),
        node_claim("m-other", node_pool="other"),
        node_pool_node(
            on="d", status__capacity={"cpu": "1500m", "nvidia.com/gpu": 1, "hugepages-2Mi": "0"}
        ),
        node_pool_node("other", on="e"),
    )

    assert get_node_pool(env).status.resources == {
        "cpu": "13500m",
        "memory": "24Gi",
        "pods": "330",
        "nodes": "5",
        "nvidia.com/gpu": "1",
    }


def test_uninitialized_node_uses_node_claim_capacity() -> None:
    launched = node_claim(capacity={"cpu": "4", "nvidia.com/gpu": "2", "memory": "8Gi"})
    uninitialized = node_pool_node(status__capacity={"cpu": "4", "nvidia.com/gpu": "0"})
    uninitialized = replace_fields(uninitialized, metadata__labels={names.NODE_POOL: "default"})
    env = make_env(node_pool(), launched, uninitialized)

    assert get_node_pool(env).status.resources == {
        "cpu": "4",
        "memory": "8Gi",
        "nvidia.com/gpu": "2",
        "nodes": "1",
    }


def test_malformed_quantity_is_ignored() -> None:
    env = make_env(node_pool(), node_claim(capacity={"cpu": "lots", "memory": "8Gi"}))

    assert get_node_pool(env).status.resources == {"memory": "8Gi", "nodes": "1"}


def test_an_instance_with_two_node_claims_counts_once() -> None:
    twice = node_claim("m-b", provider_id=node_claim().provider_id)
    env = make_env(node_pool(), node_claim(), twice, node_pool_node())

    assert get_node_pool(env).status.resources["cpu"] == "4"


def test_removed_resources_leave_the_status() -> None:
    env = make_env(node_pool(), node_claim(capacity={"cpu": "4", "nvidia.com/gpu": "1"}))
    env.drop(env.view.node_claim("m-a"))
    env.put(node_claim("m-b", capacity={"cpu": "2"}))
    env.wait(1)
    env.settle(PROVISIONER)

    assert get_node_pool(env).status.resources == {"cpu": "2", "nodes": "1"}


def test_status_writes_are_rate_limited() -> None:
    env = make_env(node_pool())
    take_patches(env)
    for number in range(100):
        env.put(node_claim(f"m-{number}"))
        env.settle(PROVISIONER)
        env.wait(0.03)
    env.run(PROVISIONER, for_s=2)

    assert get_node_pool(env).status.resources["cpu"] == "400"
    assert 2 <= len(take_patches(env)) <= 4


@PROVISIONER_ONLY  # A NodePool has no such field.
def test_last_scale_time_is_newest_node_claim_creation() -> None:
    env = make_env(node_pool(), node_claim("m-a", created_at=at(-50)))
    assert get_node_pool(env).status.last_scale_time == at(-50)

    env.put(node_claim("m-b", created_at=at(3), is_new=True))
    env.wait(5)
    env.settle(PROVISIONER)
    env.drop(env.view.node_claim("m-b"))
    env.run(PROVISIONER, for_s=5)

    assert get_node_pool(env).status.last_scale_time == at(3)


# Hash


def test_hash_follows_static_fields() -> None:
    """Covers T373."""
    env = make_env(node_pool(annotations={"mine": "stays"}))
    before = get_node_pool(env).metadata.annotations
    assert before == {"mine": "stays", HASH: node_pool_hash(get_node_pool(env))}

    kubelet = KubeletConfiguration(max_pods=20)
    env.put(with_claim_spec(get_node_pool(env), kubelet=kubelet))
    env.settle(PROVISIONER)
    after = get_node_pool(env).metadata.annotations
    assert after == {"mine": "stays", HASH: node_pool_hash(get_node_pool(env))}
    assert after != before


def test_hash_ignores_behavioural_fields() -> None:
    """Covers T373."""
    env = make_env(node_pool())
    before = get_node_pool(env).metadata.annotations
    take_patches(env)
    env.change(with_disruption(get_node_pool(env), consolidate_after="30s"), spec__weight=7)
    env.settle(PROVISIONER)

    assert get_node_pool(env).metadata.annotations == before
    assert take_patches(env) == []


def test_the_hash_of_another_program_or_version_is_replaced() -> None:
    """Covers T373."""
    env = make_env(node_pool(annotations={HASH: FOREIGN}), node_claim())

    assert get_node_pool(env).metadata.annotations[HASH] == node_pool_hash(get_node_pool(env))


def test_invalid_spec_keeps_the_hash() -> None:
    env = make_env(node_pool())
    before = get_node_pool(env).metadata.annotations
    env.put(with_claim_spec(get_node_pool(env), taints=(Taint(key="a", effect="Boom"),)))
    env.settle(PROVISIONER)

    assert active_condition(env).status == "False"
    assert get_node_pool(env).metadata.annotations == before


# Ownership and other writers


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param([node_claim(is_ours=False)], id="a machine"),
        pytest.param(
            [replace_fields(node_pool_node(), metadata__annotations={})],
            id="a node without a machine",
        ),
    ],
)
def test_no_writes_when_all_instances_are_unmanaged(objects: list[Object]) -> None:
    env = make_env(node_pool(weight=1000, annotations={HASH: FOREIGN}), *objects)

    assert take_patches(env) == []
    assert get_node_pool(env).status.resources == {}


def test_all_instances_count_if_one_is_managed() -> None:
    env = make_env(node_pool(), node_claim("m-a", is_ours=False), node_claim("m-b"))

    assert get_node_pool(env).status.resources["cpu"] == "8"


@pytest.mark.parametrize(
    "identity",
    [OperatorIdentity(), OperatorIdentity(cluster="shop"), OperatorIdentity(scheme="sim")],
)
def test_no_writes_without_cluster_name_and_cloud(identity: OperatorIdentity) -> None:
    env = make_env(node_pool(weight=1000), identity=identity)

    assert take_patches(env) == []


def test_overwritten_status_is_restored_after_a_delay() -> None:
    env = make_env(node_pool(), node_claim())
    take_patches(env)
    for _ in range(20):
        env.change(get_node_pool(env), status__resources={"cpu": "1"})
        env.run(PROVISIONER, for_s=5)
    assert take_patches(env) == []

    env.run(PROVISIONER, for_s=300, tick_s=10)
    assert get_node_pool(env).status.resources["cpu"] == "4"
    assert len(take_patches(env)) == 1


def test_equivalent_quantities_are_not_rewritten() -> None:
    env = make_env(node_pool(), node_claim())
    take_patches(env)
    same = {"cpu": "4000m", "memory": "8192Mi", "pods": 110, "nodes": 1}
    env.change(get_node_pool(env), status__resources=same)
    env.run(PROVISIONER, for_s=400, tick_s=10)

    assert take_patches(env) == []


@pytest.mark.parametrize("status", [{"cpu": "lots"}, {"cpu": "4", "memory": "?"}])
def test_malformed_status_is_replaced(status: Any) -> None:
    env = make_env(replace_fields(node_pool(), status__resources=status), node_claim())

    assert get_node_pool(env).status.resources["cpu"] == "4"


def test_failed_write_is_retried() -> None:
    env = FakeEnvironment(node_pool(), node_claim(), identity=IDENTITY)
    env.fails = lambda effect: isinstance(effect, Patch)
    env.run(PROVISIONER, for_s=5)
    env.fails = lambda _: False
    env.run(PROVISIONER, for_s=5)

    assert get_node_pool(env).status.resources["cpu"] == "4"
    assert HASH in get_node_pool(env).metadata.annotations


def test_restart_causes_no_writes() -> None:
    env = make_env(node_pool(), node_claim())
    take_patches(env)
    env.restart()
    env.run(PROVISIONER, for_s=5)

    assert take_patches(env) == []


def test_deleting_node_pool_is_ignored() -> None:
    env = FakeEnvironment(node_pool(weight=1000, deleted_at=at(0)), identity=IDENTITY)

    assert env.step(PROVISIONER, "default") == Step()


# Undecodable pools


def test_undecodable_node_pool_is_reported_and_not_written() -> None:
    env = make_env(node_pool())
    take_patches(env)
    env.view._undecodable["NodePool"]["", "default"] = DecodeFailure("Expected `int`, got `str`")
    env.put(node_claim())
    env.run(PROVISIONER, for_s=5)
    step = undecodable.reconcile(env.view, "the cluster", None, builders.moment())

    assert take_patches(env) == []
    (verdict,) = step.verdicts
    assert verdict.reason is Reason.INVALID
    assert "nodepool/default cannot be decoded: Expected `int`, got `str`" in verdict.message
