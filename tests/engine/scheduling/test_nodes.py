"""Batch type filters equal the per-type checks."""

import pytest

from tests.support.engine.objects import instance_type, make_requirement
from unmoor.engine.scheduling.nodes import (
    available_offerings,
    filter_available,
    filter_compatible,
    is_compatible,
)
from unmoor.model import names
from unmoor.model.requirement import NodeSelectorRequirement, Requirements

TYPES = (
    instance_type("small", cpu=2, labels={"example.org/disk": "fast"}),
    instance_type("large", cpu=8, labels={names.INSTANCE_CATEGORY: "c"}),
    instance_type("elsewhere", zones=("z3",)),
    instance_type("sold-out", is_available=False),
)


@pytest.mark.parametrize(
    "requested",
    [
        (),
        (make_requirement(names.INSTANCE_TYPE, "NotIn", "small"),),
        (
            make_requirement(names.INSTANCE_CATEGORY, "In", "c"),
            make_requirement(names.ZONE, "In", "z1"),
        ),
        (
            make_requirement(names.INSTANCE_GENERATION, "Gt", "4"),
            make_requirement(names.ARCH, "In", "amd64"),
        ),
        (make_requirement("example.org/disk", "In", "slow"),),
        (make_requirement("example.org/disk", "DoesNotExist"),),
        (make_requirement(names.ZONE, "NotIn", "z1", "z2"),),
        (
            make_requirement(names.CAPACITY_TYPE, "In", names.SPOT),
            make_requirement(names.ZONE, "In", "z2", "z3"),
        ),
        (make_requirement(names.ZONE, "In", "z9"),),
        (
            make_requirement(names.PROVISIONER_NAME, "In", "default"),
            make_requirement(names.INSTANCE_CPU, "Exists"),
        ),
    ],
)
def test_batch_filters_match_per_type_checks(
    requested: tuple[NodeSelectorRequirement, ...],
) -> None:
    requirements = Requirements.from_api(requested)

    assert list(filter_compatible(TYPES, requirements)) == [
        kind for kind in TYPES if is_compatible(kind, requirements)
    ]
    assert list(filter_available(TYPES, requirements)) == [
        kind for kind in TYPES if available_offerings(kind, requirements)
    ]
