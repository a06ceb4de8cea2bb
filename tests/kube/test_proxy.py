"""Proxy selection, and requests through a proxy."""

import base64
import ssl
from collections.abc import AsyncIterator
from ipaddress import ip_address
from pathlib import Path
from random import Random
from typing import Any

import pytest
from cryptography import x509

from tests.support.kube.certificates import CertificateAuthority
from tests.support.kube.fake_proxy import FakeProxy
from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    event,
    raw_node,
    respond,
    stream_body,
)
from tests.support.kube.kubeconfigs import SECRET_MARKER, inline, kubeconfig, load_file, write
from unmoor.kube.auth.types import Secret
from unmoor.kube.client import KubeApi
from unmoor.kube.config.loader import ConfigError, RestConfig, load, load_in_cluster
from unmoor.kube.proxy import Proxy, parse_proxy_url, proxy_from_environment
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import Unreachable

CA = CertificateAuthority("ours")
LOGIN = "Basic " + base64.b64encode(f"ann:{SECRET_MARKER}".encode()).decode()

# Selection


@pytest.mark.parametrize(
    ("text", "url", "username", "password"),
    [
        ("http://proxy:3128", "http://proxy:3128", "", ""),
        ("http://proxy", "http://proxy:80", "", ""),
        ("https://proxy/", "https://proxy:443", "", ""),
        ("http://[fd00::1]:8080", "http://[fd00::1]:8080", "", ""),
        ("http://ann:p%40ss@proxy:1", "http://proxy:1", "ann", "p@ss"),
        ("http://ann@proxy:1", "http://proxy:1", "ann", ""),
    ],
)
def test_parse_proxy_url(text: str, url: str, username: str, password: str) -> None:
    assert parse_proxy_url(text, "here", "proxy-url") == Proxy(url, username, Secret(password))


SQUID = {"HTTPS_PROXY": "http://squid:3128"}


@pytest.mark.parametrize(
    ("target", "environ", "url"),
    [
        ("https://api:6443", {}, None),
        ("https://api:6443", SQUID, "http://squid:3128"),
        ("https://api:6443", {"https_proxy": "http://squid:3128"}, "http://squid:3128"),
        ("https://api:6443", {"HTTPS_PROXY": "squid:3128"}, "http://squid:3128"),
        ("https://api:6443", {"HTTPS_PROXY": "http://a", "https_proxy": "b"}, "http://a:80"),
        ("https://api:6443", {"HTTPS_PROXY": "", "https_proxy": "b"}, "http://b:80"),
        ("https://api:6443", {"HTTP_PROXY": "http://a", "ALL_PROXY": "http://b"}, None),
        ("http://api:8080", {"HTTP_PROXY": "http://a"}, "http://a:80"),
        ("http://api:8080", SQUID, None),
        ("https://localhost:6443", SQUID, None),
        ("https://127.0.0.1:6443", SQUID, None),
        ("https://127.1.2.3:6443", SQUID, None),
        ("https://[::1]:6443", SQUID, None),
    ],
)
def test_proxy_from_environment(target: str, environ: dict[str, str], url: str | None) -> None:
    selected = proxy_from_environment(target, environ)

    assert (selected.url if selected else None) == url


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_direct"),
    [
        ("api.example.com", "*", True),
        ("api.example.com", "example.com", True),
        ("api.example.com", ".example.com", True),
        ("api.example.com", "*.example.com", True),
        ("api.example.com", "API.Example.Com", True),
        ("api.example.com", "other.org, ,api.example.com", True),
        ("api.example.com", "api.example.com:6443", True),
        ("api.example.com", "api.example.com:443", False),
        ("api.example.com", "ample.com", False),
        ("api.example.com", "api.example.org", False),
        ("api.example.com", "", False),
        ("example.com", ".example.com", False),
        ("example.com", "example.com", True),
        ("10.0.0.1", "10.0.0.1", True),
        ("10.0.0.1", "10.0.0.0/8", True),
        ("10.0.0.1", "10.0.0.0/8,nonsense/99", True),
        ("10.0.0.1", "nonsense/99", False),
        ("10.0.0.1", "10.0.0.1:6443", True),
        ("10.0.0.1", "10.0.0.1:443", False),
        ("10.0.0.1", "192.168.0.0/16", False),
        ("10.0.0.1", "0.0.1", False),
        ("[fd00::1]", "fd00::1", True),
        ("[fd00::1]", "fd00::/8", True),
        ("[fd00::1]", "[fd00::1]:6443", True),
        ("[fd00::1]", "[fd00::1]:1", False),
        ("[fd00::1]", "10.0.0.0/8", False),
    ],
)
def test_no_proxy_matching(host: str, no_proxy: str, *, is_direct: bool) -> None:
    for name in ("NO_PROXY", "no_proxy"):
        selected = proxy_from_environment(f"https://{host}:6443", SQUID | {name: no_proxy})

        assert (selected is None) == is_direct


def test_kubeconfig_proxy_takes_precedence_over_environment(file: Path) -> None:
    write(file, kubeconfig(cluster={"proxy-url": "http://mine:1"}))

    config = load(path=str(file), environ=SQUID | {"NO_PROXY": "*"})

    assert config.proxy == Proxy("http://mine:1")


@pytest.mark.parametrize(
    "text", [f"socks5://u:{SECRET_MARKER}@h:1", f"http://u:{SECRET_MARKER}@h:x"]
)
def test_invalid_environment_proxy_error_names_variable(file: Path, text: str) -> None:
    write(file, kubeconfig())

    with pytest.raises(ConfigError, match="environment: HTTPS_PROXY: ") as caught:
        load(path=str(file), environ={"HTTPS_PROXY": text})

    assert SECRET_MARKER not in str(caught.value)


def test_in_cluster_config_uses_environment_proxy(tmp_path: Path) -> None:
    write(tmp_path / "token", "t")
    write(tmp_path / "ca.crt", CA.certificate)
    pod = {"KUBERNETES_SERVICE_HOST": "10.0.0.1", "KUBERNETES_SERVICE_PORT": "443"} | SQUID

    assert load_in_cluster(pod, tmp_path).proxy == Proxy("http://squid:3128")
    assert load_in_cluster(pod | {"NO_PROXY": "10.0.0.0/8"}, tmp_path).proxy is None


# Requests through a proxy


def server_tls_context(tmp_path: Path, name: str) -> ssl.SSLContext:
    cert = CA.issue(name, x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName(name))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(write(tmp_path / f"{name}.pem", cert.certificate + cert.key))
    return context


@pytest.fixture
async def tls_server(tmp_path: Path) -> AsyncIterator[FakeServer]:
    async with FakeServer(tls=server_tls_context(tmp_path, "api.internal")) as running:
        running.default_handler = respond(200, raw_node("a"))
        yield running


def new_client(config: RestConfig) -> KubeApi:
    return KubeApi(config, clock=ManualClock(), random=Random(1))


def proxied_config(file: Path, proxy_url: str, **cluster: Any) -> RestConfig:
    content = {
        "server": "https://api.internal:6443",
        "certificate-authority-data": inline(CA.certificate),
        "proxy-url": proxy_url,
    }
    return load_file(write(file, kubeconfig({"token": "t"}, content | cluster)))


async def test_requests_and_watches_use_connect_tunnel(tls_server: FakeServer, file: Path) -> None:
    async with (
        FakeProxy(tls_server.port) as proxy,
        new_client(proxied_config(file, proxy.url)) as api,
    ):
        for _ in range(2):
            assert await api.get(NODES.ref("a")) == raw_node("a")
        tls_server.handlers.append(stream_body(event("ADDED", raw_node("b"))))
        events = [change async for change in api.watch(NODES, since="1")]

    assert len(events) == 1
    assert set(proxy.request_lines) == {"CONNECT api.internal:6443 HTTP/1.1"}
    assert {request.headers["Host"] for request in tls_server.requests} == {"api.internal:6443"}
    assert "Proxy-Authorization" not in tls_server.requests[0].headers


async def test_proxy_authentication_succeeds(tls_server: FakeServer, file: Path) -> None:
    async with FakeProxy(tls_server.port, login=LOGIN) as proxy:
        url = proxy.url.replace("//", f"//ann:{SECRET_MARKER}@")
        async with new_client(proxied_config(file, url)) as api:
            await api.get(NODES.ref("a"))

    assert "Proxy-Authorization" not in tls_server.requests[0].headers


async def test_proxy_authentication_fails(tls_server: FakeServer, file: Path) -> None:
    async with FakeProxy(tls_server.port, login=LOGIN) as proxy:
        url = proxy.url.replace("//", f"//bob:{SECRET_MARKER}@")
        async with new_client(proxied_config(file, url)) as api:
            with pytest.raises(Unreachable, match="407") as caught:
                await api.get(NODES.ref("a"))

    assert SECRET_MARKER not in str(caught.value)
    assert tls_server.requests == []


async def test_proxy_connection_refused(tls_server: FakeServer, file: Path) -> None:
    async with FakeProxy(tls_server.port) as proxy:
        url = proxy.url
    async with new_client(proxied_config(file, url.replace("//", f"//u:{SECRET_MARKER}@"))) as api:
        with pytest.raises(Unreachable, match=r"GET .*onnect") as caught:
            await api.get(NODES.ref("a"))

    assert SECRET_MARKER not in str(caught.value)


async def test_https_proxy(tls_server: FakeServer, file: Path, tmp_path: Path) -> None:
    async with (
        FakeProxy(tls_server.port, tls=server_tls_context(tmp_path, "proxy.internal")) as proxy,
        new_client(proxied_config(file, proxy.url)) as api,
    ):
        assert await api.get(NODES.ref("a")) == raw_node("a")

    assert proxy.request_lines == ["CONNECT api.internal:6443 HTTP/1.1"]


async def test_tls_server_name_applies_through_tunnel(tls_server: FakeServer, file: Path) -> None:
    async with FakeProxy(tls_server.port) as proxy:
        cluster = {"server": "https://elsewhere:6443"}
        async with new_client(proxied_config(file, proxy.url, **cluster)) as api:
            with pytest.raises(Unreachable, match="Hostname mismatch"):
                await api.get(NODES.ref("a"))
        cluster["tls-server-name"] = "api.internal"
        async with new_client(proxied_config(file, proxy.url, **cluster)) as api:
            assert await api.get(NODES.ref("a")) == raw_node("a")


async def test_plain_http_uses_proxy(server: FakeServer, file: Path) -> None:
    async with FakeProxy(server.port, login=LOGIN) as proxy:
        url = proxy.url.replace("//", f"//ann:{SECRET_MARKER}@")
        plain = {"server": "http://api:8080", "proxy-url": url}
        config = load_file(write(file, kubeconfig({"token": "t"}, plain)))
        async with new_client(config) as api:
            assert await api.get(NODES.ref("a")) == raw_node("a")

    assert proxy.request_lines == ["GET http://api:8080/api/v1/nodes/a HTTP/1.1"]
