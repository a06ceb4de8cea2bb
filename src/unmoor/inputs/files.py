"""Bounded reads of files and streams, and their encodings."""

import codecs
import io
import json
import os
import re
import resource
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

lazy import chardet

from unmoor.model.message import Message

MAX_FILE_BYTES = 16 * 2**20
"""Kubeconfigs, kubelet configurations, price lists and expectations."""
MAX_DOCUMENT_BYTES = 100 * 2**20
"""Manifests, plans and YAML dumps."""
ENCODINGS = (
    *("ascii", "utf-8", "utf-8-sig", "cp1252"),
    *("utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"),
)
"""With a second legacy code page among them, short files would be misread."""
MAX_DEPTH = 100
CHUNK_BYTES = 2**20
KUBECTL_NOISE = rb"\s*+(?:Warning: |[EWI]\d{4} |Cluster info dumped)[^\n]*"
"""A line that kubectl prints beside its output."""
OUT_OF_MEMORY = Message("larger than this process's memory limit", "split it")

_SIZE_REMEDY = "check the path, or split the file"
_LEADING_NOISE = re.compile(rb"(?:%b)*\s*" % KUBECTL_NOISE)
_JSON_START = re.compile(rb'\{\s*+["}]|\[')
_PACKED = {
    b"\x1f\x8b": Message("a gzip archive", "unpack it first"),
    b"BZh": Message("a bzip2 archive", "unpack it first"),
    b"\xfd7zXZ": Message("an xz archive", "unpack it first"),
    b"\x28\xb5\x2f\xfd": Message("a zstd archive", "unpack it first"),
    b"PK\3\4": Message("a zip archive or a workbook", "unpack it first, or save it as CSV"),
    b"\xd0\xcf\x11\xe0": Message("an Excel workbook", "save it as CSV"),
}


class InputError(ValueError):
    """Unreadable input. The caller adds the file name; ``position`` may be "".

    ``problem`` is the whole message. The errors of reading a file also have it in its ``parts``.
    """

    def __init__(self, problem: Message | str, position: str = "") -> None:
        super().__init__(f"{position}: {problem}" if position else str(problem))
        self.problem = str(problem)
        self.parts = problem if isinstance(problem, Message) else Message(problem)
        self.position = position


class LimitError(InputError):
    """The input exceeds a limit. The message names it, and never quotes the input."""


def too_large(limit: int, remedy: str = _SIZE_REMEDY) -> LimitError:
    size = f"{limit / 2**30:.2g} GiB" if limit >> 30 else f"{limit >> 20} MiB"
    return LimitError(Message(f"larger than the limit of {size}", remedy))


@contextmanager
def open_file(path: str | Path) -> Iterator[IO[bytes]]:
    """Open a file; a failure to open or read it raises InputError."""
    if "\0" in str(path):
        raise InputError(Message("embedded null byte", "correct the path"))
    try:
        with Path(path).open("rb") as stream:
            yield stream
    except OSError as error:
        message = Message(str(error.strerror), "check the path and its permissions")
        raise InputError(message) from None


def is_special(path: Path) -> bool:
    """True for a FIFO, socket or device, which may block or never end."""
    with suppress(OSError):
        mode = path.stat().st_mode
        return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))
    return False


def known_size(stream: IO[bytes]) -> int:
    """The size of a regular file, or 0 for any other stream."""
    with suppress(OSError):
        return os.fstat(stream.fileno()).st_size
    return 0


def get_memory_limit() -> int:
    """Return the limit on this process's address space in bytes, or a huge number without one."""
    limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit


def read_bytes(read: Callable[[int], bytes], limit: int, remedy: str = _SIZE_REMEDY) -> bytes:
    """Read to the end. Raises LimitError as soon as ``limit`` is exceeded."""
    # The buffer grows in place and returns its content without a copy.
    with io.BytesIO() as buffer:
        while chunk := read(CHUNK_BYTES):
            if buffer.tell() + len(chunk) > limit:
                raise too_large(limit, remedy)
            try:
                buffer.write(chunk)
            except MemoryError:
                raise LimitError(OUT_OF_MEMORY) from None
        return buffer.getvalue()


def read_text(path: str | Path, limit: int = MAX_FILE_BYTES, remedy: str = _SIZE_REMEDY) -> str:
    """Read a text file in any supported encoding. Raises InputError."""
    with open_file(path) as stream:
        return to_text(read_bytes(stream.read, limit, remedy))


def reject_packed(data: bytes) -> None:
    """Raise InputError, with the name of the format, for an archive or a workbook."""
    for magic, problem in _PACKED.items():
        if data.startswith(magic):
            raise InputError(problem)


def to_text(data: bytes) -> str:
    """Decode a file that users edit, in any of ``ENCODINGS``. Raises InputError."""
    reject_packed(data)
    # By default only the start is examined, but the first accent may be on the last line.
    encoding = chardet.detect(
        data, max_bytes=MAX_DOCUMENT_BYTES, include_encodings=ENCODINGS, compat_names=False
    )["encoding"]
    if encoding is None:
        raise InputError(Message("not a text file", "check the path, or save it as UTF-8"))
    return _transcode(data, encoding).decode(errors="replace")


def to_utf8(data: bytes) -> bytes:
    """Convert a dump or a credential from UTF-16 or UTF-32.

    Unlike :func:`to_text`, this looks at four bytes only, and rejects nothing. A dump may have
    gigabytes, and the intact objects of a damaged one are still read.
    """
    return _transcode(data, json.detect_encoding(data))


def _transcode(data: bytes, encoding: str) -> bytes:
    """Return UTF-8 without a byte order mark, and with LF for CR line ends."""
    if not encoding.startswith("utf-8"):
        data = data.decode(encoding, errors="replace").encode()
    data = data.removeprefix(codecs.BOM_UTF8)
    return data if b"\n" in data else data.replace(b"\r", b"\n")


def content_start(data: bytes) -> int:
    """The offset after leading white space and kubectl's warnings."""
    match = _LEADING_NOISE.match(data)
    return match.end() if match else 0


def is_json(data: bytes) -> bool:
    """Whether UTF-8 content starts as JSON does."""
    return bool(_JSON_START.match(data, content_start(data)))
