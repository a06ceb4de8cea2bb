"""Responses from another source, or to another request, are rejected."""

import asyncio
import logging
from typing import Any

import pytest

from tests.support.kube.fake_server import (
    SHORT_TIMEOUTS,
    FakeServer,
    event,
    list_body,
    raw_node,
    respond,
    status,
    stream_body,
)
from tests.support.kube.raw_server import RawServer, raw_response
from tests.support.real_time import TIMEOUT_S
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import ClientSettings
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.ports import ApiError, Unreachable

A, B = NODES.ref("a"), NODES.ref("b")
POD = PODS.ref("cart-0", "shop")

# Mismatched responses

VERBS: dict[str, Any] = {
    "get": lambda api: api.get(A),
    "create": lambda api: api.create(A, {"metadata": {"name": "a"}}),
    "replace": lambda api: api.replace(A, {}),
    "patch": lambda api: api.patch(A, {}),
    "patch of the status": lambda api: api.patch(A, {}, subresource="status"),
    "delete": lambda api: api.delete(A),
}
MISMATCHED_BODIES: dict[str, Any] = {
    "nothing": {},
    "a page of a portal": {"login": "required"},
    "another object": raw_node("b"),
    "of another kind": raw_node("a") | {"kind": "Pod"},
    "of a namespace": {"metadata": {"name": "a", "namespace": "shop"}},
    "malformed metadata": {"metadata": [1]},
    "a list": list_body(raw_node("a")) | {"kind": "NodeList"},
    "a failure": status(404, "NotFound"),
}


@pytest.mark.parametrize("case", MISMATCHED_BODIES)
@pytest.mark.parametrize("verb", VERBS)
async def test_mismatched_response_is_unreachable(verb: str, case: str) -> None:
    async with FakeServer(respond(200, MISMATCHED_BODIES[case])) as server, server.api() as api:
        with pytest.raises(Unreachable, match=r"^(GET|POST|PUT|PATCH|DELETE) /api/v1/nodes.*: "):
            await VERBS[verb](api)


@pytest.mark.parametrize("kind", [{}, {"kind": "Node"}])
@pytest.mark.parametrize("verb", VERBS)
async def test_matching_response_is_accepted(verb: str, kind: dict[str, str]) -> None:
    async with FakeServer(respond(200, raw_node("a") | kind)) as server, server.api() as api:
        assert await VERBS[verb](api) == raw_node("a") | kind


async def test_generated_name_is_accepted() -> None:
    body = {"metadata": {"generateName": "a-"}}
    async with FakeServer(respond(201, raw_node("a-x7k2p"))) as server, server.api() as api:
        assert (await api.create(A, body))["metadata"]["name"] == "a-x7k2p"


@pytest.mark.parametrize("subresource", ["eviction", "binding"])
async def test_success_status_is_accepted_for_eviction_and_binding(subresource: str) -> None:
    success = {"kind": "Status", "metadata": {}, "status": "Success"}
    async with FakeServer(respond(201, success)) as server, server.api() as api:
        assert await api.create(POD, {}, subresource=subresource) == success


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (list_body(raw_node("a")) | {"kind": "PodList"}, "expected a Node list, got PodList"),
        (list_body() | {"kind": "MachineList"}, "expected a Node list, got MachineList"),
        (list_body(raw_node("odd", spec=7)) | {"kind": "PodList"}, "got PodList"),
        (list_body(version=""), "has no resourceVersion"),
        ({"items": []}, "has no resourceVersion"),
    ],
)
async def test_mismatched_or_unversioned_list_is_rejected(body: Any, message: str) -> None:
    async with FakeServer(respond(200, body)) as server, server.api() as api:
        with pytest.raises(Unreachable, match=message):
            await api.list(NODES)


@pytest.mark.parametrize("kind", ["NodeList", "List"])
async def test_list_of_requested_kind_is_accepted(kind: str) -> None:
    body = list_body(raw_node("a")) | {"kind": kind}
    async with FakeServer(respond(200, body)) as server, server.api() as api:
        assert len((await api.list(NODES)).items) == 1


@pytest.mark.parametrize("first", [True, False])
async def test_watch_of_other_kind_is_rejected(*, first: bool) -> None:
    extra = {"spec": 7} if first else {}
    pod = event("ADDED", raw_node("a") | {"kind": "Pod"} | extra)
    async with FakeServer(stream_body(pod)) as server, server.api() as api:
        with pytest.raises(Unreachable, match="expected Node watch events, got Pod"):
            await anext(api.watch(NODES, since="1"))


# Unsolicited data


IDLE_408 = raw_response(b"<html>Request Time-out</html>", 408)
UNSOLICITED = {
    "a good-bye": IDLE_408,
    "the same again": raw_response(raw_node("a")),
    "the begin of something": b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{",
}


@pytest.mark.parametrize("is_immediate", [True, False])
@pytest.mark.parametrize("case", UNSOLICITED)
async def test_connection_with_unsolicited_data_is_not_reused(
    case: str, *, is_immediate: bool
) -> None:
    def script(writer: asyncio.StreamWriter, head: bytes) -> bool:
        name = head.split(b" ")[1].partition(b"?")[0].rpartition(b"/")[2].decode()
        writers.append(writer)
        writer.write(
            raw_response(raw_node(name))
            + (UNSOLICITED[case] if is_immediate and name == "a" else b"")
        )
        return True

    writers: list[asyncio.StreamWriter] = []
    settings = ClientSettings(timeout_s=TIMEOUT_S)
    async with RawServer(script) as server, server.api(settings) as api:
        await api.get(A)
        if not is_immediate:
            writers[0].write(UNSOLICITED[case])
            async with server.api() as other:  # a round trip, so that the data has arrived
                await other.get(A)

        assert await api.patch(B, {}) == raw_node("b")
        assert writers[-1] is not writers[0]


# Limits


@pytest.mark.parametrize("verb", ["list", "watch"])
async def test_endless_error_body_times_out(verb: str) -> None:
    settings = ClientSettings(timeout_s=0.2, watch_s=600.0)
    busy = stream_body(b"<html>", then="hang", code=503)
    async with FakeServer(busy) as server, server.api(settings=settings) as api:
        with pytest.raises(Unreachable):
            async with asyncio.timeout(TIMEOUT_S):
                await (api.list(NODES) if verb == "list" else anext(api.watch(NODES, since="1")))


@pytest.mark.parametrize("verb", ["list", "get", "patch"])
async def test_endless_body_hits_size_limit(verb: str) -> None:
    settings = ClientSettings(max_response_bytes=2**20)
    sent = 0

    async def flood(request: Any) -> Any:
        nonlocal sent
        response = await stream_body(b'{"items":[')(request)
        while True:
            await response.write(b" " * 2**16)
            sent += 2**16

    async with FakeServer(flood) as server, server.api(settings=settings) as api:
        with pytest.raises(Unreachable, match="longer than 1 MiB"):
            await (api.list(NODES) if verb == "list" else VERBS[verb](api))

    assert sent < 2**24


# Messages


async def test_connect_error_has_no_memory_addresses() -> None:
    async with RawServer(lambda _writer, _head: False) as server:
        api = server.api()
    async with api:
        with pytest.raises(
            Unreachable, match=r"cannot connect to 127.0.0.1:\d+: .*refused"
        ) as caught:
            await api.get(A)

    assert "0x" not in str(caught.value)


async def test_token_is_redacted_from_garbled_response(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def echo(writer: asyncio.StreamWriter, head: bytes) -> bool:
        token = next(line for line in head.split(b"\r\n") if line.startswith(b"Authorization"))
        writer.write(b"ECHO " + token + b" x" * 5000 + b"\r\n\r\n")
        return False

    caplog.set_level(logging.DEBUG)
    async with (
        RawServer(echo) as server,
        server.api(SHORT_TIMEOUTS, auth=TokenAuth(Secret("my-secret"))) as api,
    ):
        with pytest.raises(Unreachable) as garbled:
            await api.patch(A, {})

    assert "my-secret" not in str(garbled.value) + caplog.text
    assert len(str(garbled.value)) < 400


async def test_failure_status_is_still_api_error() -> None:
    async with (
        FakeServer(respond(404, status(404, "NotFound", name="a"))) as server,
        server.api() as api,
    ):
        with pytest.raises(ApiError, match="404 NotFound"):
            await api.get(A)
