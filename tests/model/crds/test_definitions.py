"""CRD schemas match the structs; a field that only one of them has would be lost."""

from collections.abc import Iterator
from typing import Any

import msgspec
import pytest

from unmoor.model.core.meta import Object, TimedCondition
from unmoor.model.crds import definitions
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.machine import Machine
from unmoor.model.karpenter.node_template import AWSNodeTemplate
from unmoor.model.karpenter.provisioner import Provisioner

KINDS = [
    (Provisioner, definitions.provisioner_crd()),
    (Machine, definitions.machine_crd()),
    (AWSNodeTemplate, definitions.node_template_crd()),
    (Disruption, definitions.disruption_crd()),
]
IDS = ["provisioner", "machine", "node template", "disruption"]


def get_schema(crd: dict[str, Any]) -> dict[str, Any]:
    (version,) = crd["spec"]["versions"]
    schema: dict[str, Any] = version["schema"]["openAPIV3Schema"]
    return schema


def schema_paths(schema: dict[str, Any], path: str) -> Iterator[str]:
    """Every path that the server keeps."""
    yield path
    for name, inner in schema.get("properties", {}).items():
        yield from schema_paths(inner, f"{path}.{name}")
    if "items" in schema:
        yield from schema_paths(schema["items"], f"{path}[]")


def struct_paths(kind: Any, path: str) -> Iterator[str]:
    """Every path that the struct decodes."""
    yield path
    info = msgspec.inspect.type_info(kind) if isinstance(kind, type) else kind
    if isinstance(info, msgspec.inspect.UnionType):
        for part in info.types:
            yield from list(struct_paths(part, path))[1:]
    elif isinstance(info, msgspec.inspect.VarTupleType):
        yield from struct_paths(info.item_type, f"{path}[]")
    elif isinstance(info, msgspec.inspect.StructType):
        for field in info.fields:
            yield from struct_paths(field.type, f"{path}.{field.encode_name}")


@pytest.mark.parametrize(("kind", "crd"), KINDS, ids=IDS)
def test_schema_and_struct_have_the_same_fields(kind: type[Object], crd: dict[str, Any]) -> None:
    name = kind.__name__
    standard = {f"{name}.{part}" for part in ("apiVersion", "kind")}
    kept = set(schema_paths(get_schema(crd), name)) - standard
    read = {path for path in struct_paths(kind, name) if not path.startswith(f"{name}.metadata.")}
    if f"{name}.status.conditions[].type" in read:
        kept.remove(f"{name}.status.conditions[].severity")  # knative's; nothing depends on it

    assert kept == read


def required_by_schema(schema: dict[str, Any], path: str) -> Iterator[str]:
    yield from (f"{path}.{name}" for name in schema.get("required", []))
    for name, inner in schema.get("properties", {}).items():
        yield from required_by_schema(inner, f"{path}.{name}")
    if "items" in schema:
        yield from required_by_schema(schema["items"], f"{path}[]")


def required_by_struct(kind: Any, path: str) -> Iterator[str]:
    info = msgspec.inspect.type_info(kind) if isinstance(kind, type) else kind
    if isinstance(info, msgspec.inspect.UnionType):
        for part in info.types:
            yield from required_by_struct(part, path)
    elif isinstance(info, msgspec.inspect.VarTupleType):
        yield from required_by_struct(info.item_type, f"{path}[]")
    elif isinstance(info, msgspec.inspect.StructType):
        for field in info.fields:
            field_path = f"{path}.{field.encode_name}"
            if field.required:
                yield field_path
            yield from required_by_struct(field.type, field_path)


@pytest.mark.parametrize(("kind", "crd"), KINDS, ids=IDS)
def test_fields_required_by_struct_are_required_by_schema(
    kind: type[Object], crd: dict[str, Any]
) -> None:
    """Otherwise one object without the field would fail the decoding of a whole list."""
    name = kind.__name__
    required = {
        path for path in required_by_struct(kind, name) if not path.startswith(f"{name}.metadata.")
    }

    assert required <= set(required_by_schema(get_schema(crd), name))


@pytest.mark.parametrize(
    "crd", definitions.all_crds(), ids=lambda crd: crd["spec"]["names"]["kind"]
)
def test_every_crd_is_complete(crd: dict[str, Any]) -> None:
    spec, crd_names = crd["spec"], crd["spec"]["names"]
    (version,) = spec["versions"]

    assert crd["metadata"]["name"] == f"{crd_names['plural']}.{spec['group']}"
    assert crd_names["listKind"] == f"{crd_names['kind']}List"
    assert spec["scope"] == "Cluster"
    assert version["subresources"] == {"status": {}}
    assert version["served"]
    assert version["storage"]


def columns(crd: dict[str, Any]) -> list[str]:
    return [column["name"] for column in crd["spec"]["versions"][0]["additionalPrinterColumns"]]


def test_disruption_printer_columns() -> None:
    assert columns(definitions.disruption_crd()) == [
        "Method",
        "Action",
        "Nodes",
        "Replacements",
        "USD per hour saved",
        "Phase",
        "Outcome",
        "Age",
        "Reason",
        "Message",
    ]


def test_provisioner_and_machine_printer_columns() -> None:
    assert columns(definitions.provisioner_crd()) == ["Template", "Weight", "Active", "Age"]
    assert columns(definitions.machine_crd()) == [
        "Type",
        "Zone",
        "Node",
        "Ready",
        "Age",
        "Capacity",
        "Provisioner",
        "Template",
        "USD per hour",
        "Price book",
    ]


def test_all_crds_returns_fresh_copies() -> None:
    definitions.all_crds()[0]["spec"]["group"] = "changed"

    assert definitions.all_crds()[0]["spec"]["group"] == "karpenter.sh"


def test_condition_schema_matches_struct() -> None:
    schema = get_schema(definitions.machine_crd())["properties"]["status"]["properties"][
        "conditions"
    ]

    assert {field.encode_name for field in msgspec.structs.fields(TimedCondition)} == set(
        schema["items"]["properties"]
    ) - {"severity"}
