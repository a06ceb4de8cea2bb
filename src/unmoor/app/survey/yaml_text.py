"""YAML as JSON text, written from the parser's events.

No tree is built: PyYAML's takes about fifty times the size of the file, and its C composer
overflows the stack on deep nesting. A syntax error loses only the rest of its own document.

Must not: construct Python objects from tags, or raise.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

import msgspec
import yaml

from unmoor.app.survey.inventory import Inventory, Where

DEPTH_MAX = 100
ALIAS_BYTES_MAX = 100_000_000
"""What the aliases of one file may expand to."""

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_SEPARATOR = re.compile(r"^(?=---(?:\s|$))", re.MULTILINE)
_NOT_TEXT = re.compile(r"[-+.0-9][-+._0-9a-fA-Fxo]{0,40}|(?i:true|false|yes|no|on|off|null|~|)")
_MERGE = b'"<<"'


class _Open(msgspec.Struct):
    """A collection that is being read; a mapping's parts are keys and values in turn."""

    is_mapping: bool
    anchor: str | None = None
    parts: list[bytes] = []

    def text(self) -> bytes:
        if not self.is_mapping:
            return b"[" + b",".join(self.parts) + b"]"
        pairs = list(zip(self.parts[::2], self.parts[1::2], strict=False))
        # Of equal keys the last counts, so merged members come first.
        members = [one for key, value in pairs if key == _MERGE for one in _merged(value) if one]
        members += [key + b":" + value for key, value in pairs if key != _MERGE]
        return b"{" + b",".join(members) + b"}"


def _merged(value: bytes) -> list[bytes]:
    if value.startswith(b"["):
        return [bytes(one)[1:-1] for one in msgspec.json.decode(value, type=list[msgspec.Raw])][
            ::-1
        ]
    return [value[1:-1]]


@lru_cache(maxsize=4096)
def _plain(value: str) -> bytes:
    """An unquoted scalar; times stay text, as in JSON."""
    is_text = value in {"-", "---", "..."} or not _NOT_TEXT.fullmatch(value)
    return msgspec.json.encode(value if is_text else yaml.load(value, _LOADER))  # noqa: S506 - safe


class _Writer:
    def __init__(self) -> None:
        self.stack: list[_Open] = []
        self.documents: list[bytes] = []
        self._anchors: dict[str | None, bytes] = {}
        self._aliased = 0

    def take(self, event: Any) -> None:
        stack = self.stack
        if isinstance(event, yaml.ScalarEvent):
            is_key = bool(stack) and stack[-1].is_mapping and len(stack[-1].parts) % 2 == 0
            if is_key and len(stack) == 1:
                self._split_at(msgspec.json.encode(event.value))
            write = _plain if event.implicit[0] and not is_key else msgspec.json.encode
            self._put(write(event.value), event.anchor)
        elif isinstance(event, yaml.CollectionStartEvent):
            if len(stack) >= DEPTH_MAX:
                raise ValueError("it is nested too deeply")
            stack.append(_Open(isinstance(event, yaml.MappingStartEvent), event.anchor))
        elif isinstance(event, yaml.CollectionEndEvent):
            self._close()
        elif isinstance(event, yaml.AliasEvent):
            text = self._anchors.get(event.anchor, b"")
            self._aliased += len(text)
            if not text or self._aliased > ALIAS_BYTES_MAX:
                raise ValueError(f"the alias *{event.anchor} is undefined or expands too far")
            self._put(text, None)

    def abandon(self) -> None:
        """Keep the complete items of a list, and nothing of any other document."""
        stack = self.stack
        if len(stack) > 1 and stack[0].parts[-1:] == [b'"items"'] and not stack[1].is_mapping:
            self.documents.append(b'{"items":' + stack[1].text() + b"}")
        stack.clear()

    def _split_at(self, key: bytes) -> None:
        """Outputs of kubectl that were appended to one file have no ``---`` between them."""
        if key in {b'"apiVersion"', b'"items"'} and key in self.stack[0].parts[::2]:
            self._close()
            self.stack.append(_Open(is_mapping=True))

    def _close(self) -> None:
        closed = self.stack.pop()
        self._put(closed.text(), closed.anchor)

    def _put(self, text: bytes, anchor: str | None) -> None:
        if anchor:
            self._anchors[anchor] = text
        (self.stack[-1].parts if self.stack else self.documents).append(text)


def as_json(data: bytes, file: str, into: Inventory) -> Iterator[tuple[Where, bytes]]:
    """Yield each document as JSON; syntax errors are reported to ``into``."""
    writer, line = _Writer(), 1
    for text in _SEPARATOR.split(data.decode(errors="replace")):
        where = Where(file, f"document at line {line}")
        try:
            for count, event in enumerate(yaml.parse(text, _LOADER)):
                writer.take(event)
                if count % 100_000 == 0 and event.start_mark is not None:
                    into.progress(f"reading {file}: line {line + event.start_mark.line:,}")
        except (yaml.YAMLError, ValueError, msgspec.DecodeError) as error:
            mark = getattr(error, "problem_mark", None)
            at = (
                Where(file, f"line {line + mark.line}, column {mark.column + 1}") if mark else where
            )
            problem = getattr(error, "problem", None) or str(error).partition("\n")[0]
            into.lose(at, f"neither JSON nor valid YAML: {problem}; correct it, or dump again")
            writer.abandon()
        yield from ((where, one) for one in writer.documents if one != b"null")
        writer.documents.clear()
        line += text.count("\n")
