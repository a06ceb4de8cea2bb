"""A watch delivers every change, or fails if it may have missed one."""

import asyncio
import json
from typing import Any

import pytest
from aiohttp import web

from tests.support.kube.fake_server import (
    SHORT_TIMEOUTS,
    FakeServer,
    ManualClock,
    event,
    hang,
    raw_node,
    reset_connection,
    respond,
    respond_status,
    status,
    stream_body,
)
from tests.support.real_time import in_idle_time
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError, Bookmark, ObjectChange, Query, Undecodable, Unreachable

A, B = event("ADDED", raw_node("a", "2")), event("MODIFIED", raw_node("b", "3"))


async def collect_events(api: KubeApi) -> list[str]:
    """Describe the events of a watch that ends cleanly."""
    return [describe(watch_event) async for watch_event in api.watch(NODES, since="1")]


def describe(watch_event: Any) -> str:
    match watch_event:
        case ObjectChange():
            return f"{watch_event.type} {watch_event.object.name}"
        case Bookmark():
            return f"BOOKMARK {watch_event.resource_version}"
        case Undecodable():
            return f"BROKEN {watch_event.ref.name}"
        case _:
            raise AssertionError(watch_event)


async def test_watch_requests_bookmarks_and_timeout() -> None:
    async with FakeServer(stream_body()) as server, server.api() as api:
        query = Query(labels="app=web")
        async for _ in api.watch(NODES, query, since="41"):
            pass

    (request,) = server.requests
    seconds = int(request.query.pop("timeoutSeconds"))
    assert 300 <= seconds <= 600
    assert request.path == "/api/v1/nodes"
    assert request.query == {
        "watch": "true",
        "allowWatchBookmarks": "true",
        "resourceVersion": "41",
        "labelSelector": "app=web",
    }


async def test_watch_timeouts_are_jittered() -> None:
    async with FakeServer() as server, server.api() as api:
        server.default_handler = stream_body()
        for _ in range(5):
            await collect_events(api)

    assert len({request.query["timeoutSeconds"] for request in server.requests}) > 1


@pytest.mark.parametrize("size", [1, 7, 64, 10_000])
async def test_events_are_independent_of_chunk_boundaries(size: int) -> None:
    bookmark = event("BOOKMARK", {"metadata": {"resourceVersion": "9"}})
    broken = event("MODIFIED", raw_node("odd") | {"spec": 7})
    stream = A + b"\n" + B + broken + bookmark + event("DELETED", raw_node("a", "4"))
    chunks = [stream[i : i + size] for i in range(0, len(stream), size)]
    async with FakeServer(stream_body(*chunks)) as server, server.api() as api:
        events = await collect_events(api)

    assert events == ["ADDED a", "MODIFIED b", "BROKEN odd", "BOOKMARK 9", "DELETED a"]


async def test_five_megabyte_event() -> None:
    big = event("ADDED", raw_node("big") | {"data": "x" * 5 * 2**20})
    async with FakeServer(stream_body(A, big, B)) as server, server.api() as api:
        events = await collect_events(api)

    assert events == ["ADDED a", "ADDED big", "MODIFIED b"]


async def test_last_event_needs_no_newline() -> None:
    async with FakeServer(stream_body(A.rstrip())) as server, server.api() as api:
        assert await collect_events(api) == ["ADDED a"]


BROKEN_STREAMS = {
    "malformed": stream_body(A, b'{"type":ADDED}\n'),
    "HTML": stream_body(A, b"<html>gateway timeout</html>\n"),
    "truncated line": stream_body(A, B[:30]),
    "truncated line and reset": stream_body(A, B[:30], then="cut"),
    "reset between lines": stream_body(A, then="cut"),
    "unknown type": stream_body(A, event("NEWS", raw_node("b"))),
    "no object": stream_body(A, b'{"type":"ADDED"}\n'),
    "invalid UTF-8": stream_body(A, b'{"type":"\xff"}\n'),
    "silence": stream_body(A, then="hang"),
}


@pytest.mark.parametrize("case", BROKEN_STREAMS)
async def test_events_before_stream_error_are_delivered(case: str) -> None:
    # Long enough for a loaded machine to deliver the first event.
    settings = ClientSettings(watch_s=0.5, watch_grace_s=0.0)
    async with FakeServer(BROKEN_STREAMS[case]) as server, server.api(settings=settings) as api:
        events = api.watch(NODES, since="1")

        assert describe(await anext(events)) == "ADDED a"
        with pytest.raises(Unreachable, match="GET /api/v1/nodes: "):
            await anext(events)


@pytest.mark.parametrize("case", ["reset", "no response"])
async def test_watch_that_fails_to_start_is_unreachable(case: str) -> None:
    handler = {"reset": reset_connection(), "no response": hang()}[case]
    async with FakeServer(handler, handler) as server, server.api(settings=SHORT_TIMEOUTS) as api:
        with pytest.raises(Unreachable):
            await collect_events(api)


@pytest.mark.parametrize("delivery", ["answer", "event"])
async def test_expired_version_as_response_or_event(delivery: str) -> None:
    expired = status(410, "Expired", "too old resource version: 1 (9)")
    handler = (
        respond(410, expired) if delivery == "answer" else stream_body(event("ERROR", expired))
    )
    async with FakeServer(handler) as server, server.api() as api:
        with pytest.raises(ApiError) as failed:
            await collect_events(api)

    assert (failed.value.code, failed.value.reason) == (410, "Expired")
    assert failed.value.message == "too old resource version: 1 (9)"


async def test_error_event_without_code_is_500() -> None:
    async with (
        FakeServer(stream_body(event("ERROR", {"kind": "Status"}))) as server,
        server.api() as api,
    ):
        with pytest.raises(ApiError, match="500 InternalError"):
            await collect_events(api)


async def test_forbidden_watch() -> None:
    async with FakeServer(respond_status(403, "Forbidden")) as server, server.api() as api:
        with pytest.raises(ApiError, match="403 Forbidden"):
            await collect_events(api)


@in_idle_time
async def test_idle_watch_outlasts_request_timeout() -> None:
    """The request timeout covers only the response headers of a watch."""
    settings = ClientSettings(timeout_s=0.5, watch_s=30)
    resume = asyncio.Event()

    async with FakeServer() as server, server.api(settings=settings) as api:
        server.default_handler = _pause_between_events(resume)
        events = api.watch(NODES, since="1")

        assert describe(await anext(events)) == "ADDED a"
        asyncio.get_running_loop().call_later(0.6, resume.set)
        assert describe(await anext(events)) == "MODIFIED b"
        await events.aclose()


def _pause_between_events(resume: asyncio.Event) -> Any:
    async def handler(request: Any) -> Any:
        response = await stream_body(A)(request)
        await resume.wait()
        await response.write(B)
        return response

    return handler


async def test_closing_watch_releases_connection() -> None:
    async with FakeServer(stream_body(A, then="hang")) as server, server.api() as api:
        events = api.watch(NODES, since="1")
        await anext(events)
        await events.aclose()
        server.default_handler = respond(200, raw_node("a"))

        assert await api.get(NODES.ref("a")) == raw_node("a")
        assert api._session is not None
        assert api._session.connector is not None
        assert len(api._session.connector._acquired) == 0


async def test_watch_is_rate_limited() -> None:
    clock, settings = ManualClock(), ClientSettings(rate_per_s=10, burst=1)
    async with FakeServer() as server, server.api(clock=clock, settings=settings) as api:
        server.default_handler = stream_body()
        await collect_events(api)
        await collect_events(api)

    assert clock.sleeps == [pytest.approx(0.1)]


def test_event_helper_encodes_watch_event() -> None:
    assert json.loads(A)["type"] == "ADDED"


async def test_slow_reader_applies_backpressure() -> None:
    line, count, sent = event("MODIFIED", raw_node("big") | {"data": "x" * 2**16}), 1_000, 0

    async def flood(request: web.Request) -> web.StreamResponse:
        nonlocal sent
        response = web.StreamResponse()
        await response.prepare(request)
        for sent in range(1, count + 1):  # noqa: B007  # read by the test
            await response.write(line)
        return response

    async with FakeServer(flood) as server, server.api() as api:
        events = api.watch(NODES, since="1")
        await anext(events)
        idle_iterations, before = 0, 0
        while idle_iterations < 1_000:
            await asyncio.sleep(0)
            idle_iterations, before = idle_iterations + 1 if sent == before else 0, sent
        sent_meanwhile = sent
        read = 1 + len([watch_event async for watch_event in events])

    assert sent_meanwhile * len(line) < 16 * 2**20
    assert read == count


async def test_a_watch_works_without_the_socket_option_that_macos_lacks(monkeypatch):
    monkeypatch.delattr("socket.TCP_KEEPIDLE", raising=False)
    async with FakeServer() as server, server.api() as api:
        server.default_handler = stream_body(A, then="hang")
        events = api.watch(NODES, since="1")

        assert describe(await anext(events)) == "ADDED a"
        await events.aclose()
