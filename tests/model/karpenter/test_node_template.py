"""Validation of AWSNodeTemplates (T426, R29)."""

from typing import Any

import msgspec
import pytest

from unmoor.model.karpenter import node_template
from unmoor.model.karpenter.node_template import AWSNodeTemplate

VALID_SPEC: dict[str, Any] = {
    "subnetSelector": {"team": "shop"},
    "securityGroupSelector": {"team": "shop"},
}


def make(**spec: Any) -> AWSNodeTemplate:
    raw = {"metadata": {"name": "default"}, "spec": {**VALID_SPEC, **spec}}
    return msgspec.json.decode(msgspec.json.encode(raw), type=AWSNodeTemplate)


def errors_by_field(**spec: Any) -> dict[str, str]:
    return {error.field: str(error) for error in node_template.validate(make(**spec))}


def mapping(**ebs: Any) -> dict[str, Any]:
    return {"blockDeviceMappings": [{"deviceName": "/dev/xvda", "ebs": ebs}]}


WITH_LAUNCH_TEMPLATE = {"launchTemplate": "mine", "securityGroupSelector": {}}

ACCEPTED: dict[str, dict[str, Any]] = {
    "selectors by tag": {},
    "any value of a tag": {"subnetSelector": {"team": "*"}},
    "subnets by id": {"subnetSelector": {"aws-ids": "subnet-0a1,subnet-2"}},
    "security groups by id": {"securityGroupSelector": {"aws::ids": "sg-0a1, sg-2"}},
    "images by id": {"amiSelector": {"aws-ids": "ami-123"}},
    "images by name and owner": {"amiSelector": {"aws::name": "mine", "aws::owners": "self"}},
    "a launch template": WITH_LAUNCH_TEMPLATE,
    "no user data": {"userData": ""},
    "tags": {"tags": {"team": "", "kubernetesxio/cluster/x": "a", "kubernetes.io/cluster": "a"}},
    "metadata options": {
        "metadataOptions": {
            "httpEndpoint": "disabled",
            "httpProtocolIPv6": "enabled",
            "httpPutResponseHopLimit": 64,
            "httpTokens": "optional",
        }
    },
    "a volume": mapping(volumeSize="20Gi", volumeType="gp3", kmsKeyID="k", iops=3000),
    "the smallest volume": mapping(volumeSize="1G"),
    "the largest volume": mapping(volumeSize="64T"),
    "a volume from a snapshot": mapping(snapshotID="snap-1"),
    "a custom image": {"amiFamily": "Custom", "amiSelector": {"team": "shop"}},
    **{f"family {name}": {"amiFamily": name} for name in node_template.AMI_FAMILIES[:-1]},
}

REJECTED: dict[str, tuple[dict[str, Any], str]] = {
    "no subnets": ({"subnetSelector": {}}, "spec.subnetSelector"),
    "no security groups": ({"securityGroupSelector": {}}, "spec.securityGroupSelector"),
    "an empty key": ({"subnetSelector": {"": "x"}}, "spec.subnetSelector[]"),
    "an empty value": ({"amiSelector": {"a": ""}}, "spec.amiSelector[a]"),
    "subnets by id and tag": (
        {"subnetSelector": {"aws-ids": "subnet-1", "a": "b"}},
        "spec.subnetSelector[aws-ids]",
    ),
    "security groups by id and tag": (
        {"securityGroupSelector": {"aws::ids": "sg-1", "a": "b"}},
        "spec.securityGroupSelector[aws::ids]",
    ),
    "images by id and name": (
        {"amiSelector": {"aws-ids": "ami-1", "aws::name": "b"}},
        "spec.amiSelector[aws-ids]",
    ),
    "invalid id": (
        {"subnetSelector": {"aws-ids": "subnet-1,sg-2"}},
        "spec.subnetSelector[aws-ids]",
    ),
    "Custom family without amiSelector": ({"amiFamily": "Custom"}, "spec.amiSelector"),
    "invalid family": ({"amiFamily": "AL2022"}, "spec.amiFamily"),
    "invalid endpoint state": (
        {"metadataOptions": {"httpEndpoint": "on"}},
        "spec.metadataOptions.httpEndpoint",
    ),
    "invalid protocol state": (
        {"metadataOptions": {"httpProtocolIPv6": "on"}},
        "spec.metadataOptions.httpProtocolIPv6",
    ),
    "invalid token state": (
        {"metadataOptions": {"httpTokens": "enabled"}},
        "spec.metadataOptions.httpTokens",
    ),
    "0 hops": (
        {"metadataOptions": {"httpPutResponseHopLimit": 0}},
        "spec.metadataOptions.httpPutResponseHopLimit",
    ),
    "65 hops": (
        {"metadataOptions": {"httpPutResponseHopLimit": 65}},
        "spec.metadataOptions.httpPutResponseHopLimit",
    ),
    "a volume without device": (
        {"blockDeviceMappings": [{"ebs": {"volumeSize": "20Gi"}}]},
        "spec.blockDeviceMappings[0].deviceName",
    ),
    "a device without volume": (
        {"blockDeviceMappings": [{"deviceName": "/dev/xvda"}]},
        "spec.blockDeviceMappings[0].ebs",
    ),
    "a volume without size": (mapping(), "spec.blockDeviceMappings[0].ebs.volumeSize"),
    "a volume too small": (
        mapping(volumeSize="999M"),
        "spec.blockDeviceMappings[0].ebs.volumeSize",
    ),
    "a volume too large": (mapping(volumeSize="65T"), "spec.blockDeviceMappings[0].ebs.volumeSize"),
    "invalid size": (
        mapping(volumeSize="20GB"),
        "spec.blockDeviceMappings[0].ebs.volumeSize",
    ),
    "invalid volume type": (
        mapping(volumeSize="20Gi", volumeType="gp4"),
        "spec.blockDeviceMappings[0].ebs.volumeType",
    ),
    "an empty tag": ({"tags": {"": "a"}}, "spec.tags[]"),
    "the cluster's tag": (
        {"tags": {"kubernetes.io/cluster/x": "owned"}},
        "spec.tags[kubernetes.io/cluster/x]",
    ),
    "the provisioner's tag": (
        {"tags": {"karpenter.sh/provisioner-name": "x"}},
        "spec.tags[karpenter.sh/provisioner-name]",
    ),
    "the managed-by tag": (
        {"tags": {"karpenter.sh/managed-by": "x"}},
        "spec.tags[karpenter.sh/managed-by]",
    ),
    **{
        f"a launch template beside {name}": ({**WITH_LAUNCH_TEMPLATE, name: value}, f"spec.{name}")
        for name, value in {
            "securityGroupSelector": {"a": "b"},
            "metadataOptions": {},
            "amiFamily": "AL2",
            "instanceProfile": "x",
            "blockDeviceMappings": [{"deviceName": "/dev/xvda", "ebs": {"volumeSize": "20Gi"}}],
            "userData": "",
            "amiSelector": {"a": "b"},
        }.items()
    },
}


@pytest.mark.parametrize("spec", ACCEPTED.values(), ids=ACCEPTED)
def test_valid_fields_are_accepted(spec: dict[str, Any]) -> None:
    """Covers T426."""
    assert errors_by_field(**spec) == {}


@pytest.mark.parametrize(("spec", "field"), REJECTED.values(), ids=REJECTED)
def test_invalid_fields_are_rejected(spec: dict[str, Any], field: str) -> None:
    """Covers T426."""
    errors = errors_by_field(**spec)

    assert field in errors
    assert errors[field].startswith(f"awsnodetemplate/default: {field}")


def test_ami_family_default_is_not_stored_in_spec() -> None:
    assert make().ami_family == "AL2"
    assert make().spec.ami_family is None
    assert make(amiFamily="AL2023").ami_family == "AL2023"


def test_unset_status_differs_from_empty_status() -> None:
    assert make().status.subnets is None

    resolved = b'{"status":{"subnets":[],"securityGroups":[{"id":"sg-1","name":"x"}]}}'
    status = msgspec.json.decode(resolved, type=AWSNodeTemplate).status
    assert status.subnets == ()
    assert status.security_groups is not None
    assert status.security_groups[0].id == "sg-1"
