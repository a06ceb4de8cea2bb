"""CEL validation rules in CRDs: evaluation, messages and invalid rules."""

from typing import Any

import pytest

from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.custom_resources import SUBRESOURCES, CustomKind, unique_kind
from tests.support.contract.raw_client import CRDS, RawResponse
from unmoor.model.core.meta import JSON

TEXT: JSON = {"type": "string", "maxLength": 9}
NUMBER: JSON = {"type": "integer"}
RULES_SKIPPED = (
    "Invalid value: null: some validation rules were not checked because the object was invalid; "
    "correct the existing errors to complete validation"
)


QUANTITIES = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)
UNCORRELATED = "oldSelf cannot be used on the uncorrelatable portion of the schema within"


def with_rule(schema: JSON, rule: str, **parts: Any) -> JSON:
    return {**schema, "x-kubernetes-validations": [{"rule": rule, **parts}]}


def array_schema(items: JSON, **parts: Any) -> JSON:
    return {"type": "array", "maxItems": 5, "items": items, **parts}


def object_schema(**fields: JSON) -> JSON:
    return {"type": "object", "properties": fields}


SPEC: JSON = object_schema(
    a=NUMBER,
    b=NUMBER,
    choice={"type": "string", "enum": ["x", "y"]},
    pattern={"type": "string", "pattern": "^a"},
    word=with_rule(TEXT, "self != 'bad'", message="it is bad"),
    plain=with_rule(NUMBER, "self < 5"),
    flag=with_rule({"type": "boolean"}, "self", message="it must be"),
    told=with_rule(TEXT, "self != 'bad'", messageExpression="'it is ' + self"),
    mute=with_rule(
        array_schema(TEXT), "self.size() > 2", messageExpression="self[1]", message="too few"
    ),
    forbidden=with_rule(NUMBER, "self < 5", message="no", reason="FieldValueForbidden"),
    required=with_rule(NUMBER, "self < 5", message="no", reason="FieldValueRequired"),
    duplicate=with_rule(NUMBER, "self < 5", message="no", reason="FieldValueDuplicate"),
    items=array_schema(
        with_rule(
            object_schema(key={"type": "string", "maxLength": 3}, value=NUMBER),
            "self.value < 5",
            message="too much",
            fieldPath=".value",
        )
    ),
    counts={
        "type": "object",
        "maxProperties": 5,
        "additionalProperties": with_rule(NUMBER, "self < 5", message="too much"),
    },
    amount=with_rule(
        {"x-kubernetes-int-or-string": True},
        "!quantity(string(self)).isLessThan(quantity('0'))",
        message="below zero",
    ),
    rising=with_rule(NUMBER, "self >= oldSelf", message="it may only rise"),
    named=array_schema(
        {
            **object_schema(
                key=TEXT, value=with_rule(NUMBER, "self >= oldSelf", message="only up")
            ),
            "required": ["key"],
        },
        **{"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["key"]},
    ),
) | {
    "x-kubernetes-validations": [
        {"rule": "!has(self.a) || !has(self.b)", "message": "not both", "fieldPath": ".a"},
        {"rule": "!has(self.a) || self.a < 9", "message": "a is too much"},
    ]
}


def version(spec: JSON) -> JSON:
    status = object_schema(replicas=NUMBER, selector={"type": "string"})
    return {
        "schema": {"openAPIV3Schema": object_schema(spec=spec, status=status)},
        "subresources": SUBRESOURCES,
    }


@pytest.fixture
async def gauges(env: ApiEnv) -> CustomKind:
    """A shared kind with CEL rules."""
    custom = CustomKind(env, "Gauge", "gauges")
    await custom.install(**version(SPEC))
    return custom


def sorted_causes(response: RawResponse) -> list[tuple[str, str, str]]:
    """Return the reason, field and message of each cause."""
    return [(reason, field, message) for reason, message, field in response.causes]


INVALID = "FieldValueInvalid"


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ({"a": 1, "b": 2}, (INVALID, "a", "Invalid value: not both")),
        ({"a": 10}, (INVALID, "", "Invalid value: a is too much")),
        ({"word": "bad"}, (INVALID, "word", 'Invalid value: "bad": it is bad')),
        ({"plain": 7}, (INVALID, "plain", "Invalid value: 7: failed rule: self < 5")),
        ({"flag": False}, (INVALID, "flag", "Invalid value: false: it must be")),
        ({"told": "bad"}, (INVALID, "told", 'Invalid value: "bad": it is bad')),
        ({"mute": ["a", "b"]}, (INVALID, "mute", "Invalid value: b")),
        ({"mute": ["a"]}, (INVALID, "mute", "Invalid value: too few")),
        ({"forbidden": 7}, ("FieldValueForbidden", "forbidden", "Forbidden: no")),
        ({"required": 7}, ("FieldValueRequired", "required", "Required value: no")),
        ({"duplicate": 7}, ("FieldValueDuplicate", "duplicate", "Duplicate value: 7")),
        ({"items": [{"value": 7}]}, (INVALID, "items[0].value", "Invalid value: too much")),
        (
            {"items": [{"value": 1}, {}]},
            (
                INVALID,
                "items[1]",
                'Invalid value: "object": no such key: value evaluating rule: too much',
            ),
        ),
        ({"counts": {"x": 7}}, (INVALID, "counts[x]", "Invalid value: 7: too much")),
        ({"amount": -1}, (INVALID, "amount", "Invalid value: -1: below zero")),
        ({"amount": "-1Mi"}, (INVALID, "amount", 'Invalid value: "-1Mi": below zero')),
        (
            {"amount": "lots"},
            (
                INVALID,
                "amount",
                f'Invalid value: "": {QUANTITIES} evaluating rule: below zero',
            ),
        ),
    ],
    ids=str,
)
async def test_failed_rule_message(
    gauges: CustomKind, spec: JSON, cause: tuple[str, str, str]
) -> None:
    reason, field, message = cause

    response = await gauges.create("a", spec)

    assert sorted_causes(response) == [(reason, f"spec.{field}".removesuffix("."), message)]


async def test_valid_object_is_accepted(gauges: CustomKind) -> None:
    spec = {"a": 1, "word": "good", "amount": "1Mi", "counts": {"x": 1}, "flag": True, "rising": 1}

    assert (await gauges.create("a", spec)).body["spec"] == spec


@pytest.mark.parametrize(
    ("spec", "reason", "field"),
    [
        ({"choice": "z"}, "FieldValueNotSupported", "spec.choice"),
        ({"a": "text"}, "FieldValueTypeInvalid", "spec.a"),
        ({"items": [{"key": "long"}]}, "FieldValueTooLong", "spec.items[0].key"),
        ({"counts": dict.fromkeys("abcdef", 1)}, "FieldValueTooMany", "spec.counts"),
        ({"named": [{}]}, "FieldValueRequired", "spec.named[0].key"),
    ],
    ids=str,
)
async def test_rules_are_skipped_after_blocking_schema_error(
    gauges: CustomKind, spec: JSON, reason: str, field: str
) -> None:
    response = await gauges.create("a", {"word": "bad", **spec})

    assert [cause[:2] for cause in sorted_causes(response)] == sorted(
        [(reason, field), (INVALID, "<nil>")]
    )
    assert RULES_SKIPPED in {message for _, _, message in sorted_causes(response)}


async def test_rules_run_alongside_non_blocking_errors(gauges: CustomKind) -> None:
    response = await gauges.create("a", {"word": "bad", "pattern": "b"})

    assert [field for _, field, _ in sorted_causes(response)] == ["spec.pattern", "spec.word"]


async def patch_spec(custom: CustomKind, spec: JSON) -> RawResponse:
    return await custom.client.patch(custom.ref("a"), {"spec": spec})


async def test_transition_rule(gauges: CustomKind) -> None:
    await gauges.create("a", {"rising": 3})

    decreased, increased = (
        await patch_spec(gauges, {"rising": 2}),
        await patch_spec(gauges, {"rising": 4}),
    )

    assert sorted_causes(decreased) == [
        (INVALID, "spec.rising", "Invalid value: 2: it may only rise")
    ]
    assert increased.code == 200


async def test_transition_rule_correlates_list_items_by_key(gauges: CustomKind) -> None:
    await gauges.create("a", {"named": [{"key": "x", "value": 1}, {"key": "y", "value": 5}]})

    decreased = await patch_spec(
        gauges, {"named": [{"key": "y", "value": 4}, {"key": "x", "value": 1}]}
    )
    swapped = await patch_spec(
        gauges, {"named": [{"key": "y", "value": 5}, {"key": "x", "value": 1}]}
    )

    assert [field for _, field, _ in sorted_causes(decreased)] == ["spec.named[0].value"]
    assert swapped.code == 200


OLD: JSON = object_schema(
    x=NUMBER,
    y=NUMBER,
    list=array_schema(object_schema(x=NUMBER)),
    map={"type": "object", "maxProperties": 5, "additionalProperties": NUMBER},
    both=object_schema(x=NUMBER, y=NUMBER),
)
BAD: JSON = {
    "x": -1,
    "y": -1,
    "list": [{"x": -1}, {"x": 1}],
    "map": {"p": -1, "q": 1},
    "both": {"x": -1, "y": 1},
}


def stricter(number: JSON) -> JSON:
    return object_schema(
        x=number,
        y=number,
        list=array_schema(object_schema(x=number)),
        map={"type": "object", "maxProperties": 5, "additionalProperties": number},
        both=object_schema(x=number, y=NUMBER),
    )


@pytest.mark.parametrize(
    "number",
    [{**NUMBER, "minimum": 0}, with_rule(NUMBER, "self >= 0", message="below zero")],
    ids=["bound", "rule"],
)
async def test_ratcheting_allows_only_unchanged_invalid_values(env: ApiEnv, number: JSON) -> None:
    custom = unique_kind(env, "gauge")
    await custom.install(**version(OLD))
    await custom.create("a", BAD)
    schema = version(stricter(number))["schema"]
    crd_version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    changed = {"spec": {"versions": [{**crd_version, "subresources": SUBRESOURCES}]}}
    assert (await custom.client.patch(custom.crd_ref, changed)).code == 200
    await custom.wait_until_rejected({"x": -1})

    codes = {
        "labels": (
            await custom.client.patch(custom.ref("a"), {"metadata": {"labels": {"a": "b"}}})
        ).code,
        "one fixed": (await patch_spec(custom, {"y": 1})).code,
        "one still invalid": (await patch_spec(custom, {"x": -2})).code,
        "list changed": (await patch_spec(custom, {"list": [{"x": -1}, {"x": 2}]})).code,
        "map changed": (await patch_spec(custom, {"map": {"q": 2}})).code,
        "sibling changed": (await patch_spec(custom, {"both": {"y": 2}})).code,
    }

    assert codes == {
        "labels": 200,
        "one fixed": 200,
        "one still invalid": 422,
        "list changed": 422,
        "map changed": 200,
        "sibling changed": 200,
    }


SCHEMA_PATH = "spec.validation.openAPIV3Schema.properties[spec].properties[x]"


@pytest.mark.parametrize(
    ("schema", "reason", "field", "text"),
    [
        (
            with_rule(TEXT, "self =="),
            INVALID,
            ".rule",
            "compilation failed: ERROR: <input>:1:8: Syn",
        ),
        (with_rule(TEXT, "other == 'a'"), INVALID, ".rule", "undeclared reference to 'other'"),
        (with_rule(TEXT, "boom(self)"), INVALID, ".rule", "undeclared reference to 'boom'"),
        (
            with_rule(TEXT, " "),
            "FieldValueRequired",
            ".rule",
            "Required value: rule is not specified",
        ),
        (
            with_rule(TEXT, "self == ''", reason="No"),
            "FieldValueNotSupported",
            ".reason",
            'Unsupported value: "No": supported values: "FieldValueDuplicate", "FieldValueForb',
        ),
        (
            with_rule(object_schema(a=NUMBER), "self.a == 1", fieldPath=".b"),
            INVALID,
            ".fieldPath",
            'Invalid value: ".b": must be a valid path',
        ),
        (
            with_rule(TEXT, "self == ''", messageExpression="self +"),
            INVALID,
            ".messageExpression",
            "messageExpression compilation failed: ERROR: <input>:1:7: Syntax error",
        ),
        (
            with_rule(TEXT, "self == ''", message="a\nb"),
            INVALID,
            ".message",
            r'Invalid value: "a\nb": must not contain line breaks',
        ),
    ],
    ids=str,
)
async def test_crd_with_invalid_rule_is_rejected(
    env: ApiEnv, schema: JSON, reason: str, field: str, text: str
) -> None:
    response = await create_invalid_crd(env, schema)

    assert [cause[:2] for cause in sorted_causes(response)] == [
        (reason, f"{SCHEMA_PATH}.x-kubernetes-validations[0]{field}")
    ]
    assert text in sorted_causes(response)[0][2]


async def test_transition_rule_requires_correlatable_list(env: ApiEnv) -> None:
    response = await create_invalid_crd(env, array_schema(with_rule(TEXT, "self == oldSelf")))

    assert sorted_causes(response) == [
        (
            INVALID,
            f"{SCHEMA_PATH}.items.x-kubernetes-validations[0].rule",
            f'Invalid value: "self == oldSelf": {UNCORRELATED} {SCHEMA_PATH}',
        )
    ]


async def create_invalid_crd(env: ApiEnv, schema: JSON) -> RawResponse:
    custom = unique_kind(env, "gauge")
    body = custom.crd(**version(object_schema(x=schema)))
    response = await custom.client.create(CRDS, body)
    assert response.code == 422, response.message
    return response
