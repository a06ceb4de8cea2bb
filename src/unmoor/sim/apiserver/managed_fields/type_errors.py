"""Finds wrong types, unknown fields and duplicate fields in an object.

It imitates three decoders of kube-apiserver: the typed decoder stops at the first wrong type,
strict decoding lists unknown fields, and server-side apply reports all errors at once.
"""

import base64
import binascii
import json
import re
from collections.abc import Iterator
from typing import Any

from unmoor.model import quantity
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.managed_fields.field_paths import (
    ListKeyError,
    format_path,
    to_path_element,
)
from unmoor.sim.apiserver.managed_fields.schema import ANY, Schema

QUANTITY_MESSAGE = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d([.,]\d+)?(Z|[+-]\d\d:\d\d)")
_TIME_LAYOUTS = {
    "time": "2006-01-02T15:04:05Z07:00",
    "micro-time": "2006-01-02T15:04:05.000000Z07:00",
}
_JSON_TYPE_NAMES = {str: "string", bool: "bool", list: "array", dict: "object"}
_INT_LIMITS = {"int32": 2**31, "int64": 2**63}


# Type errors


def find_type_error(schema: Schema, obj: Any) -> str:
    """Return the Go decoder's error for the first value of a wrong type, or ""."""
    return next(_check_type(schema, obj, schema.go_name, ""), "")


def _check_type(schema: Schema, value: Any, struct_name: str, path: str) -> Iterator[str]:
    if value is None or schema.kind == "any":
        return
    match schema.kind:
        case "map":
            yield from _check_map(schema, value, struct_name, path)
        case "list":
            if not isinstance(value, list):
                yield _format_unmarshal_error(value, struct_name, path, schema.go_type)
                return
            for item in value:
                yield from _check_type(schema.element or ANY, item, struct_name, path)
        case "quantity":
            if not quantity.is_quantity(value):
                yield QUANTITY_MESSAGE
        case _:
            yield from _check_scalar(schema, value, struct_name, path)


def _check_map(schema: Schema, value: Any, struct_name: str, path: str) -> Iterator[str]:
    if not isinstance(value, dict):
        yield _format_unmarshal_error(value, struct_name, path, schema.go_type)
        return
    for name, item in value.items():
        field = schema.fields.get(name)
        if field is not None:
            yield from _check_type(field, item, schema.go_name, f"{path}.{name}" if path else name)
        elif schema.element is not None:
            yield from _check_type(schema.element, item, struct_name, path)


def _check_scalar(schema: Schema, value: Any, struct_name: str, path: str) -> Iterator[str]:
    kind = schema.kind
    is_valid = {
        "integer": _is_integer(schema, value),
        "number": isinstance(value, int | float) and not isinstance(value, bool),
        "boolean": isinstance(value, bool),
        "int-or-string": isinstance(value, str) or _is_integer(schema, value),
    }.get(kind, isinstance(value, str))
    if not is_valid:
        yield _format_unmarshal_error(value, struct_name, path, schema.go_type)
    elif kind in _TIME_LAYOUTS and not _TIME.fullmatch(value):
        layout = _TIME_LAYOUTS[kind]
        detail = '"" as "2006"' if not value else f'"{value}" as "2006"'
        yield f'parsing time "{value}" as "{layout}": cannot parse {detail}'
    elif kind == "bytes":
        try:
            base64.b64decode(value, validate=True)
        except binascii.Error, ValueError:
            yield f"illegal base64 data at input byte {_find_bad_base64_byte(value)}"


def _find_bad_base64_byte(text: str) -> int:
    bad_char = re.search(r"[^A-Za-z0-9+/]", text)
    return bad_char.start() if bad_char else len(text) // 4 * 4


def _is_integer(schema: Schema, value: Any) -> bool:
    if not isinstance(value, int) or isinstance(value, bool):
        return False
    limit = _INT_LIMITS.get(schema.go_type, _INT_LIMITS["int64"])
    return -limit <= value < limit


def json_type_name(value: Any) -> str:
    """Return the name that Go's JSON decoder uses for the value's type."""
    return _JSON_TYPE_NAMES.get(type(value), "number")


def _format_unmarshal_error(value: Any, struct_name: str, path: str, go_type: str) -> str:
    actual = json_type_name(value)
    if actual == "number" and go_type.startswith("int"):
        actual = f"number {json.dumps(value)}"
    target = f"Go struct field {struct_name}.{path}" if path else "Go value"
    return f"json: cannot unmarshal {actual} into {target} of type {go_type}"


# Unknown and duplicate fields


def find_unknown_fields(schema: Schema, obj: JSON) -> list[str]:
    """Return the paths of fields that are not in the schema, in document order."""
    return list(_iter_unknown_fields(schema, obj, ""))


def _iter_unknown_fields(schema: Schema, value: Any, path: str) -> Iterator[str]:
    if isinstance(value, dict):
        for name, field_value in value.items():
            field_path = f"{path}.{name}" if path else name
            child = schema.child(name)
            if child is None:
                if schema.kind == "map":
                    yield field_path
            else:
                yield from _iter_unknown_fields(child, field_value, field_path)
    elif isinstance(value, list) and schema.element is not None:
        for index, item in enumerate(value):
            yield from _iter_unknown_fields(schema.element, item, f"{path}[{index}]")


def drop_unknown_fields(schema: Schema, value: Any) -> Any:
    if isinstance(value, dict) and schema.kind == "map":
        children = ((name, schema.child(name), field_value) for name, field_value in value.items())
        return {
            name: drop_unknown_fields(child, field_value)
            for name, child, field_value in children
            if child is not None
        }
    if isinstance(value, list) and schema.element is not None:
        return [drop_unknown_fields(schema.element, item) for item in value]
    return value


class _DictWithDuplicates(dict[str, Any]):
    """A JSON object whose source had duplicate keys."""

    names: tuple[str, ...] = ()


def parse_with_duplicates(text: bytes | str) -> tuple[Any, tuple[str, ...]]:
    """Parse JSON and return it with the paths of duplicate keys. Raises ValueError."""
    value = json.loads(text, object_pairs_hook=_build_object, parse_constant=_reject_constant)
    return value, tuple(_iter_duplicates(value, ""))


def _reject_constant(name: str) -> Any:
    raise ValueError(f"invalid character '{name[0]}' looking for beginning of value")


def _build_object(pairs: list[tuple[str, Any]]) -> JSON:
    obj = dict(pairs)
    if len(obj) == len(pairs):
        return obj
    seen: set[str] = set()
    with_duplicates = _DictWithDuplicates(obj)
    with_duplicates.names = tuple(
        dict.fromkeys(name for name, _ in pairs if name in seen or seen.add(name))  # type: ignore[func-returns-value]
    )
    return with_duplicates


def _iter_duplicates(value: Any, path: str) -> Iterator[str]:
    if isinstance(value, dict):
        for name, field_value in value.items():
            yield from _iter_duplicates(field_value, f"{path}.{name}" if path else name)
        if isinstance(value, _DictWithDuplicates):
            yield from (f"{path}.{name}" if path else name for name in value.names)
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _iter_duplicates(item, f"{path}[{index}]")


# Apply configurations


def find_apply_errors(schema: Schema, config: JSON) -> list[str]:
    """Return all schema errors of an apply configuration, sorted by path."""
    return sorted(_check_apply_value(schema, config, ()))


def _check_apply_value(schema: Schema, value: Any, path: tuple[str, ...]) -> Iterator[str]:
    if value is None or schema.kind == "any":
        return
    field_path = format_path(path)
    match schema.kind:
        case "map":
            if not isinstance(value, dict):
                yield f"{field_path}: expected map, got {_format_unstructured(value)}"
                return
            for name, field_value in value.items():
                child = schema.child(name)
                if child is None:
                    yield f"{field_path}.{name}: field not declared in schema"
                else:
                    yield from _check_apply_value(child, field_value, (*path, f"f:{name}"))
        case "list":
            if not isinstance(value, list):
                yield f"{field_path}: expected list, got {_format_unstructured(value)}"
            else:
                yield from _check_apply_items(schema, value, path)
        case _:
            yield from _check_apply_scalar(schema, value, field_path)


def _check_apply_items(schema: Schema, items: list[Any], path: tuple[str, ...]) -> Iterator[str]:
    seen = set()
    for index, item in enumerate(items):
        element = f"i:{index}"
        if not schema.is_atomic:
            try:
                element = to_path_element(schema, item)
            except ListKeyError as missing:
                text = "associative list with keys has an element that omits key field"
                field_path = f"{format_path(path)}: element {index}"
                yield f'{field_path}: {text} "{missing}" (and doesn\'t have default value)'
                continue
            if element in seen:
                key = format_path((element,))
                yield f"{format_path(path)}: duplicate entries for key {key}"
            seen.add(element)
        yield from _check_apply_value(schema.element or ANY, item, (*path, element))


def _check_apply_scalar(schema: Schema, value: Any, field_path: str) -> Iterator[str]:
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    match schema.kind:
        case "integer" | "number":
            if not is_number:
                yield f"{field_path}: expected numeric (int or float), got {_go_type_name(value)}"
        case "boolean":
            if not isinstance(value, bool):
                yield f"{field_path}: expected boolean, got {_format_unstructured(value)}"
        case "quantity" | "int-or-string":
            if isinstance(value, dict | list):
                text = "expected scalar (string, number or boolean)"
                yield f"{field_path}: {text}, got {_go_type_name(value)}"
        case _:
            if not isinstance(value, str):
                yield f"{field_path}: expected string, got {_format_unstructured(value)}"


def _go_type_name(value: Any) -> str:
    match value:
        case bool():
            return "bool"
        case str():
            return "string"
        case list():
            return "[]interface {}"
        case _:
            return "map[string]interface {}"


def _format_unstructured(value: Any) -> str:
    """Format a value as structured-merge-diff does in its errors."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return f"&value.valueUnstructured{{Value:{value}}}"
    return f"&{{{format_go_value(value)}}}"


def format_go_value(value: Any) -> str:
    """Format a value like Go's ``%v``."""
    match value:
        case bool():
            return "true" if value else "false"
        case list():
            return f"[{' '.join(format_go_value(item) for item in value)}]"
        case dict():
            pairs = (f"{key}:{format_go_value(item)}" for key, item in sorted(value.items()))
            return f"map[{' '.join(pairs)}]"
        case None:
            return "<nil>"
        case _:
            return str(value)
