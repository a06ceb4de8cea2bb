"""Watch events and their starting point, on every backend."""

import asyncio

import pytest

from tests.support.contract.api_backends import (
    TIMEOUT_S,
    ApiEnv,
    collect_changes,
    expect_api_error,
    get_list_version,
    watching,
)
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import CONFIG_MAPS, INSTANCES, MACHINES, NODES, PODS
from unmoor.runtime.ports import ObjectChange, Query, Undecodable


def names(changes: list[tuple[str, JSON]]) -> list[tuple[str, str]]:
    return [(kind, obj["metadata"]["name"]) for kind, obj in changes]


def versions(changes: list[tuple[str, JSON]]) -> list[int]:
    return [int(obj["metadata"]["resourceVersion"]) for _, obj in changes]


async def test_watch_replays_changes_after_version(env: ApiEnv) -> None:
    await env.config_map("before")
    since = await get_list_version(env, CONFIG_MAPS)
    ref = await env.config_map("a")
    await env.api.patch(ref, {"data": {"a": "2"}})
    await env.config_map("b")
    await env.delete(ref)

    changes = await collect_changes(env, CONFIG_MAPS, since=since, count=4)

    assert names(changes) == [("ADDED", "a"), ("MODIFIED", "a"), ("ADDED", "b"), ("DELETED", "a")]
    assert versions(changes) == sorted(set(versions(changes)))
    assert versions(changes)[0] > int(since)


async def test_watch_waits_for_future_changes(env: ApiEnv) -> None:
    since = await get_list_version(env, NODES)
    watch_task = asyncio.create_task(collect_changes(env, NODES, since=since, count=2))
    await asyncio.sleep(0)
    await env.node("a")
    await env.node("b")

    async with asyncio.timeout(TIMEOUT_S):
        changes = await watch_task

    assert names(changes) == [("ADDED", env.name("a")), ("ADDED", env.name("b"))]


async def test_two_watches_get_same_events(env: ApiEnv) -> None:
    since = await get_list_version(env, NODES)
    await env.node("a")
    await env.node("b")

    first = await collect_changes(env, NODES, since=since, count=2)

    assert await collect_changes(env, NODES, since=since, count=2) == first


async def test_watch_from_object_version_starts_after_it(env: ApiEnv) -> None:
    await env.config_map("a")
    middle = await env.api.get(await env.config_map("b"))
    await env.config_map("c")

    changes = await collect_changes(
        env, CONFIG_MAPS, since=middle["metadata"]["resourceVersion"], count=1
    )

    assert names(changes) == [("ADDED", "c")]


async def test_changes_are_decoded(env: ApiEnv) -> None:
    since = await get_list_version(env, PODS)
    await env.pod("a")

    async with watching(env.api, PODS, env.query, since) as events:
        async for event in events:
            assert isinstance(event, ObjectChange)
            assert isinstance(event.object, Pod)
            assert event.object.name == "a"
            break


async def test_undecodable_object_is_reported_in_list(env: ApiEnv) -> None:
    await env.instance("bad", spec={"cluster": 5})
    await env.instance("good", spec={"cluster": "mine"})
    page = await env.api.list(INSTANCES, env.query)

    assert [instance.name for instance in page.items] == [env.name("good")]
    [broken] = page.undecodable
    assert (broken.ref.kind, broken.ref.name) == ("Instance", env.name("bad"))
    assert broken.ref.uid
    assert "cluster" in broken.problem


async def test_undecodable_object_does_not_end_watch(env: ApiEnv) -> None:
    since = await get_list_version(env, INSTANCES)
    await env.instance("bad", spec={"cluster": 5})
    await env.instance("good", spec={"cluster": "mine"})

    async with watching(env.api, INSTANCES, env.query, since) as events:
        bad, good = await anext(events), await anext(events)

    assert isinstance(bad, Undecodable)
    assert bad.ref.name == env.name("bad")
    assert int(bad.resource_version) > int(since)
    assert isinstance(good, ObjectChange)


async def test_deletion_of_undecodable_object_is_reported(env: ApiEnv) -> None:
    bad = await env.instance("bad", spec={"cluster": 5})
    since = await get_list_version(env, INSTANCES)
    await env.delete(bad)

    async with watching(env.api, INSTANCES, env.query, since) as events:
        event = await anext(events)

    assert isinstance(event, Undecodable)
    assert (event.ref.name, event.is_deleted) == (env.name("bad"), True)
    assert event.ref.uid


async def test_watch_from_version_zero_starts_with_existing_objects(env: ApiEnv) -> None:
    await env.config_map("b")
    await env.config_map("a")
    await get_list_version(env, CONFIG_MAPS)  # a list waits for the watch cache to catch up

    changes = await collect_changes(env, CONFIG_MAPS, since="0", count=2)

    assert names(changes) == [("ADDED", "a"), ("ADDED", "b")]


async def test_no_op_write_emits_no_event(env: ApiEnv) -> None:
    ref = await env.config_map("a")
    since = await get_list_version(env, CONFIG_MAPS)
    await env.api.patch(ref, {"data": {"a": "1"}})
    await env.config_map("b")

    assert names(await collect_changes(env, CONFIG_MAPS, since=since, count=1)) == [("ADDED", "b")]


async def test_rejected_write_emits_no_event(env: ApiEnv) -> None:
    ref = await env.node("a")
    since = await get_list_version(env, NODES)
    await expect_api_error(env.api.patch(ref, {"metadata": {"uid": "another"}}))
    await env.node("b")

    assert names(await collect_changes(env, NODES, since=since, count=1)) == [
        ("ADDED", env.name("b"))
    ]


# Selectors


async def test_entering_and_leaving_label_selector(env: ApiEnv) -> None:
    ref = await env.config_map("a", labels={**env.labels, "tier": "db"})
    since = await get_list_version(env, CONFIG_MAPS)
    await env.api.patch(ref, {"metadata": {"labels": {"tier": "web"}}})
    await env.api.patch(ref, {"data": {"x": "y"}})
    await env.api.patch(ref, {"metadata": {"labels": {"tier": None}}})

    query = Query(labels=f"{env.query.labels},tier=web")
    changes = await collect_changes(env, CONFIG_MAPS, since=since, count=3, query=query)

    assert names(changes) == [("ADDED", "a"), ("MODIFIED", "a"), ("DELETED", "a")]
    assert changes[2][1]["metadata"]["labels"]["tier"] == "web"
    assert versions(changes) == sorted(set(versions(changes)))


async def test_entering_and_leaving_field_selector(env: ApiEnv) -> None:
    ref = await env.pod("a")
    since = await get_list_version(env, PODS)
    await env.bind(ref, "n1")

    unbound = Query(namespace=env.namespace, fields="spec.nodeName=")
    bound = Query(namespace=env.namespace, fields="spec.nodeName=n1")

    assert names(await collect_changes(env, PODS, since=since, count=1, query=unbound)) == [
        ("DELETED", "a")
    ]
    assert names(await collect_changes(env, PODS, since=since, count=1, query=bound)) == [
        ("ADDED", "a")
    ]


async def test_watch_by_name(env: ApiEnv) -> None:
    since = await get_list_version(env, MACHINES)
    await env.node_claim("a")
    await env.node_claim("b")

    query = Query(fields=f"metadata.name={env.name('b')}")

    assert names(await collect_changes(env, MACHINES, since=since, count=1, query=query)) == [
        ("ADDED", env.name("b"))
    ]


async def test_watch_is_scoped_to_namespace(env: ApiEnv) -> None:
    since = await get_list_version(env, PODS)
    await env.api.create(
        PODS.ref("elsewhere", "default"),
        {
            "metadata": {"generateName": "elsewhere-", "labels": env.labels},
            "spec": {"containers": [{"name": "main", "image": "img"}]},
        },
    )
    await env.pod("here")

    query = Query(namespace=env.namespace)

    assert names(await collect_changes(env, PODS, since=since, count=1, query=query)) == [
        ("ADDED", "here")
    ]


# Deletions


async def test_deleted_event_has_version_of_deletion(env: ApiEnv) -> None:
    ref = await env.config_map("a")
    last = await env.api.get(ref)
    since = await get_list_version(env, CONFIG_MAPS)
    await env.delete(ref)

    [(kind, obj)] = await collect_changes(env, CONFIG_MAPS, since=since, count=1)

    assert kind == "DELETED"
    assert int(obj["metadata"]["resourceVersion"]) > int(last["metadata"]["resourceVersion"])
    assert obj["data"] == last["data"]
    assert "deletionTimestamp" not in obj["metadata"]


async def test_deleted_event_after_last_finalizer_has_previous_state(env: ApiEnv) -> None:
    ref = await env.node_claim("a", metadata={"finalizers": ["a.b/c"]})
    since = await get_list_version(env, MACHINES)
    await env.delete(ref)
    await env.api.patch(ref, {"metadata": {"finalizers": None, "labels": {"late": "x"}}})

    changes = await collect_changes(env, MACHINES, since=since, count=2)

    assert [kind for kind, _ in changes] == ["MODIFIED", "DELETED"]
    last = changes[1][1]["metadata"]
    assert last["finalizers"] == ["a.b/c"]
    assert "late" not in last["labels"]


async def test_immediate_pod_deletion_emits_modified_then_deleted(env: ApiEnv) -> None:
    ref = await env.pod("a")
    since = await get_list_version(env, PODS)
    await env.delete(ref)

    changes = await collect_changes(env, PODS, since=since, count=2)

    assert [kind for kind, _ in changes] == ["MODIFIED", "DELETED"]
    assert [obj["metadata"]["deletionGracePeriodSeconds"] for _, obj in changes] == [0, 0]


async def test_events_of_evicted_pod(env: ApiEnv) -> None:
    ref = await env.pod("a", phase="Running")
    since = await get_list_version(env, PODS)
    await env.evict(ref)
    await env.delete(ref, grace_s=0)

    changes = await collect_changes(env, PODS, since=since, count=4)
    graces = [obj["metadata"].get("deletionGracePeriodSeconds") for _, obj in changes]

    assert [kind for kind, _ in changes] == ["MODIFIED", "MODIFIED", "MODIFIED", "DELETED"]
    assert graces == [None, 30, 0, 0]


async def test_pdb_is_updated_before_evicted_pod(env: ApiEnv) -> None:
    ref = await env.pod("a", phase="Running")
    pdb = await env.pdb()
    since = int((await env.api.get(pdb))["metadata"]["resourceVersion"])
    await env.evict(ref)
    pdb_version = int((await env.api.get(pdb))["metadata"]["resourceVersion"])
    pod_version = int((await env.api.get(ref))["metadata"]["resourceVersion"])

    assert since < pdb_version < pod_version


# Errors


async def first_event(env: ApiEnv, since: str) -> object:
    async with watching(env.api, NODES, env.query, since) as events:
        return await anext(events)


async def test_non_numeric_resource_version_is_rejected(env: ApiEnv) -> None:
    error = await expect_api_error(first_event(env, "yesterday"))

    assert (error.code, error.reason) == (500, "InternalError")
    assert error.message == (
        'resourceVersion: Invalid value: "yesterday": strconv.ParseUint: parsing "yesterday": '
        "invalid syntax"
    )


@pytest.mark.parametrize("query", [Query(labels="a b"), Query(fields="spec.color=red")])
async def test_invalid_selector_is_bad_request(env: ApiEnv, query: Query) -> None:
    error = await expect_api_error(collect_changes(env, NODES, since="0", count=1, query=query))

    assert (error.code, error.reason) == (400, "BadRequest")
