"""Every failure raises ApiError or Unreachable, with a useful message."""

from datetime import timedelta
from email.utils import format_datetime
from typing import Any

import pytest

from tests.support.kube.fake_server import (
    SHORT_TIMEOUTS,
    START,
    FakeServer,
    Handler,
    hang,
    list_body,
    raw_node,
    reset_connection,
    respond,
    respond_status,
    status,
    stream_body,
)
from tests.support.real_time import in_idle_time
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model.kinds import NODES, PODS
from unmoor.runtime.ports import ApiError, PortError, Unreachable

POD = PODS.ref("cart-0", "shop")
HTML = b"<html><body>\n<h1>Bad   gateway</h1></body></html>"

VERBS: dict[str, Any] = {
    "list": lambda api: api.list(NODES),
    "get": lambda api: api.get(POD),
    "create": lambda api: api.create(POD, {}),
    "evict": lambda api: api.create(POD, {}, subresource="eviction"),
    "replace": lambda api: api.replace(POD, {}),
    "patch": lambda api: api.patch(POD, {}),
    "delete": lambda api: api.delete(POD),
    "watch": lambda api: anext(api.watch(NODES, since="1")),
}


async def capture_error(
    verb: str, *handlers: Handler, settings: ClientSettings = ClientSettings()
) -> PortError:
    async with FakeServer(*handlers) as server, server.api(settings=settings) as api:
        with pytest.raises(PortError) as failed:
            await VERBS[verb](api)
    return failed.value


# ApiError


@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.parametrize(
    ("code", "reason"),
    [
        (400, "BadRequest"),
        (401, "Unauthorized"),
        (403, "Forbidden"),
        (404, "NotFound"),
        (409, "Conflict"),
        (409, "AlreadyExists"),
        (410, "Expired"),
        (422, "Invalid"),
        (429, "TooManyRequests"),
        (500, "InternalError"),
        (503, "ServiceUnavailable"),
        (504, "Timeout"),
    ],
)
async def test_status_becomes_api_error(verb: str, code: int, reason: str) -> None:
    error = await capture_error(verb, respond_status(code, reason, "because", name="x"))

    assert isinstance(error, ApiError)
    assert (error.code, error.reason, error.message) == (code, reason, "because")
    assert error.retry_after_s is None
    assert error.status == status(code, reason, "because", name="x")


@pytest.mark.parametrize(
    ("headers", "details", "expected_s"),
    [
        ({"Retry-After": "10"}, {}, 10),
        ({"Retry-After": "0"}, {}, 0),
        ({}, {"retryAfterSeconds": 7}, 7),
        ({"Retry-After": "3"}, {"retryAfterSeconds": 7}, 3),
        ({"Retry-After": format_datetime(START + timedelta(seconds=40), usegmt=True)}, {}, 40),
        ({"Retry-After": format_datetime(START - timedelta(days=1), usegmt=True)}, {}, 0),
        ({"Retry-After": "9" * 40}, {}, 3600),
        ({"Retry-After": "-1"}, {}, None),
        ({"Retry-After": "soon"}, {}, None),
        ({"Retry-After": "nan"}, {}, None),
        ({"Retry-After": ""}, {"retryAfterSeconds": "7"}, None),
        ({}, {"retryAfterSeconds": -7}, None),
        ({}, {"retryAfterSeconds": 10**9}, 3600),
    ],
)
async def test_retry_after_parsing(
    headers: dict[str, str], details: dict[str, Any], expected_s: float | None
) -> None:
    body = status(429, "TooManyRequests", "budget", **details)

    error = await capture_error("evict", respond(429, body, headers=headers))

    assert isinstance(error, ApiError)
    assert error.retry_after_s == expected_s


async def test_retry_after_from_proxy_is_honoured() -> None:
    error = await capture_error(
        "get", respond(503, HTML, content_type="text/html", headers={"Retry-After": "5"})
    )

    assert isinstance(error, ApiError)
    assert (error.code, error.reason, error.retry_after_s) == (503, "ServiceUnavailable", 5)


@pytest.mark.parametrize(
    ("code", "body", "reason", "message"),
    [
        (502, HTML, "BadGateway", "<html><body> <h1>Bad gateway</h1></body></html>"),
        (500, b"", "InternalError", "(empty body)"),
        (401, b"\x00\xff\n", "Unauthorized", "\N{REPLACEMENT CHARACTER}"),
        (403, b"{", "Forbidden", "{"),
        (403, b'{"kind":"Pod"}', "Forbidden", '{"kind":"Pod"}'),
        (429, b"[]", "TooManyRequests", "[]"),
        (431, b"x" * 5000, "RequestHeaderFieldsTooLarge", "x" * 200 + "..."),
        (599, b"?", "Unknown", "?"),
    ],
    ids=lambda value: repr(value)[:20],
)
async def test_non_status_body_is_quoted(code: int, body: bytes, reason: str, message: str) -> None:
    error = await capture_error("get", respond(code, body, content_type="text/html"))

    assert isinstance(error, ApiError)
    assert (error.code, error.reason, error.message) == (code, reason, message)
    assert error.status == {}


@pytest.mark.parametrize("code", [404, 409, 410, 422])
@pytest.mark.parametrize("body", [HTML, b"404 page not found\n", b"", b'{"error":"no"}'])
async def test_object_state_codes_are_trusted_only_from_api_server(code: int, body: bytes) -> None:
    error = await capture_error("get", respond(code, body, content_type="text/plain"))

    assert isinstance(error, Unreachable)
    assert "came from a proxy, not the API server" in str(error)


async def test_plain_404_with_audit_id_is_not_found() -> None:
    plain = respond(404, b"404 page not found\n", headers={"Audit-Id": "a1"})

    error = await capture_error("list", plain)

    assert isinstance(error, ApiError)
    assert (error.code, error.reason, error.message) == (404, "NotFound", "404 page not found")


@pytest.mark.parametrize(
    "body",
    [
        {"kind": "Status"},
        {"kind": "Status", "code": "x", "reason": 7, "message": None, "details": []},
    ],
)
async def test_empty_status_falls_back_to_http_code(body: dict[str, Any]) -> None:
    error = await capture_error("get", respond(409, body))

    assert isinstance(error, ApiError)
    assert (error.code, error.reason) == (409, "Conflict")
    assert error.message == "no message from the server"


# Unreachable


LIST = b'{"items":[{"metadata":{"name":"a"}}'
UNREADABLE_RESPONSES: dict[str, Handler] = {
    "empty body": respond(200, b""),
    "HTML": respond(200, HTML, content_type="text/html"),
    "a login page as JSON": respond(200, b'"please log in"'),
    "an array": respond(200, b"[]"),
    "truncated JSON": respond(200, LIST),
    "invalid UTF-8": respond(200, b'{"\xff":1}'),
    "reset": reset_connection(),
    "reset in the body": stream_body(LIST, then="cut"),
    "reset in a body of known length": stream_body(LIST, then="cut", length=1000),
    "body shorter than announced": stream_body(LIST, then="end", length=1000),
    "no response": hang(),
    "a body that stops": stream_body(LIST, then="hang"),
    "a body that stops at once": stream_body(then="hang"),
    "silence after an error code": stream_body(LIST, then="hang", code=500),
    "reset after an error code": stream_body(LIST, then="cut", code=404),
}


@pytest.mark.parametrize("case", UNREADABLE_RESPONSES)
@pytest.mark.parametrize("verb", [verb for verb in VERBS if verb != "watch"])
@in_idle_time
async def test_unreadable_response_is_unreachable(verb: str, case: str) -> None:
    # aiohttp repeats a GET, PUT or DELETE once when a used connection turns out to be closed.
    response = UNREADABLE_RESPONSES[case]

    error = await capture_error(verb, response, response, settings=SHORT_TIMEOUTS)

    assert isinstance(error, Unreachable)
    assert str(error).startswith(("GET /", "POST /", "PUT /", "PATCH /", "DELETE /"))


async def test_wrong_content_type_is_ignored() -> None:
    response = respond(200, list_body(raw_node("a")), content_type="text/plain")
    async with FakeServer(response) as server, server.api() as api:
        page = await api.list(NODES)

    assert page.items[0].name == "a"


async def test_slow_body_within_timeout_is_read() -> None:
    chunks = [LIST[i : i + 1] for i in range(len(LIST))]
    async with (
        FakeServer(stream_body(*chunks, b'],"metadata":{"resourceVersion":"9"}}')) as server,
        server.api() as api,
    ):
        page = await api.list(NODES)

    assert page.items[0].name == "a"


async def test_connection_refused_is_unreachable() -> None:
    async with FakeServer() as server:
        api = server.api()
    async with api:
        with pytest.raises(Unreachable, match=r"GET /api/v1/.*/cart-0: .*onnect"):
            await api.get(POD)


async def test_dns_failure_is_unreachable() -> None:
    async with FakeServer() as server, new_unresolvable_client(server) as api:
        with pytest.raises(Unreachable, match="GET /api"):
            await api.get(POD)


def new_unresolvable_client(server: FakeServer) -> KubeApi:
    api = server.api(settings=SHORT_TIMEOUTS)
    api._server = "http://nowhere.invalid:1"
    return api


async def test_client_recovers_after_server_restart() -> None:
    ref = NODES.ref("a")
    async with FakeServer() as server, server.api() as api:
        server.default_handler = respond(200, raw_node("a"))
        await api.get(ref)
        await server.stop()
        with pytest.raises(Unreachable):
            await api.patch(ref, {})

        await server.start()

        assert await api.patch(ref, {}) == raw_node("a")


@in_idle_time
async def test_tls_to_plain_http_server_is_unreachable() -> None:
    async with FakeServer() as server, server.api(settings=SHORT_TIMEOUTS) as api:
        api._server = api._server.replace("http:", "https:")
        with pytest.raises(Unreachable, match="SSL"):
            await api.get(POD)


async def test_echoed_token_is_redacted() -> None:
    echo = b'{"kind": "Status", "code": 403, "message": "you sent Authorization: Bearer my-secret"}'
    async with (
        FakeServer(respond(403, echo)) as server,
        server.api(auth=TokenAuth(Secret("my-secret"))) as api,
    ):
        with pytest.raises(ApiError, match=r"Bearer \*\*\*") as caught:
            await api.get(NODES.ref("a"))

    assert "my-secret" not in f"{caught.value} {caught.value.status}"


async def test_long_status_message_is_truncated() -> None:
    long = b'{"kind": "Status", "code": 403, "message": "' + b"no " * 50_000 + b'"}'
    async with FakeServer(respond(403, long)) as server, server.api() as api:
        with pytest.raises(ApiError) as caught:
            await api.get(NODES.ref("a"))

    assert len(str(caught.value)) < 3_000


@pytest.mark.parametrize("response", [b"{}", b'{"items": null}', b'{"metadata": 3}'])
async def test_response_without_metadata_is_unreachable(response: bytes) -> None:
    async with FakeServer(respond(200, response)) as server, server.api() as api:
        with pytest.raises(Unreachable, match="not an API object"):
            await api.get(NODES.ref("a"))
