"""Converts YAML to JSON text directly from the parser's events.

No tree is built: PyYAML's takes about fifty times the file size, and its C composer overflows the
stack on deep nesting. A syntax error loses only the rest of its own document. Tags never construct
Python objects.
"""

import base64
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

import msgspec
import yaml

from unmoor.inputs.files import MAX_DEPTH, InputError, LimitError, content_start
from unmoor.model.validation import hint_at_pasted_lines, truncate_text

MAX_ALIAS_BYTES = 10 * 2**20
"""The total alias expansion allowed per file; a dump may have ten times as much."""
TOO_DEEP = f"it is nested beyond the limit of {MAX_DEPTH} levels"

_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_DOCUMENT_START = re.compile(
    r"^(?:%TAG .*\n(?:[ \t]*+(?:#.*)?\r?\n)*+){0,16}+---(?=\s|$)", re.MULTILINE
)
"""A ``---`` line, with the directives before it that belong to its document."""
_BINARY_TAG = "tag:yaml.org,2002:binary"
_NON_STRING = re.compile(r"[-+.0-9][-+._0-9a-fA-Fxo]{0,40}|(?i:true|false|yes|no|on|off|null|~|)")
_MERGE = b'"<<"'
_IGNORED = re.compile(r"^(?:\ufeff|%YAML .*)", re.MULTILINE)
_HINTS = {"\n\t": " (indent with spaces, not tabs)", "\xa0": " (replace the no-break space)"}
_NOT_FINITE = re.compile(r"[-+]?\.(?:inf|nan)", re.IGNORECASE)
_TYPE_TAGS = {f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null")}
_JSON_TAGS = {None, "!", _BINARY_TAG, *_TYPE_TAGS} | {
    f"tag:yaml.org,2002:{name}" for name in ("str", "map", "seq", "merge", "timestamp")
}


class _OpenCollection(msgspec.Struct):
    """A collection being parsed; the parts of a mapping alternate between keys and values."""

    is_mapping: bool
    anchor: str | None = None
    parts: list[bytes] = []

    def encode(self) -> bytes:
        if not self.is_mapping:
            return b"[" + b",".join(self.parts) + b"]"
        pairs = list(zip(self.parts[::2], self.parts[1::2], strict=False))
        if merged := dict(m for key, value in pairs if key == _MERGE for m in _list_merged(value)):
            # Overridden keys are dropped, so that a key is repeated only if the user repeated it.
            own = dict(pairs)
            pairs[:0] = [(key, value) for key, value in merged.items() if key not in own]
        return b"{" + b",".join([key + b":" + text for key, text in pairs if key != _MERGE]) + b"}"


def _split_documents(text: str) -> Iterator[str]:
    start = 0
    for match in _DOCUMENT_START.finditer(text):
        yield text[start : match.start()]
        start = match.start()
    yield text[start:]


def _list_merged(value: bytes) -> list[tuple[bytes, bytes]]:
    """Return the members that ``<<`` adds. Those that take precedence come last."""
    listed = value if value.startswith(b"[") else b"[" + value + b"]"
    try:
        mappings = msgspec.json.decode(listed, type=list[dict[str, msgspec.Raw]])
    except msgspec.DecodeError:
        raise ValueError("the value of << must be a mapping or a list of mappings") from None
    return [(msgspec.json.encode(k), bytes(v)) for m in reversed(mappings) for k, v in m.items()]


@lru_cache(maxsize=4096)
def _encode_plain_scalar(value: str) -> bytes:
    """Encode an unquoted scalar; timestamps stay strings, as in JSON."""
    is_text = value in {"-", "---", "..."} or not _NON_STRING.fullmatch(value)
    return msgspec.json.encode(value if is_text else yaml.load(value, _LOADER))  # noqa: S506 - safe


class JsonWriter:
    """Converts one file."""

    def __init__(self, *, is_strict: bool, splits_objects: bool) -> None:
        """``is_strict`` rejects what JSON cannot represent, instead of reading it as text.

        ``splits_objects`` starts a document at a repeated ``apiVersion`` or ``items``, since
        concatenated kubectl outputs have no ``---`` between them.
        """
        self.stack: list[_OpenCollection] = []
        self.documents: list[bytes] = []
        self._is_strict, self._splits_objects = is_strict, splits_objects
        self._anchors: dict[str | None, bytes] = {}
        self._alias_bytes = 0
        self._max_alias_bytes = MAX_ALIAS_BYTES * (1 if is_strict else 10)

    def convert(
        self, text: str, progress: Callable[[int], None] = lambda _: None
    ) -> Iterator[tuple[str, bytes | InputError]]:
        """Yield the position and the JSON or error of each document. ``progress`` gets a line."""
        head = text[: 2**16].encode()
        noise = head[: content_start(head)].rpartition(b"\n")[0].decode()
        line = 1 + noise.count("\n")
        for part in _split_documents(_IGNORED.sub("", text[len(noise) :])):
            position, event = f"document at line {line}", None
            try:
                for count, event in enumerate(yaml.parse(part, _LOADER)):
                    self._handle(event)
                    if count % 100_000 == 0 and event.start_mark is not None:
                        progress(line + event.start_mark.line)
            except (yaml.YAMLError, ValueError, msgspec.DecodeError) as error:
                yield position, _locate(error, event, part, line)
                self._salvage()
            yield from ((position, document) for document in self.documents if document != b"null")
            self.documents.clear()
            line += part.count("\n")

    def _handle(self, event: Any) -> None:
        stack = self.stack
        if self._is_strict:
            _check_json_compatible(event)
        if isinstance(event, yaml.ScalarEvent):
            is_key = bool(stack) and stack[-1].is_mapping and len(stack[-1].parts) % 2 == 0
            if is_key and len(stack) == 1 and self._splits_objects:
                self._split_at(msgspec.json.encode(event.value))
            is_plain = (event.implicit[0] or event.tag in _TYPE_TAGS) and not is_key
            write = _encode_plain_scalar if is_plain else msgspec.json.encode
            self._put(write(self._get_text(event)), event.anchor)
        elif isinstance(event, yaml.CollectionStartEvent):
            if len(stack) >= MAX_DEPTH:
                raise LimitError(TOO_DEEP)
            stack.append(_OpenCollection(isinstance(event, yaml.MappingStartEvent), event.anchor))
        elif isinstance(event, yaml.CollectionEndEvent):
            self._close()
        elif isinstance(event, yaml.AliasEvent):
            text = self._anchors.get(event.anchor, b"")
            self._alias_bytes += len(text)
            if not text:
                raise ValueError(f"the alias *{event.anchor} is undefined or contains itself")
            if self._alias_bytes > self._max_alias_bytes:
                limit = f"{self._max_alias_bytes >> 20} MiB"
                raise LimitError(f"an alias expands too far, beyond the limit of {limit} per file")
            self._put(text, None)

    def _get_text(self, event: Any) -> str:
        """Return a scalar's text. Strict mode decodes ``!!binary``, as kubectl does."""
        if self._is_strict and event.tag == _BINARY_TAG:
            return base64.b64decode(event.value).decode(errors="replace")
        return str(event.value)

    def _salvage(self) -> None:
        """Keep the complete items of a list, and nothing of any other document."""
        stack = self.stack
        if len(stack) > 1 and stack[0].parts[-1:] == [b'"items"'] and not stack[1].is_mapping:
            self.documents.append(b'{"items":' + stack[1].encode() + b"}")
        stack.clear()

    def _split_at(self, key: bytes) -> None:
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


def _check_json_compatible(event: Any) -> None:
    if (tag := getattr(event, "tag", None)) not in _JSON_TAGS:
        raise ValueError(f"a value tagged {tag} is not a valid JSON value")
    is_plain = isinstance(event, yaml.ScalarEvent) and event.implicit[0]
    if is_plain and _NOT_FINITE.fullmatch(event.value):
        raise ValueError(f"{event.value} is not a valid JSON number; use a finite one, or quote it")


def _locate(error: Exception, event: Any, text: str, line: int) -> InputError:
    """Add the position, in the document ``text`` that starts at ``line``."""
    is_syntax = isinstance(error, yaml.YAMLError)
    mark = getattr(error, "problem_mark", None) if is_syntax else getattr(event, "start_mark", None)
    position = f"line {line + mark.line}, column {mark.column + 1}" if mark else ""
    if isinstance(error, LimitError):
        return LimitError(error.problem, position)
    problem = getattr(error, "problem", None) or str(error).partition("\n")[0]
    if "maximum nesting depth" in problem:  # libyaml looks ahead.
        return LimitError(TOO_DEEP, position)
    if mark and is_syntax:
        near = text[max(mark.index - 100, 0) : mark.index + 1]
        hints = (hint for chars, hint in _HINTS.items() if chars in near)
        problem += next(hints, hint_at_pasted_lines(near + text[mark.index + 1 : mark.index + 3]))
    return InputError(f"neither JSON nor valid YAML; {truncate_text(problem)}", position)
