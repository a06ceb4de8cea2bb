"""CRD schema defaulting and validation, on every backend."""

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.custom_resources import DEFAULTED_SPEC, CustomKind
from tests.support.contract.raw_client import fields
from unmoor.model.core.meta import JSON


@pytest.fixture
async def widgets(env: ApiEnv) -> CustomKind:
    """A shared kind, for tests that do not change its CRD."""
    custom = CustomKind(env, "Widget", "widgets")
    await custom.install()
    return custom


async def test_defaults_are_applied(widgets: CustomKind) -> None:
    response = await widgets.create("a", {})

    assert response.code == 201
    assert response.body["spec"] == DEFAULTED_SPEC
    assert response.body["metadata"]["generation"] == 1


async def test_missing_parent_gets_no_defaults(widgets: CustomKind) -> None:
    assert "spec" not in (await widgets.create("a")).body


async def test_non_nullable_nulls_are_pruned_and_defaulted(widgets: CustomKind) -> None:
    spec = {"size": None, "word": None, "maybe": None, "nest": {"deep": None}, "free": {"a": None}}
    response = await widgets.create("a", spec)

    assert response.body["spec"] == {**DEFAULTED_SPEC, "maybe": None, "free": {"a": None}}


async def test_removed_field_gets_default(widgets: CustomKind) -> None:
    await widgets.create("a", {"size": 5})
    response = await widgets.client.patch(
        widgets.ref("a"), {"spec": {"size": None, "color": "blue"}}
    )

    assert response.body["spec"] == {**DEFAULTED_SPEC, "color": "blue"}


async def test_creator_owns_defaulted_fields(widgets: CustomKind) -> None:
    type_meta = {"apiVersion": widgets.resource.api_version, "kind": "Widget"}
    body = {**type_meta, "metadata": {"name": "a"}, "spec": {}}
    response = await widgets.client.create(
        widgets.resource, body, namespace=widgets.namespace, fieldManager="c"
    )

    nest: JSON = {".": {}, "f:deep": {}}
    owned: JSON = {".": {}, **fields("color", "size"), "f:nest": nest}
    assert response.managed_fields == {("c", "Update"): {"f:spec": owned}}


FIELD_PREFIX = "spec."


@pytest.mark.parametrize(
    ("spec", "reason", "field", "message"),
    [
        (
            {"size": 0},
            "FieldValueInvalid",
            "size",
            "Invalid value: 0: spec.size in body should be greater than or equal to 1",
        ),
        (
            {"size": 10},
            "FieldValueInvalid",
            "size",
            "Invalid value: 10: spec.size in body should be less than or equal to 9",
        ),
        (
            {"color": "green"},
            "FieldValueNotSupported",
            "color",
            'Unsupported value: "green": supported values: "red", "blue"',
        ),
        (
            {"word": "a"},
            "FieldValueInvalid",
            "word",
            'Invalid value: "a": spec.word in body should be at least 2 chars long',
        ),
        (
            {"word": "abcdef"},
            "FieldValueTooLong",
            "word",
            "Too long: may not be more than 5 bytes",
        ),
        (
            {"word": "AB"},
            "FieldValueInvalid",
            "word",
            "Invalid value: \"AB\": spec.word in body should match '^[a-z]+$'",
        ),
        (
            {"tags": []},
            "FieldValueInvalid",
            "tags",
            "Invalid value: 0: spec.tags in body should have at least 1 items",
        ),
        (
            {"tags": ["a", "b", "c"]},
            "FieldValueTooMany",
            "tags",
            "Too many: 3: must have at most 2 items",
        ),
        ({"tags": ["a", "a"]}, "FieldValueDuplicate", "tags[1]", 'Duplicate value: "a"'),
        (
            {"parts": [{"name": "a"}, {"name": "a"}]},
            "FieldValueDuplicate",
            "parts[1]",
            'Duplicate value: {"name":"a"}',
        ),
        ({"parts": [{"value": "a"}]}, "FieldValueRequired", "parts[0].name", "Required value"),
        (
            {"counts": {"a": 1, "b": 2}},
            "FieldValueTooMany",
            "counts",
            "Too many: 2: must have at most 1 item",
        ),
        (
            {"counts": {"a": "x"}},
            "FieldValueTypeInvalid",
            "counts.a",
            'Invalid value: "string": spec.counts.a in body must be of type integer: "string"',
        ),
        (
            {"half": 0.3},
            "FieldValueInvalid",
            "half",
            "Invalid value: 0.3: spec.half in body should be a multiple of 0.5",
        ),
        (
            {"half": -1.5},
            "FieldValueInvalid",
            "half",
            "Invalid value: -1.5: spec.half in body should be greater than 0",
        ),
        (
            {"when": "x"},
            "FieldValueTypeInvalid",
            "when",
            'Invalid value: "x": spec.when in body must be of type date-time: "x"',
        ),
    ],
)
async def test_schema_violation_is_rejected(
    widgets: CustomKind, spec: JSON, reason: str, field: str, message: str
) -> None:
    response = await widgets.create("a", spec)

    assert (response.code, response.reason) == (422, "Invalid")
    assert (reason, message, FIELD_PREFIX + field) in response.causes


@pytest.mark.parametrize(
    ("either", "detail"), [({}, "none valid"), ({"a": "1", "b": "2"}, "2 valid alternatives")]
)
async def test_one_of_requires_exactly_one_match(
    widgets: CustomKind, either: JSON, detail: str
) -> None:
    response = await widgets.create("a", {"either": either})
    text = f'"spec.either" must validate one and only one schema (oneOf). Found {detail}'

    assert response.code == 422
    assert ("FieldValueInvalid", f'Invalid value: "": {text}', "<nil>") in response.causes


async def test_valid_object_is_accepted(widgets: CustomKind) -> None:
    spec = {
        "size": 9,
        "word": "abc",
        "tags": ["a", "b"],
        "half": 1.5,
        "when": "2026-01-01T00:00:00Z",
        "either": {"a": "1"},
        "free": {"x": [1, {"y": None}]},
        "counts": {"a": 1},
        "parts": [{"name": "a"}, {"name": "b"}],
    }
    response = await widgets.create("a", {**spec, "color": "blue", "nest": {}})

    assert response.code == 201
    assert response.body["spec"] == {**spec, "color": "blue", "nest": {"deep": "x"}}


async def test_unknown_fields_are_pruned_with_warnings(widgets: CustomKind) -> None:
    response = await widgets.create("a", {"x": 1, "nest": {"y": 2}, "free": {"z": 3}})

    assert response.warnings == ('unknown field "spec.nest.y"', 'unknown field "spec.x"')
    assert response.body["spec"] == {**DEFAULTED_SPEC, "free": {"z": 3}}


async def test_keyed_lists_are_merged(widgets: CustomKind) -> None:
    ref = widgets.ref("a")
    first = {"tags": ["x"], "parts": [{"name": "a", "value": "1"}]}
    second = {"tags": ["y"], "parts": [{"name": "b", "value": "2"}]}
    await widgets.client.apply(ref, {"spec": first}, fieldManager="m")
    response = await widgets.client.apply(ref, {"spec": second}, fieldManager="n")

    assert response.body["spec"]["tags"] == ["x", "y"]
    assert [item["name"] for item in response.body["spec"]["parts"]] == ["a", "b"]
    part = {".": {}, **fields("name", "value")}
    assert response.managed_fields["n", "Apply"] == {
        "f:spec": {"f:parts": {'k:{"name":"b"}': part}, "f:tags": {'v:"y"': {}}}
    }
