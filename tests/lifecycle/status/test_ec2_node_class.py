"""An EC2NodeClass's conditions, instance profile, hash and finalizer, and its pool's launches."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_class import SELECTION
from tests.support.lifecycle.reconcilers import NODE_TEMPLATE
from tests.support.model import v1_manifests
from unmoor.engine import node_classes
from unmoor.model import kinds, names
from unmoor.model.core.meta import with_meta
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.hash import node_class_hash
from unmoor.steps.effects import Patch

IDENTITY = replace(builders.IDENTITY, api=KarpenterApi.V1)
RESOLVED = replace(SELECTION, role_profiles=("shop_123",), default_profile="own")


def decode(manifest, **fields):
    obj = msgspec.convert(manifest | fields, kinds.KINDS[manifest["kind"]].type)
    return with_meta(obj, uid=f"uid-{manifest['kind']}", resource_version="1")


def node_class(status=None, **spec):
    return decode(v1_manifests.ec2_node_class(**spec), status=status or {})


def settle(*objects, selection=RESOLVED, identity=IDENTITY):
    env = FakeEnvironment(decode(v1_manifests.node_pool()), *objects, identity=identity)
    env.selection = selection
    env.settle(NODE_TEMPLATE)
    return env


def stored(env):
    return env.view.get(kinds.NODE_CLASSES, "default")


def conditions(env):
    return {condition.type: condition for condition in stored(env).status.conditions}


def pool_problem(env):
    return node_classes.for_node_pool(env.view, env.view.get(kinds.NODE_POOLS, "default")).problem


def test_a_resolved_class_is_ready():
    env = settle(node_class())

    current = stored(env)
    assert (current.status.subnets, current.status.instance_profile) == (SELECTION.subnets, "own")
    assert sorted(c.type for c in current.status.conditions if c.is_true and c.message) == [
        *("AMIsReady", "InstanceProfileReady", "Ready"),
        *("SecurityGroupsReady", "SubnetsReady", "ValidationSucceeded"),
    ]
    assert current.metadata.finalizers == ("karpenter.k8s.aws/termination",)
    assert [key.partition("/")[0] for key in current.metadata.annotations] == ["unmoor.dev"]
    assert pool_problem(env) == ""
    patches = len(env.effects_by_type(Patch))
    env.wait(60)
    env.settle(NODE_TEMPLATE)
    assert len(env.effects_by_type(Patch)) == patches


@pytest.mark.parametrize(
    ("spec", "before", "after"),
    [
        ({}, "shop_123", "shop_123"),
        ({}, "of-another-role", "own"),
        ({"role": None, "instanceProfile": "mine"}, "shop_123", "mine"),
    ],
)
def test_the_profile_in_the_status_is_kept_while_it_holds_the_role(spec, before, after):
    env = settle(node_class({"instanceProfile": before}, **spec))

    assert stored(env).status.instance_profile == after


@pytest.mark.parametrize(
    ("spec", "selection", "failed", "field"),
    [
        ({}, {"subnets": ()}, "SubnetsReady", "spec.subnetSelectorTerms"),
        ({}, {"security_groups": ()}, "SecurityGroupsReady", "spec.securityGroupSelectorTerms"),
        ({}, {"images": ()}, "AMIsReady", "spec.amiSelectorTerms"),
        ({}, {"default_profile": ""}, "InstanceProfileReady", "spec.role"),
        *(
            (spec, {}, "ValidationSucceeded", f"spec.{field}")
            for spec, field in (
                ({"cpuOptions": {"coreCount": 1}}, "cpuOptions"),
                ({"placementGroupSelector": {"name": "a"}}, "placementGroupSelector"),
                ({"networkInterfaces": [{"deviceIndex": 0}]}, "networkInterfaces"),
                ({"connectionTracking": {"udpTimeout": 30}}, "connectionTracking"),
                ({"capacityReservationSelectorTerms": [{"id": "a"}]}, "capacityReservation"),
                ({"amiFamily": "Custom", "kubelet": {"port": 1}}, "kubelet.port"),
                ({"kubelet": {"maxPods": "vcpu * 8"}}, "kubelet.maxPods"),
                ({"kubelet": {"podsPerCore": "many"}}, "kubelet"),
                ({"subnetSelectorTerms": [{}]}, "subnetSelectorTerms[0]"),
                ({"amiSelectorTerms": [{"alias": "ubuntu@latest"}]}, "amiSelectorTerms"),
                ({"instanceProfile": "and-a-role"}, "role"),
            )
        ),
    ],
)
def test_a_class_that_is_not_ready_names_the_field(spec, selection, failed, field):
    env = settle(node_class(**spec), selection=replace(RESOLVED, **selection))

    found = conditions(env)
    assert {kind for kind, c in found.items() if c.status == "False"} == {failed, "Ready"}
    assert field in found["Ready"].message
    assert field in pool_problem(env)


def test_readiness_is_unknown_until_the_first_result_and_survives_a_failed_refresh():
    env = settle(node_class(), selection=None)
    assert conditions(env)["Ready"].status == "Unknown"

    for selection in (RESOLVED, None):
        env.selection = selection
        env.wait(60)
        env.settle(NODE_TEMPLATE)
        assert conditions(env)["Ready"].is_true


def test_the_finalizer_stays_while_a_claim_names_the_class():
    claim = decode(v1_manifests.node_claim("claim"))
    env = settle(node_class(), claim)
    env.put(with_meta(stored(env), deletion_timestamp=env.moment.wall))

    env.settle(NODE_TEMPLATE)
    assert "1 left, e.g. claim" in env.events("WaitingOnNodeClaimTermination")[0].message
    assert "being deleted" in pool_problem(env)

    env.view = env.view.from_objects(stored(env), identity=IDENTITY)
    env.settle(NODE_TEMPLATE)
    assert stored(env) is None


def test_observe_mode_writes_nothing():
    env = settle(node_class(), identity=replace(IDENTITY, is_observing=True))

    assert env.effects
    assert env.effects_by_type(Patch) == []


@pytest.mark.parametrize(
    ("spec", "drifts"),
    [
        ({"role": "other"}, True),
        ({"kubelet": {"maxPods": 20}}, True),
        ({"kubelet": {"maxPods": "vcpus"}}, True),
        ({"kubelet": {"registryPullQPS": 1}}, True),
        ({"instanceStorePolicy": "RAID0"}, True),
        ({"associatePublicIPAddress": False}, True),
        ({"metadataOptions": {"httpPutResponseHopLimit": 2}}, True),
        ({"metadataOptions": {"httpPutResponseHopLimit": 1}}, False),
        ({"amiFamily": "AL2023"}, False),
        ({"amiSelectorTerms": [{"alias": "al2023@v1"}]}, False),
    ],
)
def test_static_fields_change_the_hash(spec, drifts):
    env = settle(node_class(**spec))

    annotation = stored(env).metadata.annotations[names.NODE_CLASS_HASH]
    assert (annotation != node_class_hash(node_class())) == drifts
