"""Intercepts a process's API calls, to audit them or to crash it at a chosen write.

``ApiGate`` observes every call without changing it, and can be closed to block all calls.
``CrashPoint`` cuts a process off at its n-th write, either before the write reaches the server or
before the response reaches the process. No later call gets through. The owner of the process is
notified and must end it.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from enum import Enum

from unmoor.model.kinds import Resource
from unmoor.runtime.middleware import ApiCall, ApiMiddleware, collection_call
from unmoor.runtime.ports import ALL, Api, PortError, Query, Unreachable, WatchEvent


def _ignore_call(_call: ApiCall) -> None: ...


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
        """Each call triggers either ``after`` or ``on_error``."""
        super().__init__(api)
        self._before = before
        self._after = after
        self._on_error = on_error
        self.is_closed = False

    def close(self) -> None:
        """Block all further requests and responses."""
        self.is_closed = True

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        self._admit(collection_call("watch", resource, query))
        async for event in self._api.watch(resource, query, since=since):
            if self.is_closed:
                raise Unreachable("the API connection is closed")
            yield event

    async def _intercept[T](self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        self._admit(call)
        try:
            response = await send()
        except PortError:
            self._on_error(call)
            raise
        if self.is_closed:
            raise Unreachable("the API connection is closed")
        self._after(call)
        return response

    def _admit(self, call: ApiCall) -> None:
        if self.is_closed:
            raise Unreachable("the API connection is closed")
        self._before(call)


class CrashTiming(Enum):
    """Whether the crash comes before or after the write."""

    BEFORE = "before"
    AFTER = "after"


class CrashPoint:
    """Crashes one process at a write. API and cloud writes are counted together."""

    def __init__(self) -> None:
        """Start with no crash planned. Writes are counted either way."""
        self.writes = 0
        """Number of writes started."""
        self.is_triggered = False
        self._target_write = 0
        self._timing = CrashTiming.BEFORE
        self._on_crash: Callable[[], None] = _noop

    def arm(self, nth: int, timing: CrashTiming, on_crash: Callable[[], None]) -> None:
        """Call ``on_crash`` at the ``nth`` write from now."""
        assert nth > 0, "nth must be at least 1"
        self._target_write, self._timing, self._on_crash = self.writes + nth, timing, on_crash
        self.is_triggered = False

    def disarm(self) -> None:
        """Let all calls through again."""
        self._target_write = 0
        self.is_triggered = False

    def before(self, call: ApiCall) -> None:
        self._raise_if_triggered()
        if call.is_write:
            self.writes += 1
            if self.writes == self._target_write and self._timing is CrashTiming.BEFORE:
                self._trigger()

    def after(self, call: ApiCall) -> None:
        """Crash now if the planned write has just been answered. This assumes that writes complete
        in the order in which they start.
        """
        self._raise_if_triggered()
        if (
            call.is_write
            and self.writes == self._target_write
            and self._timing is CrashTiming.AFTER
        ):
            self._trigger()

    def _raise_if_triggered(self) -> None:
        if self.is_triggered:
            raise Unreachable("the process has crashed (injected)")

    def _trigger(self) -> None:
        self.is_triggered = True
        self._on_crash()
        raise Unreachable("the process has crashed (injected)")


def _noop() -> None: ...
