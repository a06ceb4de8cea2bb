"""Value validations: bounds, lengths, patterns, formats and enums."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, TypeAlias

from unmoor.model.base import JSON
from unmoor.sim.apiserver import status
from unmoor.sim.apiserver.status import StatusCause

ValueCheck: TypeAlias = Callable[[Any, str], Iterator[StatusCause]]

_DATE_TIME = re.compile(r"\d{4}-\d\d-\d\d[Tt]\d\d:\d\d:\d\d(\.\d+)?([Zz]|[+-]\d\d:\d\d)")
_JSON_TYPES = ("array", "boolean", "integer", "null", "number", "object", "string")


def get_json_type(value: Any) -> str:
    """Return the JSON Schema type of a value."""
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
    """Compile the checks of one schema node, keyed by JSON type."""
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

    def check(value: Any, field_path: str) -> Iterator[StatusCause]:
        if value not in choices:
            yield status.unsupported_value(field_path, value, listed)

    return check


def _new_string_check(schema: JSON) -> ValueCheck:
    min_length, max_length = schema.get("minLength", 0), schema.get("maxLength")
    pattern = _compile_pattern(schema.get("pattern", ""))

    def check(value: str, field_path: str) -> Iterator[StatusCause]:
        if max_length is not None and len(value) > max_length:
            text = f"Too long: may not be more than {max_length} bytes"
            yield StatusCause("FieldValueTooLong", text, field_path)
        elif len(value) < min_length:
            text = f"{field_path} in body should be at least {min_length} chars long"
            yield status.invalid_value(field_path, value, text)
        elif pattern is not None and not pattern.search(value):
            text = f"{field_path} in body should match '{schema['pattern']}'"
            yield status.invalid_value(field_path, value, text)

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


def _check_date_time(value: str, field_path: str) -> Iterator[StatusCause]:
    if not _DATE_TIME.fullmatch(value):
        text = (
            f'Invalid value: "{value}": {field_path} in body must be of type date-time: "{value}"'
        )
        yield StatusCause("FieldValueTypeInvalid", text, field_path)


def _new_number_check(schema: JSON) -> ValueCheck:
    minimum, maximum, step = schema.get("minimum"), schema.get("maximum"), schema.get("multipleOf")
    is_min_exclusive, is_max_exclusive = (
        schema.get("exclusiveMinimum"),
        schema.get("exclusiveMaximum"),
    )

    def check(value: float, field_path: str) -> Iterator[StatusCause]:
        constraint = ""
        if minimum is not None and (value < minimum or (is_min_exclusive and value == minimum)):
            constraint = f"greater than {'' if is_min_exclusive else 'or equal to '}{minimum}"
        elif maximum is not None and (value > maximum or (is_max_exclusive and value == maximum)):
            constraint = f"less than {'' if is_max_exclusive else 'or equal to '}{maximum}"
        elif step and abs(value / step - round(value / step)) > 1e-9:  # noqa: PLR2004
            constraint = f"a multiple of {step}"
        if constraint:
            yield status.invalid_value(
                field_path, value, f"{field_path} in body should be {constraint}"
            )

    return check


def _new_size_check(min_count: int, max_count: int | None, noun: str) -> ValueCheck:
    def check(value: Any, field_path: str) -> Iterator[StatusCause]:
        count = len(value)
        if max_count is not None and count > max_count:
            items = "item" if max_count == 1 else "items"
            text = f"Too many: {count}: must have at most {max_count} {items}"
            yield StatusCause("FieldValueTooMany", text, field_path)
        elif count < min_count:
            text = f"{field_path} in body should have at least {min_count} {noun}"
            yield status.invalid_value(field_path, count, text)

    return check


def _new_uniqueness_check(keys: tuple[str, ...]) -> ValueCheck:
    def check(value: list[Any], field_path: str) -> Iterator[StatusCause]:
        seen: list[Any] = []
        for index, item in enumerate(value):
            identity = item
            if keys and isinstance(item, dict):
                identity = {key: item[key] for key in keys if key in item}
            if identity in seen:
                text = f"Duplicate value: {status.format_value(identity)}"
                yield StatusCause("FieldValueDuplicate", text, f"{field_path}[{index}]")
            seen.append(identity)

    return check
