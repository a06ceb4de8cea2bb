"""How is a request kept from going out after the evidence for it has expired?

Must not: claim that a cancelled request was not carried out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unmoor.runtime.ports import Clock, Unreachable

T = TypeVar("T")


async def before(expires_at: float | None, clock: Clock, call: Callable[[], Awaitable[T]]) -> T:
    """Make the call, but give up at ``expires_at`` (monotonic; None: never) with Unreachable.

    Cancelling also ends the client's waits for its rate limit, credentials and a connection.
    """
    if expires_at is None:
        return await call()
    left_s = expires_at - clock.now().mono
    if left_s <= 0:
        raise Unreachable("the request expired before it was sent")
    try:
        async with asyncio.timeout(left_s):
            return await call()
    except TimeoutError:
        raise Unreachable("the request expired before it was answered") from None
