"""Validation and defaults of Provisioners (T370, T416, T417).

The kubelet's part of T370 is in test_kubelet.
"""

from typing import Any

import msgspec
import pytest

from tests.support.model.provisioner_cases import ACCEPTED, REJECTED, require, taint
from unmoor.model import names
from unmoor.model.karpenter import node_pool
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool

VALID_SPEC: dict[str, Any] = {"providerRef": {"name": "default"}}


def make(**spec: Any) -> NodePool:
    """Decode a Provisioner from VALID_SPEC with these fields added."""
    raw = {"metadata": {"name": "default"}, "spec": {**VALID_SPEC, **spec}}
    return read_pool(msgspec.json.decode(msgspec.json.encode(raw), type=Provisioner))


def errors_by_field(**spec: Any) -> dict[str, str]:
    return {error.field: str(error) for error in node_pool.validate(make(**spec))}


@pytest.mark.parametrize("spec", ACCEPTED.values(), ids=ACCEPTED)
def test_valid_fields_are_accepted(spec: dict[str, Any]) -> None:
    """Covers T370."""
    assert errors_by_field(**spec) == {}


@pytest.mark.parametrize(("spec", "field"), REJECTED.values(), ids=REJECTED)
def test_invalid_fields_are_rejected(spec: dict[str, Any], field: str) -> None:
    """Covers T370."""
    errors = errors_by_field(**spec)

    assert field in errors
    assert errors[field].startswith(f"provisioner/default: {field}")


def test_validate_includes_kubelet_errors() -> None:
    assert "spec.kubeletConfiguration.maxPods" in errors_by_field(
        kubeletConfiguration={"maxPods": -1}
    )


def test_all_errors_are_reported_with_remedies() -> None:
    errors = node_pool.validate(
        make(weight=200, labels={"a": "?"}, limits={"resources": {"cpu": "many"}})
    )

    assert [error.field for error in errors] == [
        "spec.labels[a]",
        "spec.limits.resources.cpu",
        "spec.weight",
    ]
    assert str(errors[-1]) == (
        "provisioner/default: spec.weight is '200': must be at most 100; use 1 to 100"
    )
    assert all(error.remedy for error in errors)


@pytest.mark.parametrize(
    ("spec", "consolidates", "ttl_s"),
    [
        ({}, False, None),
        ({"consolidation": {}}, False, None),
        ({"consolidation": {"enabled": False}}, False, None),
        ({"consolidation": {"enabled": True}}, True, None),
        ({"ttlSecondsAfterEmpty": 0}, False, 0),
        (
            {"ttlSecondsAfterEmpty": 30, "consolidation": {"enabled": False}},
            False,
            30,
        ),
        (
            {"ttlSecondsAfterEmpty": 30, "consolidation": {"enabled": True}},
            True,
            None,
        ),
    ],
)
def test_policy_follows_from_spec(
    spec: dict[str, Any], *, consolidates: bool, ttl_s: int | None
) -> None:
    """R6: an unset field never causes disruption."""
    obj = make(**spec)

    assert obj.is_consolidation_enabled is consolidates
    assert obj.ttl_after_empty_s == ttl_s


def requirement_strings(**spec: Any) -> list[str]:
    return [str(req) for req in make(**spec).requirements]


def test_unconstrained_labels_get_aws_defaults() -> None:
    """Covers T417."""
    assert requirement_strings() == [
        "kubernetes.io/os In [linux]",
        "kubernetes.io/arch In [amd64]",
        "karpenter.sh/capacity-type In [on-demand]",
        "karpenter.k8s.aws/instance-category In [c, m, r]",
        "karpenter.k8s.aws/instance-generation Gt [2]",
    ]


@pytest.mark.parametrize(
    "key",
    [
        names.INSTANCE_TYPE,
        names.INSTANCE_FAMILY,
        names.INSTANCE_CATEGORY,
        names.INSTANCE_GENERATION,
        "beta.kubernetes.io/instance-type",
    ],
)
def test_instance_type_constraint_disables_type_defaults(key: str) -> None:
    """Covers T417."""
    assert requirement_strings(requirements=[require(key, "Exists")])[1:] == [
        "kubernetes.io/os In [linux]",
        "kubernetes.io/arch In [amd64]",
        "karpenter.sh/capacity-type In [on-demand]",
    ]


def test_a_label_is_a_requirement_too() -> None:
    """Covers T417."""
    assert "kubernetes.io/os In [linux]" not in requirement_strings(labels={names.OS: "windows"})
    assert "kubernetes.io/arch In [amd64]" not in requirement_strings(
        requirements=[require("beta.kubernetes.io/arch", "In", "arm64")]
    )


def test_defaults_are_never_written_into_the_object() -> None:
    """T416 for requirements: defaults are computed, and the spec stays as written. Covers R28."""
    assert make().spec.template.spec.requirements == ()
    assert b"requirements" not in msgspec.json.encode(make())


def test_aws_defaults_apply_only_to_aws_templates() -> None:
    other = {"providerRef": {"name": "x", "kind": "SimulatedTemplate"}}

    assert not make(**other).is_aws
    assert requirement_strings(**other) == []


def test_node_requirements_combine_requirements_labels_and_name() -> None:
    requirements = node_pool.node_requirements(
        make(
            providerRef={"name": "x", "kind": "Other"},
            labels={"team": "shop"},
            requirements=[require("beta.kubernetes.io/arch", "In", "arm64", "amd64")],
        )
    )

    assert str(requirements) == (
        "karpenter.sh/provisioner-name In [default], kubernetes.io/arch In [amd64, arm64], "
        "team In [shop]"
    )


def test_unset_fields_have_neutral_defaults() -> None:
    obj = make()

    assert (obj.weight, obj.limits) == (0, {})
    assert make(weight=7, limits={"resources": {"cpu": 1}}).limits == {"cpu": 1}
    assert not make(providerRef=None).is_aws
    assert make(provider={}, providerRef=None).is_aws


def test_long_values_are_truncated_in_errors() -> None:
    errors = errors_by_field(labels={"x" * 70_000: "y" * 70_000}, taints=[taint("z" * 70_000)])

    assert errors
    assert all(len(message) < 1_000 for message in errors.values())
    assert any("(70000 characters)" in message for message in errors.values())
