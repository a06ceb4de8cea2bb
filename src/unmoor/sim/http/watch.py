"""Streams a watch over HTTP, one JSON line per event.

Pending events are batched, and a slow client blocks only its own stream. An expired
resourceVersion, or any error after the headers, is sent as an ERROR event.
"""

import asyncio
from collections.abc import Callable
from datetime import datetime

from aiohttp import web

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver.server import ApiServer, ListResult
from unmoor.sim.apiserver.watch import ServerWatch
from unmoor.sim.http.parameters import ListOptions
from unmoor.sim.http.request_info import RequestTarget
from unmoor.sim.http.responses import ResponseTransformer, encode_json

INITIAL_EVENTS_END = "k8s.io/initial-events-end"
DEFAULT_TIMEOUT_S = 1800
CHUNK_BYTES = 64 * 1024
"""Approximate size of one batch of events."""


class WatchStream:
    """One watch being streamed to one client."""

    def __init__(self, server: ApiServer, target: RequestTarget, options: ListOptions) -> None:
        """Open the watch now, so that most errors become ordinary HTTP responses."""
        self._server, self._options = server, options
        self._initial_objects: list[JSON] = []
        self._initial_version = ""
        self._error: ApiError | None = None
        self._watch: ServerWatch | None = None
        self._has_sent_event = False
        resource = target.served.resource
        since = options.version
        try:
            if options.send_initial_events:
                result: ListResult = server.list(resource, options.query)
                self._initial_objects = list(result.items)
                since = self._initial_version = result.resource_version
            self._watch = server.watch(resource, options.query, since=since)
        except ApiError as error:
            if error.reason != "Expired":
                raise
            self._error = error

    async def send(
        self,
        response: web.StreamResponse,
        transformer: ResponseTransformer,
        wall: Callable[[], datetime],
        *,
        pace: float = 1.0,
    ) -> None:
        """Stream events until the timeout, the end of the watch or a client disconnect. ``pace``
        is the event loop seconds that pass per second of the client.
        """
        timeout_s = self._options.timeout_s
        if timeout_s is None or timeout_s <= 0:
            timeout_s = DEFAULT_TIMEOUT_S
        try:
            async with asyncio.timeout(timeout_s * pace):
                await self._send(response, transformer, wall)
        except TimeoutError:
            pass
        finally:
            self.close()

    def close(self) -> None:
        if self._watch is not None:
            self._watch.is_open = False

    async def _send(
        self,
        response: web.StreamResponse,
        transformer: ResponseTransformer,
        wall: Callable[[], datetime],
    ) -> None:
        for obj in self._initial_objects:
            await response.write(self._encode_event(transformer, "ADDED", obj, wall()))
        if (
            self._options.send_initial_events
            and self._options.allow_bookmarks
            and self._error is None
        ):
            annotations = {INITIAL_EVENTS_END: "true"}
            await response.write(
                self._encode_bookmark(transformer, self._initial_version, annotations)
            )
        while self._watch is not None:
            lines = self._next_batch(transformer, wall())
            if lines:
                await response.write(b"".join(lines))
            elif self._error is None and self._watch.is_open:
                await _wait_until_ready(self._watch)
            else:
                break
        if self._error is not None:
            await response.write(
                encode_json({"type": "ERROR", "object": self._error.status}) + b"\n"
            )

    def _next_batch(self, transformer: ResponseTransformer, now: datetime) -> list[bytes]:
        watch = self._watch
        assert watch is not None
        lines: list[bytes] = []
        size = 0
        while size < CHUNK_BYTES:
            try:
                event = watch.next()
            except ApiError as error:
                self._error = error
                break
            if event is not None:
                lines.append(self._encode_event(transformer, event[0], event[1], now))
            elif watch.take_bookmark() and self._options.allow_bookmarks:
                lines.append(self._encode_bookmark(transformer, str(watch.last_version), {}))
            else:
                break
            size += len(lines[-1])
        return lines

    def _encode_event(
        self, transformer: ResponseTransformer, change: str, obj: JSON, now: datetime
    ) -> bytes:
        is_first, self._has_sent_event = not self._has_sent_event, True
        return encode_json(transformer.build_event(change, obj, now, is_first=is_first)) + b"\n"

    def _encode_bookmark(
        self, transformer: ResponseTransformer, version: str, annotations: dict[str, str]
    ) -> bytes:
        is_first, self._has_sent_event = not self._has_sent_event, True
        return (
            encode_json(transformer.build_bookmark(version, annotations, is_first=is_first)) + b"\n"
        )


async def _wait_until_ready(watch: ServerWatch) -> None:
    future = asyncio.get_running_loop().create_future()

    def wake() -> None:
        if not future.done():
            future.set_result(None)

    watch.when_ready(wake)
    await future
