"""Reads the paths of ``--from``: files, directories, archives and standard input.

Compression and encoding are detected from the content. The readable part of a corrupt file is used.
Nothing is extracted to disk.
"""

from __future__ import annotations

import codecs
import gzip
import io
import json
import os
import re
import sys
import tarfile
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from unmoor.app.errors import Failure
from unmoor.app.snapshot.sources import documents
from unmoor.app.snapshot.types import InputLocation, Inventory

STDIN = "-"
MAX_BYTES = 4 * 2**30
"""Per file, after decompression."""
CHUNK_BYTES = 2**22
MAX_NESTING = 4
"""Layers of gzip and tar."""

_DUMP_NAME = re.compile(r"[^.].*\.(?:(?:json|jsonl|ndjson|ya?ml|tar)(?:\.gz)?|tgz)", re.IGNORECASE)
_CORRUPTION_ERRORS = (OSError, EOFError, zlib.error, tarfile.TarError)
_UNSUPPORTED = {b"PK\3\4": "zip", b"BZh": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_TAR_MAGIC = slice(257, 262)


def read_paths(paths: Sequence[str | Path], inventory: Inventory) -> None:
    """Add every object of these paths; ``-`` is standard input.

    Raises Failure when a path does not exist, or none holds a usable object.
    """
    unique = list(dict.fromkeys(map(str, paths)))
    inventory.source = ", ".join("standard input" if path == STDIN else path for path in unique)
    for path in unique:
        if path != STDIN and not os.path.exists(path):  # noqa: PTH110 - never raises
            raise Failure(
                f"--from: {path} does not exist: specify a file, a directory, or - for stdin"
            )
    for path in unique:
        if path == STDIN:
            _read_stream(sys.stdin.buffer, "standard input", inventory)
            continue
        for file in _list_files(Path(path), inventory):
            try:
                with file.open("rb") as stream:
                    _read_stream(stream, str(file), inventory)
            except OSError as error:
                inventory.report_unusable(
                    InputLocation(str(file)),
                    f"{error.strerror}: check the path and its permissions",
                )
    if not inventory and not inventory.listed:
        raise Failure(
            f"{inventory.source} contains no nodes, pods or other usable objects: create a dump "
            "with `unmoor dump`, or `kubectl get nodes,pods,pdb,ds,rs,sts,pvc,pv -A -o json`",
            [str(skipped) for skipped in inventory.skipped[:5]],
        )


def _list_files(path: Path, inventory: Inventory) -> list[Path]:
    if not path.is_dir():
        return [path]

    def report(error: OSError) -> None:
        inventory.report_unusable(
            InputLocation(str(error.filename)),
            f"{error.strerror}: check the directory's permissions",
        )

    matches = []
    for folder, folders, files in os.walk(path, onerror=report):
        folders[:] = [name for name in folders if not name.startswith(".")]
        matches += [Path(folder, name) for name in files if _DUMP_NAME.fullmatch(name)]
    return sorted(file for file in matches if not file.is_fifo())


def _read_stream(stream: Any, name: str, inventory: Inventory, depth: int = 0) -> None:
    _unpack(_read_bytes(stream, name, inventory), name, inventory, depth)


def _unpack(data: bytes, name: str, inventory: Inventory, depth: int) -> None:
    is_gzip, is_tar = data.startswith(b"\x1f\x8b"), data[_TAR_MAGIC] == b"ustar"
    unsupported = next((kind for magic, kind in _UNSUPPORTED.items() if data.startswith(magic)), "")
    if unsupported or depth > MAX_NESTING:
        inventory.report_unusable(
            InputLocation(name), f"a {unsupported or 'deeply nested'} archive: unpack it first"
        )
    elif is_gzip:
        _read_stream(gzip.GzipFile(fileobj=io.BytesIO(data)), name, inventory, depth + 1)
    elif is_tar and b"\0" in data[: tarfile.BLOCKSIZE]:
        _read_archive(data, name, inventory, depth + 1)
    else:
        documents.read_documents(_to_utf8(data), name, inventory)


def _read_bytes(stream: Any, name: str, inventory: Inventory) -> bytes:
    buffer = io.BytesIO()  # grows in place and returns its content without a copy
    try:
        while chunk := stream.read1(CHUNK_BYTES):
            buffer.write(chunk)
            inventory.progress(f"reading {name}: {buffer.tell() // 10**6:,} MB")
            if buffer.tell() > MAX_BYTES:
                remedy = "split it by namespace, or use `unmoor dump`"
                inventory.report_unusable(
                    InputLocation(name), f"larger than {MAX_BYTES >> 30} GiB: {remedy}"
                )
                return b""
    except _CORRUPTION_ERRORS as error:
        inventory.report_unusable(
            InputLocation(name, f"byte {buffer.tell():,}"), f"corrupt ({error}): copy it again"
        )
    return buffer.getvalue()


def _read_archive(data: bytes, name: str, inventory: Inventory, depth: int) -> None:
    try:
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            for member in archive:
                if member.isfile() and _DUMP_NAME.fullmatch(member.name.rpartition("/")[2]):
                    # Slice the data, since tarfile returns nothing for a truncated member.
                    content = data[member.offset_data : member.offset_data + member.size]
                    _unpack(content, f"{name}:{member.name}", inventory, depth)
            if data[archive.offset :][: tarfile.BLOCKSIZE] != bytes(tarfile.BLOCKSIZE):
                inventory.report_unusable(
                    InputLocation(name), "the archive has no end marker: copy it again"
                )
    except _CORRUPTION_ERRORS as error:
        inventory.report_unusable(InputLocation(name), f"corrupt archive ({error}): copy it again")


def _to_utf8(data: bytes) -> bytes:
    """PowerShell redirects to UTF-16, and some editors add a byte order mark."""
    encoding = json.detect_encoding(data)
    if encoding.startswith("utf-8"):
        return data.removeprefix(codecs.BOM_UTF8)
    return data.decode(encoding, errors="replace").encode()
