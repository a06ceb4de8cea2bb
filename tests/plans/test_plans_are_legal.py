"""The referee finds nothing in the plans of random dumps, of the sample and of what-ifs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import budget, kept, node, pod, written
from tests.plans.dumps import SAMPLE, planned, random_dump, what_ifs
from tests.plans.referee.inputs import catalogue, read
from tests.plans.referee.review import review


@pytest.mark.parametrize("seed", range(8))
def test_a_random_dump_as_it_is_and_with_a_what_if(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed)
    for options in ((), what_ifs(items)[seed // 2]):
        plan = planned(written(tmp_path, *items), *options)
        assert plan["commands"]
        assert review(items, plan, catalogue()) == [], options


@pytest.mark.parametrize(
    ("nodes", "allowed", "going"), [("bb", 1, 0), ("bb", 2, 1), ("bc", 1, 1), ("bc", 2, 2)]
)
def test_r69_no_more_naked_pods_go_than_their_budget_allows(
    tmp_path: Path, nodes: str, allowed: int, going: int
) -> None:
    naked = (pod(f"web-{number}", on, owner="") for number, on in enumerate(nodes))
    items = [kept("a"), *map(node, sorted(set(nodes))), budget("web", allowed), *naked]
    plan = planned(written(tmp_path, *items))
    assert review(items, plan, catalogue()) == []
    assert sum(len(one["nodes"]) for one in plan["commands"]) == going


@pytest.mark.parametrize(
    ("nodes", "allowed", "first"), [("bb", 1, []), ("bb", 2, [1]), ("bc", 1, [1]), ("bc", 2, [2])]
)
def test_r1_consolidation_moves_only_as_many_tolerating_pods_as_can_leave_together(
    tmp_path: Path, nodes: str, allowed: int, first: list[int]
) -> None:
    everything = [{"operator": "Exists"}]
    pods = (pod(f"web-{number}", on, tolerations=everything) for number, on in enumerate(nodes))
    items = [kept("a"), *map(node, sorted(set(nodes))), budget("web", allowed), *pods]
    plan = planned(written(tmp_path, *items))
    assert [len(one["nodes"]) for one in plan["commands"][:1]] == first
    assert ("tolerating the cordon" in str(plan["blockers"])) == (not first)


def test_no_replacement_counts_on_a_device_that_only_some_nodes_of_its_type_have(
    tmp_path: Path,
) -> None:
    items = random_dump(523, has_pending=True)
    plan = planned(written(tmp_path, *items))
    assert plan["commands"]
    assert review(items, plan, catalogue()) == []


def test_a_plan_says_when_the_drain_of_a_deleted_node_would_stall(tmp_path: Path) -> None:
    naked = (pod(f"web-{number}", "b", owner="") for number in range(2))
    dump = written(tmp_path, kept("a"), node("b"), budget("web", 1), *naked)
    [command] = planned(dump, "--delete=node/b")["commands"]
    assert "the drain would stall" in command["risks"][0]["message"]


@pytest.mark.parametrize("seed", [4, 9, 22, 686])
def test_pending_pods_get_legal_places_and_machines(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed, has_pending=True)
    plan = planned(written(tmp_path, *items))
    assert any(one["bound"] for one in plan["arrivals"])
    assert review(items, plan, catalogue()) == []


def test_the_sample() -> None:
    plan = planned(SAMPLE)
    assert any(one["moves"] for one in plan["commands"])
    assert review(read(SAMPLE)["items"], plan, catalogue()) == []
