"""Extracts identity, node and error details from an object that fails to decode. Never raises."""

import json
import re
from typing import Any, NamedTuple

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import Undecodable

_LOCATION = re.compile(r"(?:got `(?P<type>\w+)`)? - at `\$(?P<path>[^`]+)`$")
"""The end of a message such as "Expected `str`, got `int` - at `$.spec.containers[0].name`"."""
_SEGMENT = re.compile(r"\.(?P<field>[^.\[]+)|\[(?P<index>\d+)\]|\[(?P<map_key>\.\.\.)\]")
"""A segment of that path. msgspec writes ``[...]`` for any key of a map."""
_EXPECTED_STRING = ("Expected `str`", "Expected `str | null`")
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


class _Offender(NamedTuple):
    """The value that failed to decode, or else the entry of a map that contains it.

    ``is_exact`` is False if the path goes on inside that entry.
    """

    value: object
    map_key: str | None = None
    is_exact: bool = True


def to_undecodable(kind: str, raw: JSON, error: object) -> Undecodable:
    meta = _get_object(raw, "metadata")
    ref = Ref(
        kind,
        _get_string(meta, "name"),
        namespace=_get_string(meta, "namespace"),
        uid=_get_string(meta, "uid"),
    )
    is_too_deep = isinstance(error, RecursionError)
    return Undecodable(
        ref,
        _get_string(meta, "resourceVersion"),
        "it is nested too deeply" if is_too_deep else _append_value(str(error), raw),
        node=_get_string(_get_object(raw, "spec"), "nodeName"),
    )


def _get_object(raw: JSON, field: str) -> JSON:
    value = raw.get(field)
    return value if isinstance(value, dict) else {}


def _get_string(part: JSON, field: str) -> str:
    value = part.get(field)
    return value if isinstance(value, str) else ""


def _append_value(problem: str, raw: JSON) -> str:
    """Append the offending value to the decoder's message, which names only the field."""
    location = _LOCATION.search(problem)
    if location is None:
        return problem
    try:
        offender = _find_offender(raw, location["path"], location["type"])
    except LookupError, TypeError, AttributeError:
        return problem

    field = location["path"].lstrip(".")
    expects_string = problem.startswith(_EXPECTED_STRING) and offender.is_exact
    if offender.map_key is None:
        if expects_string and isinstance(offender.value, int | float):
            return _advise_quotes(field, offender.value)
        shown = offender.value
    else:
        if expects_string:
            return _advise_quotes(field.replace("...", offender.map_key), offender.value)
        shown = {offender.map_key: offender.value}
    return f"{problem} (value: {truncate_text(json.dumps(shown))})"


def _find_offender(raw: JSON, path: str, found_type: str | None) -> _Offender:
    """Follow the path. In a map, take the first entry of the type that the decoder has found.

    For ``.spec.nodeSelector[...]`` and ``int``, that is ``disk`` in ``{"zone": "a", "disk": 5}``.
    """
    value: Any = raw
    for segment in _SEGMENT.finditer(path):
        if segment["map_key"]:
            keys = [key for key, item in value.items() if _TYPES[type(item)] == found_type]
            return _Offender(value[keys[0]], keys[0], is_exact=segment.end() == len(path))
        value = value[segment["field"] or int(segment["index"])]
    return _Offender(value)


def _advise_quotes(field: str, value: object) -> str:
    remedy = "put the value in quotes"
    if isinstance(value, list | dict):
        remedy = "put the value in single quotes, or write | after the key and indent it below"
    shown = truncate_text(json.dumps(value))
    return f"{truncate_text(field)} is {shown}, but it must be a string; {remedy}"
