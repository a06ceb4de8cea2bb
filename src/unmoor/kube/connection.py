"""HTTP connection pooling and size-limited reading of bodies and watch streams.

Every read has a byte limit. Deadlines are set by the caller.
"""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from weakref import WeakSet

import aiohttp
lazy from aiohttp.client_reqrep import ConnectionKey
lazy from aiohttp.connector import Connection
lazy from aiohttp.tracing import Trace

MAX_LINE_BYTES = 64 * 2**20
"""kube-apiserver rejects objects above a few MB, so no valid event is this long."""


class LineTooLongError(Exception):
    """A line of a watch stream exceeds the size limit."""


class LineSplitter:
    """Splits a chunked stream into lines. A long line is joined once, when it ends.

    aiohttp's ``readline`` copies a long line again for each chunk, and needs a timeout for each
    line, which slows down a busy watch.
    """

    def __init__(self, max_bytes: int = MAX_LINE_BYTES) -> None:
        self._max_bytes = max_bytes
        self._chunks: list[bytes] = []
        self._size = 0

    def feed(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the non-empty lines that ``chunk`` completes."""
        *line_ends, partial_line = chunk.split(b"\n")
        for line_end in line_ends:
            line = b"".join((*self._chunks, line_end)).strip() if self._chunks else line_end.strip()
            self._chunks.clear()
            self._size = 0
            if line:
                yield line
        if partial_line:
            self._chunks.append(partial_line)
            self._size += len(partial_line)
            if self._size > self._max_bytes:
                raise LineTooLongError(
                    f"watch event is longer than {self._max_bytes / 2**20:g} MiB"
                )

    def remainder(self) -> bytes:
        return b"".join(self._chunks).strip()


MAX_SHORT_BODY_BYTES = 2**20
"""Read limit for responses that are expected to be short, such as errors."""
KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S, KEEPALIVE_PROBES = 30, 10, 3
"""A watch may be idle for minutes, so TCP keepalive is used to detect a dead peer within a
minute.
"""
MAX_CLOSE_ITERATIONS = 100
"""Event loop iterations to wait for sockets to close; a shut-down socket needs a few."""

NO_TIMEOUT = aiohttp.ClientTimeout(total=None)
"""Disables aiohttp's timeouts in favour of asyncio's. aiohttp swallows a task cancellation that
coincides with one of its own timeouts.
"""


class ResponseTooLargeError(Exception):
    """The response body exceeds the size limit."""


class ConnectionPool(aiohttp.TCPConnector):
    """Connection pool that discards idle connections with unsolicited data.

    Some proxies send a 408 on idle connections, and broken ones respond twice. That data would be
    read as the response to the next request.
    """

    def __init__(self, *, limit: int, tls: ssl.SSLContext | bool = True) -> None:
        """``tls`` is the default for requests that have no TLS context of their own."""
        super().__init__(limit=limit, ssl=tls, socket_factory=self._new_socket)
        self._sockets: WeakSet[socket.socket] = WeakSet()

    async def close(self, *, abort_ssl: bool = False) -> None:
        """Close every socket that the pool has opened.

        aiohttp drops the connection of a cancelled request while TLS still waits for the peer's
        ``close_notify``. The socket would leak if the loop ended first.
        """
        await super().close(abort_ssl=abort_ssl)
        for sock in self._sockets:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)  # The transport reads EOF and closes it.
        for _ in range(MAX_CLOSE_ITERATIONS):
            if all(sock.fileno() < 0 for sock in self._sockets):
                break
            await asyncio.sleep(0)

    def _new_socket(self, address: aiohttp.AddrInfoType) -> socket.socket:
        sock = socket.socket(*address[:3])
        self._sockets.add(sock)
        return sock

    async def _get(self, key: ConnectionKey, traces: list[Trace]) -> Connection | None:
        while (connection := await super()._get(key, traces)) is not None:
            if connection.protocol is None or not connection.protocol.should_close:
                return connection
            connection.close()
        return None


async def read_body(response: aiohttp.ClientResponse, max_bytes: int, deadline: float) -> bytes:
    """Read the body. Raises ResponseTooLargeError, or TimeoutError at ``deadline``."""
    chunks: list[bytes] = []
    size = 0
    async with asyncio.timeout_at(deadline):
        async for chunk in response.content.iter_any():
            size += len(chunk)
            if size > max_bytes:
                raise ResponseTooLargeError(f"response is longer than {max_bytes / 2**20:g} MiB")
            chunks.append(chunk)
    return b"".join(chunks)


async def read_short_body(response: aiohttp.ClientResponse) -> bytes:
    """Read the body, stopping once it exceeds ``MAX_SHORT_BODY_BYTES``."""
    body = b""
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > MAX_SHORT_BODY_BYTES:
            break
    return body


async def iter_lines(
    response: aiohttp.ClientResponse, max_bytes: int, deadline: float
) -> AsyncIterator[bytes]:
    """Stream the body's lines. Raises LineTooLongError, or TimeoutError at ``deadline``."""
    splitter = LineSplitter(max_bytes)
    while True:
        async with asyncio.timeout_at(deadline):  # The timeout must not span the yield.
            chunk = await response.content.readany()
        if not chunk:
            break
        for line in splitter.feed(chunk):
            yield line
    if remainder := splitter.remainder():
        yield remainder


def release_response(response: aiohttp.ClientResponse) -> None:
    """Return the connection to the pool, or abort it if the body is not fully read."""
    if not response.content.at_eof():
        connection = response.connection
        if connection is not None and connection.transport is not None:
            connection.transport.abort()  # A clean TLS shutdown would wait for the peer.
        response.close()
    response.release()


def enable_tcp_keepalive(response: aiohttp.ClientResponse) -> None:
    transport = response.connection.transport if response.connection else None
    sock: socket.socket | None = transport.get_extra_info("socket") if transport else None
    if sock is None:
        return
    options = {
        "TCP_KEEPIDLE": KEEPALIVE_IDLE_S,
        "TCP_KEEPALIVE": KEEPALIVE_IDLE_S,  # macOS has this option instead of TCP_KEEPIDLE.
        "TCP_KEEPINTVL": KEEPALIVE_INTERVAL_S,
        "TCP_KEEPCNT": KEEPALIVE_PROBES,
    }
    with suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in options.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
