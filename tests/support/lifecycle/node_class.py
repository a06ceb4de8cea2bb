"""Shared setup for the status node template tests."""

from typing import Any

import msgspec

from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.model.drift_fields import template as described
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import AMI, SecurityGroup, Subnet
from unmoor.model.karpenter.node_template import AWSNodeTemplate
from unmoor.model.kinds import NODE_TEMPLATES, to_wire

SELECTION = Selection(
    subnets=(Subnet(id="subnet-a", zone="z1"),),
    security_groups=(SecurityGroup(id="sg-1"),),
    images=(AMI(id="ami-2", name="newest"), AMI(id="ami-1", name="old")),
)


def template(**spec: Any) -> AWSNodeTemplate:
    base = described(**spec)
    meta = msgspec.structs.replace(base.metadata, uid="uid-template", resource_version="1")
    return msgspec.structs.replace(base, metadata=meta)


def get_template(env: FakeEnvironment) -> AWSNodeTemplate:
    current = env.view.get(NODE_TEMPLATES, "default")
    assert current is not None
    return to_wire(current)
