"""JSON patch and strategic merge patch, on every backend."""

from typing import Any

import pytest

from tests.support.contract.api_backends import WORKLOAD, ApiEnv, expect_api_error
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DEPLOYMENTS
from unmoor.runtime.ports import PatchType

# JSON patch


async def test_json_patch_operations(env: ApiEnv) -> None:
    ref = await env.config_map(finalizers=["a.b/c", "a.b/d"])
    operations = [
        {"op": "test", "path": "/data/a", "value": "1"},
        {"op": "add", "path": "/data/b", "value": "2"},
        {"op": "move", "from": "/data/a", "path": "/data/c"},
        {"op": "remove", "path": "/metadata/finalizers/0"},
        {"op": "add", "path": "/metadata/finalizers/-", "value": "a.b/e"},
        {"op": "add", "path": "/metadata/labels/x~1y", "value": "z"},
    ]
    patched = await env.api.patch(ref, operations, patch_type="json")

    assert patched["data"] == {"b": "2", "c": "1"}
    assert patched["metadata"]["finalizers"] == ["a.b/d", "a.b/e"]
    assert patched["metadata"]["labels"]["x/y"] == "z"


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "test", "path": "/data/a", "value": "2"},
        {"op": "remove", "path": "/data/none"},
        {"op": "add", "path": "/none/none", "value": "x"},
        {"op": "move", "from": "/data/none", "path": "/data/x"},
    ],
    ids=lambda operation: operation["op"],
)
async def test_failed_json_patch_changes_nothing(env: ApiEnv, operation: JSON) -> None:
    ref = await env.config_map()
    before = await env.api.get(ref)
    adding = {"op": "add", "path": "/data/new", "value": "x"}
    error = await expect_api_error(env.api.patch(ref, [adding, operation], patch_type="json"))

    assert (error.code, error.reason) == (422, "Invalid")
    assert error.message == "the server rejected our request due to an error in our request"
    assert await env.api.get(ref) == before


async def test_json_patch_replace_adds_missing_member(env: ApiEnv) -> None:
    ref = await env.config_map()
    operation = {"op": "replace", "path": "/data/new", "value": "x"}

    assert (await env.api.patch(ref, [operation], patch_type="json"))["data"]["new"] == "x"


@pytest.mark.parametrize(
    ("patch_type", "body"), [("json", {"a": 1}), ("merge", [1]), ("strategic", [1])]
)
async def test_patch_of_wrong_json_type_is_rejected(
    env: ApiEnv, patch_type: PatchType, body: Any
) -> None:
    ref = await env.config_map()
    error = await expect_api_error(env.api.patch(ref, body, patch_type=patch_type))

    assert (error.code, error.reason) == (400, "BadRequest")


# Strategic merge patch


@pytest.mark.parametrize(
    ("before", "patch", "expected"),
    [
        ("AB", {"conditions": "C"}, "CAB"),
        ("AB", {"conditions": "BC"}, "ABC"),
        ("AB", {"conditions": "BA"}, "BA"),
        ("ABC", {"conditions": "CA"}, "BCA"),
        ("ABC", {"conditions": "DB"}, "DABC"),
        ("ABC", {"conditions": "BD"}, "ABDC"),
        ("ABC", {"$setElementOrder/conditions": "CBA"}, "CBA"),
        ("ABC", {"$setElementOrder/conditions": "CD", "conditions": "D"}, "ABCD"),
    ],
)
async def test_strategic_lists_merge_by_key(
    env: ApiEnv, before: str, patch: dict[str, str], expected: str
) -> None:
    ref = await env.node()
    await env.set_status(ref, {"conditions": [_condition(item, "True") for item in before]})
    body = {
        name: [{"type": item} if "$" in name else _condition(item, "False") for item in letters]
        for name, letters in patch.items()
    }
    patched = await env.api.patch(
        ref, {"status": body}, patch_type="strategic", subresource="status"
    )
    merged = patched["status"]["conditions"]

    assert "".join(item["type"] for item in merged) == expected
    changed = {item["type"] for item in merged if item["status"] == "False"}
    assert changed == set(patch.get("conditions", ""))


def _condition(kind: str, status: str) -> JSON:
    return {"type": kind, "status": status, "reason": "Kept"}


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([{"type": "B", "$patch": "delete"}], "AC"),
        ([{"$patch": "replace"}, {"type": "Q", "status": "True"}], "Q"),
    ],
)
async def test_strategic_list_directives(env: ApiEnv, items: list[JSON], expected: str) -> None:
    ref = await env.node()
    await env.set_status(ref, {"conditions": [_condition(item, "True") for item in "ABC"]})
    body = {"status": {"conditions": items}}
    patched = await env.api.patch(ref, body, patch_type="strategic", subresource="status")

    assert "".join(item["type"] for item in patched["status"]["conditions"]) == expected


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ({"finalizers": ["c/c"]}, ["c/c", "a/a", "b/b"]),
        ({"finalizers": ["b/b", "c/c"]}, ["a/a", "b/b", "c/c"]),
        ({"$deleteFromPrimitiveList/finalizers": ["a/a"]}, ["b/b"]),
        ({"$setElementOrder/finalizers": ["b/b", "a/a"]}, ["b/b", "a/a"]),
        ({"finalizers": None}, None),
    ],
)
async def test_strategic_merge_of_primitive_lists(
    env: ApiEnv, patch: JSON, expected: list[str] | None
) -> None:
    ref = await env.config_map(finalizers=["a/a", "b/b"])
    patched = await env.api.patch(ref, {"metadata": patch}, patch_type="strategic")

    assert patched["metadata"].get("finalizers") == expected


async def test_strategic_patch_replaces_taints(env: ApiEnv) -> None:
    ref = await env.node()
    body = {"spec": {"taints": [{"key": "b", "effect": "NoSchedule"}]}}
    patched = await env.api.patch(ref, body, patch_type="strategic")

    assert patched["spec"]["taints"] == body["spec"]["taints"]


async def test_strategic_merge_of_containers(env: ApiEnv) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    containers = [{"name": "main", "image": "img:2"}, {"name": "side", "image": "s"}]
    body = {"spec": {"template": {"spec": {"containers": containers}}}}
    patched = await env.api.patch(env.ref(DEPLOYMENTS, "web"), body, patch_type="strategic")
    merged = patched["spec"]["template"]["spec"]["containers"]

    assert [(item["name"], item["image"]) for item in merged] == [("main", "img:2"), ("side", "s")]


async def test_strategic_patch_without_merge_key_fails(env: ApiEnv) -> None:
    ref = await env.node()
    await env.set_status(ref, {"conditions": [_condition("A", "True")]})
    body = {"status": {"conditions": [{"status": "True"}]}}
    error = await expect_api_error(
        env.api.patch(ref, body, patch_type="strategic", subresource="status")
    )

    assert error.code == 500


async def test_custom_kinds_reject_strategic_patch(env: ApiEnv) -> None:
    ref = await env.node_claim()
    error = await expect_api_error(env.api.patch(ref, {"spec": {}}, patch_type="strategic"))

    assert (error.code, error.reason) == (415, "UnsupportedMediaType")
