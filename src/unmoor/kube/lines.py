"""Splits a watch stream into lines."""

from __future__ import annotations

from collections.abc import Iterator

MAX_LINE_BYTES = 64 * 2**20
"""kube-apiserver rejects objects above a few MB, so no valid event is this long."""


class LineTooLongError(Exception):
    """A line exceeds the size limit."""


class LineSplitter:
    """Splits a chunked stream into lines. A long line is joined once, when it ends."""

    def __init__(self, max_bytes: int = MAX_LINE_BYTES) -> None:
        """Start with an empty buffer."""
        self._max_bytes = max_bytes
        self._chunks: list[bytes] = []
        self._size = 0

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the non-empty lines that ``chunk`` completes."""
        *line_ends, partial_line = chunk.split(b"\n")
        for line_end in line_ends:
            line = b"".join((*self._chunks, line_end)).strip() if self._chunks else line_end.strip()
            self._chunks.clear()
            self._size = 0
            if line:
                yield line
        if partial_line:
            self._chunks.append(partial_line)
            self._size += len(partial_line)
            if self._size > self._max_bytes:
                raise LineTooLongError(f"a line is longer than {self._max_bytes / 2**20:g} MiB")

    def remainder(self) -> bytes:
        """Return the data after the last newline."""
        return b"".join(self._chunks).strip()
