"""Drop-ins and the state file, in a temporary directory."""

import asyncio
import os
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from unmoor.host.drop_ins import INFINITY_S, DropIns, parse_limit_s
from unmoor.host.files import write_atomically
from unmoor.host.logind import DbusLogind
from unmoor.host.state_file import CorruptState, StateFile
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.runtime.shutdown.ports import LogindError

ASSIGNMENT = b"[Login]\nInhibitDelayMaxSec="
NOW = datetime(2026, 1, 5, 8, 0, 10, 250_000, UTC)


def test_the_drop_in_has_whole_seconds_and_is_readable_by_all(tmp_path: Path) -> None:
    """Covers BUS-5."""
    drop_ins, umask = DropIns(tmp_path), os.umask(0o077)
    try:
        drop_ins.write(90.4)
    finally:
        os.umask(umask)
    file = drop_ins.ours

    assert file.read_text().splitlines()[1:] == ["[Login]", "InhibitDelayMaxSec=90"]
    assert [path.stat().st_mode & 0o777 for path in (file, file.parent)] == [0o644, 0o755]
    assert [drop_ins.remove(), drop_ins.remove()] == [True, False]


async def test_overriding_drop_in_is_reported_with_both_values(tmp_path: Path) -> None:
    """Covers REG-6."""
    drop_ins = DropIns(tmp_path)
    other = tmp_path / "usr/lib/systemd/logind.conf.d/unattended-upgrades-logind-maxdelay.conf"
    write_atomically(other, ASSIGNMENT + b"30")

    with pytest.raises(LogindError, match=f"{other} sets .* to 30s .* need 45s"):
        await DbusLogind(drop_ins).override(45)
    assert drop_ins.conflict(30) == ""
    drop_ins.write(45)
    drop_ins.ours.with_name(other.name).symlink_to(os.devnull)
    assert drop_ins.conflict(45) == ""


def test_files_are_ordered_by_name_and_invalid_ones_are_skipped(tmp_path: Path) -> None:
    for seconds, path in enumerate(
        (
            "etc/systemd/logind.conf",
            "etc/systemd/logind.conf.d/10-a.conf",
            "usr/lib/systemd/logind.conf.d/20-b.conf",
            "run/systemd/logind.conf.d/99-kubelet.conf",
            "usr/lib/systemd/logind.conf.d/99-kubelet.conf",
            "etc/systemd/logind.conf.d/z.conf.bak",
            "etc/systemd/logind.conf.d/.hidden.conf",
            "etc/systemd/logind.conf.d/directory.conf/z.conf",
        )
    ):
        write_atomically(tmp_path / path, ASSIGNMENT + b"%d" % seconds)
    drop_ins = DropIns(tmp_path)
    os.mkfifo(drop_ins.ours.with_name("fifo.conf"))

    assert [entry.limit_s for entry in drop_ins.assignments()] == [0, 1, 2, 3]
    assert drop_ins.overriding() is None


@given(
    st.lists(
        st.binary(max_size=4) | st.sampled_from([ASSIGNMENT, b"9" * 400, b"1", b".", b"m", b"\\"])
    )
)
def test_any_drop_in_has_a_sane_limit_or_none(parts: list[bytes]) -> None:
    content = ASSIGNMENT + b"".join(parts)

    assert 0 <= (parse_limit_s(content) or 0) <= INFINITY_S
    assert parse_limit_s(content + b"\n\n" + ASSIGNMENT + b"1min 30s") == 90


def test_a_failed_write_leaves_no_temporary_file(tmp_path: Path) -> None:
    (tmp_path / "taken").mkdir()

    with pytest.raises(IsADirectoryError):
        write_atomically(tmp_path / "taken", b"")
    assert [path.name for path in tmp_path.iterdir()] == ["taken"]


@pytest.mark.parametrize(
    ("end", "text"), [(NOW, "2026-01-05T08:00:10.25Z"), (None, "0001-01-01T00:00:00Z")]
)
async def test_times_are_stored_in_the_kubelets_format(
    tmp_path: Path, end: datetime | None, text: str
) -> None:
    """Covers STO-1."""
    file = StateFile(tmp_path / "new")
    await file.save(Record(NOW, end))

    assert file.path.read_text() == f'{{"startTime":"2026-01-05T08:00:10.25Z","endTime":"{text}"}}'
    assert await file.load() == Record(NOW, end)
    file.path.write_text('{"startTime":"2026-01-05T09:00:10.250000001+01:00"}')
    assert await file.load() == Record(NOW)


async def test_no_file_is_an_empty_record(tmp_path: Path) -> None:
    """Covers STO-2."""
    assert await StateFile(tmp_path).load() == Record()


@given(st.integers(0, 42), st.binary(max_size=3) | st.sampled_from([b"0", b"9", b'Z"}']))
@example(1, b'"x":' + b"[" * 100_000)
def test_damaged_state_file_is_rejected_or_usable(at: int, damage: bytes) -> None:
    good = b'{"startTime":"9999-12-31T23:59:59-01:00"}'
    with TemporaryDirectory() as directory:
        file = StateFile(Path(directory))
        file.path.write_bytes(good[:at] + damage + good[at + len(damage) :])
        try:
            start = asyncio.run(file.load()).start_time
        except CorruptState:
            return

    assert start is None or start.tzinfo is UTC
