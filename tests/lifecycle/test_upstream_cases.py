"""Upstream cases of the AWS provider that need only the reconcilers and a cloud port."""

import pytest

from tests.builders import NOW, changed, instance, machine, node, provisioner
from tests.lifecycle import replacing, test_drifted
from tests.lifecycle.driver import World
from tests.lifecycle.pending import provisioner as provisioner_with
from tests.lifecycle.rows import ALL, NODE_TEMPLATE
from tests.lifecycle.test_node_template import template
from tests.model.test_drift_fields import OTHER
from tests.policy import underused
from tests.policy.test_graceful import due
from unmoor.lifecycle.effects import Terminate
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import NODE_TEMPLATES
from unmoor.policy.verdict import Method


def test_t421_only_old_unclaimed_instances_of_this_cluster_are_collected():
    orphans = [instance(f"orphan-{number}") for number in range(100)]
    kept = [
        *(instance(f"owned-{number}") for number in range(100)),
        instance("young", launched_at=NOW),
        instance("untagged", cluster=""),
        instance("linked"),
    ]
    world = World(
        provisioner(),
        *(machine(f"m-owned-{number}", node_name=f"owned-{number}") for number in range(100)),
        machine("m-link", is_new=True, annotations={names.LINKED: "sim:///linked"}),
        node("orphan-0"),
        node("owned-0"),
        instances=[*orphans, *kept],
    )
    world.run(*ALL, for_s=20, tick_s=10)

    terminated = {effect.provider_id for effect in world.done(Terminate)}
    assert terminated == {orphan.provider_id for orphan in orphans}
    assert world.names("Node") == ["owned-0"]


def edit_template(world, **spec):
    world.settle(NODE_TEMPLATE)
    world.put(changed(world.view.get(NODE_TEMPLATES, "default"), spec=template(**spec).spec))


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
def test_t441_a_static_field_of_the_node_template_is_drift(field):
    world = test_drifted.world_of()
    assert test_drifted.drift(world) is None

    edit_template(world, **{field: OTHER[field]})
    reason, message = test_drifted.said(world)

    assert reason == "NodeTemplateDrift"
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
    objects = (provisioner_with("default", **spec), *due("a", method), underused.pod("web-1", "a"))
    world = World(*objects, instances=[instance("a")])
    world.types = underused.TYPES
    world.run(*replacing.ROWS, for_s=replacing.QUIET_S + 5, tick_s=5)
    assert replacing.command(world).spec.method == method
    assert not replacing.is_free(world)

    if registers:
        replacing.joins(world, is_ready=False)
    world.run(*replacing.ROWS, for_s=replacing.LIMIT_S + 10, tick_s=10)

    assert replacing.first_command(world).phase is DisruptionPhase.CANCELLED
    assert replacing.is_free(world)
    assert (world.names("Node"), world.names("Machine")) == (["a"], ["m-a"])
