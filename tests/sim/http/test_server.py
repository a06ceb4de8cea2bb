"""The HTTPS server: authentication, listening, hooks and self reviews."""

import asyncio
import base64
import json
import ssl
from pathlib import Path

import aiohttp
import pytest

from tests.support.sim.http_client import CONFIG_MAPS_PATH, HttpClient, serve
from unmoor.runtime.ports import ApiError
from unmoor.sim import paced_time
from unmoor.sim.http import RequestInfo
from unmoor.sim.http.server import ServingOptions


@pytest.mark.parametrize("header", ["", "Bearer", "Bearer wrong", "Basic YTpi", "Bearer \u00e4"])
async def test_request_without_valid_token_is_unauthorized(client: HttpClient, header: str) -> None:
    response = await client.send("GET", CONFIG_MAPS_PATH, headers={"Authorization": header})

    assert (response.code, response.reason, response.message) == (
        401,
        "Unauthorized",
        "Unauthorized",
    )


@pytest.mark.parametrize("path", ["/version", "/healthz", "/livez", "/readyz", "/readyz?verbose"])
async def test_version_and_health_need_no_authentication(client: HttpClient, path: str) -> None:
    response = await client.send("GET", path, headers={"Authorization": ""})

    assert response.code == 200
    assert path == "/version" or response.raw == b"ok"


async def test_version_is_compatible_with_kubectl(client: HttpClient) -> None:
    body = (await client.get("/version")).body

    assert (body["major"], body["minor"]) == ("1", "36")
    assert body["gitVersion"].startswith("v1.36.")


async def test_client_certificate_authenticates(tmp_path: Path) -> None:
    async with serve() as client:
        users = {entry["name"]: entry["user"] for entry in client.http_server.kubeconfig()["users"]}
        user = users["unmoor-sim-certificate"]
        pem = tmp_path / "client.pem"
        pem.write_bytes(
            base64.b64decode(user["client-certificate-data"])
            + base64.b64decode(user["client-key-data"])
        )
        tls_context = ssl.create_default_context(cadata=client.http_server.ca_pem)
        tls_context.load_cert_chain(pem)
        connector = aiohttp.TCPConnector(ssl=tls_context)
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.get(client.http_server.url + CONFIG_MAPS_PATH) as response,
        ):
            assert response.status == 200


async def test_kubeconfig_is_self_contained(client: HttpClient) -> None:
    body = json.loads(json.dumps(client.http_server.kubeconfig()))

    assert body["current-context"] in {entry["name"] for entry in body["contexts"]}
    (cluster,) = body["clusters"]
    assert cluster["cluster"]["server"] == client.http_server.url
    assert (
        "BEGIN CERTIFICATE"
        in base64.b64decode(cluster["cluster"]["certificate-authority-data"]).decode()
    )


async def test_port_and_token_are_configurable() -> None:
    async with serve() as first:
        port = first.http_server.port
    async with serve(settings=ServingOptions(port=port, token="mine")) as client:
        assert client.http_server.url == f"https://127.0.0.1:{port}"
        assert client.http_server.token == "mine"
        assert (await client.get(CONFIG_MAPS_PATH)).code == 200


async def test_port_in_use_raises() -> None:
    async with serve() as first:
        with pytest.raises(OSError, match="address already in use"):
            async with serve(settings=ServingOptions(port=first.http_server.port)):
                pass


async def test_request_hook_gets_authorization_attributes() -> None:
    infos: list[RequestInfo] = []

    async def hook(info: RequestInfo) -> None:
        infos.append(info)
        if info.verb == "delete":
            raise ApiError(403, "Forbidden", "you may not")

    async with serve(before_request=hook) as client:
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a")
        await client.get(f"{CONFIG_MAPS_PATH}/a")
        await client.get(f"{CONFIG_MAPS_PATH}?fieldSelector=metadata.name%3Da")
        response = await client.send("DELETE", f"{CONFIG_MAPS_PATH}/a")
        await client.send("DELETE", CONFIG_MAPS_PATH)
        await client.get("/api/v1/nodes/a/status")

    assert (response.code, response.reason, response.message) == (403, "Forbidden", "you may not")
    assert [(info.verb, info.resource, info.namespace, info.name) for info in infos] == [
        ("create", "configmaps", "default", ""),
        ("get", "configmaps", "default", "a"),
        ("list", "configmaps", "default", "a"),
        ("delete", "configmaps", "default", "a"),
        ("deletecollection", "configmaps", "default", ""),
        ("get", "nodes/status", "", "a"),
    ]


async def test_stop_aborts_request_blocked_in_hook() -> None:
    arrived = asyncio.Event()

    async def hook(_: RequestInfo) -> None:
        arrived.set()
        await asyncio.Event().wait()

    async with asyncio.timeout(5):
        async with serve(before_request=hook) as client:
            request_task = asyncio.create_task(client.get(CONFIG_MAPS_PATH))
            await arrived.wait()
            await client.http_server.stop()
            with pytest.raises(aiohttp.ClientError):
                await request_task


async def test_self_subject_reviews_allow_everything(client: HttpClient) -> None:
    root = "/apis/authorization.k8s.io/v1"
    attributes = {"resourceAttributes": {"verb": "delete", "resource": "nodes"}}
    access = await client.send("POST", f"{root}/selfsubjectaccessreviews", {"spec": attributes})
    rules = await client.send("POST", f"{root}/selfsubjectrulesreviews", {"spec": {}})
    empty = await client.send("POST", f"{root}/selfsubjectaccessreviews", {})

    assert (access.code, access.body["status"]["allowed"]) == (201, True)
    assert rules.body["status"]["resourceRules"][0]["verbs"] == ["*"]
    assert (empty.code, empty.reason) == (422, "Invalid")


@pytest.mark.parametrize("name", ["", "jane"])
async def test_self_subject_review_returns_user(client: HttpClient, name: str) -> None:
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    headers = {"Impersonate-User": name, "Impersonate-Group": "crew"} if name else {}

    response = await client.send("POST", path, {}, headers)

    user = response.body["status"]["userInfo"]
    assert user["username"] == (name or "unmoor-admin")
    assert ("system:masters" in user["groups"]) != bool(name)


async def test_write_hook_gets_name_user_agent_and_error() -> None:
    writes: list[tuple[RequestInfo, int]] = []

    def record(info: RequestInfo, error: ApiError | None) -> None:
        writes.append((info, 0 if error is None else error.code))

    async with serve(after_write=record) as client:
        agent = {"User-Agent": "kubectl/v1.36 (linux)"}
        body = {"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"generateName": "a-"}}
        created = await client.send("POST", CONFIG_MAPS_PATH, body, agent)
        await client.send("POST", f"{CONFIG_MAPS_PATH}?dryRun=All", body, agent)
        await client.get(CONFIG_MAPS_PATH)
        await client.send("DELETE", f"{CONFIG_MAPS_PATH}/nonexistent", headers=agent)

    summary = [
        (write.verb, write.resource, write.name, write.user_agent, code) for write, code in writes
    ]
    assert summary == [
        ("create", "configmaps", created.body["metadata"]["name"], "kubectl", 0),
        ("delete", "configmaps", "nonexistent", "kubectl", 404),
    ]


@pytest.mark.parametrize(
    ("host", "client_host"),
    [("0.0.0.0", "127.0.0.1"), ("::", "[::1]")],  # noqa: S104  # the case under test
)
async def test_wildcard_host_advertises_loopback_url(host: str, client_host: str) -> None:
    async with serve(settings=ServingOptions(host=host)) as client:
        assert client.http_server.url == f"https://{client_host}:{client.http_server.port}"
        assert (await client.get(CONFIG_MAPS_PATH)).code == 200


async def test_ipv6_host_is_bracketed_in_url() -> None:
    async with serve(settings=ServingOptions(host="::1")) as client:
        assert client.http_server.url == f"https://[::1]:{client.http_server.port}"
        assert (await client.get(CONFIG_MAPS_PATH)).code == 200


def test_watch_timeout_uses_client_time() -> None:
    """At 100x speed, five loop seconds have passed long before the write."""
    later_s = 50.0

    async def main() -> str:
        paced_time.get_running_loop().speed = 100.0
        async with (
            serve(settings=ServingOptions(pace=100.0)) as client,
            client.watch(f"{CONFIG_MAPS_PATH}?watch=true&timeoutSeconds=5") as events,
        ):
            await asyncio.sleep(later_s)
            await client.create(CONFIG_MAPS_PATH, "ConfigMap", "late")
            return str((await anext(events))["object"]["metadata"]["name"])

    assert paced_time.run(main()) == "late"
