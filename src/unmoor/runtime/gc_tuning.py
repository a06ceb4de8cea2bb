"""Keeps Python's cyclic garbage collector from stalling the controller.

The initial list creates hundreds of thousands of live objects, and scanning them repeatedly costs
more than creating them, so the collector is off until that list is done. Do not pause it this way
in a process that runs many clusters.

A full collection stops all threads for most of a second and finds almost nothing. So during a pass
(an evaluation of the whole cluster) only the young generations are collected, and the survivors are
frozen afterwards (``gc.freeze``). To bound memory, a full collection runs whenever the heap has
doubled since the last one.
"""

import asyncio
import gc
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from unmoor.runtime.cache.informer import Informer

INITIAL_SYNC_TIMEOUT_S = 120.0
"""The collector is re-enabled after this long even if the lists keep failing."""


async def pause_gc_until_synced(informer: Informer) -> None:
    """Disable the collector until the informer has synced, then freeze the listed objects."""
    gc.disable()
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(INITIAL_SYNC_TIMEOUT_S):
                await informer.wait_synced()
        gc.freeze()
    finally:
        gc.enable()


DISABLED_THRESHOLD = 2**31 - 1
"""An oldest-generation threshold that is never reached."""
GROWTH_FACTOR = 2
"""A full collection runs when the heap has grown by this factor since the last one."""
MIN_FROZEN_OBJECTS = 200_000
"""Below this many allocated blocks, a full collection is not worth scheduling."""


class GcTuner:
    """Prevents automatic full garbage collections while the whole cluster is being evaluated."""

    def __init__(
        self,
        min_frozen: int = MIN_FROZEN_OBJECTS,
        count_blocks: Callable[[], int] = sys.getallocatedblocks,
    ) -> None:
        """No full collection runs while the heap has fewer than ``min_frozen`` allocated blocks."""
        self._min_frozen = min_frozen
        self._count_blocks = count_blocks
        self._max_frozen: int | None = None
        self._lock = threading.Lock()
        self._passes = 0
        self._thresholds = gc.get_threshold()

    @contextmanager
    def during_pass(self) -> Iterator[None]:
        """Collect only young objects during the block, then freeze the rest. Blocks may overlap."""
        with self._lock:
            if not self._passes:
                self._thresholds = gc.get_threshold()
                gc.set_threshold(*self._thresholds[:2], DISABLED_THRESHOLD)
            self._passes += 1
        try:
            yield
        finally:
            with self._lock:
                self._passes -= 1
                if not self._passes:
                    gc.set_threshold(*self._thresholds)
                # Freeze after every pass: if passes keep overlapping, there is no last one.
                self._freeze()

    def _freeze(self) -> None:
        gc.freeze()
        # Count allocated blocks, because gc.get_freeze_count() would stop all threads while it
        # walks every frozen object.
        if self._max_frozen is not None and self._count_blocks() <= self._max_frozen:
            return
        if self._max_frozen is not None:
            gc.unfreeze()
            gc.collect()
            gc.freeze()
        self._max_frozen = max(self._min_frozen, GROWTH_FACTOR * self._count_blocks())
