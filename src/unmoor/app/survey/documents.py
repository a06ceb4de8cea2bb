"""Which objects does a text hold? JSON or YAML: lists, single objects, or several in a row.

JSON is never decoded as a whole: a list is cut into the texts of its items, and each goes straight
into its struct. Of a truncated or damaged list every complete item is used.

Must not: raise, whatever the text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Annotated

import msgspec

from unmoor.app.survey.inventory import UNDECODABLE, Inventory, TypeMeta, Where, resource_of
from unmoor.app.survey.result import LeftOut
from unmoor.runtime.ports import Broken

YAML_BYTES_MAX = 100_000_000
DAMAGES_MAX = 20
"""After so many damaged places a file is given up."""

_SPACE = re.compile(rb"(?:\s|\xef\xbb\xbf)*")
_BETWEEN_ITEMS = re.compile(rb"[\s,]*")
_MESSAGES = re.compile(rb"(?:\s*(?:Warning: |[EWI]\d{4} |Cluster info dumped)[^\n]*)*\s*")
_JSON = re.compile(rb'\{\s*["}]|\[')
_ITEMS = re.compile(rb'\[|\{[^\[]{0,2000}?"items"\s*:\s*\[|\{[^\n]*"items":\[\n')
_LIST_KIND = re.compile(rb'"kind"\s*:\s*"(\w*)List"')
_LIST_END = re.compile(rb"\][^\[\]]{0,2000}\Z|\][^\[\]]{0,2000}?\n\}")
_BYTE = re.compile(r" \(byte (\d+)\)")
_LOGS_START, _LOGS_END = b"==== START logs for ", b"==== END logs for "


class Header(msgspec.Struct, frozen=True, rename="camel"):
    """What ``unmoor dump`` writes beside the items; the fields are those of an Inventory."""

    taken_at: Annotated[datetime, msgspec.Meta(tz=True)]
    listed: tuple[str, ...] = ()
    refused: dict[str, str] = {}
    left_out: tuple[LeftOut, ...] = ()
    broken: tuple[Broken, ...] = ()
    settings: tuple[str, str] | None = None


class _ListMeta(msgspec.Struct, frozen=True):
    next: str | None = msgspec.field(default=None, name="continue")


class _Document(TypeMeta, frozen=True):
    items: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET
    metadata: _ListMeta | None = None
    unmoor: Header | None = None


_DOCUMENT = msgspec.json.Decoder(_Document | list[msgspec.Raw])
_VALUE = msgspec.json.Decoder(msgspec.Raw)


def read(data: bytes, file: str, into: Inventory) -> None:
    """Add the objects of a UTF-8 text, and report what cannot be used."""
    try:
        whole = _DOCUMENT.decode(data)
    except UNDECODABLE:
        data = _without_logs(data)
    else:
        _take(whole, memoryview(data), Where(file), into)  # the usual case, in one pass
        return
    at = _skip(_MESSAGES, data, 0)
    if at == len(data):
        into.lose(Where(file), "it is empty: check the command that wrote it")
    elif _JSON.match(data, at):
        _json(data, at, file, into)
    elif len(data) > YAML_BYTES_MAX:
        remedy = "use `kubectl get -o json` or `unmoor dump`"
        into.lose(Where(file), f"not JSON, and YAML is read up to 100 MB only: {remedy}")
    else:
        from unmoor.app.survey import yaml_text  # noqa: PLC0415 - slow to import

        for where, text in yaml_text.as_json(data, file, into):
            _document(memoryview(text), where, into)


def _without_logs(data: bytes) -> bytes:
    """``kubectl cluster-info dump`` prints container logs between its lists; line numbers stay."""
    parts, at = [], 0
    while (start := data.find(b"\n" + _LOGS_START, at)) >= 0:
        parts.append(data[at:start])
        end = data.find(_LOGS_END, start)
        at = data.find(b"\n", end) if end >= 0 else -1
        if at < 0:
            return b"".join(parts) if end >= 0 else b"".join([*parts, b"\n{"])  # still truncated
        parts.append(b"\n" * data.count(b"\n", start, at))
    return b"".join([*parts, data[at:]]) if parts else data


def _skip(pattern: re.Pattern[bytes], data: bytes, at: int) -> int:
    found = pattern.match(data, at)
    return found.end() if found else at


def _json(data: bytes, at: int, file: str, into: Inventory) -> None:
    view, number, damages = memoryview(data), 0, 0
    while at < len(data) and damages < DAMAGES_MAX:
        number += 1
        where = Where(file, f"document {number}" if number > 1 else "")
        end, problem = _value_end(view, at)
        if problem:
            into.lose(Where(file, _line(data, end)), problem)
            damages += 1
            end = data.find(b"\n{", _salvage(data, at, where, into))
            if end < 0:
                return
        else:
            _document(view[at:end], where, into)
        at = _skip(_MESSAGES, data, _skip(_SPACE, data, end))


def _value_end(view: memoryview, at: int) -> tuple[int, str]:
    """Where the JSON value at ``at`` ends; or where it breaks, and how."""
    try:
        _VALUE.decode(view[at:])
    except RecursionError:
        return at, "the JSON is nested too deeply"
    except msgspec.DecodeError as error:
        # The decoder gives the offset in its message only.
        found = _BYTE.search(str(error))
        if found is None:
            return len(view), "the JSON is truncated: dump or copy it again"
        if "trailing characters" in str(error):
            return at + int(found[1]) - 1, ""
        return at + int(found[1]), f"{_BYTE.sub('', str(error))}: correct it, or dump again"
    return len(view), ""


def _line(data: bytes, at: int) -> str:
    line, column = data.count(b"\n", 0, at) + 1, at - data.rfind(b"\n", 0, at)
    return f"line {line}, column {column}"


def _salvage(data: bytes, at: int, where: Where, into: Inventory) -> int:
    """Take the complete items of a damaged list; return how far it was read."""
    opening = _ITEMS.match(data, at)
    if opening is None:
        return at
    kind = _LIST_KIND.search(opening[0])
    default = TypeMeta(kind=kind[1].decode() if kind else "")
    for index, (start, end) in enumerate(_item_spans(data, opening.end())):
        if end > start:
            into.add(msgspec.Raw(data[start:end]), _item(where, index), default)
        at = end
    return at


def _item_spans(data: bytes, at: int) -> Iterator[tuple[int, int]]:
    """A damaged item has an empty span; the next one is found by its indentation."""
    view, damages = memoryview(data), 0
    indent = data[at : _skip(_SPACE, data, at)].rpartition(b"\n")[2]
    while at >= 0 and damages < DAMAGES_MAX:
        at = _skip(_BETWEEN_ITEMS, data, at)
        if at == len(data) or _LIST_END.match(data, at):
            return
        end, problem = _value_end(view, at)
        if problem or not data.startswith(b"{", at):
            yield at, at
            at, damages = data.find(b"\n" + indent + b"{", at), damages + 1
        else:
            yield at, end
            at = end


def _item(where: Where, index: int) -> Where:
    return Where(where.file, f"{where.position} items[{index}]".lstrip())


def _document(text: memoryview, where: Where, into: Inventory) -> None:
    try:
        found = _DOCUMENT.decode(text)
    except UNDECODABLE as error:
        into.lose(where, f"not a Kubernetes object or list: {error}")
    else:
        _take(found, text, where, into)


def _take(
    found: _Document | list[msgspec.Raw], text: memoryview, where: Where, into: Inventory
) -> None:
    document = _Document(items=found) if isinstance(found, list) else found
    if document.items is msgspec.UNSET:
        if document.kind:
            into.add(msgspec.Raw(bytes(text)), where)
        else:
            problem = "not a Kubernetes object or list: it has neither kind nor items"
            into.lose(where, problem, is_safe=document.metadata is None)
        return
    if document.api_version and not document.kind:
        # Truncated YAML is often valid, but kubectl writes the kind after the items.
        into.lose(where, "the list has no kind, so it is probably truncated: dump or copy it again")
    default = TypeMeta(document.api_version, document.kind.removesuffix("List"))
    if resource_of(default) is not None:
        into.listed.add(default.kind)
    if document.metadata is not None and document.metadata.next:
        into.lose(where, "one page of a longer list (metadata.continue): use `kubectl get`")
    if (header := document.unmoor) is not None:
        into.taken_at = max(header.taken_at, into.taken_at or header.taken_at)
        into.listed.update(header.listed)
        into.refused |= header.refused
        into.left_out += header.left_out
        into.broken += header.broken
        into.settings_key = header.settings or into.settings_key
    for index, item in enumerate(document.items or ()):
        into.add(item, _item(where, index), default)
