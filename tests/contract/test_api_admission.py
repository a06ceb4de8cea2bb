"""Defaulting, admission and validation of new objects, on every backend."""

import pytest

from tests.support.contract.api_backends import WORKLOAD, ApiEnv, causes, expect_api_error
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, DEPLOYMENTS, LEASES, PRIORITY_CLASSES

# Defaults


async def test_new_pod_gets_defaults(env: ApiEnv) -> None:
    limits = {"limits": {"cpu": "1"}, "requests": {"memory": "1Gi"}}
    container = {"name": "main", "image": "img", "resources": limits}
    ref = await env.pod(spec={"containers": [container]})
    pod = await env.api.get(ref)

    assert pod["status"] == {"phase": "Pending", "qosClass": "Burstable"}
    assert pod["metadata"]["generation"] == 1
    expected = {
        "restartPolicy": "Always",
        "terminationGracePeriodSeconds": 30,
        "schedulerName": "default-scheduler",
        "priority": 0,
        "preemptionPolicy": "PreemptLowerPriority",
    }
    assert {name: pod["spec"][name] for name in expected} == expected
    assert pod["spec"]["containers"][0]["resources"] == {
        "limits": {"cpu": "1"},
        "requests": {"cpu": "1", "memory": "1Gi"},
    }
    assert pod["spec"]["containers"][0]["imagePullPolicy"] == "Always"
    assert [
        (toleration["key"], toleration["tolerationSeconds"])
        for toleration in pod["spec"]["tolerations"]
    ] == [
        ("node.kubernetes.io/not-ready", 300),
        ("node.kubernetes.io/unreachable", 300),
    ]


async def test_wildcard_toleration_suppresses_default_tolerations(env: ApiEnv) -> None:
    ref = await env.pod(spec={"tolerations": [{"operator": "Exists"}]})

    pod = await env.api.get(ref)

    assert pod["spec"]["tolerations"] == [{"operator": "Exists"}]


@pytest.mark.parametrize(
    ("name", "priority"),
    [("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)],
)
async def test_system_priority_classes_resolve(env: ApiEnv, name: str, priority: int) -> None:
    ref = await env.pod(spec={"priorityClassName": name})

    assert (await env.api.get(ref))["spec"]["priority"] == priority


async def test_priority_class_sets_pod_priority(env: ApiEnv) -> None:
    name = env.name("important")
    body = {"metadata": {"name": name}, "value": 1234, "preemptionPolicy": "Never"}
    await env.create(PRIORITY_CLASSES, body)
    ref = await env.pod(spec={"priorityClassName": name})
    pod = await env.api.get(ref)

    assert (pod["spec"]["priority"], pod["spec"]["preemptionPolicy"]) == (1234, "Never")


async def test_unknown_priority_class_is_forbidden(env: ApiEnv) -> None:
    error = await expect_api_error(env.pod(spec={"priorityClassName": "nope"}))

    assert (error.code, error.reason) == (403, "Forbidden")
    assert error.message == ('pods "pod" is forbidden: no PriorityClass with name nope was found')


async def test_priority_without_class_is_forbidden(env: ApiEnv) -> None:
    error = await expect_api_error(env.pod(spec={"priority": 5}))

    assert (error.code, error.reason) == (403, "Forbidden")


async def test_new_node_is_tainted_and_keeps_status(env: ApiEnv) -> None:
    ref = await env.node(status={"capacity": {"cpu": "4"}})
    node = await env.api.get(ref)

    assert node["spec"]["taints"] == [
        {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
    ]
    assert node["status"]["capacity"] == node["status"]["allocatable"] == {"cpu": "4"}
    assert "generation" not in node["metadata"]


async def test_new_deployment_gets_defaults_and_empty_status(env: ApiEnv) -> None:
    body = {"metadata": {"name": "web"}, "spec": WORKLOAD, "status": {"replicas": 5}}
    created = await env.create(DEPLOYMENTS, body)

    assert created["spec"]["replicas"] == 1
    assert created["metadata"]["generation"] == 1
    assert created["status"] == {}


async def test_new_custom_resource_drops_status(env: ApiEnv) -> None:
    ref = await env.node_claim(status={"providerID": "x"}, metadata={"generation": 9})
    node_claim = await env.api.get(ref)

    assert "status" not in node_claim
    assert node_claim["metadata"]["generation"] == 1


# Validation


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"containers": []}, "spec.containers"),
        ({"containers": [{"name": "main"}]}, "spec.containers[0].image"),
    ],
)
async def test_pod_requires_containers_with_images(env: ApiEnv, spec: JSON, field: str) -> None:
    error = await expect_api_error(env.pod(spec=spec))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueRequired", field)]


async def test_invalid_quantity_is_rejected(env: ApiEnv) -> None:
    resources = {"requests": {"cpu": "much"}}
    container = {"name": "main", "image": "img", "resources": resources}
    error = await expect_api_error(env.pod(spec={"containers": [container]}))

    assert (error.code, error.reason) == (400, "BadRequest")
    assert "quantities must match the regular expression" in error.message


@pytest.mark.parametrize(
    ("labels", "code"),
    [({"bad key!": "x"}, 422), ({"k": "bad value!"}, 422), ({"k": "x" * 64}, 422), ({"k": 5}, 400)],
)
async def test_invalid_labels_are_rejected(env: ApiEnv, labels: JSON, code: int) -> None:
    error = await expect_api_error(
        env.create(CONFIG_MAPS, {"metadata": {"name": "a", "labels": labels}})
    )

    assert error.code == code


async def test_builtin_kind_finalizer_must_be_qualified(env: ApiEnv) -> None:
    error = await expect_api_error(env.config_map("a", finalizers=["plain"]))

    assert (error.code, error.reason) == (422, "Invalid")


async def test_custom_field_with_wrong_type_is_rejected(env: ApiEnv) -> None:
    error = await expect_api_error(env.node_claim(spec={"taints": "none"}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueTypeInvalid", "spec.taints")]


async def test_unknown_custom_field_is_pruned(env: ApiEnv) -> None:
    ref = await env.node_claim(spec={"color": "red", "taints": []})

    assert (await env.api.get(ref))["spec"] == {"taints": []}


async def test_lease_keeps_microsecond_timestamps(env: ApiEnv) -> None:
    spec = {"holderIdentity": "me", "renewTime": "2026-01-01T00:00:00.123456Z"}
    created = await env.create(LEASES, {"metadata": {"name": "l"}, "spec": spec})

    assert created["spec"] == spec
