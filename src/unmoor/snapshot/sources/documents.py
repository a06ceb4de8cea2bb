"""Extracts objects from JSON or YAML text: lists, single objects or concatenations.

A JSON list is split into raw items, and each is decoded straight into its struct. Every complete
item of a truncated or corrupt list is used. Bad input is reported, never raised.
"""

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Annotated

import msgspec

from unmoor.inputs import files
from unmoor.model.config.karpenter_options import KarpenterOptions
from unmoor.model.installation import Installation
from unmoor.runtime.ports import Undecodable
from unmoor.snapshot.sources import chart_values, old_dumps
from unmoor.snapshot.types import (
    DECODE_ERRORS,
    InputLocation,
    Inventory,
    SkippedInput,
    TypeMeta,
    resolve_resource,
)
lazy from unmoor.inputs.yaml_stream import JsonWriter

MAX_SYNTAX_ERRORS = 20
"""The rest of a file is skipped after this many."""

_SPACE = re.compile(rb"(?:\s|\xef\xbb\xbf)*")
_BETWEEN_ITEMS = re.compile(rb"[\s,]*")
_BETWEEN_DOCUMENTS = re.compile(rb"(?:%b|\s++|\xef\xbb\xbf|---|\.\.\.)*" % files.KUBECTL_NOISE)
_ITEMS = re.compile(rb'\[|\{[^\[]{0,2000}?"items"\s*:\s*\[|\{[^\n]*"items":\[\n')
_LIST_KIND = re.compile(rb'"kind"\s*:\s*"(\w*)List"')
_LIST_END = re.compile(rb"\][^\[\]]{0,2000}\Z|\][^\[\]]{0,2000}?\n\}")
_BYTE = re.compile(r" \(byte (\d+)\)")
_LOGS_START, _LOGS_END = b"==== START logs for ", b"==== END logs for "


_FIRST_RELEASE_KINDS = (
    *("AWSNodeTemplate", "CSINode", "ConfigMap", "DaemonSet", "Deployment", "Disruption"),
    *("EC2NodeClass", "Instance", "Job", "Lease", "Machine", "Namespace", "Node", "NodeClaim"),
    *("NodePool", "PersistentVolume", "PersistentVolumeClaim", "Pod", "PodDisruptionBudget"),
    *("PriorityClass", "Provisioner", "ReplicaSet", "StatefulSet", "StorageClass"),
    "VolumeAttachment",
)
"""The kinds that every release knows. Never add to them: older dumps are judged by this list."""


class DumpHeader(msgspec.Struct, frozen=True, rename="camel"):
    """The ``unmoor`` header of a dump. Most fields mirror those of an Inventory."""

    taken_at: Annotated[datetime, msgspec.Meta(tz=True)]
    format: int = 1
    listed: tuple[str, ...] = ()
    known_kinds: tuple[str, ...] = ()
    list_errors: dict[str, str] = msgspec.field(default={}, name="refused")
    skipped: tuple[SkippedInput, ...] = msgspec.field(default=(), name="leftOut")
    broken: tuple[Undecodable, ...] = ()
    settings: tuple[str, str] | None = None
    karpenter: KarpenterOptions | None = None
    installation: Installation | msgspec.UnsetType = msgspec.UNSET


class _ListMeta(msgspec.Struct, frozen=True):
    next: str | None = msgspec.field(default=None, name="continue")


class _Document(TypeMeta, frozen=True):
    items: list[msgspec.Raw] | msgspec.UnsetType | None = msgspec.UNSET
    metadata: _ListMeta | None = None
    unmoor: DumpHeader | None = None


_DOCUMENT = msgspec.json.Decoder(_Document | list[msgspec.Raw])
_VALUE = msgspec.json.Decoder(msgspec.Raw)


def read_documents(data: bytes, file: str, inventory: Inventory) -> None:
    """Add the objects of a UTF-8 text, and report what cannot be used."""
    try:
        document = _DOCUMENT.decode(data)
    except DECODE_ERRORS:
        data = _strip_logs(data)
    else:
        _add_document(document, memoryview(data), InputLocation(file), inventory)
        return
    offset = files.content_start(data)
    if offset == len(data):
        inventory.report_unusable(
            InputLocation(file), "the file is empty; check the command that wrote it"
        )
    elif files.is_json(data):
        _read_json(data, offset, file, inventory)
    else:
        _read_yaml(data.decode(errors="replace"), file, inventory)


def _read_yaml(text: str, file: str, inventory: Inventory) -> None:
    for position, document in JsonWriter(is_strict=False, splits_objects=True).convert(
        text, lambda line: inventory.progress(f"reading {file}: line {line:,}")
    ):
        if isinstance(document, files.InputError):
            location = InputLocation(file, document.position or position)
            inventory.report_unusable(location, f"{document.problem}; correct it, or dump again")
        else:
            _read_document(memoryview(document), InputLocation(file, position), inventory)


def _strip_logs(data: bytes) -> bytes:
    """Remove the container logs of ``kubectl cluster-info dump``, keeping line numbers."""
    parts, offset = [], 0
    while (start := data.find(b"\n" + _LOGS_START, offset)) >= 0:
        parts.append(data[offset:start])
        end = data.find(_LOGS_END, start)
        offset = data.find(b"\n", end) if end >= 0 else -1
        if offset < 0:
            # The open brace keeps the result truncated.
            return b"".join(parts) if end >= 0 else b"".join([*parts, b"\n{"])
        parts.append(b"\n" * data.count(b"\n", start, offset))
    return b"".join([*parts, data[offset:]]) if parts else data


def _skip(pattern: re.Pattern[bytes], data: bytes, offset: int) -> int:
    match = pattern.match(data, offset)
    return match.end() if match else offset


def _read_json(data: bytes, offset: int, file: str, inventory: Inventory) -> None:
    view, number, errors = memoryview(data), 0, 0
    while offset < len(data) and errors < MAX_SYNTAX_ERRORS:
        number += 1
        location = InputLocation(file, f"document {number}" if number > 1 else "")
        end, problem = _value_end(view, offset)
        if problem:
            inventory.report_unusable(InputLocation(file, _format_position(data, end)), problem)
            errors += 1
            end = data.find(b"\n{", _salvage(data, offset, location, inventory))
            if end < 0:
                return
        else:
            _read_document(view[offset:end], location, inventory)
        offset = _skip(_BETWEEN_DOCUMENTS, data, end)


def _value_end(view: memoryview, offset: int) -> tuple[int, str]:
    """Return the end of the JSON value at ``offset``, or the error's offset and message."""
    try:
        _VALUE.decode(view[offset:])
    except RecursionError:
        return offset, "the JSON is nested too deeply"
    except msgspec.DecodeError as error:
        # The decoder gives the offset in its message only.
        match = _BYTE.search(str(error))
        if match is None:
            return len(view), "the JSON is truncated; dump or copy it again"
        if "trailing characters" in str(error):
            return offset + int(match[1]) - 1, ""
        return offset + int(match[1]), f"{_BYTE.sub('', str(error))}; correct it, or dump again"
    return len(view), ""


def _format_position(data: bytes, offset: int) -> str:
    line, column = data.count(b"\n", 0, offset) + 1, offset - data.rfind(b"\n", 0, offset)
    return f"line {line}, column {column}"


def _salvage(data: bytes, offset: int, location: InputLocation, inventory: Inventory) -> int:
    """Add the complete items of a corrupt list; return the offset reached."""
    prefix = _ITEMS.match(data, offset)
    if prefix is None:
        return offset
    kind = _LIST_KIND.search(prefix[0])
    default = TypeMeta(kind=kind[1].decode() if kind else "")
    for index, (start, end) in enumerate(_item_spans(data, prefix.end())):
        if end > start:
            inventory.add(msgspec.Raw(data[start:end]), _item_location(location, index), default)
        offset = end
    return offset


def _item_spans(data: bytes, offset: int) -> Iterator[tuple[int, int]]:
    """Yield item spans. A corrupt item has an empty span; the next is found by indentation."""
    view, errors = memoryview(data), 0
    indent = data[offset : _skip(_SPACE, data, offset)].rpartition(b"\n")[2]
    while offset >= 0 and errors < MAX_SYNTAX_ERRORS:
        offset = _skip(_BETWEEN_ITEMS, data, offset)
        if offset == len(data) or _LIST_END.match(data, offset):
            return
        end, problem = _value_end(view, offset)
        if problem or not data.startswith(b"{", offset):
            yield offset, offset
            offset, errors = data.find(b"\n" + indent + b"{", offset), errors + 1
        else:
            yield offset, end
            offset = end


def _item_location(location: InputLocation, index: int) -> InputLocation:
    return InputLocation(location.file, f"{location.position} items[{index}]".lstrip())


def _read_document(text: memoryview, location: InputLocation, inventory: Inventory) -> None:
    try:
        decoded = _DOCUMENT.decode(text)
    except DECODE_ERRORS as error:
        # The values of an umbrella chart have the same key as the header of a dump.
        if not chart_values.add_settings(text, location, inventory):
            inventory.report_unusable(location, f"not a Kubernetes object or list ({error})")
    else:
        _add_document(decoded, text, location, inventory)


def _add_document(
    decoded: _Document | list[msgspec.Raw],
    text: memoryview,
    location: InputLocation,
    inventory: Inventory,
) -> None:
    document = _Document(items=decoded) if isinstance(decoded, list) else decoded
    if document.items is msgspec.UNSET:
        if document.kind:
            inventory.add(msgspec.Raw(bytes(text)), location)
        elif not chart_values.add_settings(text, location, inventory):
            problem = "not a Kubernetes object or list, because it has neither kind nor items"
            inventory.report_unusable(location, problem, is_safe=document.metadata is None)
        return
    if document.api_version and not document.kind:
        # Truncated YAML is often valid, but kubectl writes the kind after the items.
        inventory.report_unusable(
            location, "the list has no kind, so it is probably truncated; dump or copy it again"
        )
    default = TypeMeta(document.api_version, document.kind.removesuffix("List"))
    if resolve_resource(default) is not None:
        inventory.listed.add(default.kind)
    if document.metadata is not None and document.metadata.next:
        inventory.report_unusable(
            location, "one page of a longer list (metadata.continue): use `kubectl get`"
        )
    if (header := document.unmoor) is not None:
        inventory.taken_at = max(header.taken_at, inventory.taken_at or header.taken_at)
        inventory.listed.update(header.listed)
        inventory.known_kinds &= {*header.known_kinds, *header.list_errors, *_FIRST_RELEASE_KINDS}
        inventory.list_errors |= header.list_errors
        inventory.skipped += header.skipped
        inventory.broken += header.broken
        inventory.settings_key = header.settings or inventory.settings_key
        inventory.installation = header.installation or inventory.installation
        inventory.karpenter_options = header.karpenter or inventory.karpenter_options
    items = document.items or []
    is_old_dump = header is not None and header.format < old_dumps.FORMAT
    for index, item in enumerate(map(old_dumps.convert_raw, items) if is_old_dump else items):
        inventory.add(item, _item_location(location, index), default)
