"""Batch type filters equal the per-type checks, and an updated node equals a rebuilt one."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from tests.support.engine.objects import instance_type, make_requirement
from tests.support.engine.states import make_state_node, pod
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.scheduling.nodes import (
    ExistingNode,
    PodUsageCache,
    available_offerings,
    filter_available,
    filter_compatible,
    is_compatible,
)
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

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


REQUESTS: tuple[dict[str, Any], ...] = (
    {},
    {"cpu": "1"},
    {"cpu": "500m", "memory": "1Gi"},
    {"example.com/gpu": "1"},
    {"example.com/gpu": "0"},
    {"example.com/gpu": str(2**62)},
    {"cpu": str(2**61)},
    {"cpu": "a lot"},
)
RESERVED: tuple[Resources, ...] = ({}, {}, {"cpu": 100}, {"example.com/gpu": 1})


def random_pod(rng: random.Random, number: int) -> Pod:
    """Return a pod that rarely has a host port."""
    ports = [{"hostPort": 80}] if rng.random() < 0.05 else []
    created = pod(f"p{number}", node="a", requests=rng.choice(REQUESTS))
    main = msgspec.convert({"name": "main", "ports": ports}, type(created.spec.containers[0]))
    main = msgspec.structs.replace(main, resources=created.spec.containers[0].resources)
    return msgspec.structs.replace(
        created, spec=msgspec.structs.replace(created.spec, containers=(main,))
    )


def random_change(
    base: StateNode, rng: random.Random, number: int
) -> tuple[StateNode, list[Pod], list[Pod]]:
    """Return the changed node with its added and removed pods."""
    removed = [bound for bound in base.pods if rng.random() < 0.3]
    added = [random_pod(rng, 10 * number + index) for index in range(rng.randrange(3))]
    remaining = [bound for bound in base.pods if bound not in removed]
    extra: dict[str, Any] = {"daemon_reserved": rng.choice((base.daemon_reserved, *RESERVED))}
    if rng.random() < 0.2:
        extra["allocatable"] = {**base.allocatable, "cpu": rng.randrange(9)}
    return msgspec.structs.replace(base, pods=(*remaining, *added), **extra), added, removed


@pytest.mark.parametrize("seed", range(20))
def test_updated_node_equals_rebuilt_node(seed: int) -> None:
    rng, view, usage_cache = random.Random(seed), View.from_objects(), PodUsageCache()
    base = make_state_node("a")
    node_info, update_count = ExistingNode(base, view, usage_cache), 0
    for number in range(40):
        base, added, removed = random_change(base, rng, number)
        updated, new = (
            node_info.with_pod_changes(base, added, removed, usage_cache),
            ExistingNode(base, view, usage_cache),
        )
        node_info = updated or new
        update_count += updated is not None

        assert vars(node_info) == vars(new)
    assert update_count > 0
