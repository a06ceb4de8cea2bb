"""Fields that the server sets or omits by itself, on every backend."""

import pytest

from tests.support.contract.api_backends import WORKLOAD, ApiEnv, causes, expect_api_error
from tests.support.contract.raw_client import RawClient, apply_deployment
from unmoor.model.kinds import DAEMON_SETS, JOBS

TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"


@pytest.fixture
def client(env: ApiEnv) -> RawClient:
    return RawClient.from_env(env)


# Scale


async def test_put_to_scale_subresource(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m")
    scale = (await client.get(ref, "scale")).body
    response = await client.replace(ref, {**scale, "spec": {"replicas": 3}}, subresource="scale")
    stale = await client.replace(ref, {**scale, "spec": {"replicas": 4}}, subresource="scale")

    assert response.body["spec"] == {"replicas": 3}
    assert (await env.api.get(ref))["spec"]["replicas"] == 3
    assert (stale.code, stale.reason) == (409, "Conflict")


async def test_scale_omits_zero_replicas(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m", replicas=0)
    scale = (await client.get(ref, "scale")).body

    assert scale["spec"] == {}
    assert scale["status"]["replicas"] == 0


# Stored fields


@pytest.mark.parametrize("key", ["not ok", "a/b/c", "UP.example/-x", "x" * 64])
async def test_invalid_annotation_keys_are_rejected(env: ApiEnv, key: str) -> None:
    error = await expect_api_error(env.config_map(annotations={key: "x"}))

    assert error.code == 422
    assert causes(error) == [("FieldValueInvalid", "metadata.annotations")]


async def test_annotation_keys_may_be_upper_case(env: ApiEnv) -> None:
    ref = await env.config_map(annotations={"A.Example/B": "any words at all"})

    assert (await env.api.get(ref))["metadata"]["annotations"] == {
        "A.Example/B": "any words at all"
    }


async def test_pod_status_gets_zero_values(env: ApiEnv) -> None:
    ref = await env.pod()
    container = {"name": "main", "image": "i", "imageID": "", "ready": True, "restartCount": 0}
    condition = {"type": "Ready", "status": "True"}
    status = {"conditions": [condition], "containerStatuses": [container]}
    updated = await env.set_status(ref, status)

    assert updated["status"]["conditions"] == [
        {**condition, "lastProbeTime": None, "lastTransitionTime": None}
    ]
    assert updated["status"]["containerStatuses"] == [{**container, "state": {}, "lastState": {}}]


async def test_node_status_gets_zero_values(env: ApiEnv) -> None:
    ref = await env.node()
    created = (await env.api.get(ref))["status"]
    status = {
        "nodeInfo": {"architecture": "arm64"},
        "conditions": [{"type": "X", "status": "True"}],
    }
    updated = (await env.set_status(ref, status))["status"]

    assert created["daemonEndpoints"] == {"kubeletEndpoint": {"Port": 0}}
    assert created["nodeInfo"].keys() >= {"architecture", "kubeletVersion", "osImage"}
    assert set(created["nodeInfo"].values()) == {""}
    assert updated["nodeInfo"] == {**created["nodeInfo"], "architecture": "arm64"}
    times = {"lastHeartbeatTime": None, "lastTransitionTime": None}
    assert {"type": "X", "status": "True", **times} in updated["conditions"]


async def test_zero_counters_are_omitted(env: ApiEnv, client: RawClient) -> None:
    ref = await apply_deployment(env, client, "m", replicas=0)
    zeroes = dict.fromkeys(("replicas", "readyReplicas", "unavailableReplicas"), 0)
    updated = await env.set_status(ref, {**zeroes, "observedGeneration": 1})
    meta = {"name": "sum"}
    template = {**WORKLOAD["template"]["spec"], "restartPolicy": "Never"}
    await env.create(JOBS, {"metadata": meta, "spec": {"template": {"spec": template}}})
    job = await env.set_status(env.ref(JOBS, "sum"), {"active": 0, "failed": 0, "ready": 0})

    assert updated["status"] == {"observedGeneration": 1}
    assert job["status"] == {"ready": 0}


async def test_daemon_set_template_generation_is_tracked(env: ApiEnv) -> None:
    ref = env.ref(DAEMON_SETS, "agent")
    created = await env.create(DAEMON_SETS, {"metadata": {"name": "agent"}, "spec": WORKLOAD})
    labelled = await env.api.patch(ref, {"metadata": {"labels": {"x": "y"}}})
    image = [{"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": "img:2"}]
    changed = await env.api.patch(ref, image, patch_type="json")
    forged = await env.api.patch(ref, {"metadata": {"annotations": {TEMPLATE_GENERATION: "77"}}})

    counts = [
        obj["metadata"]["annotations"][TEMPLATE_GENERATION]
        for obj in (created, labelled, changed, forged)
    ]
    assert counts == ["1", "1", "2", "2"]
