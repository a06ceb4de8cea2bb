"""The HTTP requests for each verb, and the handling of their responses."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from tests.support.kube.fake_server import (
    FakeServer,
    ManualClock,
    RecordedRequest,
    list_body,
    raw_node,
    respond,
    respond_status,
)
from tests.support.real_time import in_idle_time
from unmoor import __version__
from unmoor.kube.auth.types import BasicAuth, Secret, TokenAuth, TokenFileAuth
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model.kinds import LEASES, MACHINES, NODES, PDBS, PODS
from unmoor.runtime.ports import Api, ApiError, DeleteOptions, PatchType, Query, Unreachable

POD = PODS.ref("cart-0", "shop", uid="u1")


async def send_get(server: FakeServer, **config: Any) -> RecordedRequest:
    """Send one GET and return it as the server received it."""
    server.handlers.append(respond(200, raw_node("a")))
    async with server.api(**config) as api:
        await api.get(NODES.ref("a"))
    return server.requests[-1]


def test_client_implements_api_port() -> None:
    port: type[Api] = KubeApi

    assert port is KubeApi


async def test_list_is_paginated() -> None:
    first, last = list_body(raw_node("a"), **{"continue": "t1"}), list_body(raw_node("b"))
    async with FakeServer(respond(200, first), respond(200, last)) as server, server.api() as api:
        query = Query(namespace="shop", labels="app=web,tier!=x", fields="spec.nodeName=a")
        page = await api.list(PODS, query, limit=1)
        await api.list(PODS, query, limit=1, continue_token=page.next)

    selection = {"labelSelector": "app=web,tier!=x", "fieldSelector": "spec.nodeName=a"}
    assert [(request.method, request.path) for request in server.requests] == [
        ("GET", "/api/v1/namespaces/shop/pods")
    ] * 2
    assert [request.query for request in server.requests] == [
        {"limit": "1", **selection},
        {"limit": "1", "continue": "t1", **selection},
    ]


async def test_unfiltered_list_has_no_parameters() -> None:
    async with FakeServer(respond(200, list_body())) as server, server.api() as api:
        page = await api.list(MACHINES)

    assert (server.requests[0].path, server.requests[0].query) == (
        "/apis/karpenter.sh/v1alpha5/machines",
        {},
    )
    assert page.resource_version == "9"


async def test_default_headers() -> None:
    async with FakeServer() as server:
        request = await send_get(server)

    assert request.headers["User-Agent"] == f"unmoor/{__version__}"
    assert request.headers["Accept"] == "application/json"
    assert request.headers["Accept-Encoding"] == "identity"
    assert "Authorization" not in request.headers


async def test_create_posts_to_collection_or_subresource() -> None:
    async with FakeServer() as server, server.api() as api:
        created = {"metadata": {"name": "x", "namespace": "kube-system"}}
        server.handlers.append(respond(201, created))
        server.default_handler = respond(201, {"kind": "Status", "status": "Success"})
        await api.create(LEASES.ref("x", "kube-system"), {"metadata": {"name": "x"}})
        await api.create(POD, {"kind": "Eviction"}, subresource="eviction")
        await api.create(POD, {"kind": "Binding"}, subresource="binding", dry_run=True)

    assert [(request.method, request.path, request.body) for request in server.requests] == [
        (
            "POST",
            "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases",
            {"metadata": {"name": "x"}},
        ),
        ("POST", "/api/v1/namespaces/shop/pods/cart-0/eviction", {"kind": "Eviction"}),
        ("POST", "/api/v1/namespaces/shop/pods/cart-0/binding", {"kind": "Binding"}),
    ]
    assert [request.query for request in server.requests] == [
        {"fieldManager": "unmoor"},
        {"fieldManager": "unmoor"},
        {"fieldManager": "unmoor", "dryRun": "All"},
    ]
    assert {request.headers["Content-Type"] for request in server.requests} == {"application/json"}


@pytest.mark.parametrize(
    ("patch_type", "content_type", "query"),
    [
        ("merge", "application/merge-patch+json", {}),
        ("strategic", "application/strategic-merge-patch+json", {}),
        ("json", "application/json-patch+json", {}),
        ("apply", "application/apply-patch+yaml", {"force": "true"}),
    ],
)
async def test_patch_sets_content_type(
    patch_type: PatchType, content_type: str, query: dict[str, str]
) -> None:
    async with FakeServer() as server, server.api() as api:
        server.default_handler = respond(200, raw_node("a"))
        await api.patch(NODES.ref("a"), {"spec": {}}, patch_type=patch_type)
        await api.patch(
            NODES.ref("a"), {}, patch_type=patch_type, subresource="status", dry_run=True
        )

    assert [(request.method, request.path) for request in server.requests] == [
        ("PATCH", "/api/v1/nodes/a"),
        ("PATCH", "/api/v1/nodes/a/status"),
    ]
    assert {request.headers["Content-Type"] for request in server.requests} == {content_type}
    assert server.requests[0].query == {"fieldManager": "unmoor"} | query
    assert server.requests[1].query == {"fieldManager": "unmoor", "dryRun": "All"} | query


async def test_replace_puts_the_whole_object() -> None:
    async with FakeServer(respond(200, raw_node("a"))) as server, server.api() as api:
        response = await api.replace(NODES.ref("a"), {"spec": {}}, subresource="status")

    assert (server.requests[0].method, server.requests[0].path) == ("PUT", "/api/v1/nodes/a/status")
    assert response == raw_node("a")


@pytest.mark.parametrize(
    ("options", "body"),
    [
        (DeleteOptions(), {}),
        (DeleteOptions(grace_s=0), {"gracePeriodSeconds": 0}),
        (DeleteOptions(propagation="Foreground"), {"propagationPolicy": "Foreground"}),
        (DeleteOptions(dry_run=True), {"dryRun": ["All"]}),
        (DeleteOptions(uid="u1"), {"preconditions": {"uid": "u1"}}),
        (
            DeleteOptions(uid="u1", resource_version="7"),
            {"preconditions": {"uid": "u1", "resourceVersion": "7"}},
        ),
    ],
)
async def test_delete_sends_options_in_body(options: DeleteOptions, body: dict[str, Any]) -> None:
    success = {"kind": "Status", "status": "Success"}
    async with FakeServer(respond(200, success)) as server, server.api() as api:
        assert await api.delete(POD, options) == success

    assert server.requests[0].path == "/api/v1/namespaces/shop/pods/cart-0"
    assert server.requests[0].body == {"apiVersion": "v1", "kind": "DeleteOptions"} | body


async def test_server_url_may_have_path_prefix() -> None:
    async with (
        FakeServer(respond(200, list_body())) as server,
        server.api(path="/clusters/c-1") as api,
    ):
        await api.list(PDBS)

    assert server.requests[0].path == "/clusters/c-1/apis/policy/v1/poddisruptionbudgets"


# Credentials


@pytest.mark.parametrize(
    ("auth", "header"),
    [
        (TokenAuth(Secret("t0ken")), "Bearer t0ken"),
        (BasicAuth("ann", Secret("pass")), "Basic YW5uOnBhc3M="),
    ],
)
async def test_credentials_are_sent_with_each_request(auth: Any, header: str) -> None:
    async with FakeServer() as server:
        request = await send_get(server, auth=auth)

    assert request.headers["Authorization"] == header


async def test_token_file_is_reloaded_periodically(tmp_path: Path) -> None:
    file, clock = tmp_path / "token", ManualClock()
    file.write_text("first\n")
    async with FakeServer() as server, server.api(clock=clock, auth=TokenFileAuth(file)) as api:
        server.default_handler = respond(200, raw_node("a"))
        for elapsed_s in (0, 59, 61, 200):
            clock.elapsed_s = elapsed_s
            await api.get(NODES.ref("a"))
            if elapsed_s == 0:
                file.write_text("second\n")
            if elapsed_s == 61:
                file.unlink()  # in the middle of being replaced

    assert [request.headers["Authorization"] for request in server.requests] == [
        "Bearer first",
        "Bearer first",
        "Bearer second",
        "Bearer second",
    ]


async def test_rotated_token_is_retried_once_after_401(tmp_path: Path) -> None:
    file = tmp_path / "token"
    file.write_text("old")
    unauthorized = respond_status(401, "Unauthorized", "Unauthorized")
    async with FakeServer() as server, server.api(auth=TokenFileAuth(file)) as api:
        server.default_handler = respond(200, raw_node("a"))
        await api.get(NODES.ref("a"))
        file.write_text("new")
        server.handlers.extend([unauthorized, respond(201, raw_node("a"))])

        await api.create(NODES.ref("a"), {"metadata": {"name": "a"}})

    first, rejected, repeated = server.requests
    assert first.headers["Authorization"] == rejected.headers["Authorization"] == "Bearer old"
    assert repeated.headers["Authorization"] == "Bearer new"
    assert repeated.body == rejected.body == {"metadata": {"name": "a"}}


@pytest.mark.parametrize("rotated", [True, False])
async def test_second_401_is_final(tmp_path: Path, rotated: bool) -> None:  # noqa: FBT001
    file = tmp_path / "token"
    file.write_text("old")
    async with FakeServer() as server, server.api(auth=TokenFileAuth(file)) as api:
        server.default_handler = respond(200, raw_node("a"))
        await api.get(NODES.ref("a"))
        server.default_handler = respond_status(401, "Unauthorized")
        if rotated:
            file.write_text("new")

        with pytest.raises(ApiError, match="401 Unauthorized"):
            await api.get(NODES.ref("a"))

    assert len(server.requests) == (3 if rotated else 2)


async def test_static_token_is_not_retried() -> None:
    unauthorized = respond_status(401, "Unauthorized")
    async with FakeServer(unauthorized) as server, server.api(auth=TokenAuth(Secret("t"))) as api:
        with pytest.raises(ApiError):
            await api.get(NODES.ref("a"))

    assert len(server.requests) == 1


async def test_unreadable_token_file_sends_no_request(tmp_path: Path) -> None:
    async with FakeServer() as server, server.api(auth=TokenFileAuth(tmp_path / "none")) as api:
        with pytest.raises(Unreachable, match=r"token file .*none: No such file"):
            await api.get(NODES.ref("a"))

    assert server.requests == []


async def test_redirect_is_not_followed() -> None:
    redirect = respond(302, b"", headers={"Location": "http://127.0.0.1:1/"})
    async with FakeServer(redirect) as server, server.api(auth=TokenAuth(Secret("t"))) as api:
        with pytest.raises(Unreachable, match="not the API server: 302"):
            await api.get(NODES.ref("a"))


# Rate limiting


async def test_requests_beyond_burst_are_throttled() -> None:
    clock, settings = ManualClock(), ClientSettings(rate_per_s=10, burst=3)
    async with FakeServer() as server, server.api(clock=clock, settings=settings) as api:
        server.default_handler = respond(200, raw_node("a"))
        for _ in range(5):
            await api.get(NODES.ref("a"))

    assert clock.sleeps == [pytest.approx(0.1)] * 2


@in_idle_time
async def test_throttling_does_not_count_toward_timeout() -> None:
    settings = ClientSettings(rate_per_s=0.001, burst=1, timeout_s=1)
    async with FakeServer() as server, server.api(settings=settings) as api:
        server.default_handler = respond(200, raw_node("a"))

        await asyncio.gather(*(api.get(NODES.ref("a")) for _ in range(3)))

    assert len(server.requests) == 3


async def test_a_closed_client_sends_nothing() -> None:
    async with FakeServer(respond(200, raw_node("a"))) as server, server.api() as api:
        await api.get(NODES.ref("a"))
        await api.close()

        with pytest.raises(Unreachable, match="the client is closed"):
            await api.get(NODES.ref("a"))

    assert len(server.requests) == 1


async def test_a_throttled_request_is_not_sent_after_the_client_was_closed() -> None:
    class ClosingClock(ManualClock):
        async def sleep(self, _delay_s):
            await api.close()

    async with (
        FakeServer(respond(200, raw_node("a"))) as server,
        server.api(clock=ClosingClock(), settings=ClientSettings(burst=1)) as api,
    ):
        await api.get(NODES.ref("a"))

        with pytest.raises(Unreachable, match="the client is closed"):
            await api.get(NODES.ref("a"))

    assert len(server.requests) == 1


@pytest.mark.parametrize(
    "name",
    ["", ".", "..", "a/b", "../../../api/v1/nodes/b", "a%2fb", "a\n", "a\udcff", "a" * 70_000],
    ids=lambda name: ascii(name[:30]),
)
async def test_invalid_name_is_not_found_without_request(name: str) -> None:
    """Names come from annotations and provider IDs, so they are untrusted."""
    async with FakeServer() as server, server.api() as api:
        node_claim, pod = MACHINES.ref(name), PODS.ref(name, "shop")
        for ref, call in (
            (node_claim, api.get(node_claim)),
            (node_claim, api.delete(node_claim)),
            (node_claim, api.patch(node_claim, {})),
            (node_claim, api.replace(node_claim, {})),
            (pod, api.create(pod, {}, subresource="eviction")),
        ):
            with pytest.raises(ApiError, match="404 NotFound") as caught:
                await call
            assert len(str(caught.value)) < 300
            # An object with an invalid name cannot exist.
            assert caught.value.is_not_found(ref)

        if name:
            with pytest.raises(ApiError, match="404 NotFound"):
                await api.list(PODS, Query(namespace=name))

    assert server.requests == []


async def test_special_characters_in_name_are_escaped() -> None:
    async with FakeServer(respond(200, raw_node("a?b=c#d e"))) as server, server.api() as api:
        await api.get(NODES.ref("a?b=c#d e"))

    assert (server.requests[0].path, server.requests[0].query) == ("/api/v1/nodes/a?b=c#d e", {})
