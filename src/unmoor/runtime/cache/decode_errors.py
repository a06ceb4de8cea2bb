"""Extracts identity, node and error details from an object that fails to decode. Never raises."""

from __future__ import annotations

import json
import re
from typing import Any

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import Undecodable

_PATH = re.compile(r"(?:got `(?P<type>\w+)`)? - at `\$(?P<path>[^`]+)`$")
_PART = re.compile(r"\.(?P<field>[^.\[]+)|\[(?P<index>\d+)\]|\[(?P<any>\.\.\.)\]")
"""A segment of msgspec's error path ``$.spec.containers[0].name``; map keys are ``[...]``."""
_TYPES = {
    dict: "object",
    list: "array",
    str: "str",
    bool: "bool",
    int: "int",
    float: "float",
    type(None): "null",
}
"""msgspec's names for the JSON types."""


def to_undecodable(kind: str, raw: JSON, error: object) -> Undecodable:
    meta, spec = _get_object(raw, "metadata"), _get_object(raw, "spec")
    ref = Ref(
        kind,
        _get_string(meta, "name"),
        namespace=_get_string(meta, "namespace"),
        uid=_get_string(meta, "uid"),
    )
    return Undecodable(
        ref,
        _get_string(meta, "resourceVersion"),
        _append_value(str(error), raw),
        node=_get_string(spec, "nodeName"),
    )


def _get_object(raw: JSON, field: str) -> JSON:
    value = raw.get(field)
    return value if isinstance(value, dict) else {}


def _get_string(part: JSON, field: str) -> str:
    value = part.get(field)
    return value if isinstance(value, str) else ""


def _append_value(problem: str, raw: JSON) -> str:
    """Append the offending value to the decoder's message, which names only the field."""
    match = _PATH.search(problem)
    if match is None:
        return problem
    value: Any = raw
    field, is_text = (
        match["path"].lstrip("."),
        problem.startswith(("Expected `str`", "Expected `str | null`")),
    )
    for part in _PART.finditer(match["path"]):
        try:
            if part["any"]:
                keys = [key for key, item in value.items() if _TYPES[type(item)] == match["type"]]
                if is_text and part.end() == len(match["path"]):
                    return _advise_quotes(field.replace("...", keys[0]), value[keys[0]])
                value, is_text = {keys[0]: value[keys[0]]}, False
                break
            value = value[part["field"] or int(part["index"])]
        except (LookupError, TypeError, AttributeError):
            return problem
    if is_text and isinstance(value, int | float):
        return _advise_quotes(field, value)
    return f"{problem} (value: {truncate_text(json.dumps(value))})"


def _advise_quotes(field: str, value: object) -> str:
    remedy = "put the value in quotes"
    if isinstance(value, list | dict):
        remedy = "put the value in single quotes, or write | after the key and indent it below"
    shown = truncate_text(json.dumps(value))
    return f"{truncate_text(field)} is {shown}, but it must be a string; {remedy}"
