"""The system's wall and monotonic clocks.

``mono`` is the event loop's time, so timers and readings always agree, also on the simulator's
virtual loop. ``wall`` is UTC, for API timestamps.
"""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime

from unmoor.model.moment import Moment


class SystemClock:
    """The ``Clock`` port on real time."""

    def now(self) -> Moment:
        return Moment(wall=datetime.now(UTC), mono=asyncio.get_running_loop().time())

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(max(delay_s, 0.0))


def monotonic_s() -> float:
    """Real time for progress lines, which need no event loop and ignore a virtual one."""
    return time.monotonic()
