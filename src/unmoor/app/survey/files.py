"""Which texts do the paths of ``--from`` hold? Files, directories, archives, standard input.

Compression and encoding are recognised by content. Of a damaged file the readable part is used.

Must not: unpack anything to disk, or parse (``documents``).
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

from unmoor.app.cli.command import Failure
from unmoor.app.survey import documents
from unmoor.app.survey.inventory import Inventory, Where

STDIN = "-"
BYTES_MAX = 4 * 2**30
"""Of one file, after decompression."""
CHUNK_BYTES = 2**22
NESTING_MAX = 4
"""Layers of gzip and tar."""

_DUMP_NAME = re.compile(r"[^.].*\.(?:(?:json|jsonl|ndjson|ya?ml|tar)(?:\.gz)?|tgz)", re.IGNORECASE)
_DAMAGED = (OSError, EOFError, zlib.error, tarfile.TarError)
_UNSUPPORTED = {b"PK\3\4": "zip", b"BZh": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_TAR_MAGIC = slice(257, 262)


def read(paths: Sequence[str | Path], into: Inventory) -> None:
    """Add every object of these paths; ``-`` is standard input.

    Raises Failure when a path does not exist, or none holds a usable object.
    """
    given = list(dict.fromkeys(map(str, paths)))
    into.source = ", ".join("standard input" if one == STDIN else one for one in given)
    for one in given:
        if one != STDIN and not os.path.exists(one):  # noqa: PTH110 - never raises
            raise Failure(f"--from: {one} does not exist: name a file, a directory, or - for stdin")
    for one in given:
        if one == STDIN:
            _stream(sys.stdin.buffer, "standard input", into)
            continue
        for file in _files(Path(one), into):
            try:
                with file.open("rb") as opened:
                    _stream(opened, str(file), into)
            except OSError as error:
                into.lose(Where(str(file)), f"{error.strerror}: check the path and its mode")
    if not into and not into.listed:
        raise Failure(
            f"{into.source} holds no nodes, pods or other usable objects: write a dump with "
            "`unmoor dump`, or `kubectl get nodes,pods,pdb,ds,rs,sts,pvc,pv -A -o json`",
            [str(one) for one in into.left_out[:5]],
        )


def _files(path: Path, into: Inventory) -> list[Path]:
    if not path.is_dir():
        return [path]

    def report(error: OSError) -> None:
        into.lose(Where(str(error.filename)), f"{error.strerror}: check the directory's mode")

    found = []
    for folder, folders, files in os.walk(path, onerror=report):
        folders[:] = [name for name in folders if not name.startswith(".")]
        found += [Path(folder, name) for name in files if _DUMP_NAME.fullmatch(name)]
    return sorted(file for file in found if not file.is_fifo())


def _stream(stream: Any, name: str, into: Inventory, depth: int = 0) -> None:
    _unpack(_content(stream, name, into), name, into, depth)


def _unpack(data: bytes, name: str, into: Inventory, depth: int) -> None:
    is_gzip, is_tar = data.startswith(b"\x1f\x8b"), data[_TAR_MAGIC] == b"ustar"
    packed = next((kind for magic, kind in _UNSUPPORTED.items() if data.startswith(magic)), "")
    if packed or depth > NESTING_MAX:
        into.lose(Where(name), f"a {packed or 'deeply nested'} archive: unpack it first")
    elif is_gzip:
        _stream(gzip.GzipFile(fileobj=io.BytesIO(data)), name, into, depth + 1)
    elif is_tar and b"\0" in data[: tarfile.BLOCKSIZE]:
        _archive(data, name, into, depth + 1)
    else:
        documents.read(_utf8(data), name, into)


def _content(stream: Any, name: str, into: Inventory) -> bytes:
    buffer = io.BytesIO()  # grows in place, and hands its content over without a copy
    try:
        while chunk := stream.read1(CHUNK_BYTES):
            buffer.write(chunk)
            into.progress(f"reading {name}: {buffer.tell() // 10**6:,} MB")
            if buffer.tell() > BYTES_MAX:
                remedy = "split it by namespace, or use `unmoor dump`"
                into.lose(Where(name), f"larger than {BYTES_MAX >> 30} GiB: {remedy}")
                return b""
    except _DAMAGED as error:
        into.lose(Where(name, f"byte {buffer.tell():,}"), f"damaged ({error}): copy it again")
    return buffer.getvalue()


def _archive(data: bytes, name: str, into: Inventory, depth: int) -> None:
    try:
        with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
            for member in archive:
                if member.isfile() and _DUMP_NAME.fullmatch(member.name.rpartition("/")[2]):
                    # A slice, since the archive's own reader gives nothing of a truncated member.
                    content = data[member.offset_data : member.offset_data + member.size]
                    _unpack(content, f"{name}:{member.name}", into, depth)
            if data[archive.offset :][: tarfile.BLOCKSIZE] != bytes(tarfile.BLOCKSIZE):
                into.lose(Where(name), "the archive has no end marker: copy it again")
    except _DAMAGED as error:
        into.lose(Where(name), f"a damaged archive ({error}): copy it again")


def _utf8(data: bytes) -> bytes:
    """PowerShell redirects to UTF-16, and some editors add a byte order mark."""
    encoding = json.detect_encoding(data)
    if encoding.startswith("utf-8"):
        return data.removeprefix(codecs.BOM_UTF8)
    return data.decode(encoding, errors="replace").encode()
