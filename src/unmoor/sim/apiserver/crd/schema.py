"""Structural schemas of CRDs: pruning, defaulting and validation.

As in kube-apiserver, unknown fields are dropped silently and wrong types are rejected, so a field
missing from a CRD is lost in a simulation too. An update may keep an invalid value that it does not
change (validation ratcheting). Schema keywords are compiled to checks once, when the schema is
loaded. ``metadata`` is validated elsewhere.
"""

import json
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.crd.cel import (
    BLOCKING_REASONS,
    NO_OLD_VALUE,
    RULES_SKIPPED,
    CelRule,
    compile_rules,
)
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.json_patch import is_json_equal
from unmoor.sim.apiserver.managed_fields.schema import INT_OR_STRING, PRESERVE_UNKNOWN_FIELDS

type ValueCheck = Callable[[Any, str], Iterator[StatusCause]]

_DATE_TIME = re.compile(r"\d{4}-\d\d-\d\d[Tt]\d\d:\d\d:\d\d(\.\d+)?([Zz]|[+-]\d\d:\d\d)")
_JSON_TYPES = ("array", "boolean", "integer", "null", "number", "object", "string")


def get_json_type(value: Any) -> str:
    match value:
        case str():
            return "string"
        case dict():
            return "object"
        case list():
            return "array"
        case bool():
            return "boolean"
        case int():
            return "integer"
        case float():
            return "number"
        case _:
            return "null"


def compile_checks(schema: JSON) -> dict[str, tuple[ValueCheck, ...]]:
    checks_by_type: dict[str, list[ValueCheck]] = {}
    if "enum" in schema:
        for name in _JSON_TYPES:
            checks_by_type.setdefault(name, []).append(_new_enum_check(schema["enum"]))
    if any(keyword in schema for keyword in ("maxLength", "minLength", "pattern")):
        checks_by_type.setdefault("string", []).append(_new_string_check(schema))
    if schema.get("format") == "date-time":
        checks_by_type.setdefault("string", []).append(_check_date_time)
    if any(keyword in schema for keyword in ("minimum", "maximum", "multipleOf")):
        for name in ("integer", "number"):
            checks_by_type.setdefault(name, []).append(_new_number_check(schema))
    if any(keyword in schema for keyword in ("minItems", "maxItems")):
        check = _new_size_check(schema.get("minItems", 0), schema.get("maxItems"), "items")
        checks_by_type.setdefault("array", []).append(check)
    if any(keyword in schema for keyword in ("minProperties", "maxProperties")):
        check = _new_size_check(
            schema.get("minProperties", 0), schema.get("maxProperties"), "properties"
        )
        checks_by_type.setdefault("object", []).append(check)
    list_type = schema.get("x-kubernetes-list-type")
    if list_type in {"set", "map"}:
        keys = schema.get("x-kubernetes-list-map-keys") or () if list_type == "map" else ()
        checks_by_type.setdefault("array", []).append(_new_uniqueness_check(tuple(keys)))
    return {name: tuple(checks) for name, checks in checks_by_type.items()}


def _new_enum_check(choices: list[Any]) -> ValueCheck:
    listed = tuple(str(choice) for choice in choices)

    def check(value: Any, path: str) -> Iterator[StatusCause]:
        if value not in choices:
            yield errors.unsupported_value(path, value, listed)

    return check


def _new_string_check(schema: JSON) -> ValueCheck:
    min_length, max_length = schema.get("minLength", 0), schema.get("maxLength")
    pattern = _compile_pattern(schema.get("pattern", ""))

    def check(value: str, path: str) -> Iterator[StatusCause]:
        if max_length is not None and len(value) > max_length:
            text = f"Too long: may not be more than {max_length} bytes"
            yield StatusCause("FieldValueTooLong", text, path)
        elif len(value) < min_length:
            text = f"{path} in body should be at least {min_length} chars long"
            yield errors.invalid_value(path, value, text)
        elif pattern is not None and not pattern.search(value):
            text = f"{path} in body should match '{schema['pattern']}'"
            yield errors.invalid_value(path, value, text)

    return check


def _compile_pattern(pattern: str) -> re.Pattern[str] | None:
    """Compile an RE2 pattern. One that Python cannot parse is not enforced."""
    if not pattern:
        return None
    try:
        # In RE2 "$" matches only at the end; in Python, also before a final newline.
        return re.compile(re.sub(r"(?<!\\)\$$", r"\\Z", pattern))
    except re.error:
        return None


def _check_date_time(value: str, path: str) -> Iterator[StatusCause]:
    if not _DATE_TIME.fullmatch(value):
        text = f'Invalid value: "{value}": {path} in body must be of type date-time: "{value}"'
        yield StatusCause("FieldValueTypeInvalid", text, path)


def _new_number_check(schema: JSON) -> ValueCheck:
    minimum, maximum, step = schema.get("minimum"), schema.get("maximum"), schema.get("multipleOf")
    min_open, max_open = (schema.get("exclusiveMinimum"), schema.get("exclusiveMaximum"))

    def check(value: float, path: str) -> Iterator[StatusCause]:
        constraint = ""
        if minimum is not None and (value < minimum or (min_open and value == minimum)):
            constraint = f"greater than {'' if min_open else 'or equal to '}{minimum}"
        elif maximum is not None and (value > maximum or (max_open and value == maximum)):
            constraint = f"less than {'' if max_open else 'or equal to '}{maximum}"
        elif step and abs(value / step - round(value / step)) > 1e-9:  # noqa: PLR2004
            constraint = f"a multiple of {step}"
        if constraint:
            yield errors.invalid_value(path, value, f"{path} in body should be {constraint}")

    return check


def _new_size_check(min_count: int, max_count: int | None, noun: str) -> ValueCheck:
    def check(value: Any, path: str) -> Iterator[StatusCause]:
        count = len(value)
        if max_count is not None and count > max_count:
            items = "item" if max_count == 1 else "items"
            text = f"Too many: {count}: must have at most {max_count} {items}"
            yield StatusCause("FieldValueTooMany", text, path)
        elif count < min_count:
            text = f"{path} in body should have at least {min_count} {noun}"
            yield errors.invalid_value(path, count, text)

    return check


def _new_uniqueness_check(keys: tuple[str, ...]) -> ValueCheck:
    def check(value: list[Any], path: str) -> Iterator[StatusCause]:
        seen: list[Any] = []
        for index, item in enumerate(value):
            identity = item
            if keys and isinstance(item, dict):
                identity = {key: item[key] for key in keys if key in item}
            if identity in seen:
                text = f"Duplicate value: {errors.format_value(identity)}"
                yield StatusCause("FieldValueDuplicate", text, f"{path}[{index}]")
            seen.append(identity)

    return check


_SERVER_FIELDS = ("apiVersion", "kind", "metadata")
_LOGICAL_KEYWORDS = ("oneOf", "anyOf", "allOf", "not")
_NIL_FIELD = "<nil>"
"""The field that kube-apiserver reports for a cause that spans several fields."""

type Causes = Iterator[StatusCause]


class _SchemaNode:
    __slots__ = (
        "additional_properties",
        "checks",
        "default",
        "has_default",
        "has_defaults_below",
        "has_rules",
        "is_int_or_string",
        "is_nullable",
        "items",
        "logical",
        "map_keys",
        "preserves_unknown",
        "properties",
        "required",
        "rules",
        "type",
    )

    def __init__(self, schema: JSON, *, evaluates_cel: bool) -> None:
        self.type: str = schema.get("type", "")
        self.is_int_or_string = bool(schema.get(INT_OR_STRING))
        self.is_nullable = bool(schema.get("nullable"))
        self.preserves_unknown = bool(schema.get(PRESERVE_UNKNOWN_FIELDS))
        self.required: tuple[str, ...] = tuple(schema.get("required") or ())
        properties = schema.get("properties")
        self.properties: dict[str, _SchemaNode] | None = (
            None
            if properties is None
            else {
                name: _SchemaNode(sub, evaluates_cel=evaluates_cel)
                for name, sub in properties.items()
            }
        )
        additional = schema.get("additionalProperties")
        self.additional_properties: _SchemaNode | None = None
        if additional:
            sub = additional if isinstance(additional, dict) else {PRESERVE_UNKNOWN_FIELDS: True}
            self.additional_properties = _SchemaNode(sub, evaluates_cel=evaluates_cel)
        items = schema.get("items")
        self.items: _SchemaNode | None = (
            _SchemaNode(items, evaluates_cel=evaluates_cel) if items else None
        )
        self.map_keys: tuple[str, ...] = tuple(schema.get("x-kubernetes-list-map-keys") or ())
        self.rules: tuple[CelRule, ...] = compile_rules(schema) if evaluates_cel else ()
        self.checks: dict[str, tuple[ValueCheck, ...]] = compile_checks(schema)
        self.logical: dict[str, tuple[_SchemaNode, ...]] = {}
        if not self.is_int_or_string:
            for keyword in _LOGICAL_KEYWORDS:
                if schema.get(keyword):
                    sub = schema[keyword]
                    self.logical[keyword] = tuple(
                        _SchemaNode(entry, evaluates_cel=False)
                        for entry in (sub if isinstance(sub, list) else [sub])
                    )
        self.has_default = "default" in schema
        children = [*(self.properties or {}).values(), self.additional_properties, self.items]
        present = [entry for entry in children if entry is not None]
        self.has_defaults_below: bool = any(c.has_default or c.has_defaults_below for c in present)
        self.has_rules: bool = bool(self.rules) or any(entry.has_rules for entry in present)
        self.default: Any = schema.get("default")
        if self.has_default and self.has_defaults_below:
            self.default = _apply_defaults(self, self.default)


@lru_cache(maxsize=64)
def _compile_schema(text: str, *, evaluates_cel: bool) -> _SchemaNode:
    """Every server of a process compiles the same CRDs, which is most of its start time."""
    return _SchemaNode(json.loads(text), evaluates_cel=evaluates_cel)


class StructuralSchema:
    """The schema of one version of one custom kind."""

    __slots__ = ("_node", "root")

    def __init__(self, root: JSON, *, evaluates_cel: bool = False) -> None:
        self.root = root
        self._node = _compile_schema(json.dumps(root), evaluates_cel=evaluates_cel)

    def prune(self, obj: JSON) -> JSON:
        """Drop unknown fields and disallowed nulls, and apply defaults. Return ``obj`` itself if
        nothing changes.
        """
        node = self._node
        new = obj if node.preserves_unknown else self._prune_root(obj)
        return _default_fields(node, new) if node.has_defaults_below else new

    def _prune_root(self, obj: JSON) -> JSON:
        properties = self._node.properties or {}
        new = {}
        for name, value in obj.items():
            if name in _SERVER_FIELDS:
                new[name] = value
            elif name in properties:
                node = properties[name]
                if value is not None or node.is_nullable:
                    new[name] = _prune(node, value)
        is_unchanged = len(new) == len(obj) and all(new[name] is obj[name] for name in new)
        return obj if is_unchanged else new

    def validate(self, obj: JSON, old: JSON | None = None) -> list[StatusCause]:
        """Validate the object, or only its changes from ``old``. Causes are sorted by field."""
        node = self._node
        causes: list[StatusCause] = [
            errors.required(name) for name in node.required if obj.get(name) is None
        ]
        properties = node.properties or {}
        for name, value in obj.items():
            if name not in _SERVER_FIELDS and name in properties:
                causes += _validate(properties[name], value, name, _get_old_field(old, name))
        causes.sort(key=lambda cause: cause.field)
        if node.has_rules and any(cause.reason in BLOCKING_REASONS for cause in causes):
            return [*causes, RULES_SKIPPED]
        return causes + self._validate_root_rules(obj, old)

    def _validate_root_rules(self, obj: JSON, old: JSON | None) -> list[StatusCause]:
        node = self._node
        if not node.has_rules:
            return []
        causes: list[StatusCause] = []
        old_value = NO_OLD_VALUE if old is None else _restrict_metadata(old)
        for rule in node.rules:
            if old is not None or not rule.is_transition:
                causes += rule.validate(_restrict_metadata(obj), old_value, "", node.type)
        for name, child in (node.properties or {}).items():
            if name not in _SERVER_FIELDS and name in obj:
                causes += _validate_rules(child, obj[name], name, _get_old_field(old, name))
        return sorted(causes, key=lambda cause: cause.field)

    def validate_nulls(self, obj: JSON) -> list[StatusCause]:
        """Return an error for each null in a field that is not nullable and has no default.

        A server-side apply must reject these nulls, whereas other writes drop them.
        """
        return [
            cause
            for name, node in (self._node.properties or {}).items()
            if name not in _SERVER_FIELDS and name in obj
            for cause in _validate_nulls(node, obj[name], name)
        ]


# Pruning and defaulting


def _prune(node: _SchemaNode, value: Any) -> Any:
    if node.preserves_unknown and node.properties is None:
        return value
    if isinstance(value, list):
        return _prune_list(node.items, value)
    if not isinstance(value, dict):
        return value
    properties, additional = node.properties, node.additional_properties
    if properties is None and additional is None:
        return value if not value else {}
    new = {}
    for name, item in value.items():
        child = additional if properties is None else properties.get(name, additional)
        if child is None:
            if node.preserves_unknown:
                new[name] = item
        elif item is not None or child.is_nullable or (child.preserves_unknown and not child.type):
            new[name] = _prune(child, item)
    is_unchanged = len(new) == len(value) and all(new[name] is value[name] for name in new)
    return value if is_unchanged else new


def _prune_list(items: _SchemaNode | None, value: list[Any]) -> list[Any]:
    if items is None:
        return value
    new = [_prune(items, item) for item in value]
    return value if all(a is b for a, b in zip(new, value, strict=True)) else new


def _apply_defaults(node: _SchemaNode, value: Any) -> Any:
    if not node.has_defaults_below:
        return value
    if isinstance(value, list) and node.items is not None:
        return [_apply_defaults(node.items, item) for item in value]
    return _default_fields(node, value) if isinstance(value, dict) else value


def _default_fields(node: _SchemaNode, value: JSON) -> JSON:
    properties = node.properties or {}
    new = {}
    for name, field_value in value.items():
        child = properties.get(name, node.additional_properties)
        new[name] = field_value if child is None else _apply_defaults(child, field_value)
    for name, child in properties.items():
        if child.has_default and name not in new:
            new[name] = child.default
    is_unchanged = len(new) == len(value) and all(new[name] is value[name] for name in value)
    return value if is_unchanged else new


# Validation


def _matches_type(expected: str, actual: str, value: Any) -> bool:
    if expected == "number":
        return actual in {"number", "integer"}
    if expected == "integer" and actual == "number":
        return float(value).is_integer()
    return expected == actual


def _validate(node: _SchemaNode, value: Any, path: str, old: Any = NO_OLD_VALUE) -> Causes:
    if (value is None and node.is_nullable) or (
        old is not NO_OLD_VALUE and is_json_equal(old, value)
    ):
        return
    actual = get_json_type(value)
    if node.is_int_or_string:
        if actual not in {"integer", "string"}:
            yield _type_error(path, "integer,string", actual)
            return
    elif node.type and not _matches_type(node.type, actual, value):
        yield _type_error(path, node.type, actual)
        return
    for check in node.checks.get(actual, ()):
        yield from check(value, path)
    if actual == "object":
        yield from _validate_object(node, value, path, old)
    elif actual == "array" and node.items is not None:
        for index, item in enumerate(value):
            yield from _validate(
                node.items, item, f"{path}[{index}]", _find_old_item(node, old, item)
            )
    if node.logical:
        yield from _validate_logical(node, value, path)


def _get_old_field(old: Any, name: str) -> Any:
    return old.get(name, NO_OLD_VALUE) if isinstance(old, dict) else NO_OLD_VALUE


def _find_old_item(node: _SchemaNode, old: Any, item: Any) -> Any:
    """Return a list item's value before the update. Old and new items can be matched only in a list
    with map keys.
    """
    if not node.map_keys or not isinstance(old, list) or not isinstance(item, dict):
        return NO_OLD_VALUE
    expected = [item.get(key) for key in node.map_keys]
    matches = (prev for prev in old if [prev.get(key) for key in node.map_keys] == expected)
    return next(matches, NO_OLD_VALUE)


def _validate_rules(node: _SchemaNode, value: Any, path: str, old: Any) -> Causes:
    if value is None or not node.has_rules:
        return
    is_unchanged = old is not NO_OLD_VALUE and is_json_equal(old, value)
    for rule in node.rules:
        if old is not NO_OLD_VALUE if rule.is_transition else not is_unchanged:
            yield from rule.validate(value, old, path, node.type)
    if isinstance(value, dict):
        properties = node.properties or {}
        for name, field_value in value.items():
            child = properties.get(name, node.additional_properties)
            if child is not None:
                child_path = f"{path}.{name}" if name in properties else f"{path}[{name}]"
                yield from _validate_rules(
                    child, field_value, child_path, _get_old_field(old, name)
                )
    elif isinstance(value, list) and node.items is not None:
        for index, item in enumerate(value):
            old_value = item if is_unchanged else _find_old_item(node, old, item)
            yield from _validate_rules(node.items, item, f"{path}[{index}]", old_value)


def _restrict_metadata(obj: JSON) -> JSON:
    """Return the object with only the metadata that root-level CEL rules may read: ``name`` and
    ``generateName``.
    """
    meta = obj["metadata"]
    visible = {name: meta[name] for name in ("name", "generateName") if name in meta}
    return {**obj, "metadata": visible}


def _validate_nulls(node: _SchemaNode, value: Any, path: str) -> Causes:
    if value is None:
        if node.type and not (node.is_nullable or node.has_default):
            yield _type_error(path, node.type, "null")
    elif isinstance(value, dict):
        for name, field_value in value.items():
            child = (node.properties or {}).get(name, node.additional_properties)
            if child is not None:
                yield from _validate_nulls(child, field_value, f"{path}.{name}")


def _type_error(path: str, expected: str, actual: str) -> StatusCause:
    text = f'Invalid value: "{actual}": {path} in body must be of type {expected}: "{actual}"'
    return StatusCause("FieldValueTypeInvalid", text, path)


def _validate_object(node: _SchemaNode, value: JSON, path: str, old: Any) -> Causes:
    for name in node.required:
        if name not in value:
            yield errors.required(f"{path}.{name}")
    properties = node.properties
    for name, item in value.items():
        child = (
            node.additional_properties
            if properties is None
            else properties.get(name, node.additional_properties)
        )
        if child is not None:
            yield from _validate(child, item, f"{path}.{name}", _get_old_field(old, name))


def _validate_logical(node: _SchemaNode, value: Any, path: str) -> Causes:
    for keyword, nodes in node.logical.items():
        results = [list(_validate(branch, value, path)) for branch in nodes]
        valid_count = sum(1 for branch_causes in results if not branch_causes)
        text, nested = "", list[StatusCause]()
        if keyword == "oneOf" and valid_count != 1:
            detail = f"{valid_count} valid alternatives" if valid_count else "none valid"
            text = f"must validate one and only one schema (oneOf). Found {detail}"
            nested = [] if valid_count else results[0]
        elif keyword == "anyOf" and not valid_count:
            text, nested = "must validate at least one schema (anyOf)", results[0]
        elif keyword == "allOf" and valid_count < len(nodes):
            text = "must validate all the schemas (allOf)"
            nested = [cause for branch_causes in results for cause in branch_causes]
        elif keyword == "not" and valid_count:
            text = "must not validate the schema (not)"
        if text:
            yield StatusCause(
                "FieldValueInvalid", f'Invalid value: "": "{path}" {text}', _NIL_FIELD
            )
            yield from nested


def get_storage_version(spec: JSON) -> tuple[JSON, JSON]:
    """Return a CRD's storage version and its schema."""
    version: JSON = next(candidate for candidate in spec["versions"] if candidate.get("storage"))
    return version, (version.get("schema") or {}).get("openAPIV3Schema") or {}
