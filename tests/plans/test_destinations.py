"""A plan's moves are where kube-scheduler's default scores put the pods."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import kept, node, pod, surveyed
from tests.plans.against_run import Trial
from tests.plans.dumps import random_dump
from unmoor.lifecycle.planning.document import Command
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model.base import JSON
from unmoor.policy.precedence import NODES_MAX


def _command(directory: Path, *objects: JSON) -> Command:
    """Of deleting the node ``old``."""
    survey = surveyed(directory, node("old", "m5.4xlarge"), *objects)
    (command,) = Sequence(Projection(survey.store, survey.moment), Scope(steps=1, deleted=("old",)))
    return command


def _moves(command: Command) -> dict[str, str]:
    return {one.pod.removeprefix("default/"): one.to for one in command.moves}


@pytest.mark.parametrize(("nodes", "to"), [(NODES_MAX, "n001"), (NODES_MAX + 1, "n000")])
def test_the_emptiest_node_wins_where_all_are_scored(tmp_path: Path, nodes: int, to: str) -> None:
    others = [kept(f"n{number:03}") for number in range(nodes - 1)]
    command = _command(tmp_path, *others, pod("db-0", "n000", "1"), pod("web-0", "old"))
    assert _moves(command) == {"web-0": to}


def test_a_pod_that_spreading_leaves_without_a_node_is_placed_first(tmp_path: Path) -> None:
    pods = [pod("api-0", "old", "800m"), pod("db-0", "old", "800m"), pod("web-0", "old", "1800m")]
    command = _command(tmp_path, kept("a"), kept("b"), *pods, pod("x-0", "old", "100m"))
    assert _moves(command) == {"web-0": "a", "api-0": "b", "db-0": "b", "x-0": "b"}
    assert [one.pod for one in command.risks if one.kind == "may-stay-pending"] == ["default/web-0"]


def test_the_order_of_evictions_decides_the_next_command(tmp_path: Path) -> None:
    """Four nodes go at once, and a budget holds a pod back that still counts in its zone."""
    found = Trial(surveyed(tmp_path, *random_dump(6)), is_bound=False).compare()
    assert (found.run, found.run_price) == (found.planned, found.planned_price)


@pytest.mark.parametrize("seed", [129, 171], ids=["terminating-peers", "ready-not-initialized"])
def test_nodes_and_pods_count_as_the_scheduler_sees_them(tmp_path: Path, seed: int) -> None:
    assert Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=False).compare().is_equal
