"""Tests the errors reported for invalid Provisioner annotations."""

from __future__ import annotations

import pytest

from tests.support.lifecycle.pending_pods import provisioner as made
from unmoor.policy.disruption.annotation_errors import validate_annotations

PREFIX = "provisioner/default: metadata.annotations"


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        (
            "unmoor.dev/observe",
            "yes",
            (
                "[unmoor.dev/observe] is 'yes': it is taken for true; "
                "write true, or false to have its nodes go"
            ),
        ),
        (
            "unmoor.dev/paused",
            "until=tomorrow",
            (
                "[unmoor.dev/paused] is 'until=tomorrow': until=tomorrow is no time, so it has no "
                "end; write 2026-12-01T18:00:00Z"
            ),
        ),
        (
            "unmoor.dev/pause",
            "true",
            (
                "[unmoor.dev/pause] is 'true': there is no such annotation; "
                "did you mean unmoor.dev/paused?"
            ),
        ),
        (
            "unmoor.dev/budgets",
            '[{"nodes": "ten"}]',
            (
                "[unmoor.dev/budgets][0].nodes is 'ten': it is no number of nodes; "
                'write 0 or more, or a share as in "10%"'
            ),
        ),
    ],
)
def test_invalid_annotation_message(key: str, value: str, expected: str) -> None:
    provisioner = made()
    provisioner.metadata.annotations[key] = value

    assert [str(error) for error in validate_annotations(provisioner)] == [PREFIX + expected]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("unmoor.dev/observe", "true"),
        ("unmoor.dev/observe", "false"),
        ("unmoor.dev/observe", ""),
        ("unmoor.dev/paused", "we look at it"),
        ("unmoor.dev/something-of-theirs", "x"),
        ("example.com/observe", "yes"),
    ],
)
def test_valid_and_unrelated_annotations_are_accepted(key: str, value: str) -> None:
    provisioner = made()
    provisioner.metadata.annotations[key] = value

    assert validate_annotations(provisioner) == ()
