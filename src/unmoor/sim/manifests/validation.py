"""Validates the field names and types of a manifest against its OpenAPI schema.

Built-in kinds use kube-apiserver's schemas, and custom kinds their CRDs. An unknown field is an
error: it is usually a typo, and an API server would silently drop it.
"""

import json
from collections.abc import Iterable, Iterator
from functools import cache
from importlib import resources
from math import inf
from typing import Any

from unmoor.model import names, quantity
from unmoor.model.core.meta import JSON
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import Resource
from unmoor.model.validation import truncate_text

PRESERVE_UNKNOWN_FIELDS = "x-kubernetes-preserve-unknown-fields"
OBJECT_META = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
QUANTITY = "io.k8s.apimachinery.pkg.api.resource.Quantity"
MAX_BY_FORMAT = {"int32": 2**31 - 1, "int64": 2**63 - 1}
MIN_HINT_CHARS = 3
"""A shorter unknown field gets no "did you mean" hint, since it would match almost anything."""
TYPES: dict[str, tuple[type, ...]] = {
    "string": (str,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "object": (dict,),
    "array": (list,),
}


def validate_manifest(resource: Resource[Any], body: JSON) -> Iterator[str]:
    """Yield an error message, with field, value and remedy, for each problem."""
    metadata = {"$ref": OBJECT_META}
    for field, value in body.items():
        if field in {"apiVersion", "kind"} or value is None:
            continue
        schema = metadata if field == "metadata" else _get_schema(resource)["properties"].get(field)
        if schema is None:
            yield _unknown_field_error(field, field, _get_schema(resource)["properties"])
        else:
            yield from _check(schema, value, field)


def _get_schema(resource: Resource[Any]) -> JSON:
    return _schemas_by_gvk()[resource.group, resource.version, resource.kind]


@cache
def _load_components() -> dict[str, JSON]:
    text = (resources.files("unmoor") / "sim/data/openapi.json").read_text(encoding="utf-8")
    schemas: dict[str, JSON] = json.loads(text)["schemas"]
    return schemas


@cache
def _schemas_by_gvk() -> dict[tuple[str, str, str], JSON]:
    schemas = {
        (gvk["group"], gvk["version"], gvk["kind"]): schema
        for schema in _load_components().values()
        for gvk in schema.get("x-kubernetes-group-version-kind", ())
    }
    for definition in all_crds():
        spec = definition["spec"]
        for version in spec["versions"]:
            schema = version["schema"]["openAPIV3Schema"]
            schemas[spec["group"], version["name"], spec["names"]["kind"]] = schema
    return schemas


def _resolve_ref(schema: JSON) -> tuple[JSON, str]:
    """Follow ``$ref``; return the target schema and its name."""
    name = ""
    while True:
        (inner,) = schema.get("allOf") or (schema,)
        if "$ref" not in inner:
            return inner, name
        name = inner["$ref"].rpartition("/")[2]
        schema = _load_components()[name]


def _check(schema: JSON, value: Any, path: str) -> Iterator[str]:
    schema, name = _resolve_ref(schema)
    allowed_types = [option["type"] for key in ("oneOf", "anyOf") for option in schema.get(key, ())]
    allowed_types = allowed_types or ([schema["type"]] if "type" in schema else [])
    if allowed_types and not any(_has_type(type_name, value) for type_name in allowed_types):
        yield f"{path} is {_format_value(value)}: expected {_describe_types(allowed_types)}"
    elif name == QUANTITY and not quantity.is_quantity(value):
        yield f"{path} is {_format_value(value)}: expected a quantity such as 500m or 2Gi"
    elif schema.get(PRESERVE_UNKNOWN_FIELDS):
        return
    elif isinstance(value, dict):
        yield from _check_object(schema, value, path)
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _check(schema.get("items", {}), item, f"{path}[{index}]")
    elif isinstance(value, int | float) and abs(value) > (
        limit := MAX_BY_FORMAT.get(schema.get("format", ""), inf)
    ):
        yield f"{path} is {_format_value(value)}: expected a number from -{limit} to {limit}"


def _check_object(schema: JSON, value: JSON, parent: str) -> Iterator[str]:
    properties = schema.get("properties")
    additional = schema.get("additionalProperties")
    for field in schema.get("required", ()):
        if value.get(field) is None:
            yield (
                f"{parent}.{field} is required: expected "
                f"{_describe_field_type(properties or {}, field)}"
            )
    if properties is None and additional is None:
        return  # The object may have any fields.
    for field, inner in value.items():
        field_schema = (properties or {}).get(field, additional)
        path = f"{parent}.{field}"
        if field_schema is None:
            yield _unknown_field_error(path, field, properties or {})
        elif field in (properties or {}) and inner is None:
            continue  # null counts as absent.
        elif isinstance(field_schema, dict):
            yield from _check(field_schema, inner, path)


def _has_type(type_name: str, value: object) -> bool:
    if isinstance(value, bool):
        return type_name == "boolean"
    if isinstance(value, float) and type_name == "integer":
        return value.is_integer()
    return isinstance(value, TYPES[type_name])


def _describe_field_type(properties: JSON, field: str) -> str:
    schema, _ = _resolve_ref(properties.get(field, {}))
    return _describe_types([schema.get("type", "value")])


def _describe_types(allowed_types: Iterable[str]) -> str:
    return " or ".join(f"{'an' if name[0] in 'aio' else 'a'} {name}" for name in allowed_types)


def _unknown_field_error(path: str, field: str, properties: Iterable[str]) -> str:
    suggestion = names.closest_match(field, properties) if len(field) >= MIN_HINT_CHARS else ""
    return f"unknown field {truncate_text(path)}: " + (
        f"did you mean {suggestion}?" if suggestion else "remove it"
    )


def _format_value(value: object) -> str:
    return truncate_text("null" if value is None else repr(value))
