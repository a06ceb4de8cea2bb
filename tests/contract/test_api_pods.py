"""Pod and node updates, binding and scale, on every backend."""

import pytest

from tests.support.contract.api_backends import WORKLOAD, ApiEnv, causes, expect_api_error
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DEPLOYMENTS, MACHINES, PODS

# Pods and nodes


@pytest.mark.parametrize(
    "change", [{"nodeName": "other"}, {"terminationGracePeriodSeconds": 3}, {"hostname": "h"}]
)
async def test_immutable_pod_fields_are_rejected(env: ApiEnv, change: JSON) -> None:
    ref = await env.pod(spec={"nodeName": "n"})
    error = await expect_api_error(env.api.patch(ref, {"spec": change}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueForbidden", "spec")]


async def test_pod_image_is_mutable(env: ApiEnv) -> None:
    ref = await env.pod()
    body = {"spec": {"containers": [{"name": "main", "image": "img:2"}]}}
    patched = await env.api.patch(ref, body, patch_type="strategic")

    assert patched["spec"]["containers"][0]["image"] == "img:2"
    assert patched["metadata"]["generation"] == 2


@pytest.mark.parametrize(
    ("taints", "cause"),
    [
        (
            [{"key": "a", "effect": "Never"}],
            ("FieldValueNotSupported", "metadata.taints[0].effect"),
        ),
        ([{"key": "a", "effect": "NoSchedule"}] * 2, ("FieldValueDuplicate", "metadata.taints[1]")),
    ],
)
async def test_bad_taints_are_invalid(
    env: ApiEnv, taints: list[JSON], cause: tuple[str, str]
) -> None:
    ref = await env.node()
    error = await expect_api_error(env.api.patch(ref, {"spec": {"taints": taints}}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [cause]


async def test_invalid_quantity_in_patch_is_rejected(env: ApiEnv) -> None:
    ref = await env.node()
    error = await expect_api_error(env.set_status(ref, {"capacity": {"cpu": "much"}}))

    assert (error.code, error.reason) == (422, "Invalid")


async def test_non_string_label_in_patch_is_rejected(env: ApiEnv) -> None:
    ref = await env.node()
    error = await expect_api_error(env.api.patch(ref, {"metadata": {"labels": {"a": 5}}}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueInvalid", "patch")]


# Binding and scale


async def test_binding_assigns_pod_to_node(env: ApiEnv) -> None:
    ref = await env.pod()
    await env.bind(ref, "some-node")
    pod = await env.api.get(ref)

    assert pod["spec"]["nodeName"] == "some-node"
    assert pod["metadata"]["generation"] == 1
    [condition] = pod["status"]["conditions"]
    assert (condition["type"], condition["status"]) == ("PodScheduled", "True")


async def test_bound_pod_cannot_be_rebound(env: ApiEnv) -> None:
    ref = await env.pod(spec={"nodeName": "n"})
    error = await expect_api_error(env.bind(ref, "other"))

    assert (error.code, error.reason) == (409, "Conflict")
    assert error.message == (
        'Operation cannot be fulfilled on pods/binding "pod": pod pod is already assigned to node '
        '"n"'
    )


async def test_binding_with_wrong_uid_conflicts(env: ApiEnv) -> None:
    ref = await env.pod()
    error = await expect_api_error(env.bind(ref, "n", uid="another"))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_terminating_pod_cannot_be_bound(env: ApiEnv) -> None:
    ref = await env.pod(metadata={"finalizers": ["a.b/c"]})
    await env.delete(ref)
    error = await expect_api_error(env.bind(ref, "n"))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_gated_pod_cannot_be_bound(env: ApiEnv) -> None:
    ref = await env.pod(spec={"schedulingGates": [{"name": "wait"}]})
    error = await expect_api_error(env.bind(ref, "n"))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_binding_missing_pod_is_not_found(env: ApiEnv) -> None:
    error = await expect_api_error(env.bind(env.ref(PODS, "no"), "n"))

    assert (error.code, error.reason) == (404, "NotFound")


async def test_scale(env: ApiEnv) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    ref = env.ref(DEPLOYMENTS, "web")
    scale = await env.api.patch(ref, {"spec": {"replicas": 4}}, subresource="scale")
    deployment = await env.api.get(ref)

    assert (scale["kind"], scale["spec"], scale["status"]["selector"]) == (
        "Scale",
        {"replicas": 4},
        "app=web",
    )
    assert (deployment["spec"]["replicas"], deployment["metadata"]["generation"]) == (4, 2)


async def test_node_claims_have_no_scale_subresource(env: ApiEnv) -> None:
    ref = await env.node_claim()
    error = await expect_api_error(
        env.api.patch(ref, {"spec": {"replicas": 4}}, subresource="scale")
    )

    assert (error.code, error.reason, ref.kind) == (404, "NotFound", MACHINES.kind)
