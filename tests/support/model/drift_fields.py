"""Shared setup for the karpenter drift fields tests."""

from typing import Any

import msgspec

from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter.node_template import AWSNodeTemplate, AWSNodeTemplateSpec

TEMPLATE: dict[str, Any] = {
    "amiFamily": "AL2",
    "userData": "echo secret",
    "context": "c",
    "instanceProfile": "p",
    "tags": {"a": "1", "b": "2"},
    "metadataOptions": {"httpTokens": "optional"},
    "blockDeviceMappings": [
        {"deviceName": "/dev/a", "ebs": {"volumeSize": "20Gi", "volumeType": "gp3"}},
        {"deviceName": "/dev/b", "ebs": {"volumeSize": "1Ti"}},
    ],
    "detailedMonitoring": True,
    "subnetSelector": {"a": "b"},
    "securityGroupSelector": {"a": "b"},
    "amiSelector": {"a": "b"},
}
OTHER: dict[str, Any] = {
    "amiFamily": "AL2023",
    "userData": "echo other",
    "context": "d",
    "instanceProfile": "q",
    "tags": {"a": "1"},
    "metadataOptions": {"httpTokens": "required"},
    "blockDeviceMappings": [TEMPLATE["blockDeviceMappings"][0]],
    "detailedMonitoring": False,
    "subnetSelector": {"a": "c"},
    "securityGroupSelector": {"a": "c"},
    "amiSelector": {"a": "c"},
}


def template(**spec: Any) -> AWSNodeTemplate:
    decoded = msgspec.convert(TEMPLATE | spec, AWSNodeTemplateSpec)
    return AWSNodeTemplate(metadata=ObjectMeta(name="default"), spec=decoded)
