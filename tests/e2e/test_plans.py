"""Whole plans against the controller and an independent checker; too slow for the default run."""

from pathlib import Path

import pytest

from tests.support.analysis.plan_validator.inputs import load_catalog, read_json
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.plan_vs_run import TOLERANCE, PlanTrial
from tests.support.analysis.random_dumps import N100, N100_TYPES, random_dump, run_plan
from tests.support.app.node_group_dumps import load_snapshot, write_dump

pytestmark = pytest.mark.e2e


@pytest.mark.parametrize("seed", [*range(16), 46, 83, 440, 467, 1802, 6014])  # regression seeds
def test_sequence_matches_when_pods_are_bound_as_planned(tmp_path: Path, seed: int) -> None:
    result = PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=True).compare()
    assert result.planned
    assert (result.run, result.run_price) == (result.planned, result.planned_price)


@pytest.mark.parametrize("seed", [*range(16), 72, 86, 242, 1201, 1304])  # regression seeds
def test_final_price_is_close_with_simulated_scheduler(tmp_path: Path, seed: int) -> None:
    result = PlanTrial(
        load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=False
    ).compare()
    assert result.run[0] == result.planned[0]
    assert abs(result.error) <= TOLERANCE


@pytest.mark.parametrize("seed", [527, 536, 1030, 2048, 2174, 3202, 3286, 4513, 5120])
def test_pods_are_evicted_in_simulated_order(tmp_path: Path, seed: int) -> None:
    """With any other order, each of these seeds ends at a different price."""
    assert (
        PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=False)
        .compare()
        .is_equal
    )


@pytest.mark.parametrize("seed", [1, 9, 1041, 1059, 1610, 3063])
def test_sequence_matches_when_command_frees_capacity_for_pending_pods(
    tmp_path: Path, seed: int
) -> None:
    result = PlanTrial(
        load_snapshot(tmp_path, *random_dump(seed, has_pending=True)), binds_as_planned=True
    ).compare()
    assert result.planned
    assert result.is_equal


def test_plan_of_real_dump_is_valid() -> None:
    switch = "--set=provisioner/default.spec.consolidation.enabled=true"
    plan = run_plan(N100, f"--prices={N100_TYPES}", switch)
    assert any(command["moves"] for command in plan["commands"])
    assert validate_plan(read_json(N100)["items"], plan, read_json(N100_TYPES)) == []


@pytest.mark.parametrize("seed", [72, 86])
def test_moves_of_pods_with_ephemeral_volumes_are_valid(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed)
    assert validate_plan(items, run_plan(write_dump(tmp_path, *items)), load_catalog()) == []
