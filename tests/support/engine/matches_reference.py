"""Shared setup for the binpacking matches reference tests."""

from collections.abc import Callable

from tests.support.engine import constraint_coverage
from tests.support.engine.random_states import (
    ByteChooser,
    random_pods,
    random_state,
    with_random_nominations,
)
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.model.core.pod import Pod

EXAMPLES = 150


def draw_state(data: bytes) -> tuple[ClusterState, list[Pod]]:
    rng = ByteChooser(data)
    state, pods = random_state(rng), random_pods(rng)
    return with_random_nominations(rng, state, pods), pods


def assert_matches_reference(
    solve: Callable[[ClusterState, list[Pod]], SchedulingResult], data: bytes
) -> None:
    assert_state_matches_reference(solve, *draw_state(data))


def assert_state_matches_reference(
    solve: Callable[[ClusterState, list[Pod]], SchedulingResult],
    state: ClusterState,
    pods: list[Pod],
) -> set[str]:
    """Return the constraint kinds that occurred."""
    expected = reference.solve(state, pods)

    result = solve(state, pods)

    assert list(result.placements.items()) == list(expected.placements.items())
    assert result.node_claims == expected.node_claims
    assert result.relaxed == expected.relaxed
    assert dict(result.unschedulable) == dict(expected.unschedulable)
    return constraint_coverage.kinds_in(state, pods, expected)
