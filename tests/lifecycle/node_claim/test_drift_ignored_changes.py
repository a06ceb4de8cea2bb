"""Changes that cause no drift, and writes that drift never makes."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import replace_fields
from tests.support.lifecycle.drift_condition import (
    AS_LAUNCHED,
    DISRUPTION_ANNOTATION,
    DRIFTED,
    INITIALIZED,
    LABELS,
    drift_condition,
    drift_reason,
    hashed_node_pool,
    make_env,
    selection_with_image,
)
from tests.support.lifecycle.node_class import template
from tests.support.lifecycle.scenarios import get_node, get_node_claim
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_template import AWSNodeTemplate
from unmoor.steps.effects import Observe, Patch

# Edits by other controllers


@pytest.mark.parametrize(
    "edit",
    [
        {"metadata__annotations": {"other": "x", names.MANAGED_BY: builders.CLUSTER}},
        {"spec__taints": (msgspec.convert({"key": "a", "effect": "NoSchedule"}, Taint),)},
        {"metadata__labels": LABELS | {"cilium.io/x": "y", names.INITIALIZED: "true"}},
    ],
    ids=["annotations", "taints", "labels"],
)
def test_foreign_node_edits_are_not_drift(edit: dict[str, Any]) -> None:
    env = make_env()
    env.change(get_node(env), **edit)

    assert drift_reason(env) == ("", "")


def test_node_label_that_violates_a_requirement_is_drift() -> None:
    requirements = [{"key": names.ARCH, "operator": "In", "values": ["amd64"]}]
    reason, message = drift_reason(
        make_env(now=hashed_node_pool(requirements=requirements), node_labels={names.ARCH: "arm64"})
    )

    assert reason == "RequirementsDrifted"
    assert message == "kubernetes.io/arch In [amd64], and node a has arm64"


@pytest.mark.parametrize(
    "edit",
    [
        {"labels": {"cost-centre": "7"}},
        {"node_claim": "other-owner-name"},
        {"capacity": {"cpu": 1000}},
        {"token": "other-owner"},
    ],
    ids=lambda edit: next(iter(edit)),
)
def test_foreign_instance_edits_are_not_drift(edit: dict[str, Any]) -> None:
    """Only the image, subnet and security groups are compared."""
    assert drift_reason(make_env(cloud=msgspec.structs.replace(AS_LAUNCHED, **edit))) == ("", "")


# Node template edits


@PROVISIONER_ONLY  # A NodePool's nodeClassRef is part of its template, so its name counts.
def test_switching_node_class_drifts_only_if_fields_differ() -> None:
    """A machine drifts by the fields of a template, never by its name. Covers R43."""

    def other(**spec: Any) -> AWSNodeTemplate:
        base = template(**spec)
        meta = msgspec.structs.replace(base.metadata, name="other", uid="uid-other")
        return replace_fields(base, metadata=meta)

    current = hashed_node_pool(providerRef={"name": "other"})

    assert drift_reason(make_env(other(), now=current)) == ("", "")
    assert drift_reason(make_env(other(context="d"), now=current)) == (
        "NodeTemplateDrift",
        'context: "c" -> "d"',
    )


def test_invalid_template_is_not_drift() -> None:
    """As for a provisioner, conditions are unchanged until it is fixed (R37)."""
    invalid = template(amiFamily="Bottlerokcet")
    env = make_env()
    env.put(invalid)
    assert drift_condition(env) is None

    env = make_env(conditions=(*INITIALIZED, DRIFTED), selection=selection_with_image("ami-3"))
    env.put(invalid)
    assert drift_condition(env) is not None


# Nodes are replaced, not updated


@pytest.mark.parametrize(
    "spec",
    [
        {"labels": {"team": "web"}},
        {"annotations": {"edition": "2"}},
        {"taints": [{"key": "a", "effect": "NoSchedule"}]},
    ],
    ids=lambda spec: next(iter(spec)),
)
def test_nothing_is_changed_in_place(spec: dict[str, Any]) -> None:
    """Not even a label that could simply be added."""
    env = make_env(now=hashed_node_pool(**spec))
    before, node_claim = get_node(env), get_node_claim(env)
    assert drift_condition(env) is not None
    after, node_claim_after = get_node(env), get_node_claim(env)

    assert after.spec == before.spec
    assert after.metadata.labels == before.metadata.labels
    assert after.metadata.annotations == {
        **before.metadata.annotations,
        DISRUPTION_ANNOTATION: "drifted",
    }
    assert node_claim_after.spec == node_claim.spec
    assert node_claim_after.metadata.labels == node_claim.metadata.labels
    assert node_claim_after.metadata.annotations == node_claim.metadata.annotations
    assert {type(effect) for effect in env.effects} <= {Patch, Observe}
