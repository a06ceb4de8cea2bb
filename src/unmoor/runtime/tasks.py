"""Runs calls concurrently, so that none outlives its caller."""

import asyncio
from collections.abc import Awaitable, Iterable


async def gather_in_order[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """Return the results, or raise the error of the first call in the list that fails.

    ``asyncio.gather`` raises whichever error comes soonest, and leaves the other calls running.
    Here they have ended before the caller goes on, for example to close their client.
    """
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return [await task for task in tasks]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
