"""Rotation of client certificates and CA files at run time."""

import ssl
from collections.abc import Callable
from ipaddress import ip_address
from pathlib import Path
from random import Random
from typing import Any

import pytest
from cryptography import x509

from tests.support.kube.certificates import CertificateAuthority, IssuedCertificate
from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    raw_node,
    respond,
    respond_status,
)
from tests.support.kube.kubeconfigs import inline, kubeconfig, load_file, write
from unmoor.kube.auth.file_reload import MAX_FILE_BYTES, RELOAD_INTERVAL_S, read_small_file
from unmoor.kube.client import KubeApi
from unmoor.kube.config.loader import load_in_cluster
from unmoor.kube.rest_config import RestConfig
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import Unreachable

CA, OTHER_CA = CertificateAuthority("ours"), CertificateAuthority("strangers")
LOOPBACK = x509.IPAddress(ip_address("127.0.0.1"))


class MutualTlsServer(FakeServer):
    """Records the common name of each request's client certificate."""

    def __init__(self, directory: Path) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.verify_mode = ssl.CERT_OPTIONAL
        self.context.load_verify_locations(cadata=CA.certificate)
        self.directory = directory
        self.use_ca(CA)
        super().__init__(tls=self.context)
        self.client_names: list[str] = []
        self.rejected_names: set[str] = set()
        self.default_handler = self.handle

    def use_ca(self, ca: CertificateAuthority) -> None:
        """Serve a certificate signed by this CA from the next handshake on."""
        cert = ca.issue("server", LOOPBACK)
        chain = write(self.directory / "server.pem", cert.certificate + cert.key)
        self.context.load_cert_chain(chain)

    async def handle(self, request: Any) -> Any:
        subject = (request.transport.get_extra_info("peercert") or {}).get("subject", ())
        name = dict(part[0] for part in subject).get("commonName", "")
        self.client_names.append(name)
        reply = (
            respond_status(401, "Unauthorized")
            if name in self.rejected_names
            else respond(200, raw_node("a"))
        )
        return await reply(request)


def write_key_pair(directory: Path, identity: IssuedCertificate) -> None:
    write(directory / "client.crt", identity.certificate)
    write(directory / "client.key", identity.key)


def load_config(tls_server: MutualTlsServer, **user: str) -> RestConfig:
    cluster = {"server": tls_server.url, "certificate-authority-data": inline(CA.certificate)}
    by_path = {"client-certificate": "client.crt", "client-key": "client.key"}
    return load_file(write(tls_server.directory / "config", kubeconfig(by_path | user, cluster)))


def new_client(config: RestConfig, clock: ManualClock) -> KubeApi:
    return KubeApi(config, clock=clock, random=Random(1))


async def get(api: KubeApi) -> None:
    await api.get(NODES.ref("a"))


async def test_new_certificate_is_used_after_reload_interval(
    tmp_path: Path, clock: ManualClock
) -> None:
    write_key_pair(tmp_path, CA.issue("first"))
    async with (
        MutualTlsServer(tmp_path) as tls_server,
        new_client(load_config(tls_server), clock) as api,
    ):
        await get(api)
        write_key_pair(tmp_path, CA.issue("second"))
        for elapsed_s in (RELOAD_INTERVAL_S - 1, RELOAD_INTERVAL_S):
            clock.elapsed_s = elapsed_s
            await get(api)

    assert tls_server.client_names == ["first", "first", "second"]


async def test_new_certificate_is_used_immediately_after_401(
    tmp_path: Path, clock: ManualClock
) -> None:
    write_key_pair(tmp_path, CA.issue("first"))
    async with (
        MutualTlsServer(tmp_path) as tls_server,
        new_client(load_config(tls_server), clock) as api,
    ):
        await get(api)
        write_key_pair(tmp_path, CA.issue("second"))
        tls_server.rejected_names = {"first"}
        await get(api)

    assert tls_server.client_names == ["first", "first", "second"]


async def test_token_and_certificate_rotate_together(tmp_path: Path, clock: ManualClock) -> None:
    write_key_pair(tmp_path, CA.issue("first"))
    write(tmp_path / "token", "t1")
    async with (
        MutualTlsServer(tmp_path) as tls_server,
        new_client(load_config(tls_server, tokenFile="token"), clock) as api,
    ):
        await get(api)
        write(tmp_path / "token", "t2")
        tls_server.rejected_names = {"first"}
        write_key_pair(tmp_path, CA.issue("second"))
        await get(api)

    assert tls_server.client_names == ["first", "first", "second"]
    assert [request.headers["Authorization"] for request in tls_server.requests] == [
        "Bearer t1",
        "Bearer t1",
        "Bearer t2",
    ]


def replace_key_only(directory: Path) -> None:
    write(directory / "client.key", CA.issue("second").key)


def remove_certificate(directory: Path) -> None:
    (directory / "client.crt").unlink()


def corrupt_certificate(directory: Path) -> None:
    (directory / "client.crt").write_bytes(b"\xff\x00")


def link_to_dev_zero(directory: Path) -> None:
    remove_certificate(directory)
    (directory / "client.crt").symlink_to("/dev/zero")


@pytest.mark.parametrize(
    "break_files", [replace_key_only, remove_certificate, corrupt_certificate, link_to_dev_zero]
)
async def test_last_good_key_pair_is_used_during_rotation(
    tmp_path: Path, clock: ManualClock, break_files: Callable[[Path], None]
) -> None:
    write_key_pair(tmp_path, CA.issue("first"))
    async with (
        MutualTlsServer(tmp_path) as tls_server,
        new_client(load_config(tls_server), clock) as api,
    ):
        await get(api)
        break_files(tmp_path)
        clock.elapsed_s = 61
        await get(api)
        (tmp_path / "client.crt").unlink(missing_ok=True)
        write_key_pair(tmp_path, CA.issue("second"))
        clock.elapsed_s = 122
        await get(api)

    assert tls_server.client_names == ["first", "first", "second"]


async def test_inline_key_pair_does_not_rotate(tmp_path: Path, clock: ManualClock) -> None:
    cert = CA.issue("first")
    write_key_pair(tmp_path, CA.issue("second"))
    async with MutualTlsServer(tmp_path) as tls_server:
        inline_pair = {
            "client-certificate-data": inline(cert.certificate),
            "client-key-data": inline(cert.key),
        }
        async with new_client(load_config(tls_server, **inline_pair), clock) as api:
            for elapsed_s in (0, 61):
                clock.elapsed_s = elapsed_s
                await get(api)

    assert tls_server.client_names == ["first", "first"]


@pytest.mark.parametrize("source", ["pod", "kubeconfig"])
async def test_ca_file_is_reloaded(tmp_path: Path, clock: ManualClock, source: str) -> None:
    write(tmp_path / "ca.crt", CA.certificate)
    write(tmp_path / "token", "t")
    async with MutualTlsServer(tmp_path) as tls_server:
        if source == "pod":
            port = str(tls_server.port)
            pod = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}
            config = load_in_cluster(pod, tmp_path)
        else:
            cluster = {"server": tls_server.url, "certificate-authority": "ca.crt"}
            config = load_file(write(tmp_path / "config", kubeconfig({"token": "t"}, cluster)))
        async with new_client(config, clock) as api:
            await get(api)
            await tls_server.stop()
            tls_server.use_ca(OTHER_CA)
            await tls_server.start()
            write(tmp_path / "ca.crt", "half wri")
            clock.elapsed_s = 61
            with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
                await get(api)

            # During CA rotation the bundle has both CAs, with comments.
            bundle = f"# die alte, für jetzt\n{CA.certificate}{OTHER_CA.certificate}"
            write(tmp_path / "ca.crt", bundle)
            clock.elapsed_s = 122
            await get(api)

    assert len(tls_server.requests) == 2


def test_oversized_file_is_rejected(tmp_path: Path) -> None:
    write(tmp_path / "large", "x" * (MAX_FILE_BYTES + 1))
    write(tmp_path / "just", "x" * MAX_FILE_BYTES)

    with pytest.raises(OSError, match="File too large"):
        read_small_file(tmp_path / "large")
    assert len(read_small_file(tmp_path / "just")) == MAX_FILE_BYTES
