"""Get, list and create through the Api port, on every backend."""

from typing import Any

import pytest

from tests.support.contract.api_backends import ApiEnv, causes, exists, expect_api_error
from unmoor.model.kinds import (
    CONFIG_MAPS,
    MACHINES,
    NAMESPACES,
    NODES,
    PODS,
    Resource,
)
from unmoor.runtime.ports import Query

# Reads


async def test_created_object_can_be_read(env: ApiEnv) -> None:
    created = await env.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"k": "v"}})

    fetched = await env.api.get(env.ref(CONFIG_MAPS, "a"))

    assert fetched["data"] == {"k": "v"}
    assert fetched["metadata"] == created["metadata"]
    assert fetched["kind"] == "ConfigMap"
    assert fetched["apiVersion"] == "v1"


@pytest.mark.parametrize(
    ("resource", "name"),
    [(NODES, "nodes"), (PODS, "pods"), (MACHINES, "machines.karpenter.sh")],
    ids=["node", "pod", "custom"],
)
async def test_missing_object_is_not_found(env: ApiEnv, resource: Resource[Any], name: str) -> None:
    error = await expect_api_error(env.api.get(env.ref(resource, "nonexistent")))

    assert (error.code, error.reason) == (404, "NotFound")
    assert error.message == f'{name} "nonexistent" not found'
    assert error.status["details"]["kind"] == resource.plural
    assert error.status["details"]["name"] == "nonexistent"


async def test_list_is_sorted_by_name_and_decoded(env: ApiEnv) -> None:
    for name in ("b", "c", "a"):
        await env.pod(name)

    page = await env.api.list(PODS, env.query)

    assert [pod.name for pod in page.items] == ["a", "b", "c"]
    assert page.next == ""
    assert int(page.resource_version) > 0


async def test_raw_lists_have_every_field(env: ApiEnv) -> None:
    await env.config_map()

    page = await env.api.list(CONFIG_MAPS.raw(), env.query)

    assert page.items[0]["data"] == {"a": "1"}


async def test_list_is_scoped_to_namespace(env: ApiEnv) -> None:
    await env.config_map()

    in_namespace = await env.api.list(CONFIG_MAPS, Query(namespace=env.namespace))
    other_namespace = await env.api.list(CONFIG_MAPS, Query(namespace="nowhere"))

    assert [item.name for item in in_namespace.items if item.name != "kube-root-ca.crt"] == [
        "config"
    ]
    assert other_namespace.items == ()


@pytest.mark.parametrize(
    ("selector", "names"),
    [
        ("tier=web", ["a"]),
        ("tier!=web", ["b", "c"]),
        ("tier in (web,db)", ["a", "b"]),
        ("tier notin (web)", ["b", "c"]),
        ("tier", ["a", "b"]),
        ("!tier", ["c"]),
        ("tier=web,tier=db", []),
    ],
)
async def test_label_selectors(env: ApiEnv, selector: str, names: list[str]) -> None:
    for name, tier in (("a", {"tier": "web"}), ("b", {"tier": "db"}), ("c", {})):
        await env.config_map(name, labels=env.labels | tier)

    page = await env.api.list(CONFIG_MAPS, Query(labels=f"{env.query.labels},{selector}"))

    assert [item.name for item in page.items] == names


@pytest.mark.parametrize(
    ("selector", "names"),
    [
        ("spec.nodeName=n1", ["a"]),
        ("spec.nodeName=", ["c"]),
        ("spec.nodeName!=n1", ["b", "c"]),
        ("status.phase=Running", ["b"]),
        ("status.phase!=Running", ["a", "c"]),
        ("metadata.name=b", ["b"]),
        ("metadata.name!=b,spec.nodeName!=n1", ["c"]),
    ],
)
async def test_field_selectors_of_pods(env: ApiEnv, selector: str, names: list[str]) -> None:
    await env.pod("a", spec={"nodeName": "n1"})
    await env.pod("b", phase="Running")
    await env.pod("c")

    page = await env.api.list(PODS, Query(namespace=env.namespace, fields=selector))

    assert [pod.name for pod in page.items] == names


@pytest.mark.parametrize(("value", "stem"), [("true", "a"), ("false", "b")])
async def test_field_selector_of_cordoned_nodes(env: ApiEnv, value: str, stem: str) -> None:
    await env.node("a", spec={"unschedulable": True})
    await env.node("b")

    query = Query(labels=env.query.labels, fields=f"spec.unschedulable={value}")
    page = await env.api.list(NODES, query)

    assert [node.name for node in page.items] == [env.name(stem)]


async def test_field_selector_of_a_custom_kind(env: ApiEnv) -> None:
    await env.node_claim("a")
    await env.node_claim("b")

    query = Query(labels=env.query.labels, fields=f"metadata.name={env.name('b')}")
    page = await env.api.list(MACHINES, query)

    assert [node_claim.name for node_claim in page.items] == [env.name("b")]


@pytest.mark.parametrize(
    "query", [Query(labels="a b"), Query(labels="a in ()x"), Query(fields="spec.color=red")]
)
async def test_invalid_selector_is_bad_request(env: ApiEnv, query: Query) -> None:
    error = await expect_api_error(env.api.list(NODES, query))

    assert (error.code, error.reason) == (400, "BadRequest")


async def test_pages_come_from_one_snapshot(env: ApiEnv) -> None:
    for number in range(5):
        await env.config_map(f"c{number}")

    first = await env.api.list(CONFIG_MAPS, env.query, limit=2)
    await env.config_map("c9")
    await env.delete(env.ref(CONFIG_MAPS, "c4"))
    second = await env.api.list(CONFIG_MAPS, env.query, limit=2, continue_token=first.next)
    third = await env.api.list(CONFIG_MAPS, env.query, limit=2, continue_token=second.next)

    pages = [[item.name for item in page.items] for page in (first, second, third)]
    assert pages == [["c0", "c1"], ["c2", "c3"], ["c4"]]
    assert third.next == ""
    assert first.resource_version == second.resource_version == third.resource_version


async def test_partial_page_has_no_continue_token(env: ApiEnv) -> None:
    await env.config_map()

    page = await env.api.list(CONFIG_MAPS, env.query, limit=2)

    assert page.next == ""


async def test_invalid_continue_token_is_bad_request(env: ApiEnv) -> None:
    error = await expect_api_error(env.api.list(CONFIG_MAPS, limit=2, continue_token="nonsense"))

    assert (error.code, error.reason) == (400, "BadRequest")


# Creation


async def test_new_object_gets_server_set_metadata(env: ApiEnv) -> None:
    first = await env.create(CONFIG_MAPS, {"metadata": {"name": "a", "uid": "mine"}})
    second = await env.create(CONFIG_MAPS, {"metadata": {"name": "b"}})

    assert len(first["metadata"]["uid"]) == 36
    assert first["metadata"]["uid"] != second["metadata"]["uid"]
    assert int(first["metadata"]["resourceVersion"]) < int(second["metadata"]["resourceVersion"])
    assert first["metadata"]["creationTimestamp"].endswith("Z")
    assert first["metadata"]["namespace"] == env.namespace


async def test_duplicate_name_already_exists(env: ApiEnv) -> None:
    await env.config_map("a")

    error = await expect_api_error(env.config_map("a"))

    assert (error.code, error.reason) == (409, "AlreadyExists")
    assert error.message == 'configmaps "a" already exists'


async def test_generate_name_adds_suffix(env: ApiEnv) -> None:
    created = await env.create(CONFIG_MAPS, {"metadata": {"generateName": "some-"}})

    assert len(created["metadata"]["name"]) == len("some-") + 5
    assert await exists(env.api, env.ref(CONFIG_MAPS, created["metadata"]["name"]))


async def test_dry_run_creates_nothing(env: ApiEnv) -> None:
    created = await env.create(CONFIG_MAPS, {"metadata": {"name": "a"}}, dry_run=True)

    assert created["metadata"]["uid"]
    assert "resourceVersion" not in created["metadata"]
    assert not await exists(env.api, env.ref(CONFIG_MAPS, "a"))


@pytest.mark.parametrize(
    ("name", "reason"), [("Bad_Name", "FieldValueInvalid"), ("", "FieldValueRequired")]
)
async def test_invalid_name_is_rejected(env: ApiEnv, name: str, reason: str) -> None:
    error = await expect_api_error(env.create(NODES, {"metadata": {"name": name}}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert error.message.startswith(f'Node "{name}" is invalid: metadata.name: ')
    assert causes(error) == [(reason, "metadata.name")]


async def test_create_with_resource_version_is_rejected(env: ApiEnv) -> None:
    error = await expect_api_error(
        env.create(CONFIG_MAPS, {"metadata": {"name": "a", "resourceVersion": "7"}})
    )

    assert error.code == 500
    assert error.message == "resourceVersion should not be set on objects to be created"


async def test_mismatched_kind_is_rejected(env: ApiEnv) -> None:
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}
    error = await expect_api_error(env.api.create(env.ref(CONFIG_MAPS, "a"), body))

    assert (error.code, error.reason) == (400, "BadRequest")


async def test_mismatched_namespace_is_rejected(env: ApiEnv) -> None:
    body = {"metadata": {"name": "a", "namespace": "elsewhere"}}
    error = await expect_api_error(env.create(CONFIG_MAPS, body))

    assert (error.code, error.reason) == (400, "BadRequest")


async def test_create_in_missing_namespace_is_not_found(env: ApiEnv) -> None:
    body = {"metadata": {"name": "a"}}
    error = await expect_api_error(env.api.create(CONFIG_MAPS.ref("a", "nowhere"), body))

    assert (error.code, error.reason) == (404, "NotFound")
    assert error.message == 'namespaces "nowhere" not found'


async def test_create_in_terminating_namespace_is_forbidden(env: ApiEnv) -> None:
    terminating = await env.delete(NAMESPACES.ref(env.namespace))
    error = await expect_api_error(env.config_map())

    assert terminating["status"]["phase"] == "Terminating"
    assert (error.code, error.reason) == (403, "Forbidden")
    assert causes(error) == [("NamespaceTerminating", "metadata.namespace")]


async def test_system_namespaces_exist(env: ApiEnv) -> None:
    assert (await env.api.get(NAMESPACES.ref("default")))["status"]["phase"] == "Active"
    assert await exists(env.api, NAMESPACES.ref("kube-system"))
