"""Persists the times of the last shutdown across reboots, in the kubelet's file format.

Disk access runs on a thread, so it never blocks the event loop.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Annotated

import msgspec

from unmoor.host.files import read_small, write_atomically
from unmoor.lifecycle.shutdown.protocol import Record
from unmoor.model.moment import MIN_TIME, rfc3339_micro, to_utc
from unmoor.runtime.ports import PortError

NAME = "graceful_node_shutdown_state"
_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class CorruptState(PortError):
    """The state file cannot be decoded."""


class _StoredState(msgspec.Struct, frozen=True, rename="camel"):
    start_time: _Time = MIN_TIME
    end_time: _Time = MIN_TIME


class StateFile:
    """Implements ``StateStore`` with a JSON file. An unset time is stored as Go's zero time."""

    def __init__(self, directory: Path) -> None:
        """The directory is created by the first ``save``."""
        self.path = directory / NAME
        # One thread, so that an abandoned write cannot overtake the next.
        self._disk = ThreadPoolExecutor(1, "unmoor-state")

    async def load(self) -> Record:
        """Return the stored shutdown times, unset if there is no file. Raises OSError or
        CorruptState.
        """
        loop = asyncio.get_running_loop()
        try:
            content = await loop.run_in_executor(self._disk, read_small, self.path)
            stored = msgspec.json.decode(content, type=_StoredState)
        except FileNotFoundError:
            return Record()
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise CorruptState(f"{self.path}: {error}; the next shutdown replaces it") from None
        times = (to_utc(stored.start_time), to_utc(stored.end_time))
        return Record(*(None if time == MIN_TIME else time for time in times))

    async def save(self, record: Record) -> None:
        """Replace the file atomically. Raises OSError."""
        times = {
            "startTime": _format_time(record.start_time),
            "endTime": _format_time(record.end_time),
        }
        await asyncio.get_running_loop().run_in_executor(
            self._disk, write_atomically, self.path, msgspec.json.encode(times)
        )


def _format_time(time: datetime | None) -> str:
    """RFC 3339 without trailing zeros in the fraction."""
    return rfc3339_micro(time or MIN_TIME).rstrip("0Z").removesuffix(".") + "Z"
