"""When a query may be repeated."""

import pytest

from tests.support.builders import moment
from unmoor.model.state.observations import MAX_RETRY_AFTER_S, Observation, Problem, ProblemKind


@pytest.mark.parametrize(
    ("retry_after_s", "delay_s"), [(None, 5.0), (1.0, 5.0), (20.0, 20.0), (9e9, MAX_RETRY_AFTER_S)]
)
def test_retry_waits_for_the_delay_or_a_longer_retry_after(
    retry_after_s: float | None, delay_s: float
) -> None:
    busy = Problem(ProblemKind.TOO_MANY_REQUESTS, retry_after_s=retry_after_s)
    observation: Observation[bool] = Observation(moment(), None, busy)

    assert observation.retry_at(5.0) == moment(delay_s).mono


def test_successful_observation_is_reused_for_the_delay() -> None:
    assert Observation(moment(), True).retry_at(5.0) == moment(5.0).mono
