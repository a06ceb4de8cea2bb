"""PUT and PATCH, on every backend."""

from typing import Any

import pytest

from tests.support.contract.api_backends import WORKLOAD, ApiEnv, causes, expect_api_error
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, DEPLOYMENTS, LEASES
from unmoor.runtime.ports import PatchType

MODIFIED = (
    "the object has been modified; please apply your changes to the latest version and try again"
)

# Merge patch


async def test_merge_patch_sets_merges_and_removes(env: ApiEnv) -> None:
    ref = await env.config_map(annotations={"keep": "1", "drop": "2", "edit": "3"})
    body = {"metadata": {"annotations": {"drop": None, "edit": "4", "new": "5"}}}
    patched = await env.api.patch(ref, body)

    assert patched["metadata"]["annotations"] == {"keep": "1", "edit": "4", "new": "5"}
    assert await env.api.get(ref) == patched


async def test_no_op_patch_keeps_resource_version(env: ApiEnv) -> None:
    ref = await env.config_map()
    before = await env.api.get(ref)
    patched = await env.api.patch(ref, {"data": {"a": "1"}, "metadata": {"labels": {"x": None}}})

    assert patched["metadata"]["resourceVersion"] == before["metadata"]["resourceVersion"]


async def test_empty_metadata_fields_are_omitted(env: ApiEnv) -> None:
    ref = await env.config_map(finalizers=["a.b/c"], annotations={"x": "y"})
    body = {"metadata": {"finalizers": [], "annotations": {"x": None}}}
    patched = await env.api.patch(ref, body)

    assert "finalizers" not in patched["metadata"]
    assert "annotations" not in patched["metadata"]


async def test_merge_patch_replaces_lists(env: ApiEnv) -> None:
    ref = await env.node()
    taint = {"key": "a", "effect": "NoSchedule"}
    await env.api.patch(ref, {"spec": {"taints": [taint]}})
    patched = await env.api.patch(ref, {"spec": {"taints": [{**taint, "key": "b"}]}})

    assert [stored_taint["key"] for stored_taint in patched["spec"]["taints"]] == ["b"]


@pytest.mark.parametrize("patch_type", ["merge", "strategic"])
async def test_patch_drops_nulls_from_list_items(env: ApiEnv, patch_type: PatchType) -> None:
    ref = await env.node()
    taint = {"key": "a", "effect": "NoSchedule"}
    body = {"spec": {"taints": [taint | {"value": None}]}}
    patched = await env.api.patch(ref, body, patch_type=patch_type)

    assert patched["spec"]["taints"] == [taint]


async def test_cordon_and_uncordon(env: ApiEnv) -> None:
    ref = await env.node()
    cordoned = await env.api.patch(ref, {"spec": {"unschedulable": True}})
    uncordoned = await env.api.patch(ref, {"spec": {"unschedulable": None}})
    by_value = await env.api.patch(ref, {"spec": {"unschedulable": False}})

    assert cordoned["spec"]["unschedulable"] is True
    assert "unschedulable" not in uncordoned["spec"]
    assert by_value["metadata"]["resourceVersion"] == uncordoned["metadata"]["resourceVersion"]


@pytest.mark.parametrize("patch_type", ["merge", "strategic", "json"])
async def test_patch_of_missing_object_is_not_found(env: ApiEnv, patch_type: PatchType) -> None:
    error = await expect_api_error(
        env.api.patch(
            CONFIG_MAPS.ref("no", env.namespace), _label_patch(patch_type), patch_type=patch_type
        )
    )

    assert (error.code, error.reason) == (404, "NotFound")


@pytest.mark.parametrize("patch_type", ["merge", "strategic", "json"])
async def test_dry_run_patch_changes_nothing(env: ApiEnv, patch_type: PatchType) -> None:
    ref = await env.config_map()
    before = await env.api.get(ref)
    patched = await env.api.patch(
        ref, _label_patch(patch_type), patch_type=patch_type, dry_run=True
    )

    assert patched["metadata"]["labels"]["new"] == "label"
    assert await env.api.get(ref) == before


def _label_patch(patch_type: PatchType) -> Any:
    if patch_type == "json":
        return [{"op": "add", "path": "/metadata/labels/new", "value": "label"}]
    return {"metadata": {"labels": {"new": "label"}}}


# Preconditions


async def test_stale_version_conflicts(env: ApiEnv) -> None:
    ref = await env.node()
    stale = (await env.api.get(ref))["metadata"]["resourceVersion"]
    await env.api.patch(ref, {"spec": {"unschedulable": True}})
    error = await expect_api_error(
        env.api.patch(ref, {"metadata": {"resourceVersion": stale, "labels": {"a": "b"}}})
    )

    assert (error.code, error.reason) == (409, "Conflict")
    assert error.message == f'Operation cannot be fulfilled on nodes "{ref.name}": {MODIFIED}'


async def test_current_version_and_uid_are_accepted(env: ApiEnv) -> None:
    ref = await env.node_claim()
    meta = (await env.api.get(ref))["metadata"]
    body = {"uid": meta["uid"], "resourceVersion": meta["resourceVersion"], "labels": {"a": "b"}}
    patched = await env.api.patch(ref, {"metadata": body})

    assert patched["metadata"]["labels"]["a"] == "b"


async def test_uid_mismatch_in_patch_is_invalid(env: ApiEnv) -> None:
    """Not a conflict: kube-apiserver treats it as a change to an immutable field."""
    ref = await env.config_map()
    error = await expect_api_error(
        env.api.patch(ref, {"metadata": {"uid": "another", "labels": {"a": "b"}}})
    )

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueInvalid", "metadata.uid")]


async def test_uid_mismatch_with_stale_version_conflicts(env: ApiEnv) -> None:
    ref = await env.config_map()
    body = {"metadata": {"uid": "another", "resourceVersion": "1", "labels": {"a": "b"}}}
    error = await expect_api_error(env.api.patch(ref, body))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_uid_mismatch_in_put_conflicts(env: ApiEnv) -> None:
    ref = await env.config_map()
    body = await env.api.get(ref)
    changed = {**body, "metadata": {**body["metadata"], "uid": "another"}, "data": {}}
    error = await expect_api_error(env.api.replace(ref, changed))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_name_is_immutable(env: ApiEnv) -> None:
    ref = await env.config_map()
    error = await expect_api_error(env.api.patch(ref, {"metadata": {"name": "other"}}))

    assert (error.code, error.reason) == (400, "BadRequest")
    assert error.message == (
        "the name of the object (other) does not match the name on the URL (config)"
    )


@pytest.mark.parametrize(
    "change", [{"creationTimestamp": "2020-01-01T00:00:00Z"}, {"generation": 99}, {"uid": None}]
)
async def test_server_owned_metadata_is_kept(env: ApiEnv, change: JSON) -> None:
    ref = await env.node_claim()
    before = await env.api.get(ref)

    assert await env.api.patch(ref, {"metadata": change}) == before


async def test_patch_cannot_set_deletion_timestamp(env: ApiEnv) -> None:
    ref = await env.node()
    change = {"deletionTimestamp": "2020-01-01T00:00:00Z"}
    error = await expect_api_error(env.api.patch(ref, {"metadata": change}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueInvalid", "metadata.deletionTimestamp")]


# Generation


async def test_generation_increments_on_spec_change(env: ApiEnv) -> None:
    created = await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    ref = env.ref(DEPLOYMENTS, "web")
    labelled = await env.api.patch(ref, {"metadata": {"labels": {"a": "b"}}})
    scaled = await env.api.patch(ref, {"spec": {"replicas": 3}})
    reported = await env.set_status(ref, {"replicas": 3})
    generations = [obj["metadata"]["generation"] for obj in (created, labelled, scaled, reported)]

    assert generations == [1, 1, 2, 2]


async def test_generation_of_custom_resource(env: ApiEnv) -> None:
    ref = await env.node_claim(spec={"taints": []})
    labelled = await env.api.patch(ref, {"metadata": {"labels": {"a": "b"}}})
    changed = await env.api.patch(ref, {"spec": {"taints": [{"key": "a"}]}})
    reported = await env.set_status(ref, {"nodeName": "n"})
    generations = [obj["metadata"]["generation"] for obj in (labelled, changed, reported)]

    assert generations == [1, 2, 2]


# Status


async def test_spec_and_status_writes_are_independent(env: ApiEnv) -> None:
    ref = await env.node_claim(spec={"taints": []})
    body = {"spec": {"taints": [{"key": "a"}]}, "status": {"nodeName": "n"}}
    main = await env.api.patch(ref, body)
    body = {"spec": {"taints": [{"key": "b"}]}, "status": {"nodeName": "m"}}
    status = await env.api.patch(ref, body, subresource="status")

    assert "status" not in main
    assert main["spec"]["taints"] == status["spec"]["taints"] == [{"key": "a"}]
    assert status["status"] == {"nodeName": "m"}


async def test_status_change_on_main_resource_is_a_no_op(env: ApiEnv) -> None:
    ref = await env.node()
    before = await env.api.get(ref)

    assert await env.api.patch(ref, {"status": {"capacity": {"cpu": "9"}}}) == before


async def test_custom_resource_status_write_keeps_metadata(env: ApiEnv) -> None:
    ref = await env.node_claim()
    before = await env.api.get(ref)
    body = {"metadata": {"labels": {"a": "b"}, "finalizers": ["x.y/z"]}, "status": {}}
    after = await env.api.patch(ref, body, subresource="status")

    assert after["metadata"].get("finalizers") is None
    assert after["metadata"]["labels"] == before["metadata"]["labels"]


async def test_node_status_write_can_change_labels(env: ApiEnv) -> None:
    ref = await env.node()
    body = {"metadata": {"labels": {"a": "b"}}, "spec": {"unschedulable": True}}
    after = await env.api.patch(ref, body, subresource="status")

    assert after["metadata"]["labels"]["a"] == "b"
    assert "unschedulable" not in after["spec"]


async def test_pod_status_write_keeps_owner_references(env: ApiEnv) -> None:
    ref = await env.pod()
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u"}
    body = {"metadata": {"ownerReferences": [owner], "annotations": {"a": "b"}}}
    after = await env.api.patch(ref, body, subresource="status")

    assert "ownerReferences" not in after["metadata"]
    assert after["metadata"]["annotations"] == {"a": "b"}


async def test_deployment_status_write_keeps_labels(env: ApiEnv) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    body = {"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}}, "status": {}}
    after = await env.api.patch(env.ref(DEPLOYMENTS, "web"), body, subresource="status")

    assert "labels" not in after["metadata"]
    assert after["metadata"]["annotations"] == {"c": "d"}


async def test_stale_status_write_conflicts(env: ApiEnv) -> None:
    ref = await env.node_claim()
    body = {"metadata": {"resourceVersion": "1"}, "status": {"nodeName": "n"}}
    error = await expect_api_error(env.api.patch(ref, body, subresource="status"))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_missing_status_subresource_is_not_found(env: ApiEnv) -> None:
    ref = await env.config_map()
    error = await expect_api_error(env.api.patch(ref, {"status": {}}, subresource="status"))

    assert (error.code, error.reason) == (404, "NotFound")


async def test_negative_disruptions_allowed_is_invalid(env: ApiEnv) -> None:
    ref = await env.pdb()
    error = await expect_api_error(env.set_status(ref, {"disruptionsAllowed": -1}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueInvalid", "status.disruptionsAllowed")]


# PUT


async def test_put_replaces_object(env: ApiEnv) -> None:
    ref = await env.config_map()
    body = await env.api.get(ref)
    replaced = await env.api.replace(ref, {**body, "data": {"b": "2"}})

    assert replaced["data"] == {"b": "2"}


async def test_stale_put_conflicts(env: ApiEnv) -> None:
    ref = await env.config_map()
    body = await env.api.get(ref)
    await env.api.replace(ref, {**body, "data": {"b": "2"}})
    error = await expect_api_error(env.api.replace(ref, {**body, "data": {"b": "3"}}))

    assert (error.code, error.reason) == (409, "Conflict")


async def test_put_of_missing_object_is_not_found(env: ApiEnv) -> None:
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "no"}}
    error = await expect_api_error(env.api.replace(env.ref(CONFIG_MAPS, "no"), body))

    assert (error.code, error.reason) == (404, "NotFound")


async def test_put_creates_lease(env: ApiEnv) -> None:
    body = {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": "l", "namespace": env.namespace},
        "spec": {"holderIdentity": "me"},
    }
    created = await env.api.replace(env.ref(LEASES, "l"), body)

    assert created["metadata"]["uid"]


async def test_custom_resource_put_requires_version(env: ApiEnv) -> None:
    ref = await env.node_claim()
    body = await env.api.get(ref)
    meta = {"name": ref.name, "labels": env.labels}
    error = await expect_api_error(env.api.replace(ref, {**body, "metadata": meta, "spec": {}}))

    assert (error.code, error.reason) == (422, "Invalid")
    assert causes(error) == [("FieldValueInvalid", "metadata.resourceVersion")]


async def test_put_to_status_subresource(env: ApiEnv) -> None:
    ref = await env.node_claim()
    body = await env.api.get(ref)
    status = {"nodeName": "n"}
    replaced = await env.api.replace(ref, {**body, "status": status}, subresource="status")

    assert replaced["status"] == status
