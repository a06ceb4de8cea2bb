"""Intercepts a process's API calls, to audit them or to crash it at a chosen write.

``ApiGate`` observes every call without changing it, and can be closed. ``CrashPoint`` cuts a
process off just before or just after its n-th write. Before: the write never reaches the server.
After: it does, but the process never sees the response or the error. No later call gets through.
The owner of the process is notified and must end it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar

from unmoor.model.kinds import Resource
from unmoor.runtime.around import ApiCall, ApiMiddleware, collection_call
from unmoor.runtime.ports import ALL, Api, PortError, Query, Unreachable, WatchEvent

T = TypeVar("T")


def _ignore_call(_call: ApiCall) -> None:
    """Do nothing."""


class ApiGate(ApiMiddleware):
    """An API port with hooks. ``before`` and ``after`` may raise to abort the caller."""

    def __init__(
        self,
        api: Api,
        *,
        before: Callable[[ApiCall], None] = _ignore_call,
        after: Callable[[ApiCall], None] = _ignore_call,
        on_error: Callable[[ApiCall], None] = _ignore_call,
    ) -> None:
        """Wrap ``api``. Each call triggers either ``after`` or ``on_error``."""
        super().__init__(api)
        self._before = before
        self._after = after
        self._on_error = on_error
        self.is_closed = False

    def close(self) -> None:
        """Block all further requests and responses."""
        self.is_closed = True

    async def watch(
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        """Watch until the gate is closed."""
        self._admit(collection_call("watch", resource, query))
        async for event in self._api.watch(resource, query, since=since):
            if self.is_closed:
                raise Unreachable("the gate is shut")
            yield event

    async def _intercept(self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        self._admit(call)
        try:
            response = await send()
        except PortError:
            self._on_error(call)
            raise
        if self.is_closed:
            raise Unreachable("the gate is shut")
        self._after(call)
        return response

    def _admit(self, call: ApiCall) -> None:
        if self.is_closed:
            raise Unreachable("the gate is shut")
        self._before(call)
