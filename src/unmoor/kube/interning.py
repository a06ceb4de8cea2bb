"""Saves memory by making decoded objects share their equal parts (interning).

Pods of one workload have the same labels, owner, containers, tolerations and volumes. For each
field, a table keeps the first copy of every value, and later objects reuse it. For 150,000 pods
this cuts 1 GB to a third. Parts with timestamps are rarely equal and are skipped. Of a pod's
conditions, only the time of Ready is ever read, so the others lose theirs and are shared. A full
table is cleared, which is safe: later objects just share less.

Frozen structs are modified in place, so pass only freshly decoded objects.
"""

import types
from collections.abc import Hashable
from datetime import datetime
from functools import cache
from typing import Any, NamedTuple, Union, cast, get_args, get_origin

import msgspec
from msgspec.structs import FieldInfo, force_setattr

from unmoor.model.core.meta import TimedCondition
from unmoor.model.core.pod import Pod

MAX_INTERNED_VALUES = 50_000
"""Distinct values kept per field."""
LOW_CARDINALITY_FIELDS = frozenset(("namespace", "node_name", "phase", "reason"))
"""String fields worth interning; other strings are nearly all unique."""

_encode_key = msgspec.msgpack.Encoder().encode
_EMPTY: dict[str, Any] = {}


class InternTable(NamedTuple):
    """The interned values of one field, keyed by content."""

    name: str
    is_string: bool
    values: dict[Hashable, Any]


class ObjectInterner:
    """Intern tables for one kind. Plain JSON objects are not interned."""

    def __init__(self, type_: type[Any]) -> None:
        self._sections = [
            (section, [InternTable(field.name, field.type is str, {}) for field in fields])
            for section, fields in _find_interned_fields(cast("Hashable", type_)).items()
        ]
        self._conditions: dict[Hashable, TimedCondition] = {}

    def intern(self, obj: Any) -> None:
        """Replace parts of a freshly decoded object with equal parts seen earlier."""
        if type(obj) is Pod and obj.status.conditions:
            shared = tuple(map(self._share_condition, obj.status.conditions))
            force_setattr(obj.status, "conditions", shared)
        for section_name, tables in self._sections:
            section = getattr(obj, section_name)
            for name, is_string, interned in tables:
                value = getattr(section, name)
                if not value:
                    if value == _EMPTY:
                        force_setattr(section, name, _EMPTY)
                    continue
                try:
                    key = value if is_string else _encode_key(value)
                except OverflowError:  # Only a file can hold an integer beyond 64 bits.
                    continue
                existing = interned.get(key)
                if existing is not None:
                    force_setattr(section, name, existing)
                    continue
                if len(interned) >= MAX_INTERNED_VALUES:
                    interned.clear()
                interned[key] = value

    def _share_condition(self, condition: TimedCondition) -> TimedCondition:
        key = condition.type, condition.status, condition.reason, condition.message
        if (shared := self._conditions.get(key)) is None:
            if len(self._conditions) >= MAX_INTERNED_VALUES:
                self._conditions.clear()
            shared = self._conditions[key] = TimedCondition(*key)
        if condition.type != "Ready" or (changed_at := condition.last_transition_time) is None:
            return shared
        return TimedCondition(shared.type, shared.status, shared.reason, shared.message, changed_at)


@cache
def _find_interned_fields(type_: Any) -> dict[str, list[FieldInfo]]:
    """Return the fields to intern in metadata, spec and status. Reading annotations is slow."""
    if not _is_struct(type_):
        return {}
    by_section = {
        section.name: [
            field
            for field in msgspec.structs.fields(section.type)
            if _should_intern(field.name, field.type)
        ]
        for section in msgspec.structs.fields(type_)
        if _is_struct(section.type)
    }
    return {section: fields for section, fields in by_section.items() if fields}


def _should_intern(name: str, type_: Any) -> bool:
    if type_ is str:
        return name in LOW_CARDINALITY_FIELDS
    return not _is_scalar(type_) and not _contains_timestamp(type_)


def _is_scalar(type_: Any) -> bool:
    if get_origin(type_) in {Union, types.UnionType}:
        return all(map(_is_scalar, get_args(type_)))
    return type_ in {str, int, float, bool, types.NoneType}


@cache
def _contains_timestamp(type_: Any) -> bool:
    if type_ is datetime:
        return True
    if _is_struct(type_):
        return any(_contains_timestamp(field.type) for field in msgspec.structs.fields(type_))
    return any(map(_contains_timestamp, get_args(type_)))


def _is_struct(type_: Any) -> bool:
    return isinstance(type_, type) and issubclass(type_, msgspec.Struct)
