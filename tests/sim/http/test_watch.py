"""Watch streams over HTTP."""

import asyncio
from typing import Any

from tests.support.sim.http_client import CONFIG_MAPS_PATH, TABLE, HttpClient, serve
from unmoor.model.core.meta import Ref
from unmoor.sim.apiserver import ApiServer, errors

PLAIN = "application/json"
PARTIAL = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
INITIAL = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
BOOKMARKS = "allowWatchBookmarks=true"
END = "k8s.io/initial-events-end"


def get_api_server(client: HttpClient) -> ApiServer:
    return client.http_server._server


async def read_events(
    client: HttpClient, path: str, count: int, accept: str = "application/json"
) -> list[Any]:
    received: list[Any] = []
    async with asyncio.timeout(5), client.watch(path, accept) as events:
        async for item in events:
            received.append(item)
            if len(received) == count:
                break
    return received


async def test_initial_events_end_with_bookmark(client: HttpClient) -> None:
    for name in ("a", "b"):
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", name)

    *objects, end = await read_events(client, f"{CONFIG_MAPS_PATH}?{INITIAL}&{BOOKMARKS}", 3)

    assert [item["type"] for item in objects] == ["ADDED", "ADDED"]
    assert end["type"] == "BOOKMARK"
    assert end["object"]["kind"] == "ConfigMap"
    assert end["object"]["metadata"]["annotations"] == {END: "true"}
    assert end["object"]["metadata"]["resourceVersion"] == get_api_server(client).version


async def test_later_events_follow_initial_bookmark(client: HttpClient) -> None:
    async with (
        asyncio.timeout(5),
        client.watch(f"{CONFIG_MAPS_PATH}?{INITIAL}&{BOOKMARKS}") as events,
    ):
        assert (await anext(events))["type"] == "BOOKMARK"
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a")
        assert (await anext(events))["object"]["metadata"]["name"] == "a"


async def test_bookmarks_are_sent_only_if_allowed(client: HttpClient) -> None:
    async with (
        asyncio.timeout(5),
        client.watch(f"{CONFIG_MAPS_PATH}?watch=1&{BOOKMARKS}") as with_bookmarks,
        client.watch(f"{CONFIG_MAPS_PATH}?watch=1") as without_bookmarks,
    ):
        get_api_server(client).send_bookmarks()
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a")
        types = [(await anext(with_bookmarks))["type"] for _ in range(2)]

        assert types == ["BOOKMARK", "ADDED"]
        assert (await anext(without_bookmarks))["type"] == "ADDED"


async def test_expired_version_is_error_event(client: HttpClient) -> None:
    await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a")
    get_api_server(client).compact()

    (error,) = await read_events(client, f"{CONFIG_MAPS_PATH}?watch=1&resourceVersion=1", 1)

    assert error["type"] == "ERROR"
    assert (error["object"]["code"], error["object"]["reason"]) == (410, "Expired")


async def test_watch_closed_with_error_sends_error_event(client: HttpClient) -> None:
    async with asyncio.timeout(5), client.watch(f"{CONFIG_MAPS_PATH}?watch=1") as events:
        get_api_server(client).close_watches("ConfigMap", errors.expired("compacted"))
        assert (await anext(events))["object"]["code"] == 410
        assert [item async for item in events] == []


async def test_watch_ends_at_timeout(client: HttpClient) -> None:
    await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a")
    async with (
        asyncio.timeout(5),
        client.watch(f"{CONFIG_MAPS_PATH}?watch=1&timeoutSeconds=1") as events,
    ):
        assert len([item async for item in events]) == 1


async def test_table_columns_are_sent_once(client: HttpClient) -> None:
    for name in ("a", "b"):
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", name, data={"k": "v"})

    first, second, end = await read_events(
        client, f"{CONFIG_MAPS_PATH}?{INITIAL}&{BOOKMARKS}", 3, TABLE
    )

    assert [item["name"] for item in first["object"]["columnDefinitions"]] == [
        "Name",
        "Data",
        "Age",
    ]
    assert first["object"]["rows"][0]["cells"] == ["a", 1, "0s"]
    assert second["object"]["columnDefinitions"] is None
    (row,) = end["object"]["rows"]
    assert row["object"]["metadata"]["annotations"] == {END: "true"}


async def test_partial_object_metadata_watch(client: HttpClient) -> None:
    await client.create(CONFIG_MAPS_PATH, "ConfigMap", "a", data={"k": "v"})

    (event,) = await read_events(client, f"{CONFIG_MAPS_PATH}?watch=1", 1, PARTIAL)

    assert event["object"]["kind"] == "PartialObjectMetadata"
    assert "data" not in event["object"]


async def test_single_object_watch_by_path(client: HttpClient) -> None:
    for name in ("a", "b"):
        await client.create(CONFIG_MAPS_PATH, "ConfigMap", name)

    (event,) = await read_events(client, f"{CONFIG_MAPS_PATH}/b?watch=1", 1)

    assert event["object"]["metadata"]["name"] == "b"


async def test_disconnected_watch_is_removed() -> None:
    async with serve() as client:
        server = get_api_server(client)
        async with client.watch(f"{CONFIG_MAPS_PATH}?watch=1"):
            assert len(server._prune_watches()) == 1
        async with asyncio.timeout(5):
            while server._prune_watches():
                await client.get(CONFIG_MAPS_PATH)  # lets the server run


async def test_thousand_events_arrive_in_order(client: HttpClient) -> None:
    async with asyncio.timeout(20), client.watch(f"{CONFIG_MAPS_PATH}?watch=1") as events:
        for number in range(1000):
            get_api_server(client).create(
                Ref("ConfigMap", "", namespace="default"),
                {"metadata": {"name": f"m{number}"}, "data": {"k": "x" * 500}},
            )
        names = [(await anext(events))["object"]["metadata"]["name"] for _ in range(1000)]

    assert names == [f"m{number}" for number in range(1000)]
