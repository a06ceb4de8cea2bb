"""Garbage collection through the Api port, simulated and real."""

from typing import Any

import pytest

from tests.support.contract.api_backends import ApiEnv, exists, wait_for_object, wait_until_deleted
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import CONFIG_MAPS, KINDS, LEASES, NODES, PODS


async def build_owner_references(
    env: ApiEnv, *refs: Ref, blocks: bool = False, controller: bool = False
) -> list[JSON]:
    references = []
    for ref in refs:
        uid = (await env.api.get(ref))["metadata"]["uid"]
        kind = KINDS[ref.kind]
        reference: JSON = {"apiVersion": kind.api_version, "kind": ref.kind, "name": ref.name}
        reference["uid"] = uid
        if blocks:
            reference["blockOwnerDeletion"] = True
        if controller:
            reference["controller"] = True
        references.append(reference)
    return references


async def create_dependent(env: ApiEnv, name: str, owners: list[JSON], **meta: Any) -> Ref:
    return await env.config_map(name, ownerReferences=owners, **meta)


async def test_dependents_are_deleted_with_owner(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    child = await create_dependent(gc_env, "child", await build_owner_references(gc_env, owner))
    grandchild = await create_dependent(
        gc_env, "grandchild", await build_owner_references(gc_env, child)
    )
    unrelated = await gc_env.config_map("stranger")
    await gc_env.delete(owner, propagation="Background")

    await wait_until_deleted(gc_env.api, grandchild)
    assert not await exists(gc_env.api, child)
    assert await exists(gc_env.api, unrelated)


async def test_namespaced_object_can_be_owned_by_node(gc_env: ApiEnv) -> None:
    node = await gc_env.node()
    meta = {"name": "lease", "ownerReferences": await build_owner_references(gc_env, node)}
    await gc_env.create(LEASES, {"metadata": meta, "spec": {"holderIdentity": "me"}})
    await gc_env.delete(node)

    await wait_until_deleted(gc_env.api, gc_env.ref(LEASES, "lease"))


async def test_node_is_deleted_with_its_node_claim(gc_env: ApiEnv) -> None:
    node_claim = await gc_env.node_claim()
    owners = await build_owner_references(gc_env, node_claim, blocks=True)
    node = await gc_env.node(metadata={"ownerReferences": owners})
    await gc_env.delete(node_claim)

    await wait_until_deleted(gc_env.api, node)


async def test_finalizer_blocks_dependent_deletion(gc_env: ApiEnv) -> None:
    node_claim = await gc_env.node_claim()
    meta = {
        "ownerReferences": await build_owner_references(gc_env, node_claim),
        "finalizers": ["a.b/c"],
    }
    node = await gc_env.node(metadata=meta)
    await gc_env.delete(node_claim)

    await wait_for_object(gc_env.api, node, lambda obj: "deletionTimestamp" in obj["metadata"])
    await gc_env.api.patch(node, {"metadata": {"finalizers": None}})
    assert not await exists(gc_env.api, node)


async def test_dependent_of_nonexistent_owner_is_deleted(gc_env: ApiEnv) -> None:
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "never", "uid": "no-such-uid"}
    child = await create_dependent(gc_env, "child", [owner])

    await wait_until_deleted(gc_env.api, child)


async def test_owner_is_matched_by_uid(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    [reference] = await build_owner_references(gc_env, owner)
    child = await create_dependent(gc_env, "child", [{**reference, "uid": "an-older-uid"}])

    await wait_until_deleted(gc_env.api, child)
    assert await exists(gc_env.api, owner)


async def test_dependent_survives_while_any_owner_exists(gc_env: ApiEnv) -> None:
    first, second = await gc_env.config_map("first"), await gc_env.config_map("second")
    child = await create_dependent(
        gc_env, "child", await build_owner_references(gc_env, first, second)
    )
    await gc_env.delete(first)

    updated = await wait_for_object(
        gc_env.api, child, lambda obj: len(obj["metadata"]["ownerReferences"]) == 1
    )
    assert updated["metadata"]["ownerReferences"][0]["name"] == "second"
    await gc_env.delete(second)
    await wait_until_deleted(gc_env.api, child)


async def test_foreground_waits_for_blocking_dependents(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    blocking = await create_dependent(
        gc_env,
        "blocking",
        await build_owner_references(gc_env, owner, blocks=True),
        finalizers=["a.b/c"],
    )
    terminating = await gc_env.delete(owner, propagation="Foreground")

    assert terminating["metadata"]["finalizers"] == ["foregroundDeletion"]
    await wait_for_object(gc_env.api, blocking, lambda obj: "deletionTimestamp" in obj["metadata"])
    assert await exists(gc_env.api, owner)
    await gc_env.api.patch(blocking, {"metadata": {"finalizers": None}})
    await wait_until_deleted(gc_env.api, owner)


async def test_foreground_does_not_wait_for_non_blocking_dependents(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    child = await create_dependent(
        gc_env, "child", await build_owner_references(gc_env, owner), finalizers=["a.b/c"]
    )
    await gc_env.delete(owner, propagation="Foreground")

    await wait_until_deleted(gc_env.api, owner)
    await wait_for_object(gc_env.api, child, lambda obj: "deletionTimestamp" in obj["metadata"])


async def test_foreground_without_dependents_completes(gc_env: ApiEnv) -> None:
    owner = await gc_env.node_claim()
    await gc_env.delete(owner, propagation="Foreground")

    await wait_until_deleted(gc_env.api, owner)


async def test_foreground_cascades_to_grandchildren(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    child = await create_dependent(
        gc_env, "child", await build_owner_references(gc_env, owner, blocks=True)
    )
    grandchild = await create_dependent(
        gc_env,
        "grandchild",
        await build_owner_references(gc_env, child, blocks=True),
        finalizers=["a.b/c"],
    )
    await gc_env.delete(owner, propagation="Foreground")

    await wait_for_object(
        gc_env.api, grandchild, lambda obj: "deletionTimestamp" in obj["metadata"]
    )
    waiting = await gc_env.api.get(child)
    assert waiting["metadata"]["finalizers"] == ["foregroundDeletion"]
    await gc_env.api.patch(grandchild, {"metadata": {"finalizers": None}})
    await wait_until_deleted(gc_env.api, owner)
    assert not await exists(gc_env.api, child)


async def test_dependent_with_another_owner_survives_foreground_deletion(gc_env: ApiEnv) -> None:
    first, second = await gc_env.config_map("first"), await gc_env.config_map("second")
    owners = await build_owner_references(gc_env, first, second, blocks=True)
    child = await create_dependent(gc_env, "child", owners)
    await gc_env.delete(first, propagation="Foreground")

    await wait_until_deleted(gc_env.api, first)
    references = (await gc_env.api.get(child))["metadata"]["ownerReferences"]
    assert [reference["name"] for reference in references] == ["second"]


async def test_orphan_policy_keeps_dependents(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    child = await create_dependent(gc_env, "child", await build_owner_references(gc_env, owner))
    # The real collector can only orphan a dependent that it has already observed.
    await gc_env.config_map("later")
    await gc_env.delete(owner, propagation="Orphan")

    await wait_until_deleted(gc_env.api, owner)
    updated = await wait_for_object(
        gc_env.api, child, lambda obj: "ownerReferences" not in obj["metadata"]
    )
    assert "deletionTimestamp" not in updated["metadata"]


async def test_garbage_collected_pod_gets_grace_period(gc_env: ApiEnv) -> None:
    owner = await gc_env.config_map("owner")
    meta = {"ownerReferences": await build_owner_references(gc_env, owner, controller=True)}
    pod = await gc_env.pod("pod", phase="Running", metadata=meta)
    await gc_env.delete(owner)

    updated = await wait_for_object(
        gc_env.api, pod, lambda obj: "deletionTimestamp" in obj["metadata"]
    )
    assert updated["metadata"]["deletionGracePeriodSeconds"] == 30


@pytest.mark.parametrize(
    "resource", [CONFIG_MAPS, PODS, NODES], ids=lambda resource: str(resource.kind)
)
async def test_owner_reference_added_later_is_honoured(gc_env: ApiEnv, resource: Any) -> None:
    owner = await gc_env.node_claim()
    if resource is CONFIG_MAPS:
        ref = await gc_env.config_map("late")
    elif resource is PODS:
        ref = await gc_env.pod("late")
    else:
        ref = await gc_env.node("late")
    owners = await build_owner_references(gc_env, owner)
    await gc_env.api.patch(ref, {"metadata": {"ownerReferences": owners}})
    await gc_env.delete(owner)

    await wait_until_deleted(gc_env.api, ref)
