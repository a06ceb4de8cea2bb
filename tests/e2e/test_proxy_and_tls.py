"""Connecting to a real API server: proxies, TLS server names and certificate verification."""

import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.controlplane import ADMIN_TOKEN, ControlPlane
from tests.support.e2e.auth_client import OffsetClock, get_username, make_client
from tests.support.kube.fake_proxy import FakeProxy
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import Unreachable

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with ControlPlane(directory=tmp_path_factory.mktemp("plane"), components=[]) as started:
        yield started


@pytest.fixture
def clock() -> OffsetClock:
    return OffsetClock()


async def test_proxy_url_with_tls_server_name(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    token = {"token": ADMIN_TOKEN}
    remote: dict[str, Any] = {"server": "https://elsewhere.internal:6443"}
    async with FakeProxy(server_port(plane)) as tunnel:
        remote["proxy-url"] = tunnel.url
        async with make_client(plane, tmp_path / "config", token, clock, **remote) as api:
            with pytest.raises(Unreachable, match="Hostname mismatch"):
                await get_username(api)
        remote["tls-server-name"] = "kubernetes.default.svc"
        async with make_client(plane, tmp_path / "config", token, clock, **remote) as api:
            assert await get_username(api) == "admin"
            page = await api.list(NODES)
            assert page.resource_version

    assert set(tunnel.request_lines) == {"CONNECT elsewhere.internal:6443 HTTP/1.1"}


@pytest.mark.parametrize("no_proxy", ["", "internal"])
async def test_proxy_from_environment(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock, no_proxy: str
) -> None:
    remote: dict[str, Any] = {"server": "https://api.invalid", "tls-server-name": "localhost"}
    async with FakeProxy(server_port(plane)) as tunnel:
        environ = {"HTTPS_PROXY": tunnel.url, "NO_PROXY": no_proxy and "invalid"}
        token = {"token": ADMIN_TOKEN}
        async with make_client(plane, tmp_path / "config", token, clock, environ, **remote) as api:
            if no_proxy:
                with pytest.raises(Unreachable, match=r"api\.invalid"):
                    await get_username(api)
            else:
                assert await get_username(api) == "admin"

    assert tunnel.request_lines == ([] if no_proxy else ["CONNECT api.invalid:443 HTTP/1.1"])


async def test_https_proxy(plane: ControlPlane, tmp_path: Path, clock: OffsetClock) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(plane.directory / "server.crt", plane.directory / "server.key")
    async with FakeProxy(server_port(plane), tls=tls) as tunnel:
        proxied: dict[str, Any] = {"proxy-url": tunnel.url}
        token = {"token": ADMIN_TOKEN}
        async with make_client(plane, tmp_path / "config", token, clock, **proxied) as api:
            assert await get_username(api) == "admin"

    assert len(tunnel.request_lines) == 1


@pytest.mark.parametrize(
    ("server_name", "is_valid"),
    [("localhost", True), ("kubernetes.default.svc", True), ("api.example.com", False)],
)
async def test_tls_server_name_is_verified(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock, server_name: str, *, is_valid: bool
) -> None:
    user = {"token": ADMIN_TOKEN}
    cluster: dict[str, Any] = {"tls-server-name": server_name}
    async with make_client(plane, tmp_path / "config", user, clock, **cluster) as api:
        if is_valid:
            assert await get_username(api) == "admin"
        else:
            with pytest.raises(Unreachable, match="Hostname mismatch"):
                await get_username(api)


async def test_insecure_skip_tls_verify(
    plane: ControlPlane, tmp_path: Path, clock: OffsetClock
) -> None:
    user = {"token": ADMIN_TOKEN}
    insecure: dict[str, Any] = {"certificate-authority": "", "insecure-skip-tls-verify": True}
    async with make_client(plane, tmp_path / "config", user, clock, **insecure) as api:
        assert await get_username(api) == "admin"
    insecure["insecure-skip-tls-verify"] = False
    async with make_client(plane, tmp_path / "config", user, clock, **insecure) as api:
        with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await get_username(api)


def server_port(plane: ControlPlane) -> int:
    return int(plane.url.rpartition(":")[2])
