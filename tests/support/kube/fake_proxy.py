"""An HTTP proxy that forwards everything to one local port and records the requests."""

import asyncio
import ssl

from tests.support.kube.listener import Listener, pump


class FakeProxy(Listener):
    """``login`` is the required Proxy-Authorization header."""

    def __init__(self, port: int, *, login: str = "", tls: ssl.SSLContext | None = None) -> None:
        super().__init__(tls)
        self._target = port
        self._login = login
        self.request_lines: list[str] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        request_line, *lines = head.splitlines()
        headers = dict(line.split(": ", 1) for line in lines if line)
        self.request_lines.append(request_line)
        if headers.get("Proxy-Authorization", "") != self._login:
            writer.write(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")
        elif request_line.startswith("CONNECT "):
            writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            await self._relay(reader, writer, b"")
        else:
            await self._relay(reader, writer, head.encode())

    async def _relay(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, initial_data: bytes
    ) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._target)
        self.writers.add(upstream_writer)
        upstream_writer.write(initial_data)
        await asyncio.gather(pump(reader, upstream_writer), pump(upstream_reader, writer))
