"""A TCP proxy that injects connection faults. It does not parse TLS or HTTP."""

import asyncio
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import Self

from tests.support.chaos.faults import Fault

CHUNK_BYTES = 2**14
TRICKLE_INTERVAL_S = 0.01
CONNECTION_ERRORS = (OSError, asyncio.IncompleteReadError)

NextFault = Callable[[], Fault | None]
"""Called once per connection."""


class TcpProxy:
    """Proxies to ``port``, or to ``untrusted_port`` for the "impostor" fault."""

    def __init__(
        self, port: int, next_fault: NextFault = lambda: None, untrusted_port: int = 0
    ) -> None:
        self._target, self._untrusted_port = port, untrusted_port
        self._next_fault = next_fault
        self._server: asyncio.Server | None = None
        self._handlers: set[asyncio.Task[None]] = set()
        self.port = 0
        self.peak_connections = 0

    @property
    def connections(self) -> int:
        """The number of open connections."""
        return len(self._handlers)

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.port = int(self._server.sockets[0].getsockname()[1])
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._server is not None
        self._server.close()
        await cancel_all(self._handlers)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._handle(reader, writer))
        self._handlers.add(task)
        task.add_done_callback(self._handlers.discard)
        task.add_done_callback(lambda _: writer.transport.abort())  # even if it never ran
        self.peak_connections = max(self.peak_connections, len(self._handlers))

    async def _handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        fault = self._next_fault()
        try:
            match fault:
                case Fault("refused"):
                    reset(writer)
                case Fault("half-open"):
                    await read_until_eof(reader)
                case Fault("no TLS"):
                    writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
                    await read_until_eof(reader)
                case Fault("impostor"):
                    await self._relay(reader, writer, self._untrusted_port, None)
                case _:
                    await self._relay(reader, writer, self._target, fault)
        except CONNECTION_ERRORS:
            pass

    async def _relay(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        port: int,
        fault: Fault | None,
    ) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", port)
        is_frozen = asyncio.Event()
        copiers = {
            asyncio.create_task(_copy_upstream(reader, upstream_writer, is_frozen)),
            asyncio.create_task(_copy_downstream(upstream_reader, writer, fault, is_frozen)),
        }
        try:
            await asyncio.wait(copiers, return_when=asyncio.FIRST_COMPLETED)
        finally:
            upstream_writer.transport.abort()
            await cancel_all(copiers)


async def _copy_upstream(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_frozen: asyncio.Event
) -> None:
    with suppress(*CONNECTION_ERRORS):
        while data_chunk := await reader.read(CHUNK_BYTES):
            if not is_frozen.is_set():
                writer.write(data_chunk)
                await writer.drain()


async def _copy_downstream(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    fault: Fault | None,
    is_frozen: asyncio.Event,
) -> None:
    remaining = fault.after if fault is not None else 0
    with suppress(*CONNECTION_ERRORS):
        while data_chunk := await reader.read(CHUNK_BYTES):
            if fault is not None and len(data_chunk) > remaining:
                writer.write(data_chunk[:remaining])
                await writer.drain()
                data_chunk = await _inject(fault, data_chunk[remaining:], writer, is_frozen)
                fault = None
            remaining -= len(data_chunk)
            writer.write(data_chunk)
            await writer.drain()


async def _inject(
    fault: Fault, data_chunk: bytes, writer: asyncio.StreamWriter, is_frozen: asyncio.Event
) -> bytes:
    """Inject the fault and return the data that is still to be sent."""
    match fault.name:
        case "cut":
            writer.close()
            raise ConnectionError
        case "reset":
            reset(writer)
            raise ConnectionError
        case "half-closed":
            writer.write_eof()
            await asyncio.Event().wait()
        case "frozen":
            is_frozen.set()
            await asyncio.Event().wait()
        case "garbled":
            return bytes([data_chunk[0] ^ 0x40]) + data_chunk[1:]
        case "trickle":
            await trickle(data_chunk, writer)
        case other:
            raise AssertionError(other)
    return b""


# Shared helpers


async def trickle(
    data: bytes, writer: asyncio.StreamWriter, interval_s: float = TRICKLE_INTERVAL_S
) -> None:
    """Send one byte at a time."""
    for index in range(len(data)):
        writer.write(data[index : index + 1])
        await writer.drain()
        await asyncio.sleep(interval_s)


def reset(writer: asyncio.StreamWriter) -> None:
    """Close with a RST."""
    sock = writer.get_extra_info("socket")
    if sock is not None:
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


async def read_until_eof(reader: asyncio.StreamReader) -> None:
    with suppress(*CONNECTION_ERRORS):
        while await reader.read(CHUNK_BYTES):
            pass


async def cancel_all(tasks: set[asyncio.Task[None]]) -> None:
    """Cancel the tasks and wait, re-raising anything but cancellation."""
    pending = list(tasks)
    for task in pending:
        task.cancel()
    for result in await asyncio.gather(*pending, return_exceptions=True):
        if isinstance(result, Exception):
            raise result
