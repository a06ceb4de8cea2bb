"""Tests that the independent validator accepts plans of random dumps, samples and what-ifs."""

from pathlib import Path

import pytest

from tests.support.analysis.plan_validator.inputs import load_catalog, read_json
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.random_dumps import (
    SAMPLE,
    random_dump,
    random_node_pool_dump,
    run_plan,
    what_if_options,
)
from tests.support.app.node_group_dumps import node, pdb, pod, protected_node, write_dump


@pytest.mark.parametrize("seed", range(8))
def test_random_dump_plan_is_valid_with_and_without_what_if(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed)
    for options in ((), what_if_options(items)[seed // 2]):
        plan = run_plan(write_dump(tmp_path, *items), *options)
        assert plan["commands"]
        assert validate_plan(items, plan, load_catalog()) == [], options


@pytest.mark.parametrize("seed", range(6))
def test_waves_of_random_node_pools_are_valid(tmp_path: Path, seed: int) -> None:
    items = random_node_pool_dump(seed, has_pending=seed % 3 == 0)
    plan = run_plan(write_dump(tmp_path, *items))
    assert plan["commands"]
    assert validate_plan(items, plan, load_catalog()) == []


@pytest.mark.parametrize(
    ("nodes", "allowed", "removed"), [("bb", 1, 0), ("bb", 2, 1), ("bc", 1, 1), ("bc", 2, 2)]
)
def test_bare_pod_evictions_stay_within_pdb(
    tmp_path: Path, nodes: str, allowed: int, removed: int
) -> None:
    """Covers R69."""
    bare = (pod(f"web-{number}", on, owner="") for number, on in enumerate(nodes))
    items = [protected_node("a"), *map(node, sorted(set(nodes))), pdb("web", allowed), *bare]
    plan = run_plan(write_dump(tmp_path, *items))
    assert validate_plan(items, plan, load_catalog()) == []
    assert sum(len(command["nodes"]) for command in plan["commands"]) == removed


@pytest.mark.parametrize(
    ("nodes", "allowed", "first"), [("bb", 1, []), ("bb", 2, [1]), ("bc", 1, [1]), ("bc", 2, [2])]
)
def test_consolidation_limits_tolerating_pods_to_what_pdb_allows_at_once(
    tmp_path: Path, nodes: str, allowed: int, first: list[int]
) -> None:
    """Covers R1."""
    everything = [{"operator": "Exists"}]
    pods = (pod(f"web-{number}", on, tolerations=everything) for number, on in enumerate(nodes))
    items = [protected_node("a"), *map(node, sorted(set(nodes))), pdb("web", allowed), *pods]
    plan = run_plan(write_dump(tmp_path, *items, pod("web-stays", "a")))
    assert [len(command["nodes"]) for command in plan["commands"][:1]] == first
    assert ("tolerating the cordon" in str(plan["blockers"])) == (not first)


def test_replacement_ignores_device_only_some_nodes_of_its_type_have(
    tmp_path: Path,
) -> None:
    items = random_dump(523, has_pending=True)
    plan = run_plan(write_dump(tmp_path, *items))
    assert plan["commands"]
    assert validate_plan(items, plan, load_catalog()) == []


def test_plan_warns_when_deleted_node_drain_would_deadlock(tmp_path: Path) -> None:
    bare = (pod(f"web-{number}", "b", owner="") for number in range(2))
    dump = write_dump(tmp_path, protected_node("a"), node("b"), pdb("web", 1), *bare)
    [command] = run_plan(dump, "--delete=node/b")["commands"]
    assert "the drain would stall" in command["risks"][0]["message"]


@pytest.mark.parametrize("seed", [4, 9, 22, 686])
def test_pending_pods_get_valid_nodes_and_node_claims(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed, has_pending=True)
    plan = run_plan(write_dump(tmp_path, *items))
    assert any(arrival["bound"] for arrival in plan["arrivals"])
    assert validate_plan(items, plan, load_catalog()) == []


def test_sample_cluster_plan_is_valid() -> None:
    plan = run_plan(SAMPLE)
    assert any(command["moves"] for command in plan["commands"])
    assert validate_plan(read_json(SAMPLE)["items"], plan, load_catalog()) == []


def test_repack_plan_is_valid(tmp_path: Path) -> None:
    items = random_dump(6)
    plan = run_plan(write_dump(tmp_path, *items), "--set=settings.unmoor.repack=true")
    assert any(len(command["replacements"]) > 1 for command in plan["commands"])
    assert validate_plan(items, plan, load_catalog()) == []
