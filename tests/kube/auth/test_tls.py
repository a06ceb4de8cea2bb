"""TLS handshakes: server verification, client certificates and invalid PEM."""

import base64
import ssl
import tempfile
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from random import Random
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from tests.support.kube.certificates import PEM, PKCS8, CertificateAuthority, IssuedCertificate
from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    event,
    raw_node,
    respond,
    stream_body,
)
from tests.support.kube.kubeconfigs import kubeconfig, load_file, write
from unmoor.kube.auth.types import Secret
from unmoor.kube.client import KubeApi
from unmoor.kube.rest_config import ConfigError, RestConfig
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import Unreachable

CA, OTHER_CA = CertificateAuthority("ours"), CertificateAuthority("strangers")
SERVER = CA.issue("server", x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName("api.internal"))
DNS_ONLY_SERVER = CA.issue("server", x509.DNSName("api.internal"))
CLIENT = CA.issue("admin")


def new_tls_server(
    tmp_path: Path, identity: IssuedCertificate, *, requires_client_cert: bool = False
) -> FakeServer:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    chain = write(tmp_path / "server.pem", identity.certificate + identity.key)
    context.load_cert_chain(chain)
    if requires_client_cert:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=CA.certificate)
    server = FakeServer(tls=context)
    server.default_handler = respond(200, raw_node("a"))
    return server


async def get_node(server: FakeServer, **config: Any) -> dict[str, Any]:
    async with server.api(**config) as api:
        return await api.get(NODES.ref("a"))


async def test_server_signed_by_ca_is_trusted(tmp_path: Path) -> None:
    async with new_tls_server(tmp_path, SERVER) as server:
        assert await get_node(server, ca_data=CA.certificate) == raw_node("a")


async def test_intermediate_ca_is_trusted_without_its_root(tmp_path: Path) -> None:
    intermediate, sibling = CertificateAuthority("one", CA), CertificateAuthority("two", CA)
    identity = intermediate.issue("server", x509.IPAddress(ip_address("127.0.0.1")))
    async with new_tls_server(tmp_path, identity) as server:
        assert await get_node(server, ca_data=intermediate.certificate) == raw_node("a")
        with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await get_node(server, ca_data=sibling.certificate)


@pytest.mark.parametrize("ca_pem", [OTHER_CA.certificate, ""])
async def test_server_with_unknown_ca_is_rejected(tmp_path: Path, ca_pem: str) -> None:
    async with new_tls_server(tmp_path, SERVER) as server:
        with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await get_node(server, ca_data=ca_pem)

    assert server.requests == []


async def test_tls_server_name_overrides_host(tmp_path: Path) -> None:
    async with new_tls_server(tmp_path, DNS_ONLY_SERVER) as server:
        with pytest.raises(Unreachable, match="IP address mismatch"):
            await get_node(server, ca_data=CA.certificate)

        named = await get_node(server, ca_data=CA.certificate, tls_server_name="api.internal")
        assert named == raw_node("a")


async def test_insecure_skips_verification(tmp_path: Path) -> None:
    async with new_tls_server(tmp_path, DNS_ONLY_SERVER) as server:
        assert await get_node(server, is_insecure=True) == raw_node("a")


@pytest.mark.parametrize("source", ["inline", "by path"])
async def test_client_certificate_from_kubeconfig(tmp_path: Path, source: str) -> None:
    write(tmp_path / "client.crt", CLIENT.certificate)
    write(tmp_path / "client.key", CLIENT.key)
    user = {"client-certificate": "client.crt", "client-key": "client.key"}
    if source == "inline":
        user = {
            "client-certificate-data": base64.b64encode(CLIENT.certificate.encode()).decode(),
            "client-key-data": base64.b64encode(CLIENT.key.encode()).decode(),
        }
    ca_pem = base64.b64encode(CA.certificate.encode()).decode()
    async with new_tls_server(tmp_path, SERVER, requires_client_cert=True) as server:
        cluster = {"server": server.url, "certificate-authority-data": ca_pem}
        config = load_file(write(tmp_path / "config", kubeconfig(user, cluster)))
        async with KubeApi(config, clock=ManualClock(), random=Random(1)) as api:
            response = await api.get(NODES.ref("a"))

    assert response == raw_node("a")


@pytest.mark.parametrize("case", ["nobody", "a stranger"])
async def test_missing_or_untrusted_client_certificate_fails(tmp_path: Path, case: str) -> None:
    untrusted = OTHER_CA.issue("admin")
    config: dict[str, Any] = {"ca_data": CA.certificate}
    if case == "a stranger":
        config |= {"certificate": untrusted.certificate, "key": Secret(untrusted.key)}
    async with new_tls_server(tmp_path, SERVER, requires_client_cert=True) as server:
        with pytest.raises(Unreachable):
            await get_node(server, **config)

    assert server.requests == []


def read_temporary_keys():
    """Another process may be loading its own key."""
    for path in Path(tempfile.gettempdir()).glob("unmoor-tls-*"):
        with suppress(OSError):
            yield path.read_text()


async def test_a_client_certificate_leaves_no_file(tmp_path):
    config = {"ca_data": CA.certificate, "certificate": CLIENT.certificate}

    async with new_tls_server(tmp_path, SERVER, requires_client_cert=True) as server:
        assert await get_node(server, key=Secret(CLIENT.key), **config) == raw_node("a")
        with pytest.raises(ConfigError, match="do not match"):
            await get_node(server, key=Secret(SERVER.key), **config)

    assert CLIENT.certificate not in "".join(read_temporary_keys())


def encrypted(key: str) -> str:
    private = serialization.load_pem_private_key(key.encode(), None)
    return private.private_bytes(
        PEM, PKCS8, serialization.BestAvailableEncryption(b"hunter2")
    ).decode()


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"ca_data": "nonsense"}, "certificate-authority: contains no valid certificate"),
        (
            {"ca_data": "-----BEGIN CERTIFICATE-----\nMIIB\n"},
            "certificate-authority: contains no valid certificate",
        ),
        (
            {"certificate": CLIENT.certificate, "key": Secret(SERVER.key)},
            "client-certificate: certificate and key do not match",
        ),
        (
            {"certificate": "x", "key": Secret(CLIENT.key)},
            "client-certificate: certificate and key do not match",
        ),
        (
            {"certificate": CLIENT.certificate, "key": Secret(encrypted(CLIENT.key))},
            "client-key: passphrase-protected keys are not supported",
        ),
    ],
)
def test_invalid_pem_is_rejected_at_construction(fields: dict[str, Any], problem: str) -> None:
    config = RestConfig(server="https://api", origin="file: context 'prod'", **fields)

    with pytest.raises(ConfigError, match=f"file: context 'prod': {problem}") as caught:
        KubeApi(config, clock=ManualClock(), random=Random(1))

    assert "BEGIN PRIVATE" not in str(caught.value)


async def test_closed_watch_leaves_no_connection(tmp_path: Path) -> None:
    async with new_tls_server(tmp_path, SERVER) as server:
        server.default_handler = stream_body(event("ADDED", raw_node("a")), then="hang")
        api = server.api(ca_data=CA.certificate)
        events = api.watch(NODES, since="1")
        await anext(events)
        assert api._session is not None
        assert api._session.connector is not None
        (connection,) = api._session.connector._acquired
        assert connection.transport is not None
        sock = connection.transport.get_extra_info("socket")

        await events.aclose()
        await api.close()

        # A clean TLS shutdown would stay open for as long as the peer is silent.
        assert sock.fileno() == -1
