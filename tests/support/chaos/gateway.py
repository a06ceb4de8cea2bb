"""A TLS-terminating HTTP proxy that injects faults.

Clients trust its ``ca_pem`` and send the server's credentials. Faults never affect its own upstream
connections.
"""

import asyncio
import contextlib
import itertools
import ssl
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import Self

from tests.support.chaos.faults import Fault, FaultSchedule
from tests.support.chaos.http import LAST_CHUNK, Head, chunk, iter_body, read_head
from tests.support.chaos.proxied_request import ProxiedRequest
from tests.support.chaos.response_faults import REQUEST_FAULTS, RESPONSE_FAULTS, UpstreamResponse
from tests.support.chaos.tcp_proxy import CONNECTION_ERRORS, cancel_all, read_until_eof
from tests.support.chaos.watch_faults import BETWEEN_LINE_FAULTS, LINE_FAULTS, iter_lines
from unmoor.sim.http import certificates

CERT_ISSUED_AT = datetime(2026, 1, 1, tzinfo=UTC)
HOST = "127.0.0.1"


class Gateway:
    """Proxies to the server at ``port``, verified with ``ca_pem``."""

    def __init__(self, port: int, ca_pem: str, schedule: FaultSchedule) -> None:
        self._target, self._schedule = port, schedule
        self._upstream_tls = ssl.create_default_context(cadata=ca_pem)
        self._servers: list[asyncio.Server] = []
        self._handlers: set[asyncio.Task[None]] = set()
        self._last_responses: dict[str, UpstreamResponse] = {}
        self._idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
        self._certificates = certificates.generate((HOST,), CERT_ISSUED_AT)

    @property
    def ca_pem(self) -> str:
        return self._certificates.ca_pem

    @property
    def port(self) -> int:
        return int(self._servers[0].sockets[0].getsockname()[1])

    @property
    def untrusted_port(self) -> int:
        """A second port, whose certificate is not signed by ``ca_pem``."""
        return int(self._servers[1].sockets[0].getsockname()[1])

    async def __aenter__(self) -> Self:
        for certs in (self._certificates, certificates.generate((HOST,), CERT_ISSUED_AT)):
            tls = certs.new_ssl_context()
            self._servers.append(await asyncio.start_server(self._accept, HOST, 0, ssl=tls))
        return self

    async def __aexit__(self, *_: object) -> None:
        for server in self._servers:
            server.close()
        await cancel_all(self._handlers)
        for connection in self._idle:
            connection[1].transport.abort()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._handlers.add(task)
        task.add_done_callback(self._handlers.discard)
        task.add_done_callback(lambda _: writer.transport.abort())  # even if it never ran

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while (head := await read_head(reader)) is not None:
                body = b"".join([data_chunk async for data_chunk in iter_body(reader, head)])
                if not await self._handle(ProxiedRequest(head, body, reader, writer)):
                    break
        except CONNECTION_ERRORS:
            pass

    # Request handling

    async def _handle(self, call: ProxiedRequest) -> bool:
        """Return True if the connection can be reused."""
        if call.is_watch:
            fault = self._schedule.on_watch(call.path)
        elif call.head.method == "GET":
            fault = self._schedule.on_read(call.path)
        else:
            fault = self._schedule.on_write(call.path)
        fault_name = fault.name if fault is not None else ""
        if fault is not None and fault.name in REQUEST_FAULTS:
            return await REQUEST_FAULTS[fault.name](call)
        if call.is_watch:
            return await self._handle_watch(call, fault)
        async with self._forward(call) as (head, chunks):
            response = UpstreamResponse(head, b"".join([data_chunk async for data_chunk in chunks]))
        outgoing = self._substitute_response(call, response, fault)
        return await RESPONSE_FAULTS[fault_name](call, outgoing)

    def _substitute_response(
        self, call: ProxiedRequest, response: UpstreamResponse, fault: Fault | None
    ) -> UpstreamResponse:
        """Return a stale or unrelated response if the fault calls for one."""
        request_line = f"{call.head.method} {call.path}"
        outgoing = response
        if fault is not None and fault.name == "stale response":
            outgoing = self._last_responses.get(request_line, response)
        if fault is not None and fault.name == "response to another request":
            others = [
                previous
                for other, previous in self._last_responses.items()
                if not other.endswith(call.path)
            ]
            outgoing = others[-1] if others else response
        self._last_responses[request_line] = response
        return outgoing

    async def _handle_watch(self, call: ProxiedRequest, fault: Fault | None) -> bool:
        """Relay a watch until the server, a fault or the client ends it."""
        disconnect = asyncio.create_task(read_until_eof(call.reader))
        call.has_disconnect_watcher = True
        relay = asyncio.create_task(self._relay_watch(call, fault))
        try:
            await asyncio.wait({relay, disconnect}, return_when=asyncio.FIRST_COMPLETED)
            return relay.done() and relay.result()
        finally:
            await _cancel_and_wait(relay)
            await _cancel_and_wait(disconnect)

    async def _relay_watch(self, call: ProxiedRequest, fault: Fault | None) -> bool:
        async with self._forward(call) as (head, chunks):
            if head.code != 200:
                response = UpstreamResponse(
                    head, b"".join([data_chunk async for data_chunk in chunks])
                )
                await call.send(response.encode())
                return True
            await _send_watch_head(call, head, fault)
            fault_name, after = fault if fault is not None else ("", 0)
            incoming = iter_lines(chunks)
            for index in itertools.count():
                is_due = index == after
                if (
                    is_due
                    and fault_name in BETWEEN_LINE_FAULTS
                    and not await BETWEEN_LINE_FAULTS[fault_name](call)
                ):
                    return False
                line = await anext(incoming, b"")
                if not line:
                    break
                if not is_due or fault_name not in LINE_FAULTS:
                    await call.send(chunk(line) + call.delayed_data)
                    call.delayed_data = b""
                elif not await LINE_FAULTS[fault_name](call, line):
                    return False
            await call.send(LAST_CHUNK)
            return True

    @contextlib.asynccontextmanager
    async def _forward(
        self, call: ProxiedRequest
    ) -> AsyncIterator[tuple[Head, AsyncIterator[bytes]]]:
        """Forward the request and yield the server's response."""
        reader, writer = await self._connect_upstream()
        is_read = False

        async def iter_chunks(response: Head) -> AsyncIterator[bytes]:
            nonlocal is_read
            async for data_chunk in iter_body(reader, response):
                yield data_chunk
            is_read = True

        try:
            head = call.head.with_headers(connection=None, host=f"{HOST}:{self._target}")
            writer.write(head.encode() + call.body)
            response = await read_head(reader)
            if response is None:
                raise ConnectionError("the server sent no data")
            yield response, iter_chunks(response)
        finally:
            if is_read:
                self._idle.append((reader, writer))
            else:
                writer.transport.abort()

    async def _connect_upstream(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self._idle:
            reader, writer = self._idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.transport.abort()
        # If it is cancelled, open_connection(ssl=...) keeps its socket until the server answers the
        # TLS shutdown, which can be after the test. start_tls() closes the socket at once.
        reader, writer = await asyncio.open_connection(HOST, self._target)
        await writer.start_tls(self._upstream_tls, server_hostname=HOST)
        return reader, writer


async def _send_watch_head(call: ProxiedRequest, head: Head, fault: Fault | None) -> None:
    fault_name = fault.name if fault is not None else ""
    head = head.with_headers(content_length=None, connection=None, transfer_encoding="chunked")
    if fault_name == "invalid gzip":
        head = head.with_headers(content_encoding="gzip")
    if fault_name == "slow headers":
        await call.trickle(head.encode())
    else:
        await call.send(head.encode())


async def _cancel_and_wait(task: asyncio.Task[bool] | asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait({task})
    if (
        not task.cancelled()
        and (error := task.exception())
        and not isinstance(error, CONNECTION_ERRORS)
    ):
        raise error
