"""Where are the times of the last shutdown kept over a reboot? In a file of the kubelet's format.

Must not: block the event loop on the disk.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Annotated

import msgspec

from unmoor.host.files import read_small, write_atomically
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.model.moment import FIRST, rfc3339_micro, utc
from unmoor.runtime.ports import PortError

NAME = "graceful_node_shutdown_state"
_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class CorruptState(PortError):
    """The state file holds something else."""


class _Stored(msgspec.Struct, frozen=True, rename="camel"):
    start_time: _Time = FIRST
    end_time: _Time = FIRST


class StateFile:
    """The port ``StateStore``. "Not yet" is stored as Go's zero time."""

    def __init__(self, directory: Path) -> None:
        """The directory is created by the first ``save``."""
        self.path = directory / NAME
        # One thread, so that a write that was given up cannot overtake the next.
        self._disk = ThreadPoolExecutor(1, "unmoor-state")

    async def load(self) -> Record:
        """Return the record, an empty one without a file. Raises OSError or CorruptState."""
        loop = asyncio.get_running_loop()
        try:
            content = await loop.run_in_executor(self._disk, read_small, self.path)
            stored = msgspec.json.decode(content, type=_Stored)
        except FileNotFoundError:
            return Record()
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise CorruptState(f"{self.path}: {error}; the next shutdown replaces it") from None
        times = (utc(stored.start_time), utc(stored.end_time))
        return Record(*(None if time == FIRST else time for time in times))

    async def save(self, record: Record) -> None:
        """Replace the file atomically. Raises OSError."""
        times = {"startTime": _text(record.start_time), "endTime": _text(record.end_time)}
        await asyncio.get_running_loop().run_in_executor(
            self._disk, write_atomically, self.path, msgspec.json.encode(times)
        )


def _text(time: datetime | None) -> str:
    """RFC 3339 without trailing zeros in the fraction."""
    return rfc3339_micro(time or FIRST).rstrip("0Z").removesuffix(".") + "Z"
