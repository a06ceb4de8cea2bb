"""Wrong types, unknown fields and duplicate fields, on every backend."""

import json
from typing import Any

import pytest

from tests.support.builders import pod_manifest
from tests.support.contract.api_backends import TEMPLATE, WORKLOAD, ApiEnv
from tests.support.contract.raw_client import RawClient, RawResponse
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    LEASES,
    MACHINES,
    NODES,
    PDBS,
    PODS,
    Resource,
)

UNMARSHAL = "json: cannot unmarshal "
TIME = "2006-01-02T15:04:05Z07:00"
QUANTITY = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


async def dry_run_create(
    env: ApiEnv, client: RawClient, resource: Resource[Any], body: JSON | str, **options: str
) -> RawResponse:
    namespace = env.namespace if resource.is_namespaced else ""
    return await client.create(resource, body, namespace=namespace, dryRun="All", **options)


def deployment(**spec: object) -> JSON:
    return {"metadata": {"name": "x"}, "spec": {**WORKLOAD, **spec}}


# Wrong types

REPLICAS = "Go struct field DeploymentSpec.spec.replicas of type int32"
SPEC = "Go struct field PodSpec.spec."
PDB_SPEC = "Go struct field PodDisruptionBudgetSpec.spec."


@pytest.mark.parametrize(
    ("value", "json_type"),
    [
        ("x", "string"),
        (1.5, "number 1.5"),
        (2**40, "number 1099511627776"),
        (True, "bool"),
        ([], "array"),
        ({}, "object"),
    ],
)
async def test_non_int32_replicas_are_rejected(
    env: ApiEnv, client: RawClient, value: object, json_type: str
) -> None:
    response = await dry_run_create(env, client, DEPLOYMENTS, deployment(replicas=value))

    assert (response.code, response.reason) == (400, "BadRequest")
    assert response.message == (
        'Deployment in version "v1" cannot be handled as a Deployment: '
        f"{UNMARSHAL}{json_type} into {REPLICAS}"
    )


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"nodeName": 1}, f"number into {SPEC}nodeName of type string"),
        ({"hostNetwork": "yes"}, f"string into {SPEC}hostNetwork of type bool"),
        ({"containers": {}}, f"object into {SPEC}containers of type []v1.Container"),
        ({"containers": ["x"]}, f"string into {SPEC}containers of type v1.Container"),
        ({"nodeSelector": "q"}, f"string into {SPEC}nodeSelector of type map[string]string"),
        ({"nodeSelector": {"a": 1}}, f"number into {SPEC}nodeSelector of type string"),
        (
            {"containers": [{"name": "c", "image": 3}]},
            "number into Go struct field Container.spec.containers.image of type string",
        ),
    ],
)
async def test_wrong_types_in_a_pod(
    env: ApiEnv, client: RawClient, spec: JSON, problem: str
) -> None:
    response = await dry_run_create(env, client, PODS, pod_manifest("x", **spec))

    assert response.code == 400
    assert (
        response.message == f'Pod in version "v1" cannot be handled as a Pod: {UNMARSHAL}{problem}'
    )


@pytest.mark.parametrize(
    ("resource", "body", "problem"),
    [
        (
            PODS,
            {"spec": "q"},
            f"{UNMARSHAL}string into Go struct field Pod.spec of type v1.PodSpec",
        ),
        (
            CONFIG_MAPS,
            {"metadata": {"labels": {"a": 1}}},
            f"{UNMARSHAL}number into Go struct field ObjectMeta.metadata.labels of type string",
        ),
        (
            CONFIG_MAPS,
            {"metadata": {"finalizers": "a"}},
            (
                f"{UNMARSHAL}string into Go struct field ObjectMeta.metadata.finalizers of type "
                "[]string"
            ),
        ),
        (
            CONFIG_MAPS,
            {"data": {"a": 1}},
            f"{UNMARSHAL}number into Go struct field ConfigMap.data of type string",
        ),
        (CONFIG_MAPS, {"binaryData": {"a": "!!"}}, "illegal base64 data at input byte 0"),
        (NODES, {"status": {"capacity": {"cpu": True}}}, QUANTITY),
        (NODES, {"status": {"capacity": {"cpu": {}}}}, QUANTITY),
        (
            NODES,
            {"spec": {"taints": [{"key": "a", "timeAdded": "yesterday"}]}},
            f'parsing time "yesterday" as "{TIME}": cannot parse "yesterday" as "2006"',
        ),
        (
            NODES,
            {"spec": {"taints": [{"key": "a", "timeAdded": 5}]}},
            f"{UNMARSHAL}number into Go struct field Taint.spec.taints.timeAdded of type string",
        ),
        (
            PDBS,
            {"spec": {"minAvailable": True}},
            f"{UNMARSHAL}bool into {PDB_SPEC}minAvailable of type int32",
        ),
        (
            LEASES,
            {"spec": {"renewTime": "x"}},
            'parsing time "x" as "2006-01-02T15:04:05.000000Z07:00": cannot parse "x" as "2006"',
        ),
    ],
)
async def test_wrong_types(
    env: ApiEnv, client: RawClient, resource: Resource[Any], body: JSON, problem: str
) -> None:
    response = await dry_run_create(env, client, resource, {"metadata": {"name": "x"}, **body})
    kind = resource.kind

    assert (response.code, response.reason) == (400, "BadRequest")
    assert response.message == (
        f'{kind} in version "{resource.version}" cannot be handled as a {kind}: {problem}'
    )


async def test_non_object_metadata_is_rejected(env: ApiEnv, client: RawClient) -> None:
    response = await dry_run_create(env, client, PODS, {"metadata": "q"})

    assert (response.code, response.reason) == (400, "BadRequest")
    assert response.message.endswith(
        f"{UNMARSHAL}string into Go struct field Pod.metadata of type v1.ObjectMeta"
    )


async def test_a_wrong_type_in_the_metadata_of_a_custom_object(
    env: ApiEnv, client: RawClient
) -> None:
    type_meta = {"apiVersion": MACHINES.api_version, "kind": "Machine"}
    meta = {"name": "x", "labels": {"a": 1}}
    response = await dry_run_create(env, client, MACHINES, {**type_meta, "metadata": meta})

    assert response.code == 400
    assert response.message == (
        'Machine in version "v1alpha5" cannot be handled as a Machine: '
        f"{UNMARSHAL}number into Go struct field ObjectMeta.labels of type string"
    )


@pytest.mark.parametrize("patch_type", ["merge", "json"])
async def test_a_wrong_type_in_a_patch(env: ApiEnv, client: RawClient, patch_type: str) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    operation = {"op": "replace", "path": "/spec/replicas", "value": "x"}
    body = {"spec": {"replicas": "x"}} if patch_type == "merge" else [operation]
    response = await client.patch(env.ref(DEPLOYMENTS, "web"), body, patch_type=patch_type)  # type: ignore[arg-type]

    assert (response.code, response.reason) == (422, "Invalid")
    assert response.message.endswith(f'": {UNMARSHAL}string into {REPLICAS}')
    assert [(reason, field) for reason, _, field in response.causes] == [
        ("FieldValueInvalid", "patch")
    ]


async def test_a_wrong_type_in_a_strategic_patch(env: ApiEnv, client: RawClient) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    ref = env.ref(DEPLOYMENTS, "web")
    response = await client.patch(ref, {"spec": {"replicas": "x"}}, patch_type="strategic")

    assert (response.code, response.reason) == (422, "Invalid")
    assert response.message.startswith(
        ' "" is invalid: patch: Invalid value: "map[spec:map[replicas:x]]": '
    )


async def test_a_wrong_type_in_a_put(env: ApiEnv, client: RawClient) -> None:
    body = {"metadata": {"name": "web"}, "spec": WORKLOAD}
    await env.create(DEPLOYMENTS, body)
    type_meta = {"apiVersion": "apps/v1", "kind": "Deployment"}
    changed = {**type_meta, **body, "spec": {**WORKLOAD, "replicas": "x"}}
    response = await client.replace(env.ref(DEPLOYMENTS, "web"), changed)

    assert (response.code, response.reason) == (400, "BadRequest")
    assert response.message.endswith(f"{UNMARSHAL}string into {REPLICAS}")


# Unknown and duplicate fields


@pytest.mark.parametrize("validation", ["", "Ignore", "Warn", "Strict"])
async def test_unknown_fields(env: ApiEnv, client: RawClient, validation: str) -> None:
    body = {**deployment(foo=1), "bar": {"x": 1}}
    body["metadata"] = {"name": "x", "baz": 1}
    options = {"fieldValidation": validation} if validation else {}
    response = await dry_run_create(env, client, DEPLOYMENTS, body, **options)
    messages = [f'unknown field "{name}"' for name in ("metadata.baz", "spec.foo", "bar")]

    if validation == "Strict":
        assert (response.code, response.reason) == (400, "BadRequest")
        assert response.message == (
            'Deployment in version "v1" cannot be handled as a Deployment: '
            f"strict decoding error: {', '.join(messages)}"
        )
        return
    assert response.code == 201
    assert list(response.warnings) == ([] if validation == "Ignore" else messages)
    assert "bar" not in response.body
    assert "foo" not in response.body["spec"]


async def test_field_names_are_case_sensitive(env: ApiEnv, client: RawClient) -> None:
    body = {"metadata": {"name": "x"}, "spec": {"Containers": [{"Name": "c", "image": "i"}]}}
    response = await dry_run_create(env, client, PODS, body, fieldValidation="Strict")

    assert response.message.endswith('strict decoding error: unknown field "spec.Containers"')


@pytest.mark.parametrize("validation", ["Warn", "Strict"])
async def test_duplicate_fields(env: ApiEnv, client: RawClient, validation: str) -> None:
    text = '{"metadata":{"name":"a","name":"b"},"data":{"k":"1","k":"2"}}'
    response = await dry_run_create(env, client, CONFIG_MAPS, text, fieldValidation=validation)
    messages = ['duplicate field "metadata.name"', 'duplicate field "data.k"']

    if validation == "Strict":
        assert response.code == 400
        assert response.message.endswith(f"strict decoding error: {', '.join(messages)}")
    else:
        assert list(response.warnings) == messages
        assert (response.body["metadata"]["name"], response.body["data"]) == ("b", {"k": "2"})


@pytest.mark.parametrize("validation", ["Warn", "Strict"])
async def test_unknown_fields_of_a_custom_object(
    env: ApiEnv, client: RawClient, validation: str
) -> None:
    body = {
        "apiVersion": MACHINES.api_version,
        "kind": "Machine",
        "metadata": {"name": "x", "foo": 1},
        "spec": {"foo": 1, "resources": {"bar": 1}, "taints": [{"key": "a", "x": 1}]},
        "top": 1,
    }
    response = await dry_run_create(env, client, MACHINES, body, fieldValidation=validation)
    paths = ("metadata.foo", "spec.foo", "spec.resources.bar", "spec.taints[0].x", "top")
    messages = [f'unknown field "{path}"' for path in paths]

    if validation == "Strict":
        assert response.code == 400
        assert response.message.endswith(f"strict decoding error: {', '.join(messages)}")
    else:
        assert list(response.warnings) == messages
        assert response.body["spec"] == {"resources": {}, "taints": [{"key": "a"}]}


@pytest.mark.parametrize("patch_type", ["merge", "strategic", "json"])
@pytest.mark.parametrize("validation", ["Warn", "Strict"])
async def test_unknown_fields_in_a_patch(
    env: ApiEnv, client: RawClient, patch_type: str, validation: str
) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    operation = {"op": "add", "path": "/spec/foo", "value": 1}
    body: object = [operation] if patch_type == "json" else {"spec": {"foo": 1}}
    ref = env.ref(DEPLOYMENTS, "web")
    options = {"fieldValidation": validation}
    response = await client.patch(ref, body, patch_type=patch_type, **options)  # type: ignore[arg-type]

    if validation == "Strict":
        assert (response.code, response.reason) == (422, "Invalid")
        assert response.message.endswith('": strict decoding error: unknown field "spec.foo"')
    else:
        assert (response.code, response.warnings) == (200, ('unknown field "spec.foo"',))
        assert "foo" not in response.body["spec"]


async def test_unknown_fields_in_a_put(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    type_meta = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}
    response = await client.replace(ref, {**type_meta, "foo": 1}, fieldValidation="Strict")

    assert response.code == 400
    assert response.message.endswith('strict decoding error: unknown field "foo"')


async def test_duplicate_fields_in_merge_patch(env: ApiEnv, client: RawClient) -> None:
    ref = await env.config_map("a")
    text = '{"data":{"k":"1","k":"2"}}'
    rejected = await client.patch(ref, text, fieldValidation="Strict")
    warned = await client.patch(ref, text)

    assert rejected.code == 422
    assert rejected.message.endswith('strict decoding error: duplicate field "data.k"')
    assert warned.warnings == ('duplicate field "data.k"',)
    assert warned.body["data"]["k"] == "2"


async def test_duplicate_fields_in_apply(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    type_meta = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}})
    text = type_meta[:-1] + ',"data":{"k":"1","k":"2"}}'
    options = {"fieldManager": "m"}
    rejected = await client.patch(
        ref, text, patch_type="apply", fieldValidation="Strict", **options
    )
    warned = await client.patch(ref, text, patch_type="apply", **options)

    assert (rejected.code, rejected.reason) == (400, "BadRequest")
    assert 'key "k" already set in map' in rejected.message
    assert ['key "k" already set in map' in warning for warning in warned.warnings] == [True]


async def test_unknown_field_in_pod_template(env: ApiEnv, client: RawClient) -> None:
    container = {"name": "main", "image": "i", "q": 1}
    template = {**TEMPLATE, "spec": {"containers": [container]}}
    response = await dry_run_create(
        env, client, DEPLOYMENTS, deployment(template=template), fieldValidation="Strict"
    )

    assert response.message.endswith(
        'strict decoding error: unknown field "spec.template.spec.containers[0].q"'
    )
