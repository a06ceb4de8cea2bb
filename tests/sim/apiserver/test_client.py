"""The in-process client: decoding, caching, bookmarks and watch termination."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.support.sim.apiserver_objects import add_node, add_pod, set_label
from unmoor.model.core.taint import Taint
from unmoor.model.kinds import MACHINES, NODES, PODS
from unmoor.runtime.ports import ALL, ApiError, Bookmark, DeleteOptions, ObjectChange, Undecodable
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import CachingDecoder, DirectApi, send_bookmarks
from unmoor.sim.virtual_time import VirtualClock


def test_decoded_objects_are_cached_by_version(server: ApiServer) -> None:
    ref = add_pod(server, "p")
    decoder = CachingDecoder()
    first = decoder.decode(PODS, server.get(ref))

    assert decoder.decode(PODS, server.get(ref)) is first
    set_label(server, ref, "x")
    assert decoder.decode(PODS, server.get(ref)) is not first


async def test_undecodable_object_is_reported(server: ApiServer) -> None:
    node = server.create(
        NODES.ref("a"), {"metadata": {"name": "a"}, "spec": {"unschedulable": "perhaps"}}
    )
    page = await DirectApi(server).list(NODES)
    [broken] = page.undecodable

    assert page.items == ()
    assert broken.ref == NODES.ref("a", uid=node["metadata"]["uid"])
    assert "unschedulable" in broken.problem


async def test_version_that_is_not_served_is_not_found(server: ApiServer) -> None:
    with pytest.raises(ApiError) as caught:
        await DirectApi(server).list(replace(NODES, version="v1beta1"))

    assert caught.value.code == 404


async def test_body_may_contain_structs(server: ApiServer) -> None:
    taint = Taint(key="a", effect="NoSchedule")
    body = {"metadata": {"name": "a"}, "spec": {"taints": (taint,)}}
    node = await DirectApi(server).create(NODES.ref("a"), body)

    assert node["spec"]["taints"][0] == {"key": "a", "effect": "NoSchedule"}


async def test_undecodable_object_does_not_end_watch(server: ApiServer) -> None:
    api = DirectApi(server)
    since = server.version
    server.create(NODES.ref("a"), {"metadata": {"name": "a"}, "spec": {"unschedulable": "perhaps"}})
    add_node(server, "b")
    events = api.watch(NODES, since=since)

    assert isinstance(await anext(events), Undecodable)
    assert isinstance(await anext(events), ObjectChange)


async def test_bookmark_has_current_version(server: ApiServer) -> None:
    api = DirectApi(server)
    events = api.watch(NODES, since=server.version)
    next_event = asyncio.ensure_future(anext(events))
    await asyncio.sleep(0)
    add_pod(server, "p")
    server.send_bookmarks()

    assert await next_event == Bookmark(server.version)


def test_bookmarks_are_sent_periodically() -> None:
    async def run() -> tuple[object, float]:
        clock = VirtualClock()
        server = ApiServer(clock.wall)
        task = asyncio.create_task(send_bookmarks(server, clock, interval_s=60.0))
        event = await anext(DirectApi(server).watch(NODES, since=server.version))
        task.cancel()
        return event, clock.now().mono

    assert virtual_time.run(run()) == (Bookmark("5"), 60.0)


async def test_bookmark_never_skips_pending_events(server: ApiServer) -> None:
    api = DirectApi(server)
    events = api.watch(NODES, since=server.version)
    next_event = asyncio.ensure_future(anext(events))
    await asyncio.sleep(0)
    add_node(server, "a")
    version = server.version
    server.send_bookmarks()
    add_node(server, "b")
    first = await next_event

    assert isinstance(first, ObjectChange)
    second = await anext(events)
    assert isinstance(second, ObjectChange)
    assert second.object.name == "b"
    bookmark = await anext(events)
    assert isinstance(bookmark, Bookmark)
    assert int(bookmark.resource_version) > int(version)


@pytest.mark.parametrize("error", [None, ApiError(410, "Expired", "too old")])
async def test_server_can_close_watch(server: ApiServer, error: ApiError | None) -> None:
    api = DirectApi(server)
    events = api.watch(NODES, since=server.version)
    next_event = asyncio.ensure_future(anext(events))
    await asyncio.sleep(0)
    server.close_watches("Node", error)

    with pytest.raises(StopAsyncIteration if error is None else ApiError):
        await next_event


async def test_closing_watches_of_one_kind_keeps_others(server: ApiServer) -> None:
    api = DirectApi(server)
    events = api.watch(MACHINES, since=server.version)
    next_event = asyncio.ensure_future(anext(events))
    await asyncio.sleep(0)
    server.close_watches("Node")
    server.create(MACHINES.ref("m"), {"metadata": {"name": "m"}, "spec": {}})

    assert isinstance(await next_event, ObjectChange)


async def test_deleted_object_is_evicted_from_cache(server: ApiServer) -> None:
    ref, decoder = add_pod(server, "p"), CachingDecoder()
    api = DirectApi(server, decoder)
    await api.delete(ref, DeleteOptions(grace_s=0))
    since = str(int(server.version) - 1)
    raw = server.watch(PODS, ALL, since=since).next()
    assert raw is not None
    assert raw[0] == "DELETED"
    cached = decoder.decode(PODS, raw[1])

    await anext(api.watch(PODS, since=since))

    assert decoder.decode(PODS, raw[1]) is not cached
