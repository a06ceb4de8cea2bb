"""JSON merge patch (RFC 7386) and JSON patch (RFC 6902).

Both return a new object that shares unchanged parts, or the same object if nothing changed.
"""

from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.managed_fields.merge import drop_nulls

MAX_OPERATIONS = 10_000
"""Operations allowed in one JSON patch, as in kube-apiserver."""
MAX_COPY_BYTES = 3 * 2**20
"""Total size of a patch's copy operations; a short patch could otherwise exhaust memory."""


class JsonPatchError(ValueError):
    """A JSON patch operation cannot be applied."""


def is_json_equal(old: Any, new: Any) -> bool:
    """Compare as JSON values, so that True differs from 1."""
    return type(old) is type(new) and old == new


def merge(target: JSON, patch: JSON) -> JSON:
    """Apply a merge patch: null removes, objects merge, everything else replaces."""
    result: JSON | None = None
    for name, value in patch.items():
        if value is None:
            if name in target:
                result = dict(target) if result is None else result
                result.pop(name, None)
            continue
        old = target.get(name)
        if isinstance(value, dict):
            # Recursing also drops nulls from a newly added object.
            new = merge(old if isinstance(old, dict) else {}, value)
            if new is old:
                continue
        else:
            # Unlike the RFC, kube-apiserver also drops nulls from the objects in a list.
            new = drop_nulls(value)
            if is_json_equal(old, new):
                continue
        result = dict(target) if result is None else result
        result[name] = new
    return target if result is None else result


def apply(document: Any, operations: list[JSON]) -> Any:
    """Apply a JSON patch atomically. Raises JsonPatchError for the failed operation."""
    copied_bytes = 0
    for operation in operations:
        if operation.get("op") == "copy":
            copied_bytes += len(msgspec.json.encode(_read_copy_source(document, operation)))
            if copied_bytes > MAX_COPY_BYTES:
                raise JsonPatchError("copy operations exceed the size limit")
        document = _apply_operation(document, operation)
    return document


def _apply_operation(document: Any, operation: JSON) -> Any:
    name = operation.get("op")
    path = _parse_pointer(operation.get("path"))
    match name:
        case "add":
            return _edit(document, path, "add", _require_value(operation))
        case "replace":
            return _edit(document, path, "replace", _require_value(operation))
        case "remove":
            return _edit(document, path, "remove", None)
        case "copy":
            return _edit(document, path, "add", _read_copy_source(document, operation))
        case "move":
            source = _parse_pointer(operation.get("from"))
            value = _read(document, source)
            return _edit(_edit(document, source, "remove", None), path, "add", value)
        case "test":
            try:
                actual = _read(document, path)
            except JsonPatchError:
                actual = None
            if actual != operation.get("value"):
                raise JsonPatchError(f"test of {operation.get('path')} failed")
            return document
        case _:
            raise JsonPatchError(f"unknown operation {name!r}")


def _read_copy_source(document: Any, operation: JSON) -> Any:
    """Return the value to copy. A missing member is null, as in kube-apiserver."""
    source = _parse_pointer(operation.get("from"))
    try:
        return _read(document, source)
    except JsonPatchError:
        if source and isinstance(_read(document, source[:-1]), dict):
            return None
        raise


def _require_value(operation: JSON) -> Any:
    if "value" not in operation:
        raise JsonPatchError(f"{operation.get('op')} of {operation.get('path')} has no value")
    return operation["value"]


def _parse_pointer(pointer: Any) -> list[str]:
    if not isinstance(pointer, str) or (pointer and not pointer.startswith("/")):
        raise JsonPatchError(f"{pointer!r} is not a JSON pointer")
    return [part.replace("~1", "/").replace("~0", "~") for part in pointer.split("/")[1:]]


def _parse_index(items: list[Any], part: str, max_index: int) -> int:
    try:
        index = int(part)
    except ValueError:
        raise JsonPatchError(f"{part!r} is not an array index") from None
    if index < 0:
        index += len(items)  # kube-apiserver also supports negative indices.
    if not 0 <= index <= max_index:
        raise JsonPatchError(f"index {part} is out of bounds")
    return index


def _read(document: Any, path: list[str]) -> Any:
    for part in path:
        if isinstance(document, dict) and part in document:
            document = document[part]
        elif isinstance(document, list):
            document = document[_parse_index(document, part, len(document) - 1)]
        else:
            raise JsonPatchError(f"member {part!r} not found")
    return document


def _edit(document: Any, path: list[str], op: str, value: Any) -> Any:
    if not path:
        if op == "remove":
            raise JsonPatchError("the whole document cannot be removed")
        return value
    part, subpath = path[0], path[1:]
    if isinstance(document, dict):
        return _edit_member(document, part, subpath, (op, value))
    if isinstance(document, list):
        return _edit_item(document, part, subpath, (op, value))
    raise JsonPatchError(f"parent of {part!r} is not an object or array")


def _edit_member(document: JSON, name: str, subpath: list[str], edit: tuple[str, Any]) -> JSON:
    op, value = edit
    if subpath:
        if name not in document:
            raise JsonPatchError(f"member {name!r} not found")
        return {**document, name: _edit(document[name], subpath, op, value)}
    if op == "remove":
        if name not in document:
            raise JsonPatchError(f"cannot remove missing member {name!r}")
        return {key: kept for key, kept in document.items() if key != name}
    return {**document, name: value}


def _edit_item(items: list[Any], part: str, subpath: list[str], edit: tuple[str, Any]) -> list[Any]:
    op, value = edit
    copy = list(items)
    if subpath:
        index = _parse_index(items, part, len(items) - 1)
        copy[index] = _edit(items[index], subpath, op, value)
    elif op == "add":
        copy.insert(len(items) if part == "-" else _parse_index(items, part, len(items)), value)
    elif op == "remove":
        del copy[_parse_index(items, part, len(items) - 1)]
    else:
        copy[_parse_index(items, part, len(items) - 1)] = value
    return copy


def get_nested(value: Any, path: tuple[str, ...]) -> Any:
    """Return a nested field, or None if it is missing."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value
