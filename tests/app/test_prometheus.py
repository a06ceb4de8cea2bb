"""The Prometheus client against servers that misbehave. tests/e2e/ has the real one."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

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
    ],
)
async def test_a_bad_answer_is_an_error_without_the_token(respond, expected, token_file):
    async def handler(_request):
        return respond()

    async with serving(handler, token_file) as client:
        with pytest.raises(Unreachable, match=expected) as raised:
            await client.query("up")

    assert TOKEN not in str(raised.value)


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
