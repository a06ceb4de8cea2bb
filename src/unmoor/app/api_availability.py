"""An API client wrapper that reports when the API server goes down and comes back.

A watch that cannot be opened counts as an outage. A long-running watch that is closed does not,
because servers and load balancers close those routinely.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

from unmoor.model.kinds import Resource
from unmoor.runtime.cache.informer import HEALTHY_WATCH_S
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.ports import ALL, Api, ApiError, Clock, Query, Unreachable, WatchEvent


class ApiAvailabilityMonitor(ApiMiddleware):
    """Forwards every call and tracks whether the API server is reachable.

    ``problem`` describes the current outage, or is "".
    """

    def __init__(self, api: Api, clock: Clock, on_change: Callable[[str], None]) -> None:
        """``on_change`` is called with a message when an outage starts or ends."""
        self.problem = ""
        self.last_error = ""
        super().__init__(api)
        self._clock, self._on_change = clock, on_change

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        opened_at = self._clock.now().mono
        try:
            async for event in self._api.watch(resource, query, since=since):
                self._mark_reachable()
                yield event
        except Unreachable as error:
            self.last_error = str(error)
            if self._clock.now().mono < opened_at + HEALTHY_WATCH_S:
                self._mark_unreachable()
            raise

    async def _intercept[T](self, _call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        try:
            response = await send()
        except ApiError:
            self._mark_reachable()
            raise
        except Unreachable as error:
            self.last_error = str(error)
            self._mark_unreachable()
            raise
        self._mark_reachable()
        return response

    def _mark_reachable(self) -> None:
        if self.problem:
            self.problem = ""
            self._on_change("the API server is reachable again")

    def _mark_unreachable(self) -> None:
        is_new = not self.problem
        self.problem = f"the API server is unreachable: {self.last_error}"
        if is_new:
            self._on_change(
                f"{self.problem}; retrying. Press Ctrl-C to stop and leave the node as it is"
            )
