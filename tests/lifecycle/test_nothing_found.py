"""A selector of a node template that finds nothing any more: nothing drifts by it, and it is said.

(D08, R44, R60)
"""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.lifecycle.rows import CONDITIONS, DEPROVISIONING, NODE_TEMPLATE
from tests.lifecycle.test_drifted import AS_LAUNCHED, drift, image, said, world_of
from tests.lifecycle.test_node_template import FOUND
from unmoor.model.selection import Selection

NOTHING: dict[str, tuple[str, dict[str, Any]]] = {
    "images": ("spec.amiSelector", {"image": "ami-1"}),
    "security_groups": ("spec.securityGroupSelector", {"security_groups": ("sg-9",)}),
    "subnets": ("spec.subnetSelector", {"subnet": "subnet-z"}),
}
"""What finds nothing, by which selector, and how a machine that has drifted by it is."""


def without(what: str) -> Selection:
    """What the account has, but for this."""
    return msgspec.structs.replace(FOUND, **{what: ()})


@pytest.mark.parametrize("what", NOTHING)
def test_no_machine_drifts_by_it_and_the_template_says_which(what: str) -> None:
    world = world_of()
    assert drift(world) is None
    world.selection = without(what)
    world.wait(300)

    assert drift(world) is None
    told = {event.message for event in world.events("NothingSelected")}
    selector, _ = NOTHING[what]
    [words] = told
    assert f"awsnodetemplate/default: {selector} finds nothing" in words
    assert "machines do not drift by it while this lasts" in words
    world.run(NODE_TEMPLATE, CONDITIONS, DEPROVISIONING, for_s=60, tick_s=5)
    assert world.names("Disruption") == []


@pytest.mark.parametrize("what", NOTHING)
def test_what_has_drifted_by_it_before_has_drifted_still(what: str) -> None:
    """Neither is it forgotten, and its clock does not begin again."""
    _, other = NOTHING[what]
    world = world_of(cloud=msgspec.structs.replace(AS_LAUNCHED, **other))
    before = drift(world)
    assert before is not None
    world.selection = without(what)
    world.wait(300)

    assert drift(world) == before


@pytest.mark.parametrize("what", NOTHING)
def test_it_keeps_nothing_else_from_being_compared(what: str) -> None:
    others = [other for name, (_, other) in NOTHING.items() if name != what]
    for other in others:
        cloud = msgspec.structs.replace(AS_LAUNCHED, **other)
        assert said(world_of(cloud=cloud, selection=without(what)))[0]


def test_when_it_finds_something_again_that_is_what_counts() -> None:
    world = world_of(selection=without("images"))
    assert drift(world) is None
    world.selection = image("ami-3")
    world.wait(60)
    assert drift(world) is None
    world.wait(60)

    assert said(world) == ("AMIDrift", "image ami-2 -> ami-3")


@pytest.mark.parametrize("what", NOTHING)
def test_a_drifted_node_is_held_until_it_finds_something_again(what: str) -> None:
    selector, other = NOTHING[what]
    world = world_of(cloud=msgspec.structs.replace(AS_LAUNCHED, **other))
    assert drift(world) is not None
    found, world.selection = world.selection, without(what)
    world.wait(300)
    world.run(NODE_TEMPLATE, CONDITIONS, DEPROVISIONING, for_s=30, tick_s=5)

    assert world.names("Disruption") == []
    [words] = {event.message for event in world.events("DeprovisioningBlocked")}
    assert f"awsnodetemplate/default selects nothing by {selector}" in words

    world.selection = found
    world.wait(300)
    world.run(NODE_TEMPLATE, CONDITIONS, DEPROVISIONING, for_s=30, tick_s=5)
    assert len(world.names("Disruption")) == 1
