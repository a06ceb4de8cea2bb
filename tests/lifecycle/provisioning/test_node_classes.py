"""Provisioning with node templates: discovery comes first, and a broken class stops one pool."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.engine.states import TYPES, ZONES, as_object
from tests.support.lifecycle.pending_pods import (
    launch_node_claims,
    list_node_claims,
    only_node_claim,
    pending_env,
    pending_pod,
    provisioner,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.engine import node_classes
from unmoor.lifecycle.status import node_pool as status_node_pool
from unmoor.model import names
from unmoor.model.karpenter.discovery import Selection, get_selectors
from unmoor.model.karpenter.ec2 import AMI, SecurityGroup, Subnet
from unmoor.model.karpenter.node_template import AWSNodeTemplate
from unmoor.model.kinds import to_core
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Create, Launch, Observe, Publish

SELECTORS = {"subnetSelector": {"a": "b"}, "securityGroupSelector": {"a": "b"}}
ANY_TYPE = [{"key": names.INSTANCE_TYPE, "operator": "Exists"}]
SELECTION = Selection(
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


def provisioned(*objects, selection=SELECTION):
    env = pending_env(*objects)
    env.selection = selection
    env.run(PROVISIONING, for_s=2)
    return env


def make_view(*objects, observation=None, scheme="aws"):
    observations = {(QueryKind.INSTANCE_TYPES, scheme): Observation(MOMENT, TYPES)}
    if observation is not None:
        observations[QueryKind.SELECTION, get_selectors(to_core(template())).subject] = observation
    return View.from_objects(
        *objects, identity=replace(builders.IDENTITY, scheme=scheme), observations=observations
    )


def test_no_node_claim_is_created_before_the_first_discovery():
    elsewhere = pending_pod(spec={"nodeSelector": {names.ZONE: ZONES[0]}})
    env = provisioned(elsewhere, pool(), template())
    assert QueryKind.SELECTION in {effect.kind for effect in env.effects_by_type(Observe)}
    assert env.effects_by_type(Create) == []


@pytest.mark.parametrize("empty", ["subnets", "security_groups", "images"])
def test_a_pool_whose_selector_matches_nothing_yields_to_other_pools(empty):
    objects = (pending_pod(), pool(), template(), provisioner("other"))
    assert only_node_claim(provisioned(*objects)).node_pool_name == "main"
    env = provisioned(*objects, selection=replace(SELECTION, **{empty: ()}))
    assert only_node_claim(env).node_pool_name == "other"


def test_max_pods_splits_pods_over_node_claims():
    pods = [pending_pod(f"web-{number}", cpu="100m") for number in range(4)]
    env = provisioned(*pods, pool(kubeletConfiguration={"maxPods": 2}), template())
    assert len(list_node_claims(env)) == 2


def test_an_inline_provider_reaches_the_launch():
    inline = pool(providerRef=None, provider=SELECTORS | {"amiFamily": "Bottlerocket"})
    env = provisioned(pending_pod(), inline)
    launch_node_claims(env)
    [launch] = env.effects_by_type(Launch)
    assert launch.request.node_class.ami_family == "Bottlerocket"
    assert launch.request.node_class.selectors.subnets == {"a": "b"}


@pytest.mark.parametrize(
    ("objects", "observation", "problem"),
    [
        ((), None, "awsnodetemplate/class does not exist"),
        ((template(amiFamily="AL7"),), None, "awsnodetemplate/class: spec.amiFamily"),
        ((template({"subnets": []}),), None, "spec.subnetSelector matches nothing"),
        ((template(userData="SECRET" * 3000),), None, "spec.userData has 18,000 bytes"),
        ((template(amiFamily="Bottlerocket", userData="[SECRET"),), None, "is not valid TOML"),
        (
            (template(),),
            Observation(MOMENT, replace(SELECTION, images=())),
            "use a family with images",
        ),
        ((template(),), Observation(MOMENT, problem=FAILED), "discovery failed: access denied"),
    ],
)
def test_the_node_pool_reports_its_broken_class(objects, observation, problem):
    view = make_view(pool(), *objects, observation=observation)
    step = status_node_pool.reconcile(view, "main", None, MOMENT)
    [event] = [effect for effect in step.effects if isinstance(effect, Publish)]
    assert event.reason == "NodeClassNotReady"
    assert problem in event.message
    assert "SECRET" not in event.message


def test_comments_do_not_count_against_the_size_of_bottlerocket_user_data():
    commented = template(amiFamily="Bottlerocket", userData="# comment\n" * 3000)
    assert node_classes.for_node_pool(make_view(commented), pool()).problem == ""


def test_the_simulated_cloud_needs_no_template():
    assert node_classes.for_node_pool(make_view(scheme="sim"), pool()).problem == ""


def test_a_failed_discovery_keeps_the_last_result_or_the_status():
    failed = Observation(MOMENT, problem=FAILED)
    stored = {
        "subnets": [{"id": "subnet-1", "zone": ZONES[1]}],
        "securityGroups": [{"id": "sg-1"}],
        "amis": [{"id": "ami-1"}],
    }
    for view in (
        make_view(template(), observation=replace(failed, previous=SELECTION)),
        make_view(template(stored), observation=failed),
    ):
        resolved_class = node_classes.for_node_pool(view, pool())
        assert (resolved_class.problem, resolved_class.selection) == ("", SELECTION)
