"""Merges concurrent requests into one call."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence

MAX_WAIT_S = 1.0


class Batcher[R]:
    """Sends a batch once no key was added for ``idle_s``, after MAX_WAIT_S, or when it is full.

    A key never joins a call that has started, so a result is never older than its request.
    """

    def __init__(
        self,
        send: Callable[[Sequence[str]], Awaitable[Mapping[str, R]]],
        *,
        max_size: int,
        idle_s: float,
    ) -> None:
        """``send`` returns results by key; an exception that it raises goes to all callers."""
        self._send = send
        self._max_size = max_size
        self._idle_s = idle_s
        self._open: tuple[list[str], asyncio.Task[Mapping[str, R]]] | None = None
        self._running: set[asyncio.Task[Mapping[str, R]]] = set()

    async def submit(self, key: str) -> R | None:
        """Return the result for a key, or None if the call returned none for it."""
        if self._open is None or len(self._open[0]) >= self._max_size:
            keys: list[str] = []
            self._open = (keys, asyncio.create_task(self._run(keys)))
            self._running.add(self._open[1])
            self._open[1].add_done_callback(self._finished)
        keys, call = self._open
        keys.append(key)
        return (await asyncio.shield(call)).get(key)

    async def _run(self, keys: list[str]) -> Mapping[str, R]:
        for _ in range(round(MAX_WAIT_S / self._idle_s)):
            size = len(keys)
            await asyncio.sleep(self._idle_s)
            if len(keys) in {size, self._max_size}:
                break
        if self._open is not None and self._open[0] is keys:
            self._open = None
        return await self._send(sorted(set(keys)))

    def _finished(self, call: asyncio.Task[Mapping[str, R]]) -> None:
        self._running.discard(call)
        if not call.cancelled():
            call.exception()  # Marks it as retrieved, in case every caller was cancelled.
