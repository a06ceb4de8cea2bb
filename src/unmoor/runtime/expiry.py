"""Executes effects through the ports and stores the responses.

Each effect becomes one port call, and each port error one ``Problem``. Responses reach the Store
before the key is reconciled again. A write with an unknown outcome (timeout, broken connection) is
followed by a live read, unless the server sent Retry-After, so no step acts on an assumed result.

The interpreter never retries. A cancelled request may still have been executed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from unmoor.runtime.ports import Clock, Unreachable

T = TypeVar("T")


async def call_with_deadline(
    expires_at: float | None, clock: Clock, call: Callable[[], Awaitable[T]]
) -> T:
    """Make the call, raising Unreachable at ``expires_at`` (monotonic; None: no deadline).

    This keeps a request from being sent after its evidence has expired. The deadline also covers
    the client's waits for its rate limiter, credentials and a connection.
    """
    if expires_at is None:
        return await call()
    remaining_s = expires_at - clock.now().mono
    if remaining_s <= 0:
        raise Unreachable("the request expired before it was sent")
    try:
        async with asyncio.timeout(remaining_s):
            return await call()
    except TimeoutError:
        raise Unreachable("the request expired before it was answered") from None
