"""Server-side apply and kubectl's last-applied annotation, on every backend."""

import json

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.raw_client import RawClient, apply_as, data
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


async def create_client_side_applied(env: ApiEnv, client: RawClient, **values: str) -> JSON:
    """Create a ConfigMap as a client-side kubectl apply would."""
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, **data(**values)}
    annotated = {"name": "a", "annotations": {LAST_APPLIED: json.dumps(body)}}
    annotated_body = {**body, "metadata": annotated}
    response = await client.create(
        CONFIG_MAPS,
        annotated_body,
        namespace=env.namespace,
        fieldManager="kubectl-client-side-apply",
    )
    return response.body


async def test_kubectl_can_change_last_applied_fields(env: ApiEnv, client: RawClient) -> None:
    await create_client_side_applied(env, client, k="1")
    ref = env.ref(CONFIG_MAPS, "a")
    other_manager = await apply_as(client, ref, "other", data(k="2"))
    response = await apply_as(client, ref, "kubectl", data(k="2"))

    assert other_manager.code == 409
    assert response.body["data"] == {"k": "2"}


async def test_kubectl_apply_updates_last_applied(env: ApiEnv, client: RawClient) -> None:
    await create_client_side_applied(env, client, k="1")
    response = await apply_as(client, env.ref(CONFIG_MAPS, "a"), "kubectl", data(k="2"))

    assert response.body["metadata"]["annotations"][LAST_APPLIED] == (
        '{"apiVersion":"v1","data":{"k":"2"},"kind":"ConfigMap","metadata":{"name":"a"}}\n'
    )


async def test_last_applied_is_not_added(env: ApiEnv, client: RawClient) -> None:
    response = await apply_as(client, env.ref(CONFIG_MAPS, "a"), "kubectl", data(k="1"))

    assert "annotations" not in response.body["metadata"]


async def test_field_changed_since_last_applied_conflicts(env: ApiEnv, client: RawClient) -> None:
    await create_client_side_applied(env, client, k="1", l="1")
    ref = env.ref(CONFIG_MAPS, "a")
    await client.patch(ref, data(k="5"), fieldManager="ed")
    response = await apply_as(client, ref, "kubectl", data(k="2", l="2"))

    assert response.code == 409
    assert response.causes == [("FieldManagerConflict", 'conflict with "ed" using v1', ".data.k")]


async def test_malformed_last_applied_allows_no_takeover(env: ApiEnv, client: RawClient) -> None:
    await create_client_side_applied(env, client, k="1")
    ref = env.ref(CONFIG_MAPS, "a")
    await client.patch(
        ref, {"metadata": {"annotations": {LAST_APPLIED: "{not json"}}}, fieldManager="ed"
    )
    response = await apply_as(client, ref, "kubectl", data(k="2"))

    assert response.code == 409


async def test_no_op_apply_has_no_timestamp(env: ApiEnv, client: RawClient) -> None:
    ref = env.ref(CONFIG_MAPS, "a")
    await apply_as(client, ref, "m", data(k="1"))
    response = await apply_as(client, ref, "n", data(k="1"))
    has_time = {
        entry["manager"]: "time" in entry for entry in response.body["metadata"]["managedFields"]
    }

    assert has_time == {"m": True, "n": False}
