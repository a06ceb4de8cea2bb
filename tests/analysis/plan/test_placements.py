"""Tests that a plan's moves follow kube-scheduler's default scoring."""

from pathlib import Path

import pytest

from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import random_dump
from tests.support.app.node_group_dumps import load_snapshot, node, pod, protected_node
from unmoor.analysis.plan.placements import MAX_PREDICTED_NODES
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanCommand
from unmoor.model.core.meta import JSON


def _plan_deletion(directory: Path, *objects: JSON) -> PlanCommand:
    """Return the command that deletes node ``old``."""
    snapshot = load_snapshot(directory, node("old", "m5.4xlarge"), *objects)
    (command,) = Planner(
        Projection(snapshot.store, snapshot.moment), PlanScope(steps=1, deleted=("old",))
    )
    return command


def _moves(command: PlanCommand) -> dict[str, str]:
    return {move.pod.removeprefix("default/"): move.to for move in command.moves}


@pytest.mark.parametrize(
    ("nodes", "to"), [(MAX_PREDICTED_NODES, "n001"), (MAX_PREDICTED_NODES + 1, "n000")]
)
def test_emptiest_node_wins_when_all_nodes_are_scored(tmp_path: Path, nodes: int, to: str) -> None:
    others = [protected_node(f"n{number:03}") for number in range(nodes - 1)]
    command = _plan_deletion(tmp_path, *others, pod("db-0", "n000", "1"), pod("web-0", "old"))
    assert _moves(command) == {"web-0": to}


def test_pod_left_unschedulable_by_spreading_is_placed_first(tmp_path: Path) -> None:
    pods = [pod("api-0", "old", "800m"), pod("db-0", "old", "800m"), pod("web-0", "old", "1800m")]
    command = _plan_deletion(
        tmp_path, protected_node("a"), protected_node("b"), *pods, pod("x-0", "old", "100m")
    )
    assert _moves(command) == {"web-0": "a", "api-0": "b", "db-0": "b", "x-0": "b"}
    assert [risk.pod for risk in command.risks if risk.kind == "may-stay-pending"] == [
        "default/web-0"
    ]


def test_eviction_order_determines_next_command(tmp_path: Path) -> None:
    """Four nodes are drained at once, and a PDB delays a pod that still counts in its zone.

    The commands after the next one depend on the scheduler's random choice among equal nodes.
    """
    comparison = PlanTrial(
        load_snapshot(tmp_path, *random_dump(6)), binds_as_planned=False
    ).compare()
    first, second, *_ = comparison.planned
    assert len(first.nodes) == 4
    assert comparison.run[:2] == [first, second]


@pytest.mark.parametrize("seed", [129, 171], ids=["terminating-peers", "ready-not-initialized"])
def test_nodes_and_pods_are_modeled_as_scheduler_sees_them(tmp_path: Path, seed: int) -> None:
    assert (
        PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=False)
        .compare()
        .is_equal
    )
