"""Server-side apply: merging, conflicts and errors, on every backend."""

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.raw_client import RawClient, apply_as, apply_deployment, data, fields
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, NODES, PDBS


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


# Create and merge


async def test_apply_creates_missing_object(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    body = {"metadata": {"labels": {"x": "y"}}, "data": {"k": "1"}}
    response = await apply_as(client, ref, "m", body)

    assert response.code == 201
    assert response.body["data"] == {"k": "1"}
    assert response.managed_fields == {
        ("m", "Apply"): {"f:data": {"f:k": {}}, "f:metadata": {"f:labels": {"f:x": {}}}}
    }


async def test_api_port_apply_forces_conflicts(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="1"))
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, **data(k="2")}
    response = await env.api.patch(ref, body, patch_type="apply")
    fetched = await client.get(ref)

    assert response["data"] == {"k": "2", "l": "1"}
    assert fetched.managed_fields["unmoor", "Apply"] == {"f:data": fields("k")}


async def test_repeated_apply_is_a_no_op(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    first = await apply_as(client, ref, "m", data(k="1"))
    again = await apply_as(client, ref, "m", data(k="1"))

    assert (first.code, again.code) == (201, 200)
    assert again.body == first.body


async def test_omitted_fields_are_removed(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", {"metadata": {"labels": {"x": "y"}}, **data(k="1", l="2")})
    response = await apply_as(client, ref, "m", data(k="1"))

    assert response.body["data"] == {"k": "1"}
    assert "labels" not in response.body["metadata"]
    assert response.managed_fields == {("m", "Apply"): {"f:data": fields("k")}}


async def test_omitted_field_with_another_owner_is_kept(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="2"))
    shared = await apply_as(client, ref, "n", data(k="1"))
    response = await apply_as(client, ref, "m", data(l="2"))

    assert shared.code == 200
    assert response.body["data"] == {"k": "1", "l": "2"}
    assert response.managed_fields == {
        ("m", "Apply"): {"f:data": fields("l")},
        ("n", "Apply"): {"f:data": fields("k")},
    }


async def test_sharing_ownership_bumps_resource_version(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    first = await apply_as(client, ref, "m", data(k="1"))
    shared = await apply_as(client, ref, "n", data(k="1"))

    versions = [response.body["metadata"]["resourceVersion"] for response in (first, shared)]
    assert versions[0] != versions[1]


async def test_dry_run_apply_stores_nothing(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    dry_run = await apply_as(client, ref, "m", data(k="1"), dryRun="All")
    missing = await client.get(ref)

    assert (dry_run.code, missing.code) == (201, 404)


# Conflicts


async def test_one_conflict(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1"))
    response = await apply_as(client, ref, "n", data(k="2"))

    assert (response.code, response.reason) == (409, "Conflict")
    assert response.message == 'Apply failed with 1 conflict: conflict with "m": .data.k'
    assert response.causes == [("FieldManagerConflict", 'conflict with "m"', ".data.k")]


async def test_two_conflicts_with_an_update(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="1"))
    await client.patch(ref, data(k="2", l="2"), fieldManager="ed")
    response = await apply_as(client, ref, "m", data(k="1", l="1"))

    assert response.message == (
        'Apply failed with 2 conflicts: conflicts with "ed" using v1:\n- .data.k\n- .data.l'
    )


async def test_conflicts_with_two_managers(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1"))
    await apply_as(client, ref, "n", data(l="1"))
    response = await apply_as(client, ref, "o", data(k="2", l="2"))

    assert response.message == (
        'Apply failed with 2 conflicts: conflicts with "m":\n- .data.k\n'
        'conflicts with "n":\n- .data.l'
    )
    assert [field for _, _, field in response.causes] == [".data.k", ".data.l"]


async def test_force_takes_ownership(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="1"))
    response = await apply_as(client, ref, "n", data(k="2"), force="true")

    assert response.body["data"] == {"k": "2", "l": "1"}
    assert response.managed_fields == {
        ("m", "Apply"): {"f:data": fields("l")},
        ("n", "Apply"): {"f:data": fields("k")},
    }


async def test_conflict_in_keyed_list(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    container = {"name": "main", "image": "img:2"}
    body = {"spec": {"template": {"spec": {"containers": [container]}}}}
    response = await apply_as(client, ref, "n", body)

    assert response.message == (
        'Apply failed with 1 conflict: conflict with "m": '
        '.spec.template.spec.containers[name="main"].image'
    )


async def test_update_takes_ownership_of_changed_fields(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="1"))
    response = await client.patch(ref, data(k="2", z="3"), fieldManager="ed")

    assert response.managed_fields == {
        ("m", "Apply"): {"f:data": fields("l")},
        ("ed", "Update"): {"f:data": fields("k", "z")},
    }


async def test_update_that_removes_field_drops_its_owner(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1", l="1"))
    response = await client.patch(ref, {"data": {"k": None}}, fieldManager="ed")

    assert response.managed_fields == {("m", "Apply"): {"f:data": fields("l")}}


# Lists and maps


async def test_managed_fields_of_applied_deployment(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m", replicas=2)
    response = await client.get(ref)

    main = {
        ".": {},
        **fields("image", "name"),
        "f:env": {'k:{"name":"E"}': {".": {}, **fields("name", "value")}},
        "f:ports": {'k:{"containerPort":80,"protocol":"TCP"}': {".": {}, "f:containerPort": {}}},
        "f:resources": {"f:requests": fields("cpu")},
    }
    assert response.managed_fields == {
        ("m", "Apply"): {
            "f:spec": {
                **fields("replicas", "selector"),
                "f:template": {
                    "f:metadata": {"f:labels": fields("app")},
                    "f:spec": {"f:containers": {'k:{"name":"main"}': main}},
                },
            }
        }
    }


async def test_second_manager_adds_container(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    sidecar = {"name": "side", "image": "s"}
    body = {"spec": {"template": {"spec": {"containers": [sidecar]}}}}
    response = await apply_as(client, ref, "n", body)
    containers = response.body["spec"]["template"]["spec"]["containers"]

    assert [(container["name"], container["image"]) for container in containers] == [
        ("main", "img:1"),
        ("side", "s"),
    ]
    assert containers[1]["imagePullPolicy"] == "Always"
    assert response.managed_fields["n", "Apply"]["f:spec"]["f:template"]["f:spec"][
        "f:containers"
    ] == {'k:{"name":"side"}': {".": {}, **fields("image", "name")}}


async def test_manager_removes_its_container(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    sidecar = {"name": "side", "image": "s"}
    await apply_as(client, ref, "n", {"spec": {"template": {"spec": {"containers": [sidecar]}}}})
    response = await apply_as(client, ref, "n", {"metadata": {"labels": {"x": "y"}}})
    containers = response.body["spec"]["template"]["spec"]["containers"]

    assert [container["name"] for container in containers] == ["main"]


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (["a/c"], ["a/a", "a/b", "a/c"]),
        (["a/b", "a/a"], ["a/b", "a/a"]),
        (["a/c", "a/b", "a/a"], ["a/c", "a/b", "a/a"]),
        (["a/b", "a/c"], ["a/a", "a/b", "a/c"]),
    ],
)
async def test_set_is_merged_in_order(
    env: ApiEnv, client: RawClient, config: list[str], expected: list[str]
) -> None:
    ref = await env.config_map("a", finalizers=["a/a", "a/b"])
    response = await apply_as(client, ref, "n", {"metadata": {"finalizers": config}})

    assert response.body["metadata"]["finalizers"] == expected
    owned = response.managed_fields["n", "Apply"]["f:metadata"]["f:finalizers"]
    assert owned == {f'v:"{finalizer}"': {} for finalizer in config}


async def test_atomic_list_has_one_owner(env: ApiEnv, client: RawClient) -> None:
    ref = NODES.ref(env.name("node"))
    taint = {"key": "a", "effect": "NoSchedule"}
    await apply_as(client, ref, "m", {"spec": {"taints": [taint]}})
    response = await apply_as(client, ref, "n", {"spec": {"taints": [{**taint, "key": "b"}]}})

    assert response.message.endswith(": .spec.taints")


async def test_selector_is_atomic(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(PDBS, "b")
    selector = {"matchLabels": {"a": "b"}}
    response = await apply_as(client, ref, "m", {"spec": {"minAvailable": 1, "selector": selector}})

    assert response.managed_fields == {
        ("m", "Apply"): {"f:spec": fields("minAvailable", "selector")}
    }


# Errors


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({}, "Required value: is required for apply patch"),
        ({"fieldManager": "x" * 129}, "Too long: may not be more than 128 bytes"),
    ],
)
async def test_invalid_field_manager_is_rejected(
    env: ApiEnv, client: RawClient, options: dict[str, str], cause: str
) -> None:
    response = await client.apply(env.ref(CONFIG_MAPS, "a"), data(k="1"), **options)

    assert response.code == 422
    assert response.message == f'PatchOptions.meta.k8s.io "" is invalid: fieldManager: {cause}'


async def test_force_is_rejected_for_non_apply_patch(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    response = await client.patch(ref, data(k="1"), force="true")

    assert response.code == 422
    assert response.causes == [
        ("FieldValueForbidden", "Forbidden: may not be specified for non-apply patch", "force")
    ]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"kind": "Secret"}, "invalid object type: /v1, Kind=Secret"),
        ({"apiVersion": "v2"}, "invalid object type: /v2, Kind=ConfigMap"),
        ({"apiVersion": "", "kind": ""}, "invalid object type: /, Kind="),
        (
            {"metadata": {"managedFields": [{"manager": "q"}]}},
            "metadata.managedFields must be nil",
        ),
    ],
)
async def test_invalid_apply_configuration_is_rejected(
    env: ApiEnv, client: RawClient, body: JSON, message: str
) -> None:
    ref = await env.config_map("a")
    response = await apply_as(client, ref, "m", body)

    assert (response.code, response.message) == (400, message)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"x": 1}, ".x: field not declared in schema"),
        (
            {"data": {"k": 9}},
            ".data.k: expected string, got &value.valueUnstructured{Value:9}",
        ),
        ({"data": [1]}, ".data: expected map, got &{[1]}"),
        (
            {"data": "q", "immutable": "x"},
            "errors:\n  .data: expected map, got &{q}\n  .immutable: expected boolean, got &{x}",
        ),
        (
            {"metadata": {"finalizers": ["a/b", "a/b"]}},
            '.metadata.finalizers: duplicate entries for key [="a/b"]',
        ),
    ],
)
async def test_schema_violations_are_reported(
    env: ApiEnv, client: RawClient, body: JSON, message: str
) -> None:
    ref = await env.config_map("a")
    response = await apply_as(client, ref, "m", body)
    text = "failed to create typed patch object (/a; /v1, Kind=ConfigMap): "

    assert (response.code, response.reason) == (500, "")
    # kube-apiserver lists multiple errors in any order.
    assert sorted(response.message.split("\n")) == sorted((text + message).split("\n"))


async def test_apply_with_stale_version_conflicts(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    body = {"metadata": {"resourceVersion": "1"}, "data": {"k": "1"}}
    response = await apply_as(client, ref, "m", body)

    assert (response.code, response.reason) == (409, "Conflict")
    assert "the object has been modified" in response.message


async def test_apply_with_uid_of_missing_object_conflicts(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "gone")
    response = await apply_as(client, ref, "m", {"metadata": {"uid": "1"}})

    assert (response.code, response.reason) == (409, "Conflict")
    assert response.message.endswith(
        "uid mismatch: the provided object specified uid 1, and no existing object was found"
    )


async def test_apply_with_mismatched_name_is_rejected(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    response = await apply_as(client, ref, "m", {"metadata": {"name": "b"}})

    assert response.code == 400
    assert response.message == "the name of the object (b) does not match the name on the URL (a)"


async def test_status_apply_to_missing_object_is_not_found(env: ApiEnv, client: RawClient) -> None:
    ref = NODES.ref(env.name("nothing"))
    response = await client.apply(ref, {"status": {}}, subresource="status", fieldManager="m")

    assert (response.code, response.reason) == (404, "NotFound")
