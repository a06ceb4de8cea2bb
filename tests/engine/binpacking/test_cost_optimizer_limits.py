"""The cost optimizer never grows a machine beyond its provisioner's limits."""

from random import Random

import pytest

from tests.support.engine import capacity_check
from tests.support.engine.states import instance_type, make_state, pod, template
from unmoor.engine.binpacking import scheduler


@pytest.mark.parametrize("seed", [106, 204, 273, 475, 524, 549, 722])
def test_swaps_respect_capacity_charged_against_limits(
    seed: int,
) -> None:
    """With each of these seeds a swap saves money, and the limit forbids some swaps."""
    rng = Random(seed)
    types = [
        instance_type(
            f"t{number}",
            cpu=rng.choice((2, 4, 8, 16)),
            memory_gib=rng.choice((2, 4, 8, 16, 32)),
            pods=rng.choice((2, 3, 4)),
            price=rng.choice((1.0, 1.5, 2, 3, 4)),
        )
        for number in range(rng.randint(2, 4))
    ]
    cores, memory = ("1", "2", "3"), ("1Gi", "3Gi", "7Gi", "14Gi")
    pods = [
        pod(f"p{number}", cpu=rng.choice(cores), memory=rng.choice(memory))
        for number in range(rng.randint(2, 8))
    ]
    limit = {"cpu": rng.choice((4, 6, 8, 10, 12, 16, 20, 24)) * 1000}
    state = make_state(template(types=types, remaining=limit, limits=limit))

    plan = scheduler.solve(state, pods, optimize=True)

    assert plan.node_claims
    assert capacity_check.find_overcommit(state, plan, pods) == []
