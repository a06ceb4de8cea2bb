"""Tests the errors reported for invalid Provisioner annotations."""

import pytest

from tests.support.builders import replace_fields
from tests.support.lifecycle.pending_pods import provisioner as made
from unmoor.policy.schedules.annotation_errors import validate_annotations

PREFIX = "provisioner/default: metadata.annotations"


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        (
            "unmoor.dev/observe",
            "yes",
            (
                "[unmoor.dev/observe] is 'yes': it is treated as true; "
                "use true, or false to allow disruption"
            ),
        ),
        (
            "unmoor.dev/paused",
            "until=tomorrow",
            (
                "[unmoor.dev/paused] is 'until=tomorrow': until=tomorrow is not a valid time, so "
                "the pause does not expire; use a time such as 2026-12-01T18:00:00Z"
            ),
        ),
        (
            "unmoor.dev/pause",
            "true",
            ("[unmoor.dev/pause] is 'true': unknown annotation; did you mean unmoor.dev/paused?"),
        ),
        (
            "unmoor.dev/budgets",
            '[{"nodes": "ten"}]',
            (
                "[unmoor.dev/budgets][0].nodes is 'ten': it is not a node count or percentage; "
                'use 0 or more, or a percentage such as "10%"'
            ),
        ),
    ],
)
def test_invalid_annotation_message(key: str, value: str, expected: str) -> None:
    node_pool = replace_fields(made(), metadata__annotations={key: value})

    assert [str(error) for error in validate_annotations(node_pool)] == [PREFIX + expected]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("unmoor.dev/observe", "true"),
        ("unmoor.dev/observe", "false"),
        ("unmoor.dev/observe", ""),
        ("unmoor.dev/paused", "under investigation"),
        ("unmoor.dev/devices", "x"),
        ("example.com/observe", "yes"),
    ],
)
def test_valid_and_unrelated_annotations_are_accepted(key: str, value: str) -> None:
    node_pool = replace_fields(made(), metadata__annotations={key: value})

    assert validate_annotations(node_pool) == ()
