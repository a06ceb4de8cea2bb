"""CRDs: subresources, name acceptance and deletion, on every backend."""

import copy
from typing import Any

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.custom_resources import (
    DEFAULTED_SPEC,
    CustomKind,
    build_crd,
    unique_kind,
)
from tests.support.contract.raw_client import CRDS, RawClient, RawResponse, fields
from tests.support.real_time import wait_until
from unmoor.model.core.meta import JSON


@pytest.fixture
async def widgets(env: ApiEnv) -> CustomKind:
    """A shared kind, for tests that do not change its CRD."""
    custom = CustomKind(env, "Widget", "widgets")
    await custom.install()
    return custom


# Subresources


async def test_status_subresource_is_separate_from_spec(widgets: CustomKind) -> None:
    created = await widgets.create("a", {}, status={"replicas": 7})
    body = {"spec": {"size": 9}, "status": {"replicas": 2}}
    response = await widgets.client.patch(widgets.ref("a"), body, subresource="status")

    assert "status" not in created.body
    assert response.body["status"] == {"replicas": 2}
    assert response.body["spec"]["size"] == 3
    assert response.body["metadata"]["generation"] == 1


async def test_custom_resource_scale_subresource(widgets: CustomKind) -> None:
    ref = widgets.ref("a")
    await widgets.create("a", {"replicas": 2})
    await widgets.client.patch(
        ref, {"status": {"replicas": 1, "selector": "a=b"}}, subresource="status"
    )
    fetched = await widgets.client.get(ref, "scale")
    changed = await widgets.client.patch(ref, {"spec": {"replicas": 4}}, subresource="scale")
    obj = await widgets.client.get(ref)

    assert fetched.body["spec"] == {"replicas": 2}
    assert fetched.body["status"] == {"replicas": 1, "selector": "a=b"}
    assert changed.body["spec"] == {"replicas": 4}
    assert obj.body["spec"]["replicas"] == 4
    assert obj.body["metadata"]["generation"] == 2


async def test_scale_without_replicas_fails_get_but_allows_patch(widgets: CustomKind) -> None:
    ref = widgets.ref("a")
    await widgets.create("a", {})
    missing = await widgets.client.get(ref, "scale")
    changed = await widgets.client.patch(ref, {"spec": {"replicas": 4}}, subresource="scale")

    assert missing.code == 500
    assert missing.message == (
        'Internal error occurred: the spec replicas field ".spec.replicas" does not exist'
    )
    assert (changed.code, changed.body["spec"]) == (200, {"replicas": 4})


async def test_kind_without_subresources(env: ApiEnv) -> None:
    custom = unique_kind(env, "plain")
    await custom.install(subresources=None)
    created = await custom.create("a", {}, status={"replicas": 7})
    ref = custom.ref("a")
    changed = await custom.client.patch(ref, {"status": {"replicas": 8}})
    responses = [await custom.client.get(ref, subresource) for subresource in ("status", "scale")]

    assert created.body["status"] == {"replicas": 7}
    assert changed.body["metadata"]["generation"] == 2
    assert [response.code for response in responses] == [404, 404]


# CRDs


def condition_states(response: RawResponse) -> dict[str, tuple[str, str]]:
    conditions = response.body.get("status", {}).get("conditions") or []
    return {
        condition["type"]: (condition["status"], condition["reason"]) for condition in conditions
    }


async def test_crd_is_established(env: ApiEnv) -> None:
    custom = unique_kind(env, "thing")
    created = await custom.install()
    fetched = await custom.client.get(custom.crd_ref)
    plural, kind = custom.resource.plural, custom.resource.kind
    names = {"plural": plural, "singular": plural[:-1], "kind": kind, "listKind": f"{kind}List"}

    assert created.body["spec"]["names"] == fetched.body["status"]["acceptedNames"] == names
    assert created.body["spec"]["conversion"] == {"strategy": "None"}
    assert created.body["metadata"]["generation"] == 1
    assert fetched.body["status"]["storedVersions"] == ["v1"]
    assert condition_states(fetched) == {
        "NamesAccepted": ("True", "NoConflicts"),
        "Established": ("True", "InitialNamesAccepted"),
    }


async def test_managed_fields_of_crd(env: ApiEnv) -> None:
    custom = unique_kind(env, "owned")
    body = build_crd(custom.resource.kind, custom.resource.plural)
    response = await custom.client.create(CRDS, body, fieldManager="c")

    assert response.managed_fields == {
        ("c", "Update"): {
            "f:spec": {
                "f:conversion": {".": {}, "f:strategy": {}},
                **fields("group", "scope", "versions"),
                "f:names": fields("kind", "listKind", "plural", "singular"),
            }
        }
    }


async def test_conflicting_names_are_not_accepted(env: ApiEnv) -> None:
    first, second = unique_kind(env, "first"), unique_kind(env, "second")
    await first.install()
    body = build_crd(first.resource.kind, second.resource.plural)
    await second.client.create(CRDS, body)

    async def has_conditions() -> bool:
        return bool(condition_states(await second.client.get(second.crd_ref)))

    await wait_until("the CRD has conditions", has_conditions)
    fetched = await second.client.get(second.crd_ref)
    assert condition_states(fetched) == {
        "NamesAccepted": ("False", "ListKindConflict"),
        "Established": ("False", "NotAccepted"),
    }
    assert fetched.body["status"]["acceptedNames"] == {"plural": second.resource.plural, "kind": ""}
    assert not await second.client.is_served(second.resource)


def crd_with_spec(**spec: Any) -> JSON:
    body = build_crd("Bad", "bads")
    body["spec"] |= spec
    return body


def crd_with_schema(schema: JSON) -> JSON:
    return build_crd("Bad", "bads", schema={"openAPIV3Schema": schema})


NO_TYPE = "must not be empty for specified object fields"


@pytest.mark.parametrize(
    ("body", "reason", "field"),
    [
        (crd_with_spec(group="other.io"), "FieldValueInvalid", "metadata.name"),
        (crd_with_spec(scope="Galaxy"), "FieldValueNotSupported", "spec.scope"),
        (crd_with_spec(versions=[]), "FieldValueInvalid", "spec.versions"),
        (crd_with_spec(names={"plural": "bads"}), "FieldValueRequired", "spec.names.kind"),
        (build_crd("Bad", "bads", storage=False), "FieldValueInvalid", "spec.versions"),
        (
            crd_with_schema({"properties": {"spec": {"type": "object"}}}),
            "FieldValueRequired",
            "spec.validation.openAPIV3Schema.type",
        ),
        (
            crd_with_schema({"type": "object", "properties": {"spec": {"nullable": True}}}),
            "FieldValueRequired",
            "spec.validation.openAPIV3Schema.properties[spec].type",
        ),
    ],
)
async def test_invalid_crd_is_rejected(env: ApiEnv, body: JSON, reason: str, field: str) -> None:
    response = await RawClient.from_env(env).create(CRDS, body)

    assert (response.code, response.reason) == (422, "Invalid")
    assert (reason, field) in {
        (cause_reason, cause_field) for cause_reason, _, cause_field in response.causes
    }


async def test_protected_group_requires_approval_annotation(env: ApiEnv) -> None:
    body = build_crd("Bad", "bads")
    body["spec"]["group"] = "x.k8s.io"
    body["metadata"]["name"] = "bads.x.k8s.io"
    response = await RawClient.from_env(env).create(CRDS, body)

    assert [field for _, _, field in response.causes] == [
        "metadata.annotations[api-approved.kubernetes.io]"
    ]


@pytest.mark.parametrize(
    ("patch", "field"),
    [
        ({"scope": "Cluster"}, "spec.scope"),
        ({"names": {"kind": "Other"}}, "spec.names.kind"),
    ],
)
async def test_scope_and_kind_are_immutable(widgets: CustomKind, patch: JSON, field: str) -> None:
    response = await widgets.client.patch(widgets.crd_ref, {"spec": patch})

    assert response.code == 422
    assert [(reason, cause_field) for reason, _, cause_field in response.causes] == [
        ("FieldValueInvalid", field)
    ]
    assert response.message.endswith("field is immutable")


async def test_added_schema_field_takes_effect(env: ApiEnv) -> None:
    custom = unique_kind(env, "learner")
    await custom.install()
    await custom.create("a", {})
    # copies a test fixture
    body = copy.deepcopy(build_crd("", "")["spec"]["versions"])  # noqa: TID251
    spec = body[0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    spec["properties"]["fresh"] = {"type": "string", "default": "new"}
    await custom.client.patch(custom.crd_ref, {"spec": {"versions": body}})

    async def is_known() -> bool:
        patch = {"metadata": {"labels": {"try": "1"}}, "spec": {"fresh": "x"}}
        response = await custom.client.patch(custom.ref("a"), patch, dryRun="All")
        return "fresh" in response.body["spec"]

    await wait_until("the change is served", is_known)
    assert (await custom.create("b", {})).body["spec"] == {**DEFAULTED_SPEC, "fresh": "new"}


# Deletion


async def test_deleting_crd_deletes_its_objects(env: ApiEnv) -> None:
    custom = unique_kind(env, "mortal")
    await custom.install()
    await custom.create("a", {}, metadata={"finalizers": ["example.com/hold"]})
    await custom.create("b", {})
    deleted = await custom.client.delete(custom.crd_ref)

    async def is_emptied() -> bool:
        return (await custom.client.get(custom.ref("b"))).code == 404

    async def is_gone() -> bool:
        return (await custom.client.get(custom.crd_ref)).code == 404

    await wait_until("no objects", is_emptied)
    rejected = await custom.create("c", {})
    terminating_crd = await custom.client.get(custom.crd_ref)
    await custom.client.patch(custom.ref("a"), {"metadata": {"finalizers": None}})
    await wait_until("the deletion", is_gone)

    assert deleted.body["metadata"]["finalizers"] == ["customresourcecleanup.apiextensions.k8s.io"]
    assert condition_states(deleted)["Terminating"] == ("True", "InstanceDeletionPending")
    assert condition_states(terminating_crd)["Terminating"] == (
        "True",
        "InstanceDeletionInProgress",
    )
    assert (rejected.code, rejected.reason) == (403, "Forbidden")
    assert rejected.message.endswith(
        "create not allowed while custom resource definition is terminating"
    )


async def test_crd_without_objects_is_deleted_immediately(env: ApiEnv) -> None:
    custom = unique_kind(env, "empty")
    await custom.install()
    await custom.client.delete(custom.crd_ref)

    async def is_gone() -> bool:
        is_served = await custom.client.is_served(custom.resource)
        return not is_served and (await custom.client.get(custom.crd_ref)).code == 404

    await wait_until("the deletion", is_gone)
