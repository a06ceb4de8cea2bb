"""A closed client has no socket left, wherever its requests were cancelled."""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
from contextlib import suppress
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from random import Random

import pytest
from cryptography import x509

from tests.kube.authority import Authority
from tests.kube.kubeconfigs import write
from tests.kube.listener import Listener
from tests.kube.server import ManualClock
from unmoor.kube.access import Config
from unmoor.kube.client import KubeApi
from unmoor.model.kinds import NODES


class Silent(Listener):
    """Reads requests and never answers."""

    has_heard = False

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        del writer
        while await reader.read(2**16):
            self.has_heard = True


def sockets_to(port: int) -> int:
    found = 0
    for one in gc.get_objects():
        if type(one) is socket.socket:
            with suppress(OSError, IndexError):
                found += one.getpeername()[1] == port
    return found


@pytest.mark.slow
async def test_no_socket_waits_for_a_tls_shutdown_after_close(tmp_path: Path) -> None:
    """A request is cancelled in each turn of the loop, from connecting until it was sent."""
    authority = Authority("ours")
    identity = authority.issue("server", x509.IPAddress(ip_address("127.0.0.1")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(write(tmp_path / "server.pem", identity.certificate + identity.key))
    left: dict[int, int] = {}
    async with Silent(context) as server:
        config = Config(server=server.url, authority=authority.certificate)
        for turns in count():
            server.has_heard = False
            async with KubeApi(config, clock=ManualClock(), random=Random(1)) as api:
                asking = asyncio.create_task(api.get(NODES.ref("a")))
                for _ in range(turns):
                    await asyncio.sleep(0)
                was_sent = server.has_heard
                asking.cancel()
                await asyncio.sleep(0)
            left[turns] = sockets_to(server.port)
            await asyncio.wait({asking})
            if was_sent:
                break

    assert not any(left.values()), left
