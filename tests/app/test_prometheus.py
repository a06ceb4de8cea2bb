"""The Prometheus client against servers that misbehave. tests/e2e/ has the real one."""

import asyncio
import ssl
from contextlib import asynccontextmanager
from ipaddress import ip_address

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from click.testing import CliRunner
from cryptography import x509

from tests.support.kube.certificates import CertificateAuthority
from unmoor.app.cli.run import run
from unmoor.app.operator.prometheus import PrometheusClient, is_valid_url
from unmoor.runtime.ports import Unreachable

TOKEN = "s3cr3t-t0ken"
EMPTY = {"status": "success", "data": {"resultType": "vector", "result": []}}


@asynccontextmanager
async def serving(handler, token_file, **options):
    app = web.Application()
    app.router.add_get("/prefix/api/v1/query", handler)
    async with TestServer(app, host="127.0.0.1") as server:
        yield PrometheusClient(str(server.make_url("/prefix/")), str(token_file), **options)


@pytest.fixture
def token_file(tmp_path):
    (tmp_path / "token").write_text(f"{TOKEN}\n")
    return tmp_path / "token"


@pytest.mark.parametrize(
    ("respond", "expected"),
    [
        (lambda: web.Response(status=401, text=TOKEN), "check --prometheus-token-file"),
        (lambda: web.Response(text=f"<html>{TOKEN}"), "HTTP 200 is not a query result"),
        (lambda: web.Response(status=302, headers={"Location": f"/{TOKEN}"}), "HTTP 302"),
        (lambda: web.Response(text=" " * 2**21), "longer than 1 MiB"),
        (lambda: web.json_response({"status": "error", "error": f"bad\n{TOKEN}"}), "bad <secret>"),
        (lambda: web.json_response({"status": "success"}), "HTTP 200"),
        (lambda: web.json_response(EMPTY, status=500), "HTTP 500"),
        (lambda: web.json_response(EMPTY | {"warnings": ["store down"]}), "store down"),
        (lambda: web.json_response(EMPTY | {"isPartial": True}), "incomplete .isPartial"),
        (lambda: web.Response(status=403, text="\x1b[2J<b>no"), r"HTTP 403 \(\s\[2J<b>no\)"),
        (lambda: web.Response(status=502, body=b"\xff down" * 9999), "502 .*down.*; check"),
    ],
)
async def test_a_bad_answer_is_an_error_without_the_token(respond, expected, token_file):
    async def handler(_request):
        return respond()

    async with serving(handler, token_file) as client:
        with pytest.raises(Unreachable, match=expected) as raised:
            await client.query("up")

    assert TOKEN not in str(raised.value)


async def test_a_private_ca_is_trusted_only_through_ssl_cert_file(tmp_path, monkeypatch):
    async def answer(_request):
        return web.json_response(EMPTY)

    ca = CertificateAuthority("private")
    identity = ca.issue("prometheus", x509.IPAddress(ip_address("127.0.0.1")))
    (tmp_path / "ca.pem").write_text(ca.certificate)
    (tmp_path / "server.pem").write_text(identity.certificate + identity.key)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "server.pem")
    app = web.Application()
    app.router.add_get("/api/v1/query", answer)
    server = TestServer(app, host="127.0.0.1")
    await server.start_server(ssl=tls)

    async with server:
        url = str(server.make_url("/"))
        with pytest.raises(Unreachable, match="certificate"):
            await PrometheusClient(url).query("up")
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert await PrometheusClient(url).query("up") == ()


async def test_a_rotated_token_is_sent_and_is_removed_from_series(token_file):
    received = []

    async def echo(request):
        received.append(request.headers["Authorization"])
        data = {"resultType": "vector", "result": [{"metric": {"auth": received[-1]}}]}
        return web.json_response(EMPTY | {"data": data})

    async with serving(echo, token_file) as client:
        assert await client.query("up") == ('{auth="Bearer <secret>"}',)
        token_file.write_text("rotated")
        await client.query("up")

    assert received == [f"Bearer {TOKEN}", "Bearer rotated"]


@pytest.mark.parametrize("content", [None, "", f"{TOKEN}\n{TOKEN}", "x" * 2**17], ids=range(4))
async def test_an_unusable_token_file_sends_nothing(content, token_file):
    async def handler(_request):
        return web.json_response(EMPTY)

    token_file.unlink() if content is None else token_file.write_text(content)
    async with serving(handler, token_file) as client:
        with pytest.raises(Unreachable, match="--prometheus-token-file") as raised:
            await client.query("up")

    assert TOKEN not in str(raised.value)


async def test_a_silent_server_times_out(token_file):
    released = asyncio.Event()

    async def hang(_request):
        await released.wait()
        return web.Response()

    async with serving(hang, token_file, timeout_s=0.05) as client:
        with pytest.raises(Unreachable, match="no answer within 50ms"):
            await client.query("up")
        released.set()


async def test_a_query_without_a_url_cannot_be_answered():
    with pytest.raises(Unreachable, match="no --prometheus-url"):
        await PrometheusClient().query("up")


@pytest.mark.parametrize(
    "url", ["host:9090", "ftp://a", "http://u:p@a", "http://a?t=1", "http://a:x"]
)
def test_invalid_urls_and_those_with_credentials_are_rejected(url):
    assert not is_valid_url(url)


@pytest.mark.parametrize(
    ("parameter", "value", "error"),
    [
        ("partial_response", "false", "No StoreAPIs matched for this query"),
        ("deny_partial_response", "1", "cannot connect to vmstorage"),
    ],
    ids=["Thanos", "VictoriaMetrics"],
)
async def test_a_server_that_has_lost_its_stores_is_asked_to_fail(parameter, value, error):
    async def handler(request):
        if request.query.get(parameter) != value:
            return web.json_response(EMPTY)
        return web.json_response({"status": "error", "error": error}, status=422)

    async with serving(handler, "") as client:
        with pytest.raises(Unreachable, match=error):
            await client.query("up")


async def test_a_complete_answer_of_victoria_metrics_is_quiet():
    async def handler(_request):
        return web.json_response(EMPTY | {"isPartial": False, "stats": {"seriesFetched": "0"}})

    async with serving(handler, "") as client:
        assert await client.query("up") == ()


async def test_mimir_gets_its_tenant_or_the_error_names_the_header():
    async def mimir(request):
        if (tenant := request.headers.get("X-Scope-OrgID")) is None:
            return web.Response(status=401, text="no org id\n")
        data = {"resultType": "vector", "result": [{"metric": {"team": tenant}}]}
        return web.json_response(EMPTY | {"data": data})

    async with serving(mimir, "") as client:
        with pytest.raises(Unreachable, match=r"401 \(no org id\); .*X-Scope-OrgID"):
            await client.query("up")
    async with serving(mimir, "", headers={"X-Scope-OrgID": "shop"}) as client:
        assert await client.query("up") == ('{team="shop"}',)


async def test_headers_are_sent_and_never_quoted(tmp_path):
    async def echo(request):
        sent = [request.headers[name] for name in ("Authorization", "X-Key", "X-Flag")]
        return web.json_response(sent, status=403)

    (file := tmp_path / "headers").write_text('Authorization: Basic dTpw\r\n\nX-Key: a"b/c\n')
    async with serving(echo, "", headers={"X-Flag": TOKEN}, headers_file=str(file)) as client:
        with pytest.raises(Unreachable) as raised:
            await client.query("up")

    assert '(["Basic <secret>", "<secret>", "<secret>"])' in str(raised.value)


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (f"X-Key: 1\n{TOKEN}", "line 2 of --prometheus-headers-file"),
        (f"X-Key: {TOKEN}\xe9", "line 1 of --prometheus-headers-file"),
        (f"authorization: Basic {TOKEN}", "conflicts with the header Authorization"),
    ],
)
async def test_an_unusable_headers_file_sends_nothing(content, expected, token_file):
    async def handler(_request):
        return web.json_response(EMPTY)

    (file := token_file.with_name("headers")).write_text(content)
    async with serving(handler, token_file, headers_file=str(file)) as client:
        with pytest.raises(Unreachable, match=expected) as raised:
            await client.query("up")

    assert TOKEN not in str(raised.value)


@pytest.mark.parametrize(
    "flags",
    [
        [f"--prometheus-header=X-Key: {TOKEN}"],
        ["--prometheus-url=http://127.0.0.1:1", f"--prometheus-header={TOKEN}"],
        ["--prometheus-url=http://127.0.0.1:1", f"--prometheus-header=A: {TOKEN}\nB: 1"],
        ["--prometheus-url=http://127.0.0.1:1", *[f"--prometheus-header=A: {TOKEN}"] * 2],
    ],
)
def test_a_bad_header_flag_is_a_usage_error_without_its_value(flags, tmp_path):
    result = CliRunner().invoke(run, [f"--kubeconfig={tmp_path / 'missing'}", *flags])

    assert result.exit_code == 2
    assert "--prometheus-header " in result.output
    assert TOKEN not in result.output


@pytest.mark.parametrize(("name", "expected"), [("missing", "cannot read"), ("bad", "line 1 of")])
def test_a_bad_headers_file_fails_startup(name, expected, tmp_path):
    (tmp_path / "bad").write_text(TOKEN)
    flags = ["--prometheus-url=http://127.0.0.1:1", f"--prometheus-headers-file={tmp_path / name}"]

    result = CliRunner().invoke(run, [f"--kubeconfig={tmp_path / 'missing'}", *flags])

    assert result.exit_code == 2
    assert f"{expected} --prometheus-headers-file" in result.output
    assert TOKEN not in result.output
