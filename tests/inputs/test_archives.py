"""Oversize input is refused while it streams, so even endless input is."""

import gzip
import io
import subprocess
import sys
import tarfile
from pathlib import Path
from random import Random
from typing import Any

import pytest

from unmoor.inputs import archives
from unmoor.inputs.files import LimitError

MIB = 2**20


class Endless(io.RawIOBase):
    """``first``, and then ``block`` for ever."""

    def __init__(self, block: bytes, first: bytes = b"") -> None:
        self._block, self._rest, self.count = block, io.BytesIO(first), 0

    def read(self, size: int = -1) -> bytes:
        while not (data := self._rest.read(size)):
            self._rest = io.BytesIO(self._block)
        self.count += len(data)
        return data


def header(name: str, size: int = 0, kind: bytes = tarfile.REGTYPE) -> bytes:
    member = tarfile.TarInfo(name)
    member.size, member.type = size, kind
    return member.tobuf(tarfile.GNU_FORMAT)


def unpack(stream: Any) -> tuple[list[str], list[str]]:
    problems: list[str] = []
    unpacker = archives.Unpacker(lambda _, error: problems.append(str(error)))
    return [name for name, _ in unpacker.unpack(stream, "f")], problems


@pytest.mark.parametrize(
    ("first", "filler"),
    [(b"", b" "), (b"", b"\0"), (b'{"a": "', b"x"), (header("logs.txt", 2**40), b"x")],
    ids=["spaces", "zeros", "json", "a skipped member"],
)
def test_expansion_limit(first: bytes, filler: bytes) -> None:
    stream = Endless(gzip.compress(filler * MIB), gzip.compress(first))
    with pytest.raises(LimitError, match="limit of 200 times its size"):
        unpack(stream)
    assert stream.count < MIB


def test_unpacked_size_is_estimated_early(tmp_path: Path) -> None:
    block = gzip.compress(Random(0).randbytes(MIB // 100).ljust(MIB))
    with (tmp_path / "f").open("w+b") as file:
        file.write(gzip.compress(header("logs.txt", 2**40)) + block * 200)
        file.truncate(len(block) * 20_000)  # sparse
        file.seek(0)
        # The true size is 19.5 GiB. The estimate is lower, since gzip reads ahead.
        with pytest.raises(LimitError, match="limit of 4 GiB; it would unpack to about 18 GiB"):
            unpack(file)


def test_text_that_is_not_json_has_the_yaml_limit() -> None:
    stream = Endless(b"a" * MIB)
    with pytest.raises(LimitError, match=r"limit of 100 MiB; it is not JSON.*-o json"):
        unpack(stream)
    assert stream.count <= 102 * MIB


@pytest.mark.slow
def test_member_limit() -> None:
    stream = Endless(header("a.json"))
    with pytest.raises(LimitError, match="limit of 20,000 archive members"):
        unpack(stream)
    assert stream.count < 11 * MIB


@pytest.mark.slow
def test_members_that_are_not_read_have_a_higher_limit(tmp_path: Path) -> None:
    logs = header("logs.txt") * 21_000
    assert unpack(io.BytesIO(logs + header("a.json") + bytes(1024))) == (["f:a.json"], [])
    with (tmp_path / "f").open("w+b") as file:
        file.write(logs)
        file.truncate(len(logs) * 50)  # sparse
        file.seek(0)
        with pytest.raises(LimitError, match="200,000 archive members that are not read"):
            unpack(file)


@pytest.mark.slow
def test_json_on_a_pipe_is_refused_at_a_third_of_the_memory_limit() -> None:
    script = 'ulimit -v 900000; (echo "["; yes) | "$0" plan --from -'
    unmoor = Path(sys.executable).with_name("unmoor")
    result = subprocess.run(["/bin/sh", "-c", script, unmoor], capture_output=True, check=False)
    assert b"limit of 292 MiB; that is a third" in result.stderr


def test_layer_limit() -> None:
    data = b"{}"
    for _ in range(archives.MAX_LAYERS):
        data = gzip.compress(data)
    assert unpack(io.BytesIO(data)) == (["f"], [])
    with pytest.raises(LimitError, match="limit of 4 nested archives"):
        unpack(io.BytesIO(gzip.compress(data)))


def test_oversize_tar_header_is_not_read() -> None:
    _, [problem] = unpack(Endless(b"x" * MIB, header("a", 2**40, tarfile.GNUTYPE_LONGNAME)))
    assert "an oversize header" in problem


@pytest.mark.parametrize(
    ("tail", "problem"),
    [(b"", "no end marker"), (b"x" * 512 + header("b.json"), "no end marker"), (bytes(1024), "")],
    ids=["truncated", "corrupt", "complete"],
)
def test_end_of_archive(tail: bytes, problem: str) -> None:
    names, problems = unpack(io.BytesIO(header("a.json") + tail))
    assert (names, len(problems)) == (["f:a.json"], bool(problem))
    assert problem in "".join(problems)


def test_checksum_of_a_compressed_archive_is_verified() -> None:
    data = gzip.compress(header("a.json") + bytes(MIB))
    _, [problem] = unpack(io.BytesIO(data[:-8] + bytes(8)))
    assert "CRC check failed" in problem
