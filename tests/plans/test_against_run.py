"""The controller does what the plan says; tests/e2e/test_plans.py has more seeds."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import surveyed
from tests.plans.against_run import Trial
from tests.plans.dumps import random_dump
from unmoor.lifecycle.planning.sequence import Scope
from unmoor.policy.methods import METHODS


def test_the_first_command_is_the_planned_one(tmp_path: Path) -> None:
    """Report R05: a dry run says what the real run does."""
    met = set()
    for seed in range(8):
        trial = Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=False)
        found = trial.compare(Scope(steps=1))
        assert found.run == found.planned, f"seed {seed}"
        met.add(found.run[0].method)
    assert met == {row.method for row in METHODS}


def test_a_controller_that_has_just_started_finds_drift_before_it_consolidates(
    tmp_path: Path,
) -> None:
    trial = Trial(surveyed(tmp_path, *random_dump(19)), is_bound=False, is_warm=False)
    found = trial.compare(Scope(steps=1))
    assert found.run == found.planned
    assert found.run[0].method == "drift"


def test_the_sequence_does_not_depend_on_the_name_of_a_replacement(tmp_path: Path) -> None:
    """The first command's replacement later ties with another candidate."""
    survey = surveyed(tmp_path, *random_dump(19, has_pending=True))
    found = Trial(survey, is_bound=True).compare()
    assert found.run[0].replacements
    assert found.is_equal


def test_a_ready_node_is_initialized_before_the_first_command(tmp_path: Path) -> None:
    trial = Trial(surveyed(tmp_path, *random_dump(512)), is_bound=False, is_warm=False)
    found = trial.compare(Scope(steps=1))
    assert found.run == found.planned
    assert found.run[0].nodes == set(trial.arrivals[0].started)


@pytest.mark.parametrize("seed", [540, 1244])
def test_timers_that_end_close_together_are_met_by_the_same_looks(
    tmp_path: Path, seed: int
) -> None:
    assert Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=True).compare().is_equal
