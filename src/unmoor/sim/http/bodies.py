"""Reads and decodes request bodies in JSON, YAML or protobuf.

Size and depth are limited as in kube-apiserver. Values that JSON cannot represent (NaN, infinity,
lone surrogates) never reach the server.
"""

import re
from typing import Any

import msgspec
import yaml
from aiohttp import web

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError, PatchType
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.managed_fields import type_errors
from unmoor.sim.apiserver.managed_fields.type_errors import json_type_name
from unmoor.sim.http import protobuf

MAX_BODY_BYTES = 3 * 2**20
MAX_DEPTH = 200
"""Deeper objects are rejected; served kinds reach a tenth of this at most."""
MAX_YAML_NODES = 200_000
"""Size limit for a YAML document after alias expansion."""

PROTOBUF = "application/vnd.kubernetes.protobuf"
OBJECT_TYPES = ("application/json", "application/yaml", PROTOBUF)
PATCH_TYPES: dict[str, PatchType] = {
    "application/json-patch+json": "json",
    "application/merge-patch+json": "merge",
    "application/strategic-merge-patch+json": "strategic",
    "application/apply-patch+yaml": "apply",
}
_INT_MIN, _INT_MAX = -(2**63), 2**63 - 1
_LONG_NUMBER = re.compile(rb"[0-9]{19}")
_HIGH_SURROGATE, _LOW_SURROGATE = r"\\u[dD][89abAB][0-9a-fA-F]{2}", r"\\u[dD][c-fC-F][0-9a-fA-F]{2}"
_SURROGATE_ESCAPE = re.compile(
    rf"(?P<pair>{_HIGH_SURROGATE}{_LOW_SURROGATE})|{_HIGH_SURROGATE}|{_LOW_SURROGATE}|(?P<other>\\[^uU])"
)
_TOO_DEEP = "exceeded max depth"


async def read(request: web.Request) -> bytes:
    """Read the body. Raises 413 if it is too large and 415 if it is compressed."""
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() not in {"", "identity"}:
        text = f"unsupported Content-Encoding {encoding}; only identity is supported"
        raise errors.new_error(415, "UnsupportedMediaType", text)
    if request.content_length is not None and request.content_length > MAX_BODY_BYTES:
        raise _too_large_error()
    body = bytearray()
    async for chunk in request.content.iter_any():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            raise _too_large_error()
    return bytes(body)


def _too_large_error() -> ApiError:
    text = f"Request entity too large: limit is {MAX_BODY_BYTES}"
    return errors.new_error(413, "RequestEntityTooLarge", text, {})


def media_type(request: web.Request, default: str = "application/json") -> str:
    return (request.headers.get("Content-Type") or default).split(";", 1)[0].strip().lower()


def patch_type(request: web.Request) -> PatchType:
    matched_type = PATCH_TYPES.get(media_type(request, ""))
    if matched_type is None:
        raise _unsupported_media_error(PATCH_TYPES)
    return matched_type


def _unsupported_media_error(accepted: Any) -> ApiError:
    text = "the body of the request was in an unknown format - accepted media types include: "
    return errors.new_error(415, "UnsupportedMediaType", text + ", ".join(accepted))


class BodyDecodeError(ValueError):
    """The body cannot be decoded."""


def decode(body: bytes, media: str) -> Any:
    try:
        return _decode(body, media)
    except BodyDecodeError as error:
        raise errors.bad_request(f"couldn't get version/kind; {error}") from None


def decode_patch(body: bytes, media: str) -> Any:
    try:
        return _decode(body, media)
    except BodyDecodeError as error:
        detail = str(error).removeprefix("json parse error: ")
        raise errors.bad_request(f"error decoding patch: {detail}") from None


def decode_object(body: bytes, media: str, kind: str) -> JSON:
    """Decode a body that must be an object of this kind. Raises 400."""
    unrecognized = f"the object provided is unrecognized (must be of type {kind}): "
    try:
        value = _decode(body, media)
        _check_type_meta(value)
    except BodyDecodeError as error:
        raise errors.bad_request(f"{unrecognized}couldn't get version/kind; {error}") from None
    assert isinstance(value, dict)
    meta = value.get("metadata")
    if meta is not None and not isinstance(meta, dict):
        text = (
            f"json: cannot unmarshal {json_type_name(meta)} into Go struct field {kind}.metadata "
            "of type"
        )
        raise errors.bad_request(f"{kind} cannot be handled as a {kind}: {text} v1.ObjectMeta")
    return value


def _check_type_meta(value: Any) -> None:
    if not isinstance(value, dict):
        raise BodyDecodeError(
            f"json parse error: json: cannot unmarshal {json_type_name(value)} into an object"
        )
    for name in ("kind", "apiVersion"):
        field = value.get(name)
        if not isinstance(field or "", str):
            text = f"json: cannot unmarshal {json_type_name(field)} into Go struct field .{name}"
            raise BodyDecodeError(f"json parse error: {text} of type string")


def _decode(body: bytes, media: str) -> Any:
    if media == PROTOBUF:
        try:
            return protobuf.decode(body)
        except protobuf.ProtobufDecodeError as error:
            raise BodyDecodeError(str(error)) from None
    if media not in {"application/json", "application/yaml", *PATCH_TYPES}:
        raise _unsupported_media_error(OBJECT_TYPES)
    try:
        value = _from_yaml(body) if media.endswith("yaml") else _from_json(body)
    except RecursionError:
        raise BodyDecodeError(f"json parse error: {_TOO_DEEP}") from None
    if isinstance(value, (dict, list)) and body.count(b"{") + body.count(b"[") > MAX_DEPTH:
        _check_depth(value)
    if _LONG_NUMBER.search(body):
        value = _convert_big_ints(value)
    return value


def _from_json(body: bytes) -> Any:
    """Decode JSON, replacing invalid Unicode with U+FFFD as kube-apiserver does."""
    try:
        return msgspec.json.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        detail = error
    text = _SURROGATE_ESCAPE.sub(_replace_lone_surrogate, body.decode(errors="replace"))
    try:
        return msgspec.json.decode(text)
    except msgspec.MsgspecError:
        start = body.strip()[:1].decode(errors="replace")
        if not start:
            raise BodyDecodeError("json parse error: unexpected end of JSON input") from None
        if start not in '{["-0123456789tfn':
            reason = f"invalid character '{start}' looking for beginning of value"
            raise BodyDecodeError(f"json parse error: {reason}") from None
        raise BodyDecodeError(f"json parse error: {detail}") from None


def _replace_lone_surrogate(match: re.Match[str]) -> str:
    return match[0] if match["pair"] or match["other"] else "\\ufffd"


def find_duplicate_fields(body: bytes, media: str) -> tuple[str, ...]:
    """Return the paths of duplicate fields. When decoding, the last value wins."""
    if media == PROTOBUF or (media.endswith("yaml") and not body.lstrip().startswith(b"{")):
        return ()
    try:
        value = msgspec.json.decode(body)
        if len(msgspec.json.encode(value)) == len(body.strip()):
            return ()  # A duplicate would make the body longer than its re-encoding.
        return type_errors.parse_with_duplicates(body)[1]
    except ValueError, RecursionError:
        return ()


def _check_depth(value: Any) -> None:
    level = [value]
    for _ in range(MAX_DEPTH):
        level = [
            child
            for parent in level
            for child in (parent.values() if isinstance(parent, dict) else parent)
            if isinstance(child, (dict, list))
        ]
        if not level:
            return
    raise BodyDecodeError(f"json parse error: {_TOO_DEEP}")


def _convert_big_ints(value: Any) -> Any:
    """Convert integers beyond 64 bits to floats, as Go does."""
    if isinstance(value, dict):
        return {name: _convert_big_ints(child) for name, child in value.items()}
    if isinstance(value, list):
        return [_convert_big_ints(child) for child in value]
    if isinstance(value, int) and not _INT_MIN <= value <= _INT_MAX:
        if value.bit_length() > 1000:  # noqa: PLR2004
            raise BodyDecodeError("json parse error: number out of range")
        return float(value)
    return value


# YAML


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """YAML loader that leaves timestamps as strings."""


_Loader.yaml_implicit_resolvers = {
    letter: [(tag, pattern) for tag, pattern in resolvers if not tag.endswith(":timestamp")]
    for letter, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
}


def _from_yaml(body: bytes) -> Any:
    if body.lstrip().startswith(b"{"):
        return _from_json(body)
    try:
        text = body.decode()
        return _JsonCopier().copy(yaml.load(text, Loader=_Loader), 0)  # noqa: S506 - a safe loader
    except BodyDecodeError:
        raise
    except (ValueError, yaml.YAMLError) as error:
        detail = " ".join(str(error).split())
        raise BodyDecodeError(f"yaml: {detail}") from None


class _JsonCopier:
    """Deep-copies YAML data, expanding aliases and rejecting non-JSON values."""

    def __init__(self) -> None:
        self._nodes = 0

    def copy(self, value: Any, depth: int) -> Any:
        self._nodes += 1
        if self._nodes > MAX_YAML_NODES:
            raise ValueError("document contains excessive aliasing")
        if depth > MAX_DEPTH:
            raise BodyDecodeError(f"json parse error: {_TOO_DEEP}")
        match value:
            case dict():
                return {_to_json_key(k): self.copy(v, depth + 1) for k, v in value.items()}
            case list():
                return [self.copy(child, depth + 1) for child in value]
            case float() if value != value or value in {float("inf"), float("-inf")}:  # noqa: PLR0124
                raise ValueError(f"{value} is not a valid JSON number")
            case None | bool() | int() | float() | str():
                return value
            case _:
                raise ValueError(f"{type(value).__name__} is not a JSON type")


def _to_json_key(name: Any) -> str:
    if isinstance(name, str):
        return name
    if isinstance(name, bool):
        return "true" if name else "false"
    if isinstance(name, (int, float)):
        return str(name)
    raise ValueError(f"{name!r} is not a valid field name")
