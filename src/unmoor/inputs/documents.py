"""Decodes JSON or YAML into JSON values, and stops at the first error."""

import json
import re
from math import isfinite
from typing import Any

import msgspec

from unmoor.inputs import files, yaml_stream
from unmoor.inputs.files import MAX_DEPTH, InputError, LimitError

_GAP = re.compile(rf"(?:{files.KUBECTL_NOISE.decode()}|[\s\ufeff]++|---|\.\.\.)*")
"""What may stand before, between and after JSON documents: kubectl's warnings and log lines, white
space, the byte order marks of concatenated files, and YAML's markers ``---`` and ``...``.
"""


def load_documents(text: str, *, splits_objects: bool = False) -> list[Any]:
    """Return the documents that are not empty. Raises InputError.

    For ``splits_objects``, see :class:`yaml_stream.JsonWriter`.
    """
    try:
        documents = _load_json(text)
    except json.JSONDecodeError as error:
        try:
            documents = _load_yaml(text, splits_objects=splits_objects)
        except InputError:
            if not files.is_json(text.encode()):
                raise
            position = f"line {error.lineno}, column {error.colno}"
            raise InputError(f"invalid JSON: {error.msg}", position) from None
    return [document for document in documents if document is not None]


def load_document(text: str) -> Any:
    """Return the only document. Raises InputError."""
    documents = load_documents(text)
    if len(documents) != 1:
        raise InputError(
            f"{len(documents)} documents instead of one" if documents else "the file is empty"
        )
    return documents[0]


def _load_yaml(text: str, *, splits_objects: bool) -> list[Any]:
    documents = []
    writer = yaml_stream.JsonWriter(is_strict=True, splits_objects=splits_objects)
    for position, document in writer.convert(text):
        if isinstance(document, InputError):
            raise document
        try:
            documents += _load_json(document.decode())
        except json.JSONDecodeError:
            raise InputError("a key is not a string, or << merges no mapping", position) from None
    return documents


def _parse_float(text: str) -> float:
    if not isfinite(value := float(text)):
        raise InputError(f"{value} is not a valid JSON number; use a finite one, or quote it")
    return value


def _load_json(text: str) -> list[Any]:
    decoder = json.JSONDecoder(parse_float=_parse_float, parse_constant=_parse_float)
    documents, offset = [], 0
    try:
        while (gap := _GAP.match(text, offset)) and gap.end() < len(text):
            document, offset = decoder.raw_decode(text, gap.end())
            documents.append(document)
        msgspec.json.encode(documents)  # Encoding rejects half a surrogate pair.
    except RecursionError:
        raise LimitError(yaml_stream.TOO_DEEP) from None
    except json.JSONDecodeError, InputError:
        raise
    except ValueError:
        raise InputError("invalid JSON: a number is too long, or an escape is invalid") from None
    _check_depth(documents)
    return documents


def _check_depth(documents: list[Any]) -> None:
    """Raise LimitError if a document nests more than ``MAX_DEPTH`` lists and objects.

    The decoder accepts deeper ones, on which recursive callers could overflow the stack. Each round
    replaces the containers of one level with those inside them, so none may be left at the end.
    """
    level: list[Any] = [documents]
    for _ in range(MAX_DEPTH + 1):
        level = [
            inner
            for value in level
            for inner in (value.values() if isinstance(value, dict) else value)
            if isinstance(inner, dict | list)
        ]
    if level:
        raise LimitError(yaml_stream.TOO_DEEP)
