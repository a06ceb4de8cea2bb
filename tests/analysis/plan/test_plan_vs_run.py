"""Tests that the controller follows the plan. tests/e2e has more seeds."""

from pathlib import Path

import pytest

from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import random_dump
from tests.support.app.node_group_dumps import load_snapshot
from unmoor.analysis.plan.planner import PlanScope
from unmoor.policy.methods.registry import METHODS


def test_first_command_matches_plan(tmp_path: Path) -> None:
    """A dry run predicts the real run (report R05)."""
    methods_seen = set()
    for seed in range(8):
        trial = PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=False)
        comparison = trial.compare(PlanScope(steps=1))
        assert comparison.run == comparison.planned, f"seed {seed}"
        methods_seen.add(comparison.run[0].method)
    assert methods_seen == {spec.method for spec in METHODS} - {"repair"}


def test_repair_matches_plan(tmp_path: Path) -> None:
    items = random_dump(0)
    for node in (item for item in items if item["kind"] == "Node"):
        node["metadata"].setdefault("annotations", {})["unmoor.dev/replace"] = "true"
    trial = PlanTrial(load_snapshot(tmp_path, *items), binds_as_planned=False)
    comparison = trial.compare(PlanScope(steps=1))
    assert comparison.run == comparison.planned
    assert comparison.run[0].method == "repair"


def test_new_controller_detects_drift_before_consolidating(
    tmp_path: Path,
) -> None:
    trial = PlanTrial(
        load_snapshot(tmp_path, *random_dump(19)), binds_as_planned=False, is_warm=False
    )
    comparison = trial.compare(PlanScope(steps=1))
    assert comparison.run == comparison.planned
    assert comparison.run[0].method == "drift"


def test_command_order_is_independent_of_replacement_names(tmp_path: Path) -> None:
    """The first command's replacement later ties with another candidate."""
    snapshot = load_snapshot(tmp_path, *random_dump(19, has_pending=True))
    comparison = PlanTrial(snapshot, binds_as_planned=True).compare()
    assert comparison.run[0].replacements
    assert comparison.is_equal


def test_ready_node_is_initialized_before_first_command(tmp_path: Path) -> None:
    items = random_dump(512)
    for node in (item for item in items if item["kind"] == "Node"):
        if node["metadata"]["name"] == "i-1a32c0cda4a24272c":
            del node["spec"]["taints"]  # Only its startup taint kept it from being initialized.
    trial = PlanTrial(load_snapshot(tmp_path, *items), binds_as_planned=False, is_warm=False)
    comparison = trial.compare(PlanScope(steps=1))
    assert comparison.run == comparison.planned
    assert comparison.run[0].nodes == set(trial.scale_ups[0].started)


@pytest.mark.parametrize("seed", [540, 1244])
def test_close_timers_expire_in_the_same_passes(tmp_path: Path, seed: int) -> None:
    assert (
        PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=True)
        .compare()
        .is_equal
    )
