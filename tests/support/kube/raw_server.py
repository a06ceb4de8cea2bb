"""A server that sends scripted raw bytes."""

import asyncio
import json
from collections.abc import Callable
from random import Random
from typing import Any

from tests.support.kube.fake_server import ManualClock
from tests.support.kube.listener import Listener
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.rest_config import RestConfig

Script = Callable[[asyncio.StreamWriter, bytes], bool]
"""Takes the writer and the request head; returns True to keep the connection open."""


class RawServer(Listener):
    def __init__(self, script: Script) -> None:
        super().__init__()
        self._script = script

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        keep_alive = True
        while keep_alive:
            head = await reader.readuntil(b"\r\n\r\n")
            length = next(
                (int(line.split(b":")[1]) for line in head.split(b"\r\n") if _is_length(line)),
                0,
            )
            await reader.readexactly(length)
            keep_alive = self._script(writer, head)
            await writer.drain()

    def api(self, settings: ClientSettings = ClientSettings(), **config: Any) -> KubeApi:
        rest_config = RestConfig(server=self.url, **config)
        return KubeApi(rest_config, clock=ManualClock(), random=Random(1), settings=settings)


def _is_length(line: bytes) -> bool:
    return line.lower().startswith(b"content-length:")


def raw_response(body: Any, code: int = 200, *headers: str) -> bytes:
    """Encode a complete response."""
    text = body if isinstance(body, bytes) else json.dumps(body).encode()
    lines = [f"HTTP/1.1 {code} Some", f"Content-Length: {len(text)}", *headers]
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + text


def chunked(*chunks: bytes) -> bytes:
    """Encode a complete chunked response."""
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    body = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks)
    return head + body + b"0\r\n\r\n"
