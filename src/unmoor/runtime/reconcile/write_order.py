"""Keeps the patches of one step from overtaking a deletion that another step has sent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from unmoor.steps.effects import AnyEffect, Delete, Patch


class WriteOrder:
    """Tracks the deletions in flight, each with the UIDs of the objects that it precedes."""

    def __init__(self) -> None:
        self._in_flight: dict[asyncio.Event, set[str]] = {}

    @asynccontextmanager
    async def keep(self, effect: AnyEffect) -> AsyncIterator[None]:
        """Enclose the effect's request. The timeout of a deletion also ends the wait for it."""
        if isinstance(effect, Patch):
            for earlier in [e for e, uids in self._in_flight.items() if effect.ref.uid in uids]:
                await earlier.wait()
        if not (isinstance(effect, Delete) and effect.precedes):
            yield
            return
        finished = asyncio.Event()
        self._in_flight[finished] = {ref.uid for ref in effect.precedes}
        try:
            yield
        finally:
            del self._in_flight[finished]
            finished.set()
