"""A closed client leaves no sockets, wherever its requests were cancelled."""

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

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.fake_server import ManualClock
from tests.support.kube.kubeconfigs import write
from tests.support.kube.listener import Listener
from unmoor.kube.client import KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.model.kinds import NODES


class SilentServer(Listener):
    """Reads requests and never responds."""

    has_received = False

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        del writer
        while await reader.read(2**16):
            self.has_received = True


def count_sockets_to(port: int) -> int:
    total = 0
    for obj in gc.get_objects():
        if type(obj) is socket.socket:
            with suppress(OSError, IndexError):
                total += obj.getpeername()[1] == port
    return total


@pytest.mark.slow
async def test_no_socket_waits_for_a_tls_shutdown_after_close(tmp_path: Path) -> None:
    """Cancel a request at every event loop iteration between connect and send."""
    ca = CertificateAuthority("ours")
    identity = ca.issue("server", x509.IPAddress(ip_address("127.0.0.1")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(write(tmp_path / "server.pem", identity.certificate + identity.key))
    leaked: dict[int, int] = {}
    async with SilentServer(context) as server:
        config = RestConfig(server=server.url, ca_data=ca.certificate)
        for iterations in count():
            server.has_received = False
            async with KubeApi(config, clock=ManualClock(), random=Random(1)) as api:
                request_task = asyncio.create_task(api.get(NODES.ref("a")))
                for _ in range(iterations):
                    await asyncio.sleep(0)
                was_sent = server.has_received
                request_task.cancel()
                await asyncio.sleep(0)
            leaked[iterations] = count_sockets_to(server.port)
            await asyncio.wait({request_task})
            if was_sent:
                break

    assert not any(leaked.values()), leaked
