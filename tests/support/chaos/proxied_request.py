"""One request in the gateway, with the client's connection."""

import asyncio
from dataclasses import dataclass

from tests.support.chaos import tcp_proxy
from tests.support.chaos.http import Head


@dataclass
class ProxiedRequest:
    """With ``has_disconnect_watcher``, another task cancels the handler on disconnect.

    ``delayed_data`` is sent after the next watch line.
    """

    head: Head
    body: bytes
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    has_disconnect_watcher: bool = False
    delayed_data: bytes = b""

    @property
    def path(self) -> str:
        return self.head.target.partition("?")[0]

    @property
    def is_watch(self) -> bool:
        return "watch=true" in self.head.target.partition("?")[2].split("&")

    async def send(self, data: bytes) -> None:
        self.writer.write(data)
        await self.writer.drain()

    async def trickle(self, data: bytes) -> None:
        await tcp_proxy.trickle(data, self.writer)

    async def flood(self, data_chunk: bytes) -> None:
        """Send the data repeatedly until the client disconnects."""
        while True:
            await self.send(data_chunk)
            await asyncio.sleep(0)  # Yield so that the disconnect is noticed.

    async def wait_for_disconnect(self) -> None:
        if self.has_disconnect_watcher:
            await asyncio.Event().wait()
        await tcp_proxy.read_until_eof(self.reader)

    def reset(self) -> None:
        tcp_proxy.reset(self.writer)
