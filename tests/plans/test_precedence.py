"""No moved pod loses its only place to another: by the order of eviction, or by a spare machine."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.app.small_dumps import budget, kept, near, node, pod, surveyed, written
from tests.plans.against_run import Trial
from tests.plans.dumps import planned, random_dump
from tests.plans.referee.inputs import catalogue
from tests.plans.referee.review import review
from unmoor.lifecycle.planning import direct_rules
from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.lifecycle.planning.sequence import Scope
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.kinds import NODES, PODS
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.policy import consolidation, precedence
from unmoor.policy.binding import waves_of
from unmoor.policy.look import Look
from unmoor.policy.rehearsal import Rehearsal
from unmoor.sim.manifests import settings


def tight(**web: Any) -> list[JSON]:
    """``web-0`` fits onto ``b`` alone, which is the emptier node and draws ``api-0`` as well."""
    on_b = {"nodeSelector": {names.HOSTNAME: "b"}}
    moved = [pod("api-0", "old", "1500m"), pod("web-0", "old", "600m", **on_b | web)]
    return [node("old", "m5.4xlarge"), kept("a"), kept("b"), pod("db-0", "a", "400m"), *moved]


def first_of(directory: Path, *objects: JSON) -> list[tuple[str, int]]:
    survey = surveyed(directory, *objects)
    found = precedence.of_command(Look(survey.store, survey.moment), ["old"], is_by_size=True)
    return [(one.name, one.turn) for one in found]


@pytest.mark.parametrize(
    ("web", "first"),
    [
        ({}, [("web", 0)]),
        ({"nodeSelector": {}}, []),
        ({"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}, []),  # R19
        ({"tolerations": [{"operator": "Exists"}]}, []),  # R1
    ],
)
def test_who_gets_precedence(tmp_path: Path, web: JSON, first: list[tuple[str, int]]) -> None:
    assert first_of(tmp_path, *tight(**web)) == first


@pytest.mark.parametrize("only", ["a", "b"])
def test_a_tie_is_assumed_to_go_wrong(tmp_path: Path, only: str) -> None:
    moved = pod("web-0", "old", "600m", nodeSelector={names.HOSTNAME: only})
    nodes = node("old", "m5.4xlarge"), kept("a"), kept("b")
    assert first_of(tmp_path, *nodes, pod("api-0", "old", "1500m"), moved) == [("web", 0)]


def with_deadline(length: str) -> list[JSON]:
    old, *others = tight()
    old["metadata"]["annotations"] = {names.DRAIN_DEADLINE: length} if length else {}
    return [old, *others]


def test_a_near_deadline_leaves_no_time_for_an_order_so_the_node_stays(tmp_path: Path) -> None:
    assert first_of(tmp_path, *with_deadline("5m")) == []
    survey = surveyed(tmp_path, *with_deadline("5m"))
    found = consolidation.propose(Look(survey.store, survey.moment))
    assert found.command is None
    assert any("web-0 would stay Pending" in one.message for one in found.verdicts)


def test_a_look_that_has_rehearsed_enough_goes_by_the_packing(tmp_path: Path) -> None:
    survey = surveyed(tmp_path, *with_deadline("5m"))
    look = Look(survey.store, survey.moment)
    look.scores_left = 0
    assert consolidation.propose(look).command is not None


@pytest.mark.parametrize("deadline", ["", "24h"])
def test_the_plan_names_the_order_and_the_controller_keeps_it(
    tmp_path: Path, deadline: str
) -> None:
    trial = Trial(surveyed(tmp_path, *with_deadline(deadline)), is_bound=False)
    assert trial.compare().is_equal
    [planned_command], [command] = trial.plan, trial.commands.values()
    assert [one.name for one in command.status.evict_first] == ["web"]
    assert planned_command.evict_first == command.status.evict_first
    assert "may-stay-pending" not in {one.kind for one in planned_command.risks}
    assert command.status.message == ""


@pytest.mark.parametrize(("owner", "is_held"), [("ReplicaSet", True), ("", False)])
def test_several_nodes_stay_when_no_order_places_every_pod(
    tmp_path: Path, owner: str, *, is_held: bool
) -> None:
    """The critical pod goes last, by when the other has taken its node; a naked one takes none."""
    critical = {"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}
    web = pod("web-0", "older", "1900m", **critical)
    objects = [node("old"), node("older"), kept("a"), kept("b"), pod("db-0", "b", "1200m")]
    survey = surveyed(tmp_path, *objects, web, pod("api-0", "old", "400m", owner))
    command = consolidation.propose(Look(survey.store, survey.moment)).command
    assert command is not None
    assert len(command.nodes) == (1 if is_held else 2)


def test_the_rehearsal_can_be_switched_off(tmp_path: Path) -> None:
    off = settings(CONFIG_MAP_NAME, NAMESPACE, {"unmoor.rehearsal": "false"})[1]
    assert first_of(tmp_path, *tight(), off) == []
    survey = surveyed(tmp_path, *with_deadline("5m"), off)
    assert consolidation.propose(Look(survey.store, survey.moment)).command is not None


def test_apply_without_a_controller_refuses_what_needs_an_order(tmp_path: Path) -> None:
    survey = surveyed(tmp_path, *tight())
    with pytest.raises(Refusal, match="ReplicaSet default/web must be evicted first"):
        direct_rules.check_order(Look(survey.store, survey.moment), survey.store.sorted(NODES)[-1:])


@pytest.mark.parametrize(("limit", "machines"), [("1000", 3), ("120", 2)])
def test_spares_stay_within_limits(tmp_path: Path, limit: str, machines: int) -> None:
    edit = f"--set=provisioner/general.spec.limits.resources.cpu={limit}"
    [command] = planned(written(tmp_path, *random_dump(513)), edit, "--steps=1")["commands"]
    assert len(command["replacements"]) == machines


@pytest.mark.parametrize(
    ("seed", "machines"), [(403, 2), (513, 2), (1080, 3)], ids=["order", "spare", "three spares"]
)
def test_a_roll_leaves_no_pod_waiting_for_a_machine(
    tmp_path: Path, seed: int, machines: int
) -> None:
    items = random_dump(seed)
    trial = Trial(surveyed(tmp_path, *items), is_bound=False)
    assert len(trial.compare(Scope(steps=2)).run[0].replacements) == machines
    first = next(iter(trial.commands.values()))
    assert (first.phase, first.status.message) == ("Succeeded", "")
    assert first.status.evict_first or seed != 403
    assert review(items, planned(written(tmp_path, *items)), catalogue()) == []


@pytest.mark.parametrize(
    ("is_reversed", "later"), [(False, ["big-1", "small-1"]), (True, ["small-1", "big-1"])]
)
def test_the_later_turns_of_budgets_may_come_in_any_order(
    tmp_path: Path, later: list[str], *, is_reversed: bool
) -> None:
    pods = [
        pod(f"{app}-{n}", "old", cpu) for app, cpu in (("big", "2"), ("small", "1")) for n in "01"
    ]
    view = surveyed(tmp_path, node("old"), *pods, budget("big", 1), budget("small", 1)).store
    waves = waves_of(view, ["old"], view.all(PODS), is_by_size=True, is_reversed=is_reversed)
    assert [[one.name for one in wave] for wave in waves] == [["big-0", "small-0"], later]


@pytest.mark.parametrize(("owner", "order"), [("StatefulSet", "db x"), ("ReplicaSet", "x db")])
def test_only_a_stateful_pod_is_not_kept_out_of_its_zone_by_its_predecessor(
    tmp_path: Path, owner: str, order: str
) -> None:
    apart = {"podAntiAffinity": near("db", names.ZONE)["podAffinity"]}
    pods = pod("db-0", "old", "1", owner, affinity=apart), pod("x-0", "old")
    survey = surveyed(tmp_path, node("old", "m5.4xlarge"), kept("a"), *pods)
    look = Look(survey.store, survey.moment)
    rehearsal = Rehearsal(look, ["old"], (), look.usage, is_by_size=True)
    played = precedence.best_order(rehearsal, look.view.all(PODS)).played
    assert [name[:-2] for _, name in played.binding.placements] == order.split()
