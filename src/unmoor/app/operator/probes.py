"""Serves ``/healthz``, ``/readyz`` and ``/metrics``.

Healthy means that the event loop responds. Ready means that all caches have synced and that no
watch, write or Lease request is forbidden, whether or not this replica is the leader.
"""

import errno
import os
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from http import HTTPStatus
from typing import NamedTuple

import msgspec
from aiohttp import web

from unmoor.model.formatting import format_host_port

TEXT_FORMAT = "text/plain; version=0.0.4; charset=utf-8"


class DualStack(NamedTuple):
    """An address of each family. It is enough that the host has one of them."""

    ipv4: str
    ipv6: str


ALL_INTERFACES = DualStack("0.0.0.0", "::")  # noqa: S104  # probes come from outside the pod
LOOPBACK = DualStack("127.0.0.1", "::1")
MAX_BIND_ATTEMPTS = 10
_MISSING_FAMILY = frozenset({errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EADDRNOTAVAIL})


class ProbeHandlers(msgspec.Struct, frozen=True):
    """Callbacks behind the endpoints. ``not_ready`` returns a reason, or "" when ready."""

    not_ready: Callable[[], str]
    metrics: Callable[[], Awaitable[bytes]]


class BoundPorts(msgspec.Struct, frozen=True):
    """The ports actually bound, with 0 resolved to a free port."""

    metrics_port: int
    health_port: int
    ui_port: int | None = None
    webhook_port: int | None = None


class ListenError(Exception):
    """A port could not be bound."""


@asynccontextmanager
async def serve_probes(
    handlers: ProbeHandlers, *, address: str | DualStack, metrics_port: int, health_port: int
) -> AsyncIterator[BoundPorts]:
    """Serve on both ports, or on one if they are equal, until the block exits."""
    metrics = [web.get("/metrics", _metrics_handler(handlers))]
    health = [web.get("/healthz", _handle_health), web.get("/readyz", _readiness_handler(handlers))]
    async with AsyncExitStack() as stack:
        if metrics_port == health_port != 0:
            shared_port = await stack.enter_async_context(
                listen([*metrics, *health], address, metrics_port, "--metrics-port")
            )
            yield BoundPorts(shared_port, shared_port)
            return
        yield BoundPorts(
            await stack.enter_async_context(
                listen(metrics, address, metrics_port, "--metrics-port")
            ),
            await stack.enter_async_context(listen(health, address, health_port, "--health-port")),
        )


@asynccontextmanager
async def listen(
    routes: list[web.RouteDef],
    address: str | DualStack,
    port: int,
    option: str,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[int]:
    """Serve the routes and yield the bound port. ``option`` is named in a ListenError."""
    application = web.Application()
    application.add_routes(routes)
    runner = web.AppRunner(application, access_log=None, shutdown_timeout=0.2)
    await runner.setup()
    try:
        try:
            if isinstance(address, DualStack):
                for listener in _bind_families(address, port):
                    await web.SockSite(runner, listener, ssl_context=tls).start()
            else:
                await web.TCPSite(runner, address, port, ssl_context=tls).start()
        except OSError as error:
            code = error.errno or 0  # Name resolution errors are negative.
            reason = os.strerror(code) if code > 0 else error.strerror
            hosts = address if isinstance(address, DualStack) else (address,)
            where = " and ".join(format_host_port(host, port) for host in hosts)
            raise ListenError(
                f"{option}: cannot listen on {where}: {reason}; choose another "
                "port, or 0 for a free one"
            ) from None
        yield int(runner.addresses[0][1])
    finally:
        await runner.cleanup()


def _bind_families(
    address: DualStack, port: int, attempts: int = MAX_BIND_ATTEMPTS
) -> list[socket.socket]:
    """Return a socket for each family that the host has, on one port. Raises OSError.

    asyncio would give each family a different free port.
    """
    listeners: list[socket.socket] = []
    with ExitStack() as stack:
        for host, family in zip(address, (socket.AF_INET, socket.AF_INET6), strict=True):
            shared_port = listeners[0].getsockname()[1] if listeners else port
            try:
                listener = socket.create_server((host, shared_port), family=family)
            except OSError as error:
                if error.errno == errno.EADDRINUSE and port == 0 and attempts > 1:
                    return _bind_families(address, port, attempts - 1)  # It was free only in IPv4.
                if error.errno not in _MISSING_FAMILY or (host == address.ipv6 and not listeners):
                    raise
            else:
                listeners.append(stack.enter_context(listener))
        stack.pop_all()
    return listeners


def _metrics_handler(handlers: ProbeHandlers) -> Callable[[web.Request], Awaitable[web.Response]]:
    async def handle(_: web.Request) -> web.Response:
        return web.Response(body=await handlers.metrics(), headers={"Content-Type": TEXT_FORMAT})

    return handle


async def _handle_health(_: web.Request) -> web.Response:
    return web.Response(text="ok\n")


def _readiness_handler(handlers: ProbeHandlers) -> Callable[[web.Request], Awaitable[web.Response]]:
    async def handle(_: web.Request) -> web.Response:
        reason = handlers.not_ready()
        if reason:
            return web.Response(text=f"{reason}\n", status=HTTPStatus.SERVICE_UNAVAILABLE)
        return web.Response(text="ok\n")

    return handle
