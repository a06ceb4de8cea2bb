"""Splitting a stream into lines, regardless of chunk boundaries."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unmoor.kube import connection
from unmoor.kube.connection import LineSplitter, LineTooLongError


@given(st.lists(st.binary(max_size=20)), st.lists(st.integers(0, 400), max_size=20))
def test_lines_are_independent_of_chunk_boundaries(parts: list[bytes], cuts: list[int]) -> None:
    stream = b"\n".join(parts)
    offsets = sorted({0, *(cut for cut in cuts if cut < len(stream)), len(stream)})
    chunks = [stream[start:end] for start, end in pairwise(offsets)]
    splitter = LineSplitter()

    actual = [line for chunk in chunks for line in splitter.feed(chunk)]
    if remainder := splitter.remainder():
        actual.append(remainder)

    assert actual == [line.strip() for line in stream.split(b"\n") if line.strip()]


def test_overlong_line_is_rejected() -> None:
    splitter = LineSplitter()
    half = b"x" * (connection.MAX_LINE_BYTES // 2)
    for _ in range(2):
        assert list(splitter.feed(half)) == []

    with pytest.raises(LineTooLongError, match="longer than 64 MiB"):
        list(splitter.feed(b"x"))
