"""Keeps Python's cyclic garbage collector from stalling the controller.

The initial list creates hundreds of thousands of live objects, and scanning them repeatedly costs
more than creating them, so the collector is off until then. Do not use that in a process that runs
many clusters.

A full collection stops all threads for most of a second and finds almost nothing. So during a pass
only the young generations are collected, and the survivors are frozen afterwards (``gc.freeze``).
To bound memory, a full collection runs whenever the heap has doubled since the last one.
"""

from __future__ import annotations

import asyncio
import gc
from contextlib import suppress

from unmoor.runtime.informer import Informer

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
