"""Namespace deletion through the Api port."""

from tests.support.contract.api_backends import (
    ApiEnv,
    exists,
    expect_api_error,
    wait_for_object,
    wait_until_deleted,
)
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import LEASES, NAMESPACES


def namespace_ref(env: ApiEnv) -> Ref:
    return NAMESPACES.ref(env.namespace)


async def test_empty_namespace_is_deleted(gc_env: ApiEnv) -> None:
    response = await gc_env.delete(namespace_ref(gc_env))

    assert response["status"]["phase"] == "Terminating"
    await wait_until_deleted(gc_env.api, namespace_ref(gc_env))


async def test_namespace_deletion_deletes_contents(gc_env: ApiEnv) -> None:
    config = await gc_env.config_map("a")
    pod = await gc_env.pod("waiting")
    await gc_env.create(LEASES, {"metadata": {"name": "l"}, "spec": {"holderIdentity": "me"}})
    node = await gc_env.node()
    await gc_env.delete(namespace_ref(gc_env))

    await wait_until_deleted(gc_env.api, namespace_ref(gc_env))
    assert not await exists(gc_env.api, config)
    assert not await exists(gc_env.api, pod)
    assert await exists(gc_env.api, node)


async def test_namespace_waits_for_finalizers_of_contents(gc_env: ApiEnv) -> None:
    blocked = await gc_env.config_map("held", finalizers=["a.b/c"])
    other = await gc_env.config_map("other")
    await gc_env.delete(namespace_ref(gc_env))

    await wait_until_deleted(gc_env.api, other)
    error = await expect_api_error(gc_env.config_map("new"))
    assert (error.code, error.reason) == (403, "Forbidden")
    assert await exists(gc_env.api, namespace_ref(gc_env))
    await gc_env.api.patch(blocked, {"metadata": {"finalizers": None}})
    await wait_until_deleted(gc_env.api, namespace_ref(gc_env))


def is_terminating(pod: JSON) -> bool:
    return "deletionTimestamp" in pod["metadata"]


async def test_pods_keep_grace_period_on_namespace_deletion(gc_env: ApiEnv) -> None:
    pod = await gc_env.pod(phase="Running")
    await gc_env.delete(namespace_ref(gc_env))
    terminating = await wait_for_object(gc_env.api, pod, is_terminating)

    assert terminating["metadata"]["deletionGracePeriodSeconds"] == 30
    await gc_env.delete(pod, grace_s=0)
    await wait_until_deleted(gc_env.api, namespace_ref(gc_env))


async def test_namespace_waits_for_its_own_finalizer(gc_env: ApiEnv) -> None:
    ref = namespace_ref(gc_env)
    await gc_env.api.patch(ref, {"metadata": {"finalizers": ["a.b/c"]}})
    config = await gc_env.config_map("a")
    await gc_env.delete(ref)

    await wait_until_deleted(gc_env.api, config)
    await wait_for_object(gc_env.api, ref, lambda obj: not obj["spec"].get("finalizers"))
    await gc_env.api.patch(ref, {"metadata": {"finalizers": None}})
    await wait_until_deleted(gc_env.api, ref)
