"""Converts YAML to JSON text directly from the parser's events.

No tree is built: PyYAML's takes about fifty times the file size, and its C composer overflows the
stack on deep nesting. A syntax error loses only the rest of its own document. Tags never construct
Python objects.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

import msgspec
import yaml

from unmoor.app.snapshot.types import InputLocation, Inventory

MAX_DEPTH = 100
MAX_ALIAS_BYTES = 100_000_000
"""The total alias expansion allowed per file."""

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_SEPARATOR = re.compile(r"^(?=---(?:\s|$))", re.MULTILINE)
_NON_STRING = re.compile(r"[-+.0-9][-+._0-9a-fA-Fxo]{0,40}|(?i:true|false|yes|no|on|off|null|~|)")
_MERGE = b'"<<"'


class _OpenCollection(msgspec.Struct):
    """A collection being parsed; the parts of a mapping alternate between keys and values."""

    is_mapping: bool
    anchor: str | None = None
    parts: list[bytes] = []

    def encode(self) -> bytes:
        if not self.is_mapping:
            return b"[" + b",".join(self.parts) + b"]"
        pairs = list(zip(self.parts[::2], self.parts[1::2], strict=False))
        # The last duplicate key wins, so merged members come first.
        members = [m for key, value in pairs if key == _MERGE for m in _merge_members(value) if m]
        members += [key + b":" + value for key, value in pairs if key != _MERGE]
        return b"{" + b",".join(members) + b"}"


def _merge_members(value: bytes) -> list[bytes]:
    if value.startswith(b"["):
        return [bytes(item)[1:-1] for item in msgspec.json.decode(value, type=list[msgspec.Raw])][
            ::-1
        ]
    return [value[1:-1]]


@lru_cache(maxsize=4096)
def _encode_plain_scalar(value: str) -> bytes:
    """Encode an unquoted scalar; timestamps stay strings, as in JSON."""
    is_text = value in {"-", "---", "..."} or not _NON_STRING.fullmatch(value)
    return msgspec.json.encode(value if is_text else yaml.load(value, _LOADER))  # noqa: S506 - safe


class _JsonWriter:
    def __init__(self) -> None:
        self.stack: list[_OpenCollection] = []
        self.documents: list[bytes] = []
        self._anchors: dict[str | None, bytes] = {}
        self._alias_bytes = 0

    def handle(self, event: Any) -> None:
        stack = self.stack
        if isinstance(event, yaml.ScalarEvent):
            is_key = bool(stack) and stack[-1].is_mapping and len(stack[-1].parts) % 2 == 0
            if is_key and len(stack) == 1:
                self._split_at(msgspec.json.encode(event.value))
            write = (
                _encode_plain_scalar if event.implicit[0] and not is_key else msgspec.json.encode
            )
            self._put(write(event.value), event.anchor)
        elif isinstance(event, yaml.CollectionStartEvent):
            if len(stack) >= MAX_DEPTH:
                raise ValueError("it is nested too deeply")
            stack.append(_OpenCollection(isinstance(event, yaml.MappingStartEvent), event.anchor))
        elif isinstance(event, yaml.CollectionEndEvent):
            self._close()
        elif isinstance(event, yaml.AliasEvent):
            text = self._anchors.get(event.anchor, b"")
            self._alias_bytes += len(text)
            if not text or self._alias_bytes > MAX_ALIAS_BYTES:
                raise ValueError(f"the alias *{event.anchor} is undefined or expands too far")
            self._put(text, None)

    def salvage(self) -> None:
        """Keep the complete items of a list, and nothing of any other document."""
        stack = self.stack
        if len(stack) > 1 and stack[0].parts[-1:] == [b'"items"'] and not stack[1].is_mapping:
            self.documents.append(b'{"items":' + stack[1].encode() + b"}")
        stack.clear()

    def _split_at(self, key: bytes) -> None:
        """Start a new document: concatenated kubectl outputs have no ``---`` between them."""
        if key in {b'"apiVersion"', b'"items"'} and key in self.stack[0].parts[::2]:
            self._close()
            self.stack.append(_OpenCollection(is_mapping=True))

    def _close(self) -> None:
        closed = self.stack.pop()
        self._put(closed.encode(), closed.anchor)

    def _put(self, text: bytes, anchor: str | None) -> None:
        if anchor:
            self._anchors[anchor] = text
        (self.stack[-1].parts if self.stack else self.documents).append(text)


def yaml_to_json(
    data: bytes, file: str, inventory: Inventory
) -> Iterator[tuple[InputLocation, bytes]]:
    """Yield each document as JSON; syntax errors are reported to ``inventory``."""
    writer, line = _JsonWriter(), 1
    for text in _SEPARATOR.split(data.decode(errors="replace")):
        location = InputLocation(file, f"document at line {line}")
        try:
            for count, event in enumerate(yaml.parse(text, _LOADER)):
                writer.handle(event)
                if count % 100_000 == 0 and event.start_mark is not None:
                    inventory.progress(f"reading {file}: line {line + event.start_mark.line:,}")
        except (yaml.YAMLError, ValueError, msgspec.DecodeError) as error:
            mark = getattr(error, "problem_mark", None)
            where = (
                InputLocation(file, f"line {line + mark.line}, column {mark.column + 1}")
                if mark
                else location
            )
            problem = getattr(error, "problem", None) or str(error).partition("\n")[0]
            inventory.report_unusable(
                where, f"neither JSON nor valid YAML: {problem}; correct it, or dump again"
            )
            writer.salvage()
        yield from ((location, document) for document in writer.documents if document != b"null")
        writer.documents.clear()
        line += text.count("\n")
