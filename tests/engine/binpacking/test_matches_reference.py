"""The bin packer matches the reference scheduler on random states with every constraint kind.

A fixed sample runs by default, and thousands more in `make thorough`. Add failures to the
regression states.
"""

from collections import Counter
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, example, given, note, settings

from tests.conftest import THOROUGH
from tests.support.engine import constraint_coverage, regression_states
from tests.support.engine.feasibility import find_violations
from tests.support.engine.matches_reference import (
    EXAMPLES,
    assert_state_matches_reference,
    draw_state,
)
from tests.support.engine.random_states import (
    BYTES,
)
from tests.support.engine.states import (
    WEB,
    instance_type,
    make_state,
    pod,
    required,
    template,
    term,
)
from unmoor.engine.binpacking import scheduler
from unmoor.engine.scheduling import reference

IS_THOROUGH = settings.get_current_profile_name() == THOROUGH
PHASES = (Phase.explicit, Phase.reuse, Phase.generate, Phase.shrink)
STATES = "scenes"
MAX_STATES_PER_KIND = 500
"""Every kind must occur at least once in this many states."""


def example_count(default: int) -> int:
    """Return the number of examples for the current profile."""
    return settings.get_profile(THOROUGH).max_examples if IS_THOROUGH else default


def test_bin_packer_matches_reference() -> None:
    seen = Counter[str]()

    @settings(
        max_examples=example_count(EXAMPLES),
        deadline=None,
        phases=PHASES,
        suppress_health_check=list(HealthCheck),
    )
    @given(BYTES)
    @example(b"")
    def check(data: bytes) -> None:
        state, pods = draw_state(data)
        note(regression_states.format_state(state, pods))
        seen.update([STATES, *assert_state_matches_reference(scheduler.solve, state, pods)])

    check()
    assert seen[STATES] >= example_count(EXAMPLES)
    if IS_THOROUGH:  # The default sample is too small; a separate test checks its coverage.
        assert constraint_coverage.find_rare(seen, seen[STATES] // MAX_STATES_PER_KIND) == {}


@pytest.mark.parametrize("name", regression_states.STATES)
def test_regression_state_matches_reference(name: str) -> None:
    assert_state_matches_reference(scheduler.solve, *regression_states.STATES[name]())


@settings(
    max_examples=example_count(100),
    deadline=None,
    phases=PHASES,
    suppress_health_check=list(HealthCheck),
)
@given(BYTES)
@example(b"")
def test_optimized_result_is_feasible_and_not_more_expensive(data: bytes) -> None:
    state, pods = draw_state(data)
    unoptimized = scheduler.solve(state, pods)

    result = scheduler.solve(state, pods, optimize=True)

    assert find_violations(state, result, pods) == []
    assert set(result.placements) == set(unoptimized.placements)
    assert len(result.node_claims) == len(unoptimized.node_claims)
    before, after = unoptimized.price_usd_per_h, result.price_usd_per_h
    assert (before is None) == (after is None), "an unknown price must not count as zero"
    assert before is None or after is None or after <= before + 1e-9
    assert dict(result.unschedulable) == dict(unoptimized.unschedulable)


@settings(
    max_examples=example_count(50),
    deadline=None,
    phases=PHASES,
    suppress_health_check=list(HealthCheck),
)
@given(BYTES)
def test_reference_result_is_feasible(data: bytes) -> None:
    state, pods = draw_state(data)

    assert find_violations(state, reference.solve(state, pods), pods) == []


@pytest.mark.parametrize("seed", range(3))
def test_swapping_pod_sizes_lowers_cost(seed: int) -> None:
    rng = Random(seed)
    sizes = [(cpu, memory) for cpu in ("100m", "1", "2") for memory in ("256Mi", "2Gi", "4Gi")]
    anti_affinity = {"podAntiAffinity": required(term())}
    pods = [pod(f"plain-{index:02}", **_size(rng, sizes)) for index in range(20)]
    pods += [
        pod(f"alone-{index}", labels=WEB, affinity=anti_affinity, **_size(rng, sizes))
        for index in range(10)
    ]
    types = [
        instance_type(f"t{cpu}", cpu=cpu, memory_gib=2 * cpu, pods=10) for cpu in (1, 2, 4, 8, 16)
    ]
    state = make_state(template(types=types))
    unoptimized = scheduler.solve(state, pods).price_usd_per_h

    result = scheduler.solve(state, pods, optimize=True)

    assert find_violations(state, result, pods) == []
    assert result.price_usd_per_h is not None
    assert unoptimized is not None
    assert result.price_usd_per_h < unoptimized


@pytest.mark.parametrize("priced", [(), (2, 8), (1, 2, 4), (16,)])
@pytest.mark.parametrize("seed", range(3))
def test_no_swap_toward_unknown_price(seed: int, priced: tuple[int, ...]) -> None:
    rng = Random(seed)
    sizes = [(cpu, memory) for cpu in ("100m", "1", "2") for memory in ("256Mi", "2Gi", "4Gi")]
    anti_affinity = {"podAntiAffinity": required(term())}
    pods = [pod(f"plain-{index:02}", **_size(rng, sizes)) for index in range(20)]
    pods += [
        pod(f"alone-{index}", labels=WEB, affinity=anti_affinity, **_size(rng, sizes))
        for index in range(10)
    ]
    types = [
        instance_type(
            f"t{cpu}", cpu=cpu, memory_gib=2 * cpu, pods=10, price=cpu if cpu in priced else None
        )
        for cpu in (1, 2, 4, 8, 16)
    ]
    state = make_state(template(types=types))

    result = scheduler.solve(state, pods, optimize=True)

    assert find_violations(state, result, pods) == []
    if not priced:
        assert result.placements == reference.solve(state, pods).placements


def _size(rng: Random, sizes: list[tuple[str, str]]) -> dict[str, Any]:
    cpu, memory = rng.choice(sizes)
    return {"cpu": cpu, "memory": memory}
