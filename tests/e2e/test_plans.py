"""Whole plans against the controller and the referee; too slow for the default run."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import surveyed, written
from tests.plans.against_run import TOLERANCE, Trial
from tests.plans.dumps import N100, N100_TYPES, planned, random_dump
from tests.plans.referee.inputs import catalogue, read
from tests.plans.referee.review import review

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("seed", [*range(16), 46, 83, 440, 467, 1802, 6014])  # these once differed
def test_bound_as_planned_the_whole_sequence_is_equal(tmp_path: Path, seed: int) -> None:
    found = Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=True).compare()
    assert found.planned
    assert (found.run, found.run_price) == (found.planned, found.planned_price)


@pytest.mark.parametrize("seed", [*range(16), 72, 86, 242, 1201, 1304])  # these once differed
def test_left_to_the_scheduler_the_price_is_near(tmp_path: Path, seed: int) -> None:
    found = Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=False).compare()
    assert found.run[0] == found.planned[0]
    assert abs(found.error) <= TOLERANCE


@pytest.mark.parametrize("seed", [527, 536, 1030, 2048, 2174, 3202, 3286, 4513, 5120])
def test_pods_are_evicted_in_the_order_that_was_rehearsed(tmp_path: Path, seed: int) -> None:
    """Otherwise the run of each of these ends at another price."""
    assert Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=False).compare().is_equal


@pytest.mark.parametrize("seed", [1, 9, 1041, 1059, 1610, 3063])
def test_the_sequence_is_equal_when_a_command_lets_pending_pods_in(
    tmp_path: Path, seed: int
) -> None:
    found = Trial(surveyed(tmp_path, *random_dump(seed, has_pending=True)), is_bound=True).compare()
    assert found.planned
    assert found.is_equal


def test_the_plan_of_a_real_dump_is_legal() -> None:
    switch = "--set=provisioner/default.spec.consolidation.enabled=true"
    plan = planned(N100, f"--prices={N100_TYPES}", switch)
    assert any(one["moves"] for one in plan["commands"])
    assert review(read(N100)["items"], plan, read(N100_TYPES)) == []


@pytest.mark.parametrize("seed", [72, 86])
def test_moves_of_pods_with_ephemeral_volumes_are_legal(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed)
    assert review(items, planned(written(tmp_path, *items)), catalogue()) == []
