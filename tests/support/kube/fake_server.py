"""A scripted HTTP server that records its requests."""

import asyncio
import json
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, Self

from aiohttp import web

from tests.support.builders import node_manifest
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.model.moment import Moment

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

START = datetime(2026, 1, 1, tzinfo=UTC)
SHORT_TIMEOUTS = ClientSettings(timeout_s=0.1, watch_s=0.1, watch_grace_s=0.0)


class ManualClock:
    """A clock that advances only when slept on."""

    def __init__(self) -> None:
        self.elapsed_s = 0.0
        self.sleeps: list[float] = []

    def now(self) -> Moment:
        return Moment(wall=START + timedelta(seconds=self.elapsed_s), mono=self.elapsed_s)

    async def sleep(self, delay_s: float) -> None:
        self.sleeps.append(delay_s)
        self.elapsed_s += delay_s
        await asyncio.sleep(0)


@dataclass(frozen=True)
class RecordedRequest:
    method: str
    path: str
    query: dict[str, str]
    headers: Mapping[str, str]
    body: Any


class FakeServer:
    """Serves each request with the next of ``handlers``, then with ``default_handler``."""

    def __init__(self, *handlers: Handler, tls: ssl.SSLContext | None = None) -> None:
        self.handlers = deque(handlers)
        self.default_handler: Handler = respond(500, b"the test has no answer left")
        self.requests: list[RecordedRequest] = []
        self.port = 0
        self._tls = tls
        self._runner: web.AppRunner | None = None

    @property
    def url(self) -> str:
        return f"{'https' if self._tls else 'http'}://127.0.0.1:{self.port}"

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Start listening; after a stop, on the same port."""
        app = web.Application(client_max_size=0)
        app.router.add_route("*", "/{path:.*}", self._handle)
        # Abort pending requests quickly; 0 would wait forever.
        self._runner = web.AppRunner(app, shutdown_timeout=0.01)
        await self._runner.setup()
        site = web.TCPSite(
            self._runner, "127.0.0.1", self.port, ssl_context=self._tls, reuse_address=True
        )
        await site.start()
        self.port = int(self._runner.addresses[0][1])

    async def stop(self) -> None:
        """Abort all connections and stop listening."""
        if self._runner is not None:
            await self._runner.cleanup()
            self._runner = None

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        text = await request.read()
        self.requests.append(
            RecordedRequest(
                method=request.method,
                path=request.path,
                query=dict(request.query),
                headers=request.headers,
                body=json.loads(text) if text else None,
            )
        )
        handler = self.handlers.popleft() if self.handlers else self.default_handler
        return await handler(request)

    def api(
        self,
        *,
        clock: ManualClock | None = None,
        settings: ClientSettings = ClientSettings(),
        path: str = "",
        **config: Any,
    ) -> KubeApi:
        """Return a client for this server."""
        return KubeApi(
            RestConfig(server=self.url + path, **config),
            clock=clock or ManualClock(),
            random=Random(1),
            settings=settings,
        )


# Handlers


def respond(
    code: int,
    body: bytes | Mapping[str, Any] = b"",
    *,
    content_type: str = "application/json",
    headers: Mapping[str, str] | None = None,
) -> Handler:
    """Return a handler that sends a complete response."""
    text = body if isinstance(body, bytes) else json.dumps(body).encode()

    async def handler(_: web.Request) -> web.StreamResponse:
        return web.Response(status=code, body=text, content_type=content_type, headers=headers)

    return handler


def status(code: int, reason: str, message: str = "no", **details: Any) -> dict[str, Any]:
    """Build a failure Status."""
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
        "reason": reason,
        "details": details,
        "code": code,
    }


def respond_status(code: int, reason: str, message: str = "no", **details: Any) -> Handler:
    """Return a handler that sends a failure Status."""
    return respond(code, status(code, reason, message, **details))


def stream_body(
    *chunks: bytes, then: str = "end", length: int | None = None, code: int = 200
) -> Handler:
    """Send the body in chunks; ``then`` is "end", "cut" (reset) or "hang"."""

    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(status=code, headers={"Content-Type": "application/json"})
        if length is not None:
            response.content_length = length
        await response.prepare(request)
        for chunk in chunks:
            await response.write(chunk)
            await asyncio.sleep(0)  # keep the chunks separate
        if then == "hang":
            await _wait_forever()
        if then == "cut":
            _abort(request)
        return response

    return handler


def reset_connection() -> Handler:
    """Reset the connection without responding."""

    async def handler(request: web.Request) -> web.StreamResponse:
        _abort(request)
        return web.Response()

    return handler


def hang() -> Handler:
    """Never respond."""

    async def handler(_: web.Request) -> web.StreamResponse:
        await _wait_forever()
        return web.Response()

    return handler


def _abort(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()


async def _wait_forever() -> None:
    await asyncio.Event().wait()


# Objects


def raw_node(name: str, version: str = "1", **spec: Any) -> dict[str, Any]:
    """A node as an item of a list, which has no kind or API version."""
    meta = {"uid": f"uid-{name}", "resourceVersion": version}
    body = node_manifest(name, meta | {"creationTimestamp": "2026-01-01T00:00:00Z"}, **spec)
    return {part: body.get(part, {}) for part in ("metadata", "spec", "status")}


def list_body(*items: Any, version: str = "9", **meta: Any) -> dict[str, Any]:
    return {
        "kind": "List",
        "apiVersion": "v1",
        "metadata": {"resourceVersion": version, **meta},
        "items": list(items),
    }


def event(kind: str, obj: Any) -> bytes:
    """Encode one watch event."""
    return json.dumps({"type": kind, "object": obj}).encode() + b"\n"
