"""The CRD rules reject exactly what `validate` rejects (R28)."""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

from tests.support.contract import validation_cases
from tests.support.contract.api_backends import ApiEnv
from tests.support.contract.validation_cases import Case
from unmoor.model.core.meta import JSON
from unmoor.model.crds import definitions
from unmoor.model.karpenter import node_class, node_pool
from unmoor.model.kinds import NODE_TEMPLATES, PROVISIONERS, Resource, to_core
from unmoor.model.validation import FieldError
from unmoor.runtime.ports import ApiError


class ValidatedKind(msgspec.Struct, frozen=True):
    """A kind with validation rules, and its test cases."""

    resource: Resource[Any]
    minimal_spec: JSON
    valid: list[Case]
    invalid: list[Case]
    validate: Callable[[Any], tuple[FieldError, ...]]
    crd: JSON

    def spec(self, parts: JSON) -> JSON:
        spec = {**self.minimal_spec, **parts}
        return {name: value for name, value in spec.items() if value is not None}

    def local_errors(self, parts: JSON) -> tuple[FieldError, ...]:
        """Return the errors from unmoor's own validation."""
        body = {"metadata": {"name": "a"}, "spec": self.spec(parts)}
        return self.validate(to_core(msgspec.convert(body, self.resource.type)))


VALIDATED_KINDS = [
    ValidatedKind(
        PROVISIONERS,
        validation_cases.PROVISIONER,
        [*validation_cases.VALID_NODE_POOLS, *validation_cases.T370_VALID],
        [*validation_cases.INVALID_NODE_POOLS, *validation_cases.T370_INVALID],
        node_pool.validate,
        definitions.provisioner_crd(),
    ),
    ValidatedKind(
        NODE_TEMPLATES,
        validation_cases.TEMPLATE,
        validation_cases.VALID_TEMPLATES,
        validation_cases.INVALID_TEMPLATES,
        node_class.validate,
        definitions.node_template_crd(),
    ),
]
FOR_EACH_KIND = pytest.mark.parametrize(
    "kind", VALIDATED_KINDS, ids=["provisioner", "node template"]
)


def iter_rule_messages(schema: Any) -> Iterator[str]:
    """Yield the message of each CEL rule in a CRD."""
    if isinstance(schema, dict):
        for rule in schema.get("x-kubernetes-validations", ()):
            yield rule["message"]
        schema = list(schema.values())
    if isinstance(schema, list):
        for child in schema:
            yield from iter_rule_messages(child)


async def collect_server_errors(
    env: ApiEnv, kind: ValidatedKind, cases: list[Case]
) -> dict[str, list[str]]:
    """Return the server's error messages, by case name."""
    by_case: dict[str, list[str]] = {}
    for name, parts in cases:
        body = {"metadata": {"name": env.name("ruled")}, "spec": kind.spec(parts)}
        try:
            await env.create(kind.resource, body, dry_run=True)
        except ApiError as error:
            by_case[name] = [
                cause["message"] for cause in error.status["details"].get("causes", ())
            ]
    return by_case


@FOR_EACH_KIND
async def test_server_and_validate_accept_same_specs(env: ApiEnv, kind: ValidatedKind) -> None:
    rejected = await collect_server_errors(env, kind, kind.valid)

    assert {
        name: kind.local_errors(parts) for name, parts in kind.valid if kind.local_errors(parts)
    } == {}
    assert rejected == {}


@FOR_EACH_KIND
async def test_server_and_validate_reject_same_specs(env: ApiEnv, kind: ValidatedKind) -> None:
    rejected = await collect_server_errors(env, kind, kind.invalid)

    assert [name for name, parts in kind.invalid if not kind.local_errors(parts)] == []
    assert [name for name, _ in kind.invalid if name not in rejected] == []


@FOR_EACH_KIND
async def test_every_cel_rule_fires_with_same_remedy_as_validate(
    env: ApiEnv, kind: ValidatedKind
) -> None:
    rejected = await collect_server_errors(env, kind, kind.invalid)
    rule_messages, triggered, mismatched = set(iter_rule_messages(kind.crd)), set[str](), []
    for name, parts in kind.invalid:
        remedies = {error.remedy for error in kind.local_errors(parts)}
        for text in rejected.get(name, ()):
            matched = {message for message in rule_messages if text.endswith(message)}
            triggered |= matched
            mismatched += [
                message
                for message in matched
                if not any(message.endswith(remedy) for remedy in remedies)
            ]

    assert rule_messages - triggered == set()
    assert mismatched == []
