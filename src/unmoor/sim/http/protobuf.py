"""Decodes protobuf request bodies to the equivalent JSON.

Go clients send built-in kinds as protobuf. The message table is generated from the Kubernetes API
types, and unknown fields are skipped. Responses are always JSON, which these clients accept.
"""

import base64
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from importlib import resources
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON

MAGIC = b"k8s\x00"
MAX_DEPTH = 100
_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_ZERO_TIME_SECONDS = -62_135_596_800
_MAX_SECONDS = 253_402_300_800  # the year 10,000
_DELETE_OPTIONS = "DeleteOptions"

type FieldDescriptor = tuple[str, str, str]
"""A field's JSON name, type and flags. Each flag is a letter: ``r`` for repeated, ``i`` for inline,
``o`` for omitted when empty and ``p`` for pointer.
"""
type WireValue = int | bytes


class ProtobufDecodeError(ValueError):
    """The data is not valid protobuf, or is of an unknown kind."""


class _Descriptors(msgspec.Struct, frozen=True):
    kinds: dict[str, str]
    messages: dict[str, dict[int, FieldDescriptor]]


@lru_cache(maxsize=1)
def _load_descriptors() -> _Descriptors:
    text = resources.files("unmoor.sim").joinpath("data", "wire.json").read_bytes()
    return msgspec.json.decode(text, type=_Descriptors)


def decode(body: bytes) -> JSON:
    """Decode a ``runtime.Unknown`` envelope to an object. Raises ProtobufDecodeError."""
    if not body.startswith(MAGIC):
        raise ProtobufDecodeError("provided data does not appear to be a protobuf message")
    type_meta, raw = b"", b""
    for number, value in _iter_fields(body[len(MAGIC) :]):
        if number == 1 and isinstance(value, bytes):
            type_meta = value
        elif number == 2 and isinstance(value, bytes):  # noqa: PLR2004
            raw = value
    names = {number: _read_string(value) for number, value in _iter_fields(type_meta)}
    version, kind = names.get(1, ""), names.get(2, "")
    gvk = f"meta.k8s.io/v1/{_DELETE_OPTIONS}" if kind == _DELETE_OPTIONS else f"{version}/{kind}"
    message = _load_descriptors().kinds.get(gvk)
    if message is None:
        raise ProtobufDecodeError(f'no kind "{kind}" is registered for version "{version}"')
    return {"apiVersion": version, "kind": kind, **_decode_message(message, raw, 0)}


# Messages


def _decode_message(name: str, data: bytes, depth: int) -> JSON:
    if depth > MAX_DEPTH:
        raise ProtobufDecodeError("exceeded max depth")
    descriptors = _load_descriptors().messages[name]
    obj: JSON = {}
    for number, raw in _iter_fields(data):
        field = descriptors.get(number)
        if field is not None:
            _decode_field(obj, field, raw, depth)
    return {key: value for key, value in obj.items() if value is not _OMITTED}


_OMITTED: Any = object()


def _decode_field(obj: JSON, field: FieldDescriptor, raw: WireValue, depth: int) -> None:
    name, kind, flags = field
    if kind.startswith("map "):
        key, value = _decode_map_entry(kind[4:], _read_bytes(raw), depth)
        obj.setdefault(name, {})[key] = value
    elif "r" in flags:
        values = _iter_packed(raw) if kind in {"int", "bool"} and isinstance(raw, bytes) else [raw]
        obj.setdefault(name, []).extend(_decode_value(kind, item, depth) for item in values)
    elif "i" in flags:
        obj.update(_decode_value(kind, raw, depth))
    else:
        value = _decode_value(kind, raw, depth)
        is_empty = "o" in flags and "p" not in flags and value in ("", 0, False, None, {})
        # The last occurrence of a field wins, so an empty one must overwrite earlier ones.
        obj[name] = _OMITTED if is_empty else value


def _decode_map_entry(kind: str, data: bytes, depth: int) -> tuple[str, Any]:
    key: str = ""
    value: Any = _zero_value(kind)
    for number, raw in _iter_fields(data):
        if number == 1:
            key = _read_string(raw)
        elif number == 2:  # noqa: PLR2004
            value = _decode_value(kind, raw, depth + 1)
    return key, value


def _zero_value(kind: str) -> Any:
    empty: dict[str, Any] = {"string": "", "bytes": "", "bool": False, "int": 0, "quantity": "0"}
    return empty.get(kind)


def _decode_value(kind: str, raw: WireValue, depth: int) -> Any:
    read = _READERS.get(kind)
    if read is not None:
        return read(raw)
    if kind.startswith("items "):
        return [_decode_value(kind[6:], v, depth + 1) for _, v in _iter_fields(_read_bytes(raw))]
    return _decode_message(kind, _read_bytes(raw), depth + 1)


def _read_bool(raw: WireValue) -> bool:
    return bool(_read_int(raw))


def _read_int(raw: WireValue) -> int:
    if not isinstance(raw, int):
        raise ProtobufDecodeError("wrong wireType: expected a varint")
    return raw - 2**64 if raw >= 2**63 else raw


def _read_bytes(raw: WireValue) -> bytes:
    if not isinstance(raw, bytes):
        raise ProtobufDecodeError("wrong wireType: expected a length-delimited field")
    return raw


def _read_string(raw: WireValue) -> str:
    try:
        return _read_bytes(raw).decode()
    except UnicodeDecodeError:
        raise ProtobufDecodeError("string field contains invalid UTF-8") from None


def _read_base64(raw: WireValue) -> str:
    return base64.b64encode(_read_bytes(raw)).decode()


def _read_field_map(raw: WireValue) -> dict[int, WireValue]:
    return dict(_iter_fields(_read_bytes(raw)))


def _read_time(raw: WireValue, digits: int = 0) -> str | None:
    parts = _read_field_map(raw)
    if not parts:
        return None
    seconds, nanos = _read_int(parts.get(1, 0)), _read_int(parts.get(2, 0))
    if not _ZERO_TIME_SECONDS < seconds < _MAX_SECONDS or not 0 <= nanos < 10**9:
        return None  # This includes Go's zero time, which means unset.
    text = (_EPOCH + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{text}.{nanos // 1000:06d}Z" if digits else f"{text}Z"


def _read_micro_time(raw: WireValue) -> str | None:
    return _read_time(raw, 6)


def _read_quantity(raw: WireValue) -> str:
    return _read_string(_read_field_map(raw).get(1, b"0"))


def _read_int_or_string(raw: WireValue) -> int | str:
    parts = _read_field_map(raw)
    if _read_int(parts.get(1, 0)) == 1:
        return _read_string(parts.get(3, b""))
    return _read_int(parts.get(2, 0))


def _read_raw_json(raw: WireValue) -> Any:
    text = _read_bytes(_read_field_map(raw).get(1, b""))
    if not text:
        return None
    try:
        return msgspec.json.decode(text)
    except msgspec.MsgspecError, RecursionError:
        raise ProtobufDecodeError("invalid embedded JSON") from None


_READERS: dict[str, Callable[[WireValue], Any]] = {
    "string": _read_string,
    "bytes": _read_base64,
    "bool": _read_bool,
    "int": _read_int,
    "time": _read_time,
    "micro-time": _read_micro_time,
    "quantity": _read_quantity,
    "int-or-string": _read_int_or_string,
    "raw": _read_raw_json,
}


# Wire format


def _iter_fields(data: bytes) -> Iterator[tuple[int, WireValue]]:
    position, end = 0, len(data)
    while position < end:
        tag, position = _read_varint(data, position)
        number, wire_type = tag >> 3, tag & 7
        if not number:
            raise ProtobufDecodeError("illegal tag 0")
        if wire_type == _VARINT:
            value, position = _read_varint(data, position)
            yield number, value
            continue
        if wire_type == _BYTES:
            size, position = _read_varint(data, position)
        elif wire_type in {_FIXED64, _FIXED32}:
            size = 8 if wire_type == _FIXED64 else 4
        else:
            raise ProtobufDecodeError(f"illegal wireType {wire_type}")
        if position + size > end:
            raise ProtobufDecodeError("unexpected EOF")
        if wire_type == _BYTES:
            yield number, data[position : position + size]
        position += size


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    value = shift = 0
    while position < len(data) and shift < 70:  # noqa: PLR2004
        byte = data[position]
        value |= (byte & 0x7F) << shift
        position += 1
        if byte < 0x80:  # noqa: PLR2004
            return value & (2**64 - 1), position
        shift += 7
    raise ProtobufDecodeError("unexpected EOF" if shift < 70 else "integer overflow")  # noqa: PLR2004


def _iter_packed(data: bytes) -> Iterator[int]:
    position = 0
    while position < len(data):
        value, position = _read_varint(data, position)
        yield value
