"""Streams the files out of gzip and tar, which are detected from the content.

The readable part of a corrupt archive is used. Nothing is extracted to disk.
"""

import gzip
import io
import re
import sys
import tarfile
import zlib
from collections.abc import Callable, Iterator
from typing import IO, Any

from unmoor.inputs import files
from unmoor.inputs.files import CHUNK_BYTES, InputError, LimitError

MAX_BYTES = 4 * 2**30
"""A JSON file, and an archive after decompression."""
MAX_LAYERS = 4
MAX_MEMBERS = 20_000
"""The most archive members that are read."""
MAX_SKIPPED_MEMBERS = 200_000
"""The most other members, such as the logs in a support bundle."""
MAX_HEADER_BYTES = 2**20
"""The most bytes in the headers of one archive member, including its long name and attributes."""
MAX_EXPANSION = 200
FREE_EXPANSION_BYTES = 32 * 2**20
"""MAX_EXPANSION applies beyond this size."""
ESTIMATE_AFTER_BYTES = 128 * 2**20
"""From here on, a file whose ratio so far would give more than MAX_BYTES is refused."""
STREAM_MEMORY_DIVISOR = 3
"""JSON of unknown size may use a third of a memory limit, since filling all of it takes long."""
FILE_NAME = re.compile(r"[^.].*\.(?:(?:json|jsonl|ndjson|ya?ml|tar)(?:\.gz)?|tgz)", re.IGNORECASE)
"""The files that are read from a directory or an archive."""

_HEAD_BYTES = 2**16
_CORRUPTION_ERRORS = (OSError, EOFError, zlib.error, tarfile.TarError, RecursionError)


class _Stream:
    """At most ``size`` bytes of ``read``, forward only. ``head`` is a preview of the start."""

    def __init__(self, read: Callable[[int], bytes], size: int = sys.maxsize) -> None:
        self._read, self._size, self._position = read, size, 0
        self._pending = io.BytesIO()
        self.head = self.read(_HEAD_BYTES)
        self._pending, self._position = io.BytesIO(self.head), 0

    def read(self, size: int) -> bytes:
        size = min(size, self._size - self._position)
        data = bytearray(self._pending.read(size))
        while len(data) < size and (chunk := self._read(size - len(data))):
            data += chunk
        self._position += len(data)
        return bytes(data)

    def tell(self) -> int:
        return self._position

    def seek(self, position: int) -> None:
        while position > self._position and self.read(min(position - self._position, CHUNK_BYTES)):
            pass


class _TarHeaders:
    """Limits what tarfile reads. tarfile reads only headers, and keeps each one in memory."""

    def __init__(self, stream: _Stream) -> None:
        self._read, self.tell, self.seek = stream.read, stream.tell, stream.seek
        self.read_bytes = 0
        """How much was read for the current member."""

    def read(self, size: int) -> bytes:
        self.read_bytes += size
        if size < 0 or self.read_bytes > MAX_HEADER_BYTES:
            raise tarfile.ReadError("an oversize header")
        return self._read(size)


class Unpacker:
    """Unpacks one file. The limits apply to all its layers together."""

    def __init__(
        self,
        report: Callable[[str, InputError], None],
        progress: Callable[[str], None] = lambda _: None,
        max_json_bytes: int = MAX_BYTES,
    ) -> None:
        """``report`` receives the name and the error of each corrupt or unsupported part."""
        self._report, self._progress, self._max_json_bytes = report, progress, max_json_bytes
        self._file_bytes = self._read_bytes = self._expanded_bytes = 0
        self._members = self._skipped_members = 0

    def unpack(self, stream: IO[bytes], name: str) -> Iterator[tuple[str, bytes]]:
        """Yield the name and content of each file, or of the stream itself. Raises LimitError."""

        def read(size: int) -> bytes:
            chunk = stream.read(size)
            self._read_bytes += len(chunk)
            self._check_size(name)
            return chunk

        self._file_bytes = files.known_size(stream)
        if self._file_bytes > MAX_BYTES:
            raise files.too_large(self._max_json_bytes)
        yield from self._unpack(_Stream(read), name, 0)

    def _check_size(self, name: str) -> None:
        size = max(self._read_bytes, self._expanded_bytes)
        if size > MAX_BYTES:
            raise files.too_large(MAX_BYTES)
        if self._expanded_bytes > FREE_EXPANSION_BYTES + MAX_EXPANSION * self._read_bytes:
            raise LimitError(
                f"expands beyond the limit of {MAX_EXPANSION} times its size; unpack it first"
            )
        estimate = size * self._file_bytes // max(self._read_bytes, 1)
        if size > ESTIMATE_AFTER_BYTES and estimate > MAX_BYTES:
            remedy = f"it would unpack to about {estimate >> 30} GiB; unpack and split it"
            raise files.too_large(MAX_BYTES, remedy)
        self._progress(f"reading {name}: {size // 10**6:,} MB")

    def _unpack(self, stream: _Stream, name: str, layer: int) -> Iterator[tuple[str, bytes]]:
        head = stream.head
        if layer > MAX_LAYERS:
            raise LimitError(f"exceeds the limit of {MAX_LAYERS} nested archives; unpack it first")
        if head.startswith(b"\x1f\x8b"):
            yield from self._unpack(self._decompress(stream, name), name, layer + 1)
        elif head[257:262] == b"ustar" and b"\0" in head[: tarfile.BLOCKSIZE]:
            yield from self._unpack_tar(stream, name, layer + 1)
        else:
            try:
                files.reject_packed(head)
            except InputError as error:
                self._report(name, error)
            else:
                yield name, self._read_file(stream, 0 if layer else self._file_bytes)

    def _read_file(self, stream: _Stream, size: int) -> bytes:
        """Read one file. ``size`` is 0 if it is not known in advance."""
        if files.is_json(files.to_utf8(stream.head)):
            memory = files.get_memory_limit()
            if size > memory:
                raise LimitError(files.OUT_OF_MEMORY)
            if not size and (limit := memory // STREAM_MEMORY_DIVISOR) < self._max_json_bytes:
                remedy = (
                    "that is a third of this process's memory limit; pass a plain file, or split it"
                )
                return files.read_bytes(stream.read, limit, remedy)
            return files.read_bytes(stream.read, self._max_json_bytes)
        remedy = "it is not JSON; split it, or use `kubectl get -o json` or `unmoor dump`"
        return files.read_bytes(stream.read, files.MAX_DOCUMENT_BYTES, remedy)

    def _decompress(self, stream: Any, name: str) -> _Stream:
        content = gzip.GzipFile(fileobj=stream, mode="rb")

        def read(size: int) -> bytes:
            try:
                chunk = b"" if content.closed else content.read1(size)
            except _CORRUPTION_ERRORS as error:
                content.close()
                self._report(name, InputError(f"corrupt ({error}); copy it again"))
                return b""
            self._expanded_bytes += len(chunk)
            self._check_size(name)
            return chunk

        return _Stream(read)

    def _count_member(self, *, is_read: bool) -> None:
        self._members += is_read
        self._skipped_members += not is_read
        skipped = self._skipped_members
        # A file that is far beyond the limit is refused early, from the share read so far.
        estimate = skipped * self._file_bytes // self._read_bytes if skipped > MAX_MEMBERS else 0
        if self._members > MAX_MEMBERS:
            limit = f"{MAX_MEMBERS:,} archive members"
        elif max(skipped, estimate // 2) > MAX_SKIPPED_MEMBERS:
            limit = f"{MAX_SKIPPED_MEMBERS:,} archive members that are not read"
        else:
            return
        raise LimitError(f"exceeds the limit of {limit}; unpack it, and pass the directory")

    def _unpack_tar(self, stream: _Stream, name: str, layer: int) -> Iterator[tuple[str, bytes]]:
        headers: Any = _TarHeaders(stream)
        try:
            with tarfile.open(fileobj=headers, mode="r:") as archive:
                for member in archive:
                    headers.read_bytes = 0
                    base_name = member.name.rpartition("/")[2]
                    is_read = member.isfile() and bool(FILE_NAME.fullmatch(base_name))
                    self._count_member(is_read=is_read)
                    if is_read:
                        # Not extractfile, which returns nothing of a truncated member.
                        content = _Stream(stream.read, member.size)
                        yield from self._unpack(content, f"{name}:{member.name}", layer)
            # tarfile also stops at a corrupt header; the end marker has a second empty block.
            if stream.read(tarfile.BLOCKSIZE) != bytes(tarfile.BLOCKSIZE):
                self._report(name, InputError("the archive has no end marker; copy it again"))
            stream.seek(sys.maxsize)  # gzip verifies its checksum at the end.
        except _CORRUPTION_ERRORS as error:
            self._report(name, InputError(f"corrupt archive ({error}); copy it again"))
