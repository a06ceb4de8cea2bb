"""Upstream cases of the AWS provider that need only the reconcilers and a cloud port."""

import pytest

from tests.support.builders import (
    NOW,
    instance,
    node,
    node_claim,
    node_pool,
    replace_fields,
)
from tests.support.lifecycle import drift_condition, replacements
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_class import template
from tests.support.lifecycle.pending_pods import provisioner as node_pool_with
from tests.support.lifecycle.reconcilers import ALL, NODE_TEMPLATE
from tests.support.model.drift_fields import OTHER
from tests.support.policy import priced_cluster
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import NODE_TEMPLATES, to_wire
from unmoor.steps.effects import Terminate
from unmoor.steps.verdict import Method


def test_only_old_unclaimed_instances_of_this_cluster_are_collected():
    """Covers T421."""
    orphans = [instance(f"orphan-{number}") for number in range(100)]
    kept = [
        *(instance(f"owned-{number}") for number in range(100)),
        instance("young", launched_at=NOW),
        instance("untagged", cluster=""),
        instance("linked"),
    ]
    env = FakeEnvironment(
        node_pool(),
        *(node_claim(f"m-owned-{number}", node_name=f"owned-{number}") for number in range(100)),
        node_claim("m-link", is_new=True, annotations={names.LINKED: "sim:///linked"}),
        node("orphan-0"),
        node("owned-0"),
        instances=[*orphans, *kept],
    )
    env.run(*ALL, for_s=20, tick_s=10)

    terminated = {effect.provider_id for effect in env.effects_by_type(Terminate)}
    assert terminated == {orphan.provider_id for orphan in orphans}
    assert env.names("Node") == ["owned-0"]


def edit_template(env, **spec):
    env.settle(NODE_TEMPLATE)
    env.put(
        replace_fields(to_wire(env.view.get(NODE_TEMPLATES, "default")), spec=template(**spec).spec)
    )


@pytest.mark.parametrize(
    "field",
    [
        "instanceProfile",
        "userData",
        "tags",
        "metadataOptions",
        "blockDeviceMappings",
        "detailedMonitoring",
        "amiFamily",
    ],
)
def test_a_static_field_of_the_node_class_is_drift(field):
    """Covers T441."""
    env = drift_condition.make_env()
    assert drift_condition.drift_condition(env) is None

    edit_template(env, **{field: OTHER[field]})
    reason, message = drift_condition.drift_reason(env)

    assert reason == "NodeClassDrift"
    assert field in message


@pytest.mark.parametrize(
    ("method", "registers"),
    [
        (Method.DRIFT, False),  # T442
        (Method.DRIFT, True),  # T443
        (Method.EXPIRATION, False),  # T446
        (Method.EXPIRATION, True),
    ],
)
def test_a_replacement_that_never_initializes_leaves_the_original_node(method, registers):
    spec = {"ttlSecondsUntilExpired": 60} if method is Method.EXPIRATION else {}
    objects = (
        node_pool_with("default", **spec),
        *due_node("a", method),
        priced_cluster.pod("web-1", "a"),
    )
    env = FakeEnvironment(*objects, instances=[instance("a")])
    env.types = priced_cluster.TYPES
    env.run(*replacements.RECONCILERS, for_s=replacements.VALIDATION_S + 5, tick_s=5)
    assert replacements.last_command(env).spec.method == method
    assert not replacements.is_uncordoned(env)

    if registers:
        replacements.register_replacement_node(env, is_ready=False)
    env.run(*replacements.RECONCILERS, for_s=replacements.REPLACEMENT_TIMEOUT_S + 10, tick_s=10)

    assert replacements.first_command(env).phase is DisruptionPhase.CANCELLED
    assert replacements.is_uncordoned(env)
    assert (env.names("Node"), env.names("NodeClaim")) == (["a"], ["m-a"])
