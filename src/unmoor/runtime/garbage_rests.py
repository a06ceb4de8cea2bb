"""When Python looks for garbage: not among all that there is while a pass runs.

Python's search for garbage stops every thread. A pass over a large cluster makes so many objects
that a search through everything comes due in the middle of it, takes most of a second and finds
next to nothing; the event loop stands still meanwhile. So while a pass runs only what is new is
searched, which takes some milliseconds. What remains after it is set aside (``gc.freeze``), so that
nobody goes through it again.

What was set aside may become garbage later. When twice as much is aside as after the last search
through everything, everything is searched once more; so memory is bounded.

Must not: know what a pass does.
"""

from __future__ import annotations

import gc
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

NEVER = 2**31 - 1
"""So many searches among the young would have to come before one through everything."""
GROWTH = 2
"""All is searched when so many times as much is aside as after the last time."""
ASIDE_LEAST = 200_000
"""A search through so many objects takes no time that anybody would notice."""


class GarbageRests:
    """Keeps long searches for garbage out of passes."""

    def __init__(self, aside_least: int = ASIDE_LEAST) -> None:
        """``aside_least``: so many objects may be set aside before all are searched again."""
        self._least = aside_least
        self._aside_max: int | None = None
        self._lock = threading.Lock()
        self._passes = 0
        self._thresholds = gc.get_threshold()

    @contextmanager
    def during_pass(self) -> Iterator[None]:
        """Search only what is new inside; set aside what remains. Passes may overlap."""
        with self._lock:
            if not self._passes:
                self._thresholds = gc.get_threshold()
                gc.set_threshold(*self._thresholds[:2], NEVER)
            self._passes += 1
        try:
            yield
        finally:
            with self._lock:
                self._passes -= 1
                if not self._passes:
                    gc.set_threshold(*self._thresholds)
                # After each one: overlapping passes may never all be over, and garbage would grow.
                self._set_aside()

    def _set_aside(self) -> None:
        gc.freeze()
        # gc.get_freeze_count() would walk every frozen object, and stop all threads meanwhile.
        if self._aside_max is not None and sys.getallocatedblocks() <= self._aside_max:
            return
        if self._aside_max is not None:
            gc.unfreeze()
            gc.collect()
            gc.freeze()
        self._aside_max = max(self._least, GROWTH * sys.getallocatedblocks())
