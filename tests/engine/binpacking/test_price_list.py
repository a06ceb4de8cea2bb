"""A price list lookup equals a linear scan."""

from math import inf
from random import Random

import numpy as np
import pytest

from unmoor.engine.binpacking.instance_types import PriceList


def linear_scan(allocatable: list[list[int]], costs: list[float], row: list[int]) -> float:
    for capacity, cost in zip(allocatable, costs, strict=True):
        if all(available >= requested for available, requested in zip(capacity, row, strict=True)):
            return cost
    return inf


@pytest.mark.parametrize("seed", range(20))
def test_lookup_handles_smaller_more_expensive_types(seed: int) -> None:
    rng = Random(seed)
    allocatable = [[rng.randint(0, 9) for _ in range(3)] for _ in range(rng.randint(1, 12))]
    costs = sorted(float(rng.randint(1, 9)) for _ in allocatable)
    rows = [[rng.randint(0, 10) for _ in range(3)] for _ in range(50)]

    result = PriceList(np.array(allocatable), np.array(costs)).lookup(np.array(rows))

    assert result.tolist() == [linear_scan(allocatable, costs, row) for row in rows]


def test_empty_list_has_infinite_price() -> None:
    price_list = PriceList(np.zeros((0, 3), dtype=np.int64), np.zeros(0))

    assert price_list.lookup(np.array([[1, 1, 1], [0, 0, 0]])).tolist() == [inf, inf]
