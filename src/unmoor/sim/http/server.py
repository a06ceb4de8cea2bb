"""HTTPS listener and authentication for the embedded API server.

Every request except a watch runs atomically against the current state. Invalid requests get a
Status with the reason.
"""

import asyncio
import base64
import hmac
import secrets
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime
from email.utils import formatdate
from typing import Any, Self

import msgspec
import structlog
from aiohttp import web

from unmoor.model.core.meta import JSON
from unmoor.model.formatting import format_host_port
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError, Clock
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.client import send_bookmarks
from unmoor.sim.apiserver.server import ApiServer
from unmoor.sim.http import certificates, responses, webhook_client
from unmoor.sim.http.certificates import Certificates
from unmoor.sim.http.request_info import split_path
from unmoor.sim.http.reviews import UserInfo
from unmoor.sim.http.router import RequestHook, RequestRouter, WriteHook, allow_all, ignore_write

VERSION = {
    "major": "1",
    "minor": "36",
    "gitVersion": "v1.36.3",
    "gitCommit": "",
    "gitTreeState": "clean",
    "buildDate": "1970-01-01T00:00:00Z",
    "goVersion": "",
    "compiler": "unmoor",
    "platform": "python",
}
HEALTH_PATHS = ("healthz", "livez", "readyz")
MAX_HEADER_LINE_BYTES = 64 * 1024
CONTEXT = "unmoor-sim"
WILDCARD_TO_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104  # not a bind address
SHUTDOWN_TIMEOUT_S = 0.2
"""Requests still in flight at shutdown are aborted after this time."""
IDLE_TIMEOUT_S = 3600.0
TLS_HANDSHAKE_TIMEOUT_S = 60.0
TLS_SHUTDOWN_TIMEOUT_S = 5.0

_log = structlog.get_logger()


class ServingOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Listener options. If ``port`` is 0, a free port is chosen. If ``token`` is empty, a random
    one is generated.
    """

    host: str = "127.0.0.1"
    port: int = 0
    token: str = ""
    names: tuple[str, ...] = ("localhost", "kubernetes.default.svc")
    """Additional subject alternative names for the serving certificate."""
    pace: float = 1.0
    """How many seconds pass on the event loop per second of a client's time. Timeouts are
    multiplied by it, so that they do not expire early in an accelerated simulation.
    """
    metrics: Mapping[str, int] | None = None
    """The current value of each metric series. The mapping is read on every request to
    ``/metrics``.
    """
    get_date: Callable[[], datetime] | None = None
    """Returns the time for the Date header, which is otherwise the host's."""


class HttpApiServer:
    """Serves an ``ApiServer`` over HTTPS. Use ``async with``, or ``start`` and ``stop``.

    ``before_request`` runs before each resource request and may wait or raise ApiError.
    ``after_write`` runs after each successful or rejected write.
    """

    def __init__(
        self,
        server: ApiServer,
        *,
        clock: Clock | None = None,
        before_request: RequestHook = allow_all,
        after_write: WriteHook = ignore_write,
        settings: ServingOptions = ServingOptions(),
    ) -> None:
        """Generate the certificates without listening yet. ``clock`` is the clients' clock."""
        self._server, self._settings = server, settings
        self._clock = clock or SystemClock()
        self.token = settings.token or secrets.token_urlsafe(24)
        self._host = WILDCARD_TO_LOOPBACK.get(settings.host, settings.host)
        names = tuple(dict.fromkeys((settings.host, self._host, *settings.names)))
        self._certificates: Certificates = certificates.generate(names, self._clock.now().wall)
        self.port = settings.port
        self._router = RequestRouter(server, before_request, after_write, pace=settings.pace)
        self._runner: web.AppRunner | None = None
        self._listener: asyncio.Server | None = None
        self._bookmark_task: asyncio.Task[None] | None = None

    @property
    def url(self) -> str:
        """The URL for local clients."""
        host = self._host
        return f"https://{format_host_port(host, self.port)}"

    @property
    def ca_pem(self) -> str:
        return self._certificates.ca_pem

    def kubeconfig(self) -> JSON:
        cluster = {"server": self.url, "certificate-authority-data": _base64(self.ca_pem)}
        client = self._certificates.client
        by_certificate = {
            "client-certificate-data": _base64(client.certificate),
            "client-key-data": _base64(client.key),
        }
        users = {CONTEXT: {"token": self.token}, f"{CONTEXT}-certificate": by_certificate}
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": CONTEXT, "cluster": cluster}],
            "users": [{"name": name, "user": user} for name, user in users.items()],
            "contexts": [{"name": n, "context": {"cluster": CONTEXT, "user": n}} for n in users],
            "current-context": CONTEXT,
        }

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        """Start listening. Raises OSError if the port is in use."""
        pace = self._settings.pace
        self._server.webhooks.post, self._server.webhooks.pace = webhook_client.post_review, pace
        app = web.Application()
        app.on_response_prepare.append(self._set_date)
        app.router.add_route("*", r"/{path:[\s\S]*}", self._handle)
        self._runner = web.AppRunner(
            app,
            access_log=None,
            handler_cancellation=True,
            auto_decompress=False,
            keepalive_timeout=IDLE_TIMEOUT_S * pace,
            shutdown_timeout=SHUTDOWN_TIMEOUT_S,
            max_line_size=MAX_HEADER_LINE_BYTES,
            max_field_size=MAX_HEADER_LINE_BYTES,
        )
        await self._runner.setup()
        protocol_factory: Any = self._runner.server
        self._listener = await asyncio.get_running_loop().create_server(
            protocol_factory,
            self._settings.host,
            self.port,
            ssl=self._certificates.new_ssl_context(),
            ssl_handshake_timeout=TLS_HANDSHAKE_TIMEOUT_S * pace,
            ssl_shutdown_timeout=TLS_SHUTDOWN_TIMEOUT_S * pace,
        )
        self.port = int(self._listener.sockets[0].getsockname()[1])
        self._bookmark_task = asyncio.create_task(send_bookmarks(self._server, self._clock))

    async def stop(self) -> None:
        """End all watches and stop listening."""
        if self._bookmark_task is not None:
            self._bookmark_task.cancel()
            with suppress(asyncio.CancelledError):
                await self._bookmark_task
            self._bookmark_task = None
        if self._listener is not None:
            self._listener.close()
            self._listener = None
        if self._runner is not None:
            await self._runner.cleanup()
            self._runner = None

    # Request handling

    async def _set_date(self, _: web.Request, response: web.StreamResponse) -> None:
        if get_date := self._settings.get_date:
            response.headers["Date"] = formatdate(get_date().timestamp(), usegmt=True)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        try:
            return await self._dispatch(request)
        except ApiError as error:
            return responses.build_error_response(error)
        except ConnectionError:
            raise
        except Exception:  # noqa: BLE001  # a bug must not look like a dropped connection
            _log.exception("request failed", method=request.method, path=request.path)
            text = "internal error in the simulated API server; this is a bug in unmoor"
            return responses.build_error_response(errors.new_error(500, "InternalError", text))

    async def _dispatch(self, request: web.Request) -> web.StreamResponse:
        parts = split_path(request.raw_path)
        if parts[0] == "version":
            return responses.build_response(VERSION)
        if parts[0] in HEALTH_PATHS:
            return web.Response(text="ok")
        self._authenticate(request)
        if parts[0] == "metrics" and self._settings.metrics is not None:
            series = sorted(self._settings.metrics.items())
            return web.Response(text="".join(f"{name} {value}\n" for name, value in series))
        return await self._router.handle(request, parts, _get_user(request))

    def _authenticate(self, request: web.Request) -> None:
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() == "bearer":
            presented, expected = token.strip().encode(errors="replace"), self.token.encode()
            if hmac.compare_digest(presented, expected):
                return
        elif not scheme and _get_peer_certificate(request):
            return
        raise errors.new_error(401, "Unauthorized", "Unauthorized")


def _get_user(request: web.Request) -> UserInfo:
    name = request.headers.get("Impersonate-User", "")
    if not name:
        return UserInfo(certificates.ADMIN_USER)
    groups = request.headers.getall("Impersonate-Group", [])
    return UserInfo(name, (*groups, "system:authenticated"))


def _get_peer_certificate(request: web.Request) -> Any:
    transport = request.transport
    tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object") if transport else None
    return tls.getpeercert() if tls is not None else None


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
