"""``unmoor sim replay`` on dumps whose outcome can be worked out by hand."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.app.small_dumps import BORN, budget, kept, node, pod, surveyed, written
from unmoor.app.cli import main
from unmoor.app.replay.run import Report, Scenario, replay
from unmoor.app.replay.world import Restored
from unmoor.model import kinds, names
from unmoor.model.base import JSON
from unmoor.sim import virtual

VIRTUAL_S = 600
TWO = (kept("a"), node("b"), pod("web-0", "a"), pod("web-1", "b"))


def replayed(directory: Path, *objects: JSON, churn: float = 0, **more: Any) -> Report:
    scenario = Scenario(hours=0.05, churn=churn, **more)
    report = virtual.run(replay(surveyed(directory, *objects), scenario))
    assert not report.crashes
    return report


def violated(report: Report) -> set[str]:
    return {one.wish for one in report.violations}


@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet", "Job", "CloneSet"])
def test_pods_move_under_their_budget_without_their_owner(tmp_path: Path, owner: str) -> None:
    pods = [pod(f"web-{number}", "b", owner=owner) for number in range(3)]
    report = replayed(tmp_path, kept("a"), node("b"), budget("web", 1), *pods)
    got = report.figures
    assert (report.removed_nodes, got.evictions, violated(report)) == (("b",), 3, set())
    assert (got.price_per_hour_before, got.price_per_hour_after) == (0.192, 0.096)
    assert 0.096 * 0.05 < (got.spent or 0) < 0.192 * 0.05


def test_a_restored_cluster_stays_as_it_is_without_unmoor(tmp_path: Path) -> None:
    failing = pod("api-0", "a") | {"status": {"phase": "Running"}}
    survey = surveyed(tmp_path, *TWO, failing, pod("agent-0", "a", owner="DaemonSet"))

    async def story() -> None:
        async with Restored(survey) as world:
            assert abs((world.clock.wall() - survey.moment.wall).total_seconds()) < 1
            await world.clock.sleep(VIRTUAL_S)
            before, after = (
                [(one.uid, one.node_name, one.is_ready) for one in view.sorted(kinds.PODS)]
                for view in (survey.store, world.stage.store)
            )
            assert after == before

    virtual.run(story())


def test_a_node_group_gets_a_cheaper_replacement(tmp_path: Path) -> None:
    pods = (pod("web-0", "a", "1500m"), pod("web-1", "b", "1500m"))
    report = replayed(tmp_path, kept("a"), node("b", "m5.4xlarge"), *pods)
    assert [(c.action, c.phase) for c in report.commands] == [
        ("consolidation/replace", "Succeeded")
    ]
    assert report.figures.price_per_hour_after == 0.192


def test_what_a_consolidation_violates(tmp_path: Path) -> None:
    lonely = (pod("solo-0", "b"), pod("bare", "b", owner=""))
    assert violated(replayed(tmp_path, *TWO, *lonely)) == {"workloadDown", "nakedPodLost"}


def test_what_a_forced_drain_violates(tmp_path: Path) -> None:
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    apart = {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]
    }
    shy = pod("web-1", "b", affinity={"podAntiAffinity": apart})
    shy["metadata"]["annotations"] = {names.DO_NOT_EVICT: "true"}
    going = node("b", deletionTimestamp=BORN, annotations={names.DRAIN_DEADLINE: "10s"})
    others = (pod("web-0", "a"), pod("big-0", "b", "1800m"), budget("web", 0))
    report = replayed(tmp_path, kept("a"), going, shy, *others)
    assert violated(report) == set(report.wishes) - {"nakedPodLost"}


def test_churn_follows_the_seed_and_is_no_eviction(tmp_path: Path) -> None:
    first, again, other = (replayed(tmp_path, *TWO, churn=90, seed=seed) for seed in (1, 1, 2))
    assert first == again
    assert first.figures != other.figures
    paused = replayed(tmp_path, *TWO, churn=90, settings={"unmoor.paused": "true"}).figures
    assert paused.churn_events == first.figures.churn_events > 0
    assert paused.evictions == 0


def called(directory: Path, expect: str, *more: str) -> Result:
    (directory / "expect").write_text(expect)
    given = [f"--from={written(directory, *TWO)}", f"--expect={directory / 'expect'}"]
    return CliRunner().invoke(main, ["sim", "replay", "--hours=0.02", *given, *more])


def test_expectations_that_hold(tmp_path: Path) -> None:
    done = called(tmp_path, "{atMost: {evictions: 1}, nodesRemoved: [b], podsKept: ['*-0']}")
    assert done.exit_code == 0, done.output
    assert "nodes         2 -> 1" in done.stdout


def test_each_failed_expectation_is_named(tmp_path: Path) -> None:
    expect = """{atMost: {evictions: 0}, atLeast: {nodesAfter: 2}, nodesRemoved: [a],
        nodesKept: [b, c], podsKept: [default/web-*]}"""
    done = called(tmp_path, expect, "-ojson")
    assert done.exit_code == 1
    assert json.loads(done.stdout)["unmet"] == [
        "evictions is 1, expected at most 0",
        "nodesAfter is 1, expected at least 2",
        "nodesRemoved: unmoor kept a",
        "nodesKept: unmoor removed b",
        "nodesKept: 'c' matches nothing in the dump",
        "podsKept: unmoor evicted default/web-1",
    ]


@pytest.mark.parametrize(
    ("expect", "said"),
    [
        ("{}", "expects nothing"),
        ("atmost: {}", "unknown field `atmost`"),
        ("atMost: {moves: 1}", "'moves' is not reported"),
        ("atMost: {spent: .nan}", "finite"),
        ("atMost: [", "line"),
    ],
)
def test_bad_expectations_are_refused(tmp_path: Path, expect: str, said: str) -> None:
    done = called(tmp_path, expect)
    assert done.exit_code == 1
    assert said in done.stderr


def test_objects_that_no_api_server_would_hold_do_not_end_a_replay(tmp_path: Path) -> None:
    bare = {"kind": "Pod", "metadata": {"name": "bare"}}
    agent = {"kind": "DaemonSet", "metadata": {"name": "agent"}}
    lost, unversioned = pod("lost-0", "a"), pod("job-0", "a", owner="CloneSet")
    lost["metadata"]["namespace"] = "Not A Name"
    del unversioned["metadata"]["ownerReferences"][0]["apiVersion"]
    assert replayed(tmp_path, *TWO, bare, agent, lost, unversioned).removed_nodes == ("b",)


@pytest.mark.parametrize(
    ("edit", "nodes"),
    [
        ("provisioner/workers.spec.weight=1", 1),
        ("provisioner/workers.spec.consolidation.enabled=false", 2),
        ("settings.unmoor.nodesGoingMost=0", 2),
    ],
)
def test_a_what_if_is_replayed(tmp_path: Path, edit: str, nodes: int) -> None:
    call = ["sim", "replay", "--from", str(written(tmp_path, *TWO)), "--hours=0.05", "-o", "json"]
    result = CliRunner().invoke(main, [*call, "--set", edit], catch_exceptions=False)
    assert json.loads(result.stdout)["figures"]["nodesAfter"] == nodes
