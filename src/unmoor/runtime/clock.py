"""The system's wall and monotonic clocks.

``mono`` is the event loop's time, so timers and readings always agree, also on the simulator's
virtual loop. ``wall`` is UTC, for API timestamps.
"""

import asyncio
import time
from datetime import UTC, datetime

from unmoor.model.moment import Moment


class SystemClock:
    """The ``Clock`` implementation that uses real time."""

    def now(self) -> Moment:
        return Moment(wall=datetime.now(UTC), mono=asyncio.get_running_loop().time())

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(max(delay_s, 0.0))


def wall_time() -> datetime:
    """Return the real time, for a command that has no event loop."""
    return datetime.now(UTC)


def monotonic_s() -> float:
    """Return real monotonic time, for progress output. It needs no event loop and is never
    virtual.
    """
    return time.monotonic()
