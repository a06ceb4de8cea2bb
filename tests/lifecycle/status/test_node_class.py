"""A node template's hash annotation, status and events."""

from typing import Any

import msgspec

from tests.support.builders import node_claim
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_class import SELECTION, get_template, template
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import NODE_TEMPLATE
from unmoor.model import names
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import AMI, Subnet
from unmoor.model.karpenter.hash import node_class_hash
from unmoor.model.kinds import to_core
from unmoor.steps.effects import Observe, Patch

PROVISIONER = node_pool("default", providerRef={"name": "default"})


def make_env(*objects: Any, selection: Selection = SELECTION) -> FakeEnvironment:
    env = FakeEnvironment(*objects)
    env.selection = selection
    return env


def test_status_and_hash_are_written() -> None:
    env = make_env(template(), PROVISIONER)
    env.settle(NODE_TEMPLATE)

    status = get_template(env).status
    assert status.subnets == SELECTION.subnets
    assert status.security_groups == SELECTION.security_groups
    assert status.amis == SELECTION.images
    assert get_template(env).metadata.annotations == {
        names.NODE_TEMPLATE_HASH: node_class_hash(to_core(template()))
    }
    assert env.events() == []


def test_selectors_are_resolved_again_every_minute() -> None:
    env = make_env(template(), PROVISIONER)
    wake_at = env.settle(NODE_TEMPLATE)

    assert wake_at == env.moment.mono + 60
    newer = msgspec.structs.replace(SELECTION, images=(AMI(id="ami-3"),))
    env.selection = newer
    env.wait(59)
    env.settle(NODE_TEMPLATE)
    assert get_template(env).status.amis == SELECTION.images
    env.wait(1)
    env.settle(NODE_TEMPLATE)
    assert get_template(env).status.amis == newer.images
    assert len(env.effects_by_type(Observe)) == 2


def test_edited_selector_is_resolved_at_once() -> None:
    env = make_env(template(), PROVISIONER)
    env.settle(NODE_TEMPLATE)
    spec = template(amiSelector={"a": "new"}).spec
    env.change(get_template(env), spec=spec)
    env.settle(NODE_TEMPLATE)

    assert len(env.effects_by_type(Observe)) == 2


def test_empty_selector_result_is_reported() -> None:
    env = make_env(template(), PROVISIONER, selection=Selection(subnets=SELECTION.subnets))
    env.settle(NODE_TEMPLATE)

    assert get_template(env).status.amis == ()
    messages = [event.message for event in env.events("NothingSelected")]
    assert len(messages) >= 2
    assert "spec.securityGroupSelector matches nothing" in messages[0]
    assert "spec.amiSelector matches nothing" in messages[1]


def test_failed_refresh_keeps_status() -> None:
    env = make_env(template(), PROVISIONER)
    env.settle(NODE_TEMPLATE)
    env.selection = None
    env.wait(300)
    wake_at = env.settle(NODE_TEMPLATE)

    assert get_template(env).status.amis == SELECTION.images
    assert "cannot resolve its selectors" in env.events("NothingSelected")[-1].message
    assert wake_at == env.moment.mono + 10


def test_invalid_template_is_reported_and_not_resolved() -> None:
    env = make_env(template(subnetSelector={}), PROVISIONER)
    env.settle(NODE_TEMPLATE)

    assert [event.reason for event in env.events()][:1] == ["Invalid"]
    assert "spec.subnetSelector" in env.events()[0].message
    assert env.effects_by_type(Observe) == []


def test_unused_or_unmanaged_template_is_ignored() -> None:
    for others in ((), (PROVISIONER, node_claim(is_ours=False))):
        env = make_env(template(), *others)
        env.settle(NODE_TEMPLATE)
        assert env.effects == []


def status_patches(env: FakeEnvironment) -> int:
    return sum(patch.subresource == "status" for patch in env.effects_by_type(Patch))


def refresh(env: FakeEnvironment, *subnets: Subnet) -> None:
    env.selection = msgspec.structs.replace(SELECTION, subnets=subnets)
    env.wait(60)
    env.settle(NODE_TEMPLATE)


def test_the_status_is_not_rewritten_when_only_the_order_of_subnets_changes() -> None:
    first, second = Subnet(id="subnet-b", zone="z1"), Subnet(id="subnet-a", zone="z1")
    env = make_env(template(), PROVISIONER)
    refresh(env, first, second)
    refresh(env, second, first)

    assert get_template(env).status.subnets == (first, second)
    assert status_patches(env) == 1


def test_a_zone_id_that_an_older_crd_prunes_is_written_once() -> None:
    (pruned,) = SELECTION.subnets
    subnet = msgspec.structs.replace(pruned, zone_id="use1-az1")
    env = make_env(template(), PROVISIONER)
    refresh(env, pruned)
    old_status = get_template(env).status
    refresh(env, subnet)
    assert get_template(env).status.subnets == (subnet,)

    env.change(get_template(env), status=old_status)
    refresh(env, subnet)
    refresh(env, subnet)
    assert status_patches(env) == 2


def test_the_event_of_an_empty_selector_has_object_field_value_and_remedy() -> None:
    env = make_env(template(subnetSelector={"team": "shpo"}), PROVISIONER)
    refresh(env)

    [message] = {event.message for event in env.events("NothingSelected")}
    assert message.startswith(
        'awsnodetemplate/default: spec.subnetSelector matches nothing for {"team":"shpo"}; '
        "tag the subnets, or correct the selector"
    )
