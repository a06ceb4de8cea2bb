"""Every field has a drift class, and the hashes cover exactly the static ones."""

from typing import Any

import msgspec
import pytest

from tests.support.model.drift_fields import OTHER, TEMPLATE, template
from tests.support.model.hash import FULL
from unmoor.model.karpenter.drift_fields import (
    FIELDS,
    NODE_TEMPLATE,
    PROVISIONER,
    DriftClass,
)
from unmoor.model.karpenter.hash import (
    MAX_SHOWN_CHARS,
    REDACTED_FIELDS,
    VERSION,
    node_class_fields,
    node_class_hash,
    node_pool_fields,
    node_pool_hash,
    serialize_fields,
)
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_template import AWSNodeTemplateSpec
from unmoor.model.karpenter.provisioner import Provisioner, ProvisionerSpec
from unmoor.model.karpenter.v1alpha5 import read_pool
from unmoor.model.kinds import to_core


def field_names(kind, drift_class):
    return tuple(f.name for f in FIELDS if (f.kind, f.drift_class) == (kind, drift_class))


@pytest.mark.parametrize(
    ("kind", "spec"), [(PROVISIONER, ProvisionerSpec), (NODE_TEMPLATE, AWSNodeTemplateSpec)]
)
def test_every_field_of_the_api_has_a_class(kind: str, spec: type[Any]) -> None:
    classified = [field.name for field in FIELDS if field.kind == kind]

    assert sorted(classified) == sorted(field.encode_name for field in msgspec.structs.fields(spec))


def test_node_pool_hash_covers_exactly_the_static_fields() -> None:
    hashed = node_pool_fields(read_pool(msgspec.convert({"spec": FULL}, Provisioner)))

    assert sorted(hashed) == sorted(field_names(PROVISIONER, DriftClass.STATIC))


def test_template_hash_covers_exactly_the_static_fields() -> None:
    assert sorted(node_class_fields(to_core(template()))) == sorted(
        field_names(NODE_TEMPLATE, DriftClass.STATIC)
    )


# T427
@pytest.mark.parametrize("field", sorted(OTHER))
def test_template_hash_changes_only_with_static_fields(field: str) -> None:
    changed = node_class_hash(to_core(template(**{field: OTHER[field]}))) != node_class_hash(
        to_core(template())
    )

    assert changed == (field in field_names(NODE_TEMPLATE, DriftClass.STATIC))


SAME: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "the default family": ({"amiFamily": None}, {"amiFamily": "AL2"}),
    "mappings in another order": (
        {},
        {"blockDeviceMappings": TEMPLATE["blockDeviceMappings"][::-1]},
    ),
    "a size in other units": (
        {"blockDeviceMappings": [{"deviceName": "a", "ebs": {"volumeSize": "1Ti"}}]},
        {"blockDeviceMappings": [{"deviceName": "a", "ebs": {"volumeSize": "1024Gi"}}]},
    ),
    "monitoring disabled": ({"detailedMonitoring": None}, {"detailedMonitoring": False}),
    "the defaults of metadata": (
        {"metadataOptions": None},
        {
            "metadataOptions": {
                "httpEndpoint": "enabled",
                "httpProtocolIPv6": "disabled",
                "httpPutResponseHopLimit": 2,
                "httpTokens": "required",
            }
        },
    ),
    "tags in another order": ({}, {"tags": {"b": "2", "a": "1"}}),
    "an empty string": ({"userData": None}, {"userData": ""}),
}


@pytest.mark.parametrize(("first", "second"), SAME.values(), ids=list(SAME))
def test_equivalent_templates_have_the_same_hash(
    first: dict[str, Any], second: dict[str, Any]
) -> None:
    assert node_class_hash(to_core(template(**first))) == node_class_hash(
        to_core(template(**second))
    )


def test_encrypted_false_differs_from_unset() -> None:
    def hash_with(**ebs: Any) -> str:
        mappings = [{"deviceName": "a", "ebs": {"volumeSize": "1Gi", **ebs}}]
        return node_class_hash(to_core(template(blockDeviceMappings=mappings)))

    assert hash_with(encrypted=False) != hash_with()


def test_hashes_have_the_version_prefix() -> None:
    assert node_class_hash(to_core(template())).startswith(VERSION)
    assert node_pool_hash(NodePool()).startswith(VERSION)


def test_serialized_fields_hide_secrets_and_long_values() -> None:
    record = serialize_fields(
        node_class_fields(to_core(template(tags={f"tag-{i}": "x" * 20 for i in range(20)})))
    )

    assert "secret" not in str(record)
    assert {"userData"} == REDACTED_FIELDS
    assert record["tags"].startswith("#")
    assert all(len(text) <= MAX_SHOWN_CHARS for text in record.values())
    assert record["instanceProfile"] == '"p"'
