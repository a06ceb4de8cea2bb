"""The cause of a drift names the images, which Karpenter's condition leaves out."""

import pytest

from tests.support.builders import (
    condition,
    disruption,
    node,
    node_claim,
    node_pool,
    replace_fields,
)
from unmoor.lifecycle.moves.causes import describe_drain
from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.ec2 import AMI
from unmoor.model.karpenter.node_claim import NodeClassRef
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.snapshot import View


def image(image_id, arch):
    return AMI(image_id, requirements=(NodeSelectorRequirement(names.ARCH, "In", (arch,)),))


@pytest.mark.parametrize(
    ("reason", "images", "cause"),
    [
        (
            "AMIDrift",
            (image("ami-arm", "arm64"), image("ami-new", "amd64")),
            "AMIDrift: image ami-old -> ami-new",
        ),
        ("AMIDrift", (image("ami-old", "amd64"),), "AMIDrift"),
        ("AMIDrift", (), "AMIDrift"),
        ("NodePoolDrifted", (image("ami-new", "amd64"),), "NodePoolDrifted"),
    ],
)
def test_a_new_image_is_named_with_the_old_one(reason, images, cause):
    drifted = replace_fields(condition("Drifted"), reason=reason, message=reason)
    claim = node_claim(labels={names.ARCH: "amd64"}, conditions=(drifted,))
    pool = node_pool()
    spec = replace_fields(pool.spec.template.spec, node_class_ref=NodeClassRef("default"))
    command = disruption("drift-1", method="drift", phase=DisruptionPhase.DELETING)
    old = node(annotations={names.DISRUPTION: command.name})
    view = View.from_objects(
        replace_fields(claim, status__image_id="ami-old"),
        replace_fields(pool, spec__template=replace_fields(pool.spec.template, spec=spec)),
        replace_fields(NodeClass(metadata=ObjectMeta(name="default")), status__amis=images),
        command,
        old,
    )

    assert describe_drain(view, old) == ("drift", f"the node has drifted, {cause}", "drift-1")
