"""One invalid Provisioner, node template or instance type list blocks nothing else."""

from typing import Any

import msgspec
import pytest

from tests.support.builders import at, condition, instance, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_class import SELECTION, template
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import (
    CONDITIONS,
    DISRUPTION,
    MACHINE,
    NODE_TEMPLATE,
    PROVISIONER,
    TERMINATION,
)
from tests.support.lifecycle.replacements import deleted_nodes, last_command, replacement
from tests.support.policy.priced_cluster import TYPES, node, pod
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_template import AWSNodeTemplate
from unmoor.model.kinds import PODS
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import build_hash_annotations
from unmoor.steps.verdict import Method

# A NodePool's status says whether its class exists.
RECONCILERS = (NODE_TEMPLATE, PROVISIONER, CONDITIONS, DISRUPTION, TERMINATION, MACHINE)
KINDS = {Method.EXPIRATION: CLAIM_EXPIRED, Method.DRIFT: CLAIM_DRIFTED}
TTL = {"ttlSecondsUntilExpired": 60}
ANY_TYPE = [
    {"key": key, "operator": "NotIn", "values": ["0"]}
    for key in (names.INSTANCE_CATEGORY, names.INSTANCE_GENERATION)
]
"""Overrides the default requirements of a node template."""
NO_TYPE = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["none"]}]


def bad_template() -> AWSNodeTemplate:
    invalid = template(subnetSelector={})
    return replace_fields(invalid, metadata__name="bad", metadata__uid="uid-bad")


BROKEN: dict[str, tuple[Object, ...]] = {
    "invalid provisioner": (node_pool("a", weight=1000, **TTL),),
    "deleted provisioner": (),
    "missing node template": (node_pool("a", providerRef={"name": "gone"}, **TTL),),
    "invalid node template": (
        node_pool("a", providerRef={"name": "bad"}, **TTL),
        bad_template(),
    ),
    "no allowed instance type": (node_pool("a", requirements=NO_TYPE, **TTL),),
}


def valid_node_pool(**spec: Any) -> NodePool:
    valid = node_pool("c", **{"providerRef": {"name": "default"}, "requirements": ANY_TYPE} | spec)
    return replace_fields(
        valid, metadata__annotations={names.NODE_POOL_HASH: node_pool_hash(valid)}
    )


def eligible_node(method: Method, name: str, since_s: float) -> tuple[Any, Any]:
    """A node of the provisioner of the same name, eligible since ``since_s``."""
    node_claim: Any
    new_node, node_claim = node(name, node_pool=name)
    eligible = replace_fields(
        condition(KINDS[method], since=at(since_s)), reason="AMIDrift", message="a -> b"
    )
    return new_node, replace_fields(
        node_claim, status__conditions=(*node_claim.status.conditions, eligible)
    )


def pinned_pod(name: str, on: str) -> Pod:
    """A pod for which only a new machine of its provisioner has room."""
    return pod(name, on, "20", spec={"nodeSelector": {names.NODE_POOL: on}})


def make_env(method: Method, broken: tuple[Object, ...]) -> FakeEnvironment:
    """Node ``a`` of the broken provisioner is eligible first, then ``c`` of the valid one."""
    ttl = TTL if method is Method.EXPIRATION else {}
    node_c, node_claim = node("c", node_pool="c")
    hashes = build_hash_annotations(
        View.from_objects(template()), valid_node_pool(labels={"made": "before"})
    )
    annotations = {**node_claim.metadata.annotations, names.LAUNCH_ATTEMPT: "1", **hashes}
    objects_c = (node_c, replace_fields(node_claim, metadata__annotations=annotations))
    current = valid_node_pool(**ttl, **({"labels": {"made": "before"}} if ttl else {}))
    objects = (
        template(),
        current,
        *objects_c,
        pinned_pod("api-1", "c"),
        *eligible_node(method, "a", -600),
        pinned_pod("web-1", "a"),
    )
    env = FakeEnvironment(*objects, *broken, instances=[instance("a"), instance("c")])
    subnets = (Subnet(id="subnet-a", zone="test-zone-1"),)
    env.types, env.selection = TYPES, msgspec.structs.replace(SELECTION, subnets=subnets)
    return env


@pytest.mark.parametrize("method", KINDS)
@pytest.mark.parametrize("case", BROKEN)
def test_nodes_of_other_node_pools_are_still_replaced(case: str, method: Method) -> None:
    env = make_env(method, BROKEN[case])
    env.run(*RECONCILERS, for_s=30)

    created = last_command(env)
    assert (created.spec.method, [candidate.name for candidate in created.spec.nodes]) == (
        method,
        ["c"],
    )
    assert created.phase is DisruptionPhase.LAUNCHING
    assert replacement(env) is not None
    assert env.view.node("a") is not None


@pytest.mark.parametrize("method", KINDS)
@pytest.mark.parametrize("case", BROKEN)
def test_empty_nodes_of_other_node_pools_are_still_deleted(case: str, method: Method) -> None:
    env = make_env(method, BROKEN[case])
    env.drop(env.view.get(PODS, "api-1", "shop"))
    env.run(*RECONCILERS, for_s=30)

    assert deleted_nodes(env) == ["c"]


def test_invalid_node_pool_is_reported() -> None:
    env = make_env(Method.EXPIRATION, BROKEN["invalid provisioner"])
    env.run(*RECONCILERS, for_s=30)

    [message] = {event.message for event in env.events() if event.regarding.name == "m-a"}
    assert message.startswith("expiration is blocked: its NodePool is invalid")


@pytest.mark.parametrize("method", KINDS)
def test_empty_nodes_are_deleted_without_instance_types(method: Method) -> None:
    env = make_env(method, ())
    env.drop(env.view.get(PODS, "api-1", "shop"))
    env.types_problem = Problem(ProblemKind.FAILED, "service unavailable")
    env.run(*RECONCILERS, for_s=30)

    assert deleted_nodes(env) == ["c"]
