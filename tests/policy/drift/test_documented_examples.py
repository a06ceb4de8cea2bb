"""Checks for each field which edits make a node drift."""

import pytest

from tests.support.policy.documented_examples import detect
from tests.support.policy.drift_examples import EXAMPLES, Example
from unmoor.model.karpenter.drift_fields import FIELDS, DriftClass

CASES = [
    pytest.param(kind, field, example, id=f"{kind} {field} {number}")
    for (kind, field), examples in EXAMPLES.items()
    for number, example in enumerate(examples)
]


@pytest.mark.parametrize(("kind", "field", "example"), CASES)
def test_documented_example_has_documented_result(kind: str, field: str, example: Example) -> None:
    result = detect({(kind, field): example.before}, {(kind, field): example.now}, example.image)

    assert bool(result.differences) is example.is_drift
    assert result.unknown == {}


def test_every_field_has_examples_including_drift_where_possible() -> None:
    assert set(EXAMPLES) == {(field.kind, field.name) for field in FIELDS}
    for field in FIELDS:
        has_drift = any(example.is_drift for example in EXAMPLES[field.kind, field.name])
        assert has_drift is (field.drift_class is not DriftClass.BEHAVIOURAL), field.name
