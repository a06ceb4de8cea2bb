"""A selector that matches nothing is reported and causes no drift (D08, R44, R60)."""

from typing import Any

import msgspec
import pytest

from tests.support.lifecycle.drift_condition import (
    AS_LAUNCHED,
    drift_condition,
    drift_reason,
    make_env,
    selection_with_image,
)
from tests.support.lifecycle.node_class import SELECTION
from tests.support.lifecycle.reconcilers import CONDITIONS, DISRUPTION, NODE_TEMPLATE
from unmoor.model.karpenter.discovery import Selection

EMPTY_CASES: dict[str, tuple[str, dict[str, Any]]] = {
    "images": ("spec.amiSelector", {"image": "ami-1"}),
    "security_groups": ("spec.securityGroupSelector", {"security_groups": ("sg-9",)}),
    "subnets": ("spec.subnetSelector", {"subnet": "subnet-z"}),
}
"""By Selection field: its selector, and the fields of an instance that drifted in it."""


def selection_without(field: str) -> Selection:
    return msgspec.structs.replace(SELECTION, **{field: ()})


@pytest.mark.parametrize("field", EMPTY_CASES)
def test_empty_selector_is_reported_and_causes_no_drift(field: str) -> None:
    env = make_env()
    assert drift_condition(env) is None
    env.selection = selection_without(field)
    env.wait(300)

    assert drift_condition(env) is None
    messages = {event.message for event in env.events("NothingSelected")}
    selector, _ = EMPTY_CASES[field]
    [message] = messages
    assert f"awsnodetemplate/default: {selector} matches nothing" in message
    assert "this selector causes no drift" in message
    env.run(NODE_TEMPLATE, CONDITIONS, DISRUPTION, for_s=60, tick_s=5)
    assert env.names("Disruption") == []


@pytest.mark.parametrize("field", EMPTY_CASES)
def test_existing_drift_is_kept(field: str) -> None:
    """Its transition time is kept too."""
    _, other = EMPTY_CASES[field]
    env = make_env(cloud=msgspec.structs.replace(AS_LAUNCHED, **other))
    before = drift_condition(env)
    assert before is not None
    env.selection = selection_without(field)
    env.wait(300)

    assert drift_condition(env) == before


@pytest.mark.parametrize("field", EMPTY_CASES)
def test_other_fields_are_still_compared(field: str) -> None:
    others = [other for name, (_, other) in EMPTY_CASES.items() if name != field]
    for other in others:
        cloud = msgspec.structs.replace(AS_LAUNCHED, **other)
        assert drift_reason(make_env(cloud=cloud, selection=selection_without(field)))[0]


def test_comparison_resumes_when_selector_matches_again() -> None:
    env = make_env(selection=selection_without("images"))
    assert drift_condition(env) is None
    env.selection = selection_with_image("ami-3")
    env.wait(60)
    assert drift_condition(env) is None
    env.wait(60)

    assert drift_reason(env) == ("AMIDrift", "image ami-2 -> ami-3")


@pytest.mark.parametrize("field", EMPTY_CASES)
def test_drifted_node_is_blocked_until_selector_matches_again(field: str) -> None:
    selector, other = EMPTY_CASES[field]
    env = make_env(cloud=msgspec.structs.replace(AS_LAUNCHED, **other))
    assert drift_condition(env) is not None
    original, env.selection = env.selection, selection_without(field)
    env.wait(300)
    env.run(NODE_TEMPLATE, CONDITIONS, DISRUPTION, for_s=30, tick_s=5)

    assert env.names("Disruption") == []
    [message] = {event.message for event in env.events("DeprovisioningBlocked")}
    assert f"awsnodetemplate/default matches nothing with {selector}" in message

    env.selection = original
    env.wait(300)
    env.run(NODE_TEMPLATE, CONDITIONS, DISRUPTION, for_s=30, tick_s=5)
    assert len(env.names("Disruption")) == 1
