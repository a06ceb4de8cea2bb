"""Decodes API responses from JSON into frozen structs, with one codec per kind.

The fast path decodes a whole page or watch event at once. On failure, objects are decoded one by
one with nulls dropped, because servers send ``null`` for empty lists (``"drivers": null``). An
object that still fails is reported and skipped, so that it cannot hide the others.

Protobuf is not used, because decoding is only a small part of an event's cost.
"""

import functools
from typing import Any, Literal

import msgspec

from unmoor.kube.interning import ObjectInterner
from unmoor.model.core.meta import JSON, without_nulls
from unmoor.model.karpenter.ignored_fields import (
    CHECKED_TYPES,
    with_unknown_fields,
)
from unmoor.model.kinds import Resource
from unmoor.runtime.cache.decode_errors import to_undecodable
from unmoor.runtime.ports import Bookmark, ListPage, ObjectChange, Undecodable, WatchEvent


class MalformedResponseError(ValueError):
    """The response is truncated or does not come from an API server."""


class WatchStatusError(Exception):
    """A watch delivered an ERROR event; ``status`` is its Status object."""

    def __init__(self, status: JSON) -> None:
        super().__init__("the watch ended with an ERROR event")
        self.status = status


class _ListMeta(msgspec.Struct, frozen=True, rename="camel"):
    resource_version: str | None = None
    next: str | None = msgspec.field(default=None, name="continue")


class _List[T](msgspec.Struct, frozen=True, gc=False):
    # No default: a response without items is not a list. Null means an empty list.
    items: tuple[T, ...] | None
    metadata: _ListMeta | None = None
    kind: str = ""


class _Event[T](msgspec.Struct, frozen=True, gc=False):
    type: Literal["ADDED", "MODIFIED", "DELETED"]
    object: T


class _RawEvent(msgspec.Struct, frozen=True):
    type: str
    object: msgspec.Raw


class _Kind(msgspec.Struct, frozen=True):
    kind: str = ""


_RAW_LIST = msgspec.json.Decoder(_List[msgspec.Raw])
_RAW_EVENT = msgspec.json.Decoder(_RawEvent)
_KIND = msgspec.json.Decoder(_Kind)
_OBJECT = msgspec.json.Decoder(dict[str, Any])
_DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


@functools.cache
def get_codec[T](resource: Resource[T]) -> Codec[T]:
    """Return the codec for a kind. Codecs are cached, because building one takes about 1 ms."""
    return Codec(resource)


class Codec[T]:
    """Decodes API responses for one kind."""

    def __init__(self, resource: Resource[T]) -> None:
        self._kind, self._api_kind = resource.kind, resource.api_kind
        self._type = resource.type
        # The type parameter is only known at run time.
        type_: Any = resource.type
        self._object_decoder: msgspec.json.Decoder[T] = msgspec.json.Decoder(type_)
        self._list_decoder: msgspec.json.Decoder[_List[T]] = msgspec.json.Decoder(_List[type_])
        self._event_decoder: msgspec.json.Decoder[_Event[T]] = msgspec.json.Decoder(_Event[type_])
        self._intern = ObjectInterner(resource.type).intern
        self._records_unknown_fields = resource.type in CHECKED_TYPES

    def decode_page(self, text: bytes) -> ListPage[T]:
        """Decode one page of a list. Raises MalformedResponseError."""
        if self._records_unknown_fields:
            return self._decode_page_by_item(text)
        try:
            page = self._list_decoder.decode(text)
        except _DECODE_ERRORS:
            return self._decode_page_by_item(text)
        return self._build_page(page, page.items or (), ())

    def _decode_page_by_item(self, text: bytes) -> ListPage[T]:
        try:
            page = _RAW_LIST.decode(text)
        except _DECODE_ERRORS as error:
            raise MalformedResponseError(f"cannot decode {self._kind} list: {error}") from None
        decoded = [self._decode_item(bytes(item)) for item in page.items or ()]
        items = tuple(entry for entry in decoded if not isinstance(entry, Undecodable))
        broken = tuple(entry for entry in decoded if isinstance(entry, Undecodable))
        return self._build_page(page, items, broken)

    def _build_page(
        self, page: _List[Any], items: tuple[T, ...], broken: tuple[Undecodable, ...]
    ) -> ListPage[T]:
        if page.kind not in {"", "List", f"{self._api_kind}List"}:
            raise MalformedResponseError(f"expected a {self._kind} list, got {page.kind[:40]}")
        for item in items:
            self._intern(item)
        meta = page.metadata or _ListMeta()
        return ListPage(items, broken, meta.resource_version or "", meta.next or "")

    def check_kind(self, line: bytes) -> None:
        """Raise MalformedResponseError if this watch event is for another kind."""
        try:
            event = _RAW_EVENT.decode(line)
            kind = _KIND.decode(event.object).kind
        except _DECODE_ERRORS:
            return  # decode_event reports the error.
        if event.type != "ERROR" and kind not in {"", self._api_kind}:
            raise MalformedResponseError(f"expected {self._kind} watch events, got {kind[:40]}")

    def decode_event(self, line: bytes) -> WatchEvent[T]:
        """Decode one line of a watch stream.

        Raises MalformedResponseError if it is invalid, and WatchStatusError for an ERROR event.
        """
        if self._records_unknown_fields:
            return self._decode_event_slow(line)
        try:
            event = self._event_decoder.decode(line)
        except _DECODE_ERRORS:
            return self._decode_event_slow(line)
        self._intern(event.object)
        return ObjectChange(event.type, event.object)

    def _decode_event_slow(self, line: bytes) -> WatchEvent[T]:
        try:
            event = _RAW_EVENT.decode(line)
        except _DECODE_ERRORS as exc:
            raise MalformedResponseError(f"cannot decode {self._kind} watch event: {exc}") from None
        text = bytes(event.object)
        match event.type:
            case "ADDED" | "MODIFIED" | "DELETED":
                decoded = self._decode_item(text)
                if not isinstance(decoded, Undecodable):
                    return ObjectChange(event.type, decoded)
                return msgspec.structs.replace(decoded, is_deleted=event.type == "DELETED")
            case "BOOKMARK":
                return Bookmark(_get_resource_version(_decode_lenient(text)))
            case "ERROR":
                raise WatchStatusError(_decode_lenient(text))
            case _:
                raise MalformedResponseError(
                    f"{self._kind} watch event has unknown type {event.type[:40]!r}"
                )

    def decode_item(self, text: bytes) -> T | Undecodable:
        """Decode a single object. Never raises."""
        decoded = self._decode_item(text)
        if not isinstance(decoded, Undecodable):
            self._intern(decoded)
        return decoded

    def _decode_item(self, text: bytes) -> T | Undecodable:
        """Decode one object, retrying with nulls dropped."""
        try:
            if not self._records_unknown_fields:
                return self._object_decoder.decode(text)
        except _DECODE_ERRORS:
            pass
        try:
            body = without_nulls(_OBJECT.decode(text))
            return with_unknown_fields(msgspec.convert(body, self._type), body)
        except _DECODE_ERRORS as error:
            return to_undecodable(self._kind, _decode_lenient(text), error)


def decode_object(text: bytes) -> JSON:
    """Decode any object as plain JSON. Raises MalformedResponseError."""
    try:
        return _OBJECT.decode(text)
    except _DECODE_ERRORS as error:
        raise MalformedResponseError(f"response is not a JSON object: {error}") from None


def _decode_lenient(text: bytes) -> JSON:
    """Decode as plain JSON with invalid UTF-8 replaced; return {} on failure."""
    try:
        return _OBJECT.decode(text.decode(errors="replace"))
    except _DECODE_ERRORS:
        return {}


def _get_resource_version(obj: JSON) -> str:
    meta = obj.get("metadata")
    value = meta.get("resourceVersion") if isinstance(meta, dict) else ""
    return value if isinstance(value, str) else ""
