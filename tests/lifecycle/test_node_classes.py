"""Provisioning with node templates: discovery comes first, and a broken class stops one pool."""

import pytest
from msgspec.structs import replace

from tests import builders
from tests.engine.scenes import TYPES, ZONES, as_object
from tests.lifecycle.pending import launched, made, provisioner, the_one, waiting, wanting
from tests.lifecycle.rows import PROVISIONING
from unmoor.engine import node_classes
from unmoor.lifecycle import provisioner as provisioner_status
from unmoor.lifecycle.effects import Create, Launch, Observe, Publish
from unmoor.model import names
from unmoor.model.node_template import AMI, AWSNodeTemplate, SecurityGroup, Subnet
from unmoor.model.observation import Answer, Asked, Problem, ProblemKind
from unmoor.model.selection import Selection, wish_of
from unmoor.model.snapshot import View

SELECTORS = {"subnetSelector": {"a": "b"}, "securityGroupSelector": {"a": "b"}}
ANY_TYPE = [{"key": names.INSTANCE_TYPE, "operator": "Exists"}]
FOUND = Selection(
    subnets=(Subnet("subnet-1", ZONES[1]),),
    security_groups=(SecurityGroup("sg-1"),),
    images=(AMI("ami-1"),),
)
MOMENT = builders.moment()
FAILED = Problem(ProblemKind.FAILED, "access denied")


def template(status=None, **spec):
    body = {"metadata": {"name": "class"}, "spec": SELECTORS | spec, "status": status or {}}
    return as_object(AWSNodeTemplate, body)


def pool(**spec):
    spec = {"providerRef": {"name": "class"}, "requirements": ANY_TYPE, "weight": 10} | spec
    return provisioner("main", **spec)


def provisioned(*objects, selection=FOUND):
    world = wanting(*objects)
    world.selection = selection
    world.run(PROVISIONING, for_s=2)
    return world


def view_of(*objects, answer=None, scheme="aws"):
    answers = {(Asked.INSTANCE_TYPES, scheme): Answer(MOMENT, TYPES)}
    if answer is not None:
        answers[Asked.SELECTION, wish_of(template()).subject] = answer
    return View.of(*objects, identity=replace(builders.IDENTITY, scheme=scheme), answers=answers)


def test_no_machine_is_created_before_the_first_discovery():
    elsewhere = waiting(spec={"nodeSelector": {names.ZONE: ZONES[0]}})
    world = provisioned(elsewhere, pool(), template())
    assert Asked.SELECTION in {effect.asked for effect in world.done(Observe)}
    assert world.done(Create) == []


@pytest.mark.parametrize("empty", ["subnets", "security_groups", "images"])
def test_a_pool_whose_selector_matches_nothing_yields_to_other_pools(empty):
    objects = (waiting(), pool(), template(), provisioner("other"))
    assert the_one(provisioned(*objects)).provisioner_name == "main"
    world = provisioned(*objects, selection=replace(FOUND, **{empty: ()}))
    assert the_one(world).provisioner_name == "other"


def test_max_pods_splits_pods_over_machines():
    pods = [waiting(f"web-{number}", cpu="100m") for number in range(4)]
    world = provisioned(*pods, pool(kubeletConfiguration={"maxPods": 2}), template())
    assert len(made(world)) == 2


def test_an_inline_provider_reaches_the_launch():
    inline = pool(providerRef=None, provider=SELECTORS | {"amiFamily": "Bottlerocket"})
    world = provisioned(waiting(), inline)
    launched(world)
    [launch] = world.done(Launch)
    assert launch.request.node_class.ami_family == "Bottlerocket"
    assert launch.request.node_class.selectors.subnets == {"a": "b"}


@pytest.mark.parametrize(
    ("objects", "answer", "problem"),
    [
        ((), None, "awsnodetemplate/class does not exist"),
        ((template(amiFamily="AL7"),), None, "awsnodetemplate/class: spec.amiFamily"),
        ((template({"subnets": []}),), None, "spec.subnetSelector matches nothing"),
        ((template(userData="SECRET" * 3000),), None, "spec.userData has 18,000 bytes"),
        ((template(amiFamily="Bottlerocket", userData="[SECRET"),), None, "is not valid TOML"),
        ((template(),), Answer(MOMENT, replace(FOUND, images=())), "use a family with images"),
        ((template(),), Answer(MOMENT, problem=FAILED), "discovery failed: access denied"),
    ],
)
def test_the_provisioner_reports_its_broken_class(objects, answer, problem):
    view = view_of(pool(), *objects, answer=answer)
    step = provisioner_status.advance(view, "main", None, MOMENT)
    [event] = [effect for effect in step.effects if isinstance(effect, Publish)]
    assert event.reason == "NodeClassNotReady"
    assert problem in event.message
    assert "SECRET" not in event.message


def test_comments_do_not_count_against_the_size_of_bottlerocket_user_data():
    commented = template(amiFamily="Bottlerocket", userData="# comment\n" * 3000)
    assert node_classes.for_provisioner(view_of(commented), pool()).problem == ""


def test_the_simulated_cloud_needs_no_template():
    assert node_classes.for_provisioner(view_of(scheme="sim"), pool()).problem == ""


def test_a_failed_discovery_keeps_the_last_result_or_the_status():
    failed = Answer(MOMENT, problem=FAILED)
    stored = {
        "subnets": [{"id": "subnet-1", "zone": ZONES[1]}],
        "securityGroups": [{"id": "sg-1"}],
        "amis": [{"id": "ami-1"}],
    }
    for view in (
        view_of(template(), answer=replace(failed, previous=FOUND)),
        view_of(template(stored), answer=failed),
    ):
        pool_class = node_classes.for_provisioner(view, pool())
        assert (pool_class.problem, pool_class.selection) == ("", FOUND)
