"""Caches expiring credentials and refreshes them before expiry or after a 401.

Concurrent requests share one fetch. A failed fetch is not retried for a while, so that a broken
plugin is not started for every request.
"""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta

import msgspec

from unmoor.kube.auth.types import AuthError
from unmoor.kube.secret import Secret
from unmoor.runtime.ports import Clock

EXPIRY_MARGIN_S = 10.0
"""Refresh this long before expiry, to cover requests in flight."""
MIN_FETCH_INTERVAL_S = 10.0
"""Minimum time between fetches after a failure or a 401."""


class RequestCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """The Authorization header and client certificate of a request; both are optional."""

    header: Secret = Secret("")
    certificate: str = ""
    key: Secret = Secret("")


class IssuedCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a fetch. If ``expires_at`` is None, the credentials are used until the server
    responds with 401.
    """

    credentials: RequestCredentials
    expires_at: datetime | None = None


type CredentialFetcher = Callable[[], Awaitable[IssuedCredentials]]


class RefreshingSource:
    """Credential source backed by ``fetch``, which raises AuthError on failure."""

    def __init__(
        self, fetch: CredentialFetcher, clock: Clock, initial: IssuedCredentials | None = None
    ) -> None:
        self._fetch = fetch
        self._clock = clock
        self._issued = initial
        self._fetch_task: asyncio.Task[IssuedCredentials] | None = None
        self._last_error = ""
        self._fetched_at_s = self._forced_at_s = float("-inf")

    async def get(self) -> RequestCredentials:
        now, issued = self._clock.now(), self._issued
        if issued is None or _expires_before(issued, now.wall + timedelta(seconds=EXPIRY_MARGIN_S)):
            try:
                issued = await self._fetch_unless_recent(issued)
            except AuthError:
                if issued is None or _expires_before(issued, now.wall):
                    raise
        return issued.credentials

    async def refresh(self, rejected: RequestCredentials) -> bool:
        if self._issued is not None and self._issued.credentials != rejected:
            return True
        if self._fetch_task is None:
            if self._is_recent(self._forced_at_s):
                return False
            self._forced_at_s = self._clock.now().mono
        return (await self._fetch_shared()).credentials != rejected

    async def close(self) -> None:
        if self._fetch_task is not None:
            self._fetch_task.cancel()
            await asyncio.wait({self._fetch_task})

    async def _fetch_unless_recent(self, issued: IssuedCredentials | None) -> IssuedCredentials:
        # Very short-lived credentials or a wrong clock must not cause constant fetching.
        if issued is not None and not self._last_error and self._is_recent(self._fetched_at_s):
            return issued
        return await self._fetch_shared()

    def _is_recent(self, timestamp_s: float) -> bool:
        return self._clock.now().mono - timestamp_s < MIN_FETCH_INTERVAL_S

    async def _fetch_shared(self) -> IssuedCredentials:
        if self._fetch_task is None:
            if self._last_error and self._is_recent(self._fetched_at_s):
                raise AuthError(self._last_error)
            self._fetch_task = asyncio.create_task(self._run_fetch())
            self._fetch_task.add_done_callback(_consume_exception)
        task = self._fetch_task
        await asyncio.wait({task})  # Cancelling one waiter must not cancel the fetch.
        if task.cancelled():
            raise AuthError("the client was closed; create a new one")
        return task.result()

    async def _run_fetch(self) -> IssuedCredentials:
        try:
            self._issued = await self._fetch()
        except AuthError as error:
            self._last_error = str(error)
            raise
        else:
            self._last_error = ""
            return self._issued
        finally:
            self._fetched_at_s = self._clock.now().mono
            self._fetch_task = None


def _consume_exception(task: asyncio.Task[IssuedCredentials]) -> None:
    """Suppress asyncio's warning for a failed fetch that has no waiters left."""
    if not task.cancelled():
        task.exception()


def _expires_before(issued: IssuedCredentials, deadline: datetime) -> bool:
    return issued.expires_at is not None and issued.expires_at <= deadline
