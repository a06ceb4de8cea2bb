"""Which parts of an object are there already, in another one? Those are kept once.

The pods of a workload differ in name, node and times, and are alike in labels, owner, containers,
tolerations and volumes. A table for each field remembers parts by their content, and whoever comes
later gets the first one's. For 150,000 pods that is the difference between one gigabyte and a third
of it. Parts that tell a time are hardly ever equal, so they are left alone.

Tables are bounded: one that is full begins anew, which costs memory and never correctness.

Must not: change what an object says. It is given objects that nobody has seen yet, so that to put
an equal part into a frozen struct is no change that anybody could notice.
"""

from __future__ import annotations

import types
from collections.abc import Hashable, Iterator
from datetime import datetime
from typing import Any, NamedTuple, Union, get_args, get_origin

import msgspec
from msgspec.structs import force_setattr

PARTS_KEPT = 50_000
"""Different contents of one field that are remembered."""
REPEATED = frozenset(("namespace", "node_name", "phase", "reason"))
"""Texts with few values; those of other fields are nearly all different."""

_content = msgspec.msgpack.Encoder().encode
_EMPTY: dict[str, Any] = {}


class Field(NamedTuple):
    """One field of a section, and what it has held, by content."""

    name: str
    is_text: bool
    known: dict[Hashable, Any]


class Sharing:
    """The tables of one kind; of plain JSON there are none."""

    def __init__(self, kind: type[Any]) -> None:
        """Know nothing yet of objects of this type."""
        self._plan = list(_sections(kind))

    def share(self, obj: Any) -> None:
        """Let an object that was just decoded have the parts of earlier ones, where equal."""
        for section_name, fields in self._plan:
            section = getattr(obj, section_name)
            for name, is_text, known in fields:
                part = getattr(section, name)
                if not part:
                    if part == _EMPTY:
                        force_setattr(section, name, _EMPTY)
                    continue
                try:
                    key = part if is_text else _content(part)
                except OverflowError:  # an integer beyond 64 bits, which only a file can hold
                    continue
                found = known.get(key)
                if found is not None:
                    force_setattr(section, name, found)
                    continue
                if len(known) >= PARTS_KEPT:
                    known.clear()
                known[key] = part


def _sections(kind: type[Any]) -> Iterator[tuple[str, list[Field]]]:
    """Metadata, spec and status, each with its fields that are worth a table."""
    if not issubclass(kind, msgspec.Struct):
        return
    for section in msgspec.structs.fields(kind):
        if _is_struct(section.type):
            found = [
                Field(field.name, field.type is str, {})
                for field in msgspec.structs.fields(section.type)
                if _is_shared(field.name, field.type)
            ]
            if found:
                yield section.name, found


def _is_shared(name: str, kind: Any) -> bool:
    if kind is str:
        return name in REPEATED
    return not _is_plain(kind) and not _tells_time(kind)


def _is_plain(kind: Any) -> bool:
    """Numbers, flags and texts, or none of them."""
    if get_origin(kind) in {Union, types.UnionType}:
        return all(map(_is_plain, get_args(kind)))
    return kind in {str, int, float, bool, types.NoneType}


def _tells_time(kind: Any) -> bool:
    if kind is datetime:
        return True
    if _is_struct(kind):
        return any(_tells_time(field.type) for field in msgspec.structs.fields(kind))
    return any(map(_tells_time, get_args(kind)))


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)
