"""The bin packer matches the reference scheduler on random states with every constraint kind.

A fixed sample runs by default, and thousands more in `make thorough`. Add failures to the
regression states.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, example, given, note, settings

from tests.conftest import THOROUGH
from tests.engine import census, kept
from tests.engine.crowds import (
    BYTES,
    ByteChooser,
    random_pods,
    random_state,
    with_random_nominations,
)
from tests.engine.judging import find_violations
from tests.engine.scenes import (
    WEB,
    instance_type,
    make_state,
    pod,
    required,
    template,
    term,
)
from unmoor.engine import oracle
from unmoor.engine.bulk import greedy
from unmoor.engine.plan import SchedulingResult
from unmoor.engine.scene import ClusterState
from unmoor.model.pod import Pod

IS_THOROUGH = settings.get_current_profile_name() == THOROUGH
EXAMPLES = 150
PHASES = (Phase.explicit, Phase.reuse, Phase.generate, Phase.shrink)
STATES = "scenes"
MAX_STATES_PER_KIND = 500
"""Every kind must occur at least once in this many states."""


def example_count(default: int) -> int:
    """Return the number of examples for the current profile."""
    return settings.get_profile(THOROUGH).max_examples if IS_THOROUGH else default


def draw_state(data: bytes) -> tuple[ClusterState, list[Pod]]:
    rng = ByteChooser(data)
    state, pods = random_state(rng), random_pods(rng)
    return with_random_nominations(rng, state, pods), pods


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
        note(kept.format_state(state, pods))
        seen.update([STATES, *assert_state_matches_reference(greedy.solve, state, pods)])

    check()
    assert seen[STATES] >= example_count(EXAMPLES)
    if IS_THOROUGH:  # The default sample is too small; a separate test checks its coverage.
        assert census.find_rare(seen, seen[STATES] // MAX_STATES_PER_KIND) == {}


def assert_matches_reference(
    solve: Callable[[ClusterState, list[Pod]], SchedulingResult], data: bytes
) -> None:
    assert_state_matches_reference(solve, *draw_state(data))


@pytest.mark.parametrize("name", kept.STATES)
def test_regression_state_matches_reference(name: str) -> None:
    assert_state_matches_reference(greedy.solve, *kept.STATES[name]())


def assert_state_matches_reference(
    solve: Callable[[ClusterState, list[Pod]], SchedulingResult],
    state: ClusterState,
    pods: list[Pod],
) -> set[str]:
    """Return the constraint kinds that occurred."""
    expected = oracle.solve(state, pods)

    result = solve(state, pods)

    assert list(result.placements.items()) == list(expected.placements.items())
    assert result.machines == expected.machines
    assert result.relaxed == expected.relaxed
    assert dict(result.unschedulable) == dict(expected.unschedulable)
    return census.kinds_in(state, pods, expected)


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
    unoptimized = greedy.solve(state, pods)

    result = greedy.solve(state, pods, optimize=True)

    assert find_violations(state, result, pods) == []
    assert set(result.placements) == set(unoptimized.placements)
    assert len(result.machines) == len(unoptimized.machines)
    before, after = unoptimized.price_usd_per_h, result.price_usd_per_h
    assert (before is None) == (after is None), "what is unknown is not free"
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

    assert find_violations(state, oracle.solve(state, pods), pods) == []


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
    unoptimized = greedy.solve(state, pods).price_usd_per_h

    result = greedy.solve(state, pods, optimize=True)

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

    result = greedy.solve(state, pods, optimize=True)

    assert find_violations(state, result, pods) == []
    if not priced:
        assert result.placements == oracle.solve(state, pods).placements


def _size(rng: Random, sizes: list[tuple[str, str]]) -> dict[str, Any]:
    cpu, memory = rng.choice(sizes)
    return {"cpu": cpu, "memory": memory}
