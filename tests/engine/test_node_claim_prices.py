"""The types and price of a new machine: exotic types come last, and unknown is not free."""

from typing import Any

import msgspec
import pytest

from tests.support.engine.states import ZONES, instance_type, make_state, pod, solve, template
from unmoor.engine import solver
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering

Z1, Z2 = ZONES[:2]


def priced_type(name: str, *prices: float | None, **extra: Any) -> InstanceType:
    """On demand, the first price in zone 1, the second in zone 2."""
    base = instance_type(name, **extra)
    offerings = tuple(
        Offering(zone=zone, capacity_type=names.ON_DEMAND, price_usd_per_h=price)
        for zone, price in zip(ZONES, prices, strict=False)
    )
    return InstanceType(
        name=name,
        arch=base.arch,
        capacity=base.capacity,
        allocatable=base.allocatable,
        offerings=offerings,
        labels=base.labels,
    )


CHEAP, EXPENSIVE = priced_type("cheap", 0.1), priced_type("expensive", 0.9)
UNPRICED, UNPRICED_B = priced_type("a-blank", None), priced_type("b-blank", None)
SMALL_UNPRICED, BIG_UNPRICED = (
    priced_type("z-small", None, cpu=1),
    priced_type("a-big", None, cpu=48),
)
HIGH_MEMORY_UNPRICED = priced_type("a-roomy", None, memory_gib=32)
HALF = priced_type("half", None, 0.2)
METAL = priced_type("metal", 0.01, labels={names.INSTANCE_SIZE: "metal-24xl"})
GPU = priced_type("gpu", 0.02, extra={names.GPU: 1})
SMALL_AND_CHEAP = priced_type("small", 0.05, cpu=1)


@pytest.mark.parametrize(
    ("types", "pod_spec", "expected_types", "price"),
    [
        pytest.param([EXPENSIVE, CHEAP], {}, ["cheap", "expensive"], 0.1, id="the cheapest first"),
        pytest.param(
            [METAL, GPU, EXPENSIVE],
            {},
            ["expensive"],
            0.9,
            id="exotic types are skipped even if cheaper",
        ),
        pytest.param([METAL, GPU], {}, ["metal", "gpu"], 0.01, id="exotic if there is no other"),
        pytest.param(
            [METAL, GPU, EXPENSIVE],
            {"requests": {names.GPU: "1"}},
            ["gpu"],
            0.02,
            id="exotic if required",
        ),
        pytest.param(
            [GPU, SMALL_AND_CHEAP],
            {"cpu": "3"},
            ["gpu"],
            0.02,
            id="exotic if the other is too small",
        ),
        pytest.param(
            [UNPRICED, EXPENSIVE], {}, ["expensive", "a-blank"], 0.9, id="unknown comes last"
        ),
        pytest.param(
            [UNPRICED_B, UNPRICED],
            {},
            ["a-blank", "b-blank"],
            None,
            id="unknown only: the price is unknown",
        ),
        pytest.param(
            [UNPRICED, BIG_UNPRICED, SMALL_UNPRICED],
            {},
            ["z-small", "a-blank", "a-big"],
            None,
            id="unknown only: the smallest first",
        ),
        pytest.param(
            [UNPRICED, BIG_UNPRICED, SMALL_UNPRICED],
            {"cpu": "3"},
            ["a-blank", "a-big"],
            None,
            id="unknown only: the smallest that fits",
        ),
        pytest.param(
            [BIG_UNPRICED, SMALL_UNPRICED, UNPRICED, EXPENSIVE],
            {},
            ["expensive", "z-small", "a-blank", "a-big"],
            0.9,
            id="some unknown: those after the known, by size",
        ),
        pytest.param(
            [HIGH_MEMORY_UNPRICED, UNPRICED],
            {},
            ["a-blank", "a-roomy"],
            None,
            id="equal cpu: by memory",
        ),
        pytest.param([UNPRICED, GPU], {}, ["a-blank"], None, id="unknown before exotic"),
        pytest.param([HALF, EXPENSIVE], {}, ["half", "expensive"], 0.2, id="known in one zone"),
        pytest.param(
            [HALF, EXPENSIVE],
            {"nodeSelector": {names.ZONE: Z1}},
            ["expensive", "half"],
            0.9,
            id="unknown in the required zone",
        ),
        pytest.param(
            [HALF],
            {"nodeSelector": {names.ZONE: Z1}},
            ["half"],
            None,
            id="only unknown in the required zone",
        ),
        pytest.param(
            [HALF],
            {"nodeSelector": {names.ZONE: Z2}},
            ["half"],
            0.2,
            id="known in the required zone",
        ),
    ],
)
def test_node_claim_types_and_price(
    types: list[InstanceType],
    pod_spec: dict[str, Any],
    expected_types: list[str],
    price: float | None,
) -> None:
    plan = solve(make_state(template(types=types)), [pod("p", **{"cpu": "100m", **pod_spec})])
    [node_claim] = plan.node_claims

    assert list(node_claim.instance_types) == expected_types
    assert node_claim.price_usd_per_h == price
    assert plan.price_usd_per_h == price


def test_exotic_types_are_dropped_before_truncation() -> None:
    metal = [
        priced_type(f"m{number:02}", 0.01, labels={names.INSTANCE_SIZE: "metal"})
        for number in range(70)
    ]
    plan = solve(make_state(template(types=[*metal, EXPENSIVE])), [pod("p")])

    assert plan.node_claims[0].instance_types == ("expensive",)


def test_one_unknown_price_makes_the_sum_unknown() -> None:
    types = [priced_type("a", 0.5), priced_type("b", None, cpu=16)]
    pods = [pod("small", cpu="3"), pod("large", cpu="13")]
    plan = solve(make_state(template(types=types)), pods)

    assert [node_claim.price_usd_per_h for node_claim in plan.node_claims] == [None, 0.5]
    assert plan.price_usd_per_h is None


def test_optimizer_does_not_swap_into_unknown_price() -> None:
    types = [
        priced_type("mid", 0.4, cpu=8),
        priced_type("blank", None, cpu=4),
        priced_type("large", 0.9, cpu=16),
    ]
    pods = [pod(f"p{number}", cpu=cpu) for number, cpu in enumerate(("6", "6", "1", "1", "3", "3"))]
    state = make_state(template(types=types))
    before, after = solve(state, pods), solver.solve(state, pods)

    assert before.price_usd_per_h is not None
    assert after.price_usd_per_h is not None
    assert after.price_usd_per_h <= before.price_usd_per_h


@pytest.mark.parametrize(
    ("spot", "on_demand", "book"),
    [(0.1, 0.2, "list, spot estimated"), (0.2, 0.1, "list"), (0.1, 0.1, "list")],
)
def test_price_book_follows_cheapest_offering(spot: float, on_demand: float, book: str) -> None:
    offered = [(names.SPOT, spot), (names.ON_DEMAND, on_demand)]
    offerings = tuple(
        Offering(zone=Z1, capacity_type=kind, price_usd_per_h=price) for kind, price in offered
    )
    kind_with_books = msgspec.structs.replace(
        CHEAP, offerings=offerings, price_book="list", spot_price_book="list, spot estimated"
    )
    state, pods = make_state(template(types=[kind_with_books])), [pod("p")]

    for plan in (solve(state, pods), solver.solve(state, pods)):
        assert [new.price_book for new in plan.node_claims] == [book]
