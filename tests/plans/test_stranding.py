"""No method moves a pod whose required peer the scheduler would put out of its reach."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import budget, kept, near, node, pod, surveyed
from tests.plans.against_run import Trial
from tests.plans.dumps import random_dump
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.policy import candidates, consolidation, stranding
from unmoor.policy.binding import NODES_MAX
from unmoor.policy.look import Look
from unmoor.policy.removal import Removal, removal_of
from unmoor.policy.verdict import Method, Reason
from unmoor.sim.manifests import settings


@pytest.mark.parametrize(
    ("key", "is_for_price", "is_held"),
    [
        (names.HOSTNAME, True, True),
        (names.HOSTNAME, False, True),
        (names.ZONE, True, True),
        (names.ZONE, False, False),  # A new machine in the peer's zone takes it.
        (names.OS, True, False),
    ],
)
def test_the_peer_goes_to_an_emptier_node_that_is_too_small_for_both(
    tmp_path: Path, key: str, *, is_for_price: bool, is_held: bool
) -> None:
    nodes = [node("old", "m5.4xlarge"), node("large", "m5.4xlarge"), kept("small")]
    for one, zone in zip(nodes, "bab", strict=True):
        one["metadata"]["labels"] |= {names.ZONE: f"us-east-1{zone}", names.OS: "linux"}
    pods = [
        pod("db-0", "old"),
        pod("web-0", "old", "2", affinity=near("db", key)),
        pod("x-0", "large", "13"),
    ]
    survey = surveyed(tmp_path, *nodes, *pods)
    look = Look(survey.store, survey.moment)
    found = candidates.find(look.view, Method.CONSOLIDATION, consolidation.wants, look.moment)
    removal = removal_of(look, [one for one in found.candidates if one.node.name == "old"])
    assert isinstance(removal, Removal)
    assert set(removal.plan.placements.values()) == {"large"}
    refused = stranding.about(look, removal, is_for_price=is_for_price)
    assert (refused is not None) == is_held
    if refused:
        assert all(one in refused.message for one in ("web-0", "db-0", "node small"))


def why_old_stays(directory: Path, *objects: JSON) -> str:
    """What consolidation says of node ``old``; "" when it goes."""
    survey = surveyed(directory, node("old", "m5.4xlarge"), kept("a", "m5.4xlarge"), *objects)
    found = consolidation.propose(Look(survey.store, survey.moment))
    return "".join(o.message for o in found.verdicts if o.subject.name == "old" and o.is_refusal)


@pytest.mark.parametrize(
    ("key", "rehearsal", "is_held"),
    [
        (names.HOSTNAME, "false", True),
        (names.HOSTNAME, "true", False),  # It is evicted first.
        (names.ZONE, "false", False),
        (names.ZONE, "true", False),
    ],
)
def test_another_moved_pod_takes_the_room_beside_a_peer_that_stays(
    tmp_path: Path, key: str, rehearsal: str, *, is_held: bool
) -> None:
    moved = (pod("big-0", "old", "8"), pod("web-0", "old", "7", affinity=near("db", key)))
    staying = (pod("db-0", "b", "2"), kept("b", "m5.4xlarge"), pod("x-0", "a", "7"))
    chosen = settings(CONFIG_MAP_NAME, NAMESPACE, {"unmoor.rehearsal": rehearsal})[1]
    why = why_old_stays(tmp_path, *moved, *staying, chosen)
    assert "web-0 would stay Pending" in why if is_held else not why


@pytest.mark.parametrize(
    ("tolerations", "on_down", "is_held"),
    [
        ([{"operator": "Exists"}], "0", True),
        ([{"operator": "Exists"}], "4", True),
        ([], "0", False),
        ([{"operator": "Exists"}], "15", False),
    ],
    ids=["tolerates everything", "a tie", "tolerates nothing", "prefers another node"],
)
def test_a_pod_would_be_bound_to_a_node_that_is_down(
    tmp_path: Path, tolerations: list[JSON], on_down: str, *, is_held: bool
) -> None:
    down = kept("down", "m5.4xlarge")
    down["spec"]["taints"] = [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]
    down["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    others = pod("x-0", "a", "4"), pod("y-0", "down", on_down), pod("z-0", "old", "8", "")
    why = why_old_stays(tmp_path, down, *others, pod("web-0", "old", tolerations=tolerations))
    assert "web-0 would not start again" in why and "node down" in why if is_held else not why


def test_a_returning_pod_would_have_its_new_volume_made_for_the_node_that_goes(
    tmp_path: Path,
) -> None:
    survey = surveyed(tmp_path, *random_dump(527))
    found = consolidation.propose(Look(survey.store, survey.moment))
    assert found.command is None
    assert any("new ephemeral volume" in one.message for one in found.verdicts)


@pytest.mark.parametrize(
    ("key", "allowed", "is_held"),
    [(names.HOSTNAME, 1, True), (names.HOSTNAME, 2, False), (names.ZONE, 1, False)],
)
def test_a_budget_keeps_the_peer_on_the_cordoned_node(
    tmp_path: Path, key: str, allowed: int, *, is_held: bool
) -> None:
    pods = (pod(f"web-{number}", "old", affinity=near("web", key)) for number in range(2))
    why = why_old_stays(tmp_path, *pods, budget("web", allowed))
    assert "PodDisruptionBudget default/web" in why if is_held else not why


def test_a_budget_that_keeps_the_peer_is_seen_in_a_large_cluster(tmp_path: Path) -> None:
    pods = (
        pod(f"web-{number}", "old", affinity=near("web", names.HOSTNAME)) for number in range(2)
    )
    others = (kept(f"n-{number}") for number in range(NODES_MAX))
    assert "PodDisruptionBudget" in why_old_stays(tmp_path, *pods, *others, budget("web", 1))


def test_pods_that_keep_to_one_zone_under_a_budget_are_not_sent_to_another(tmp_path: Path) -> None:
    """Only a new machine would take the first of them in their zone, and nobody orders one."""
    trial = Trial(surveyed(tmp_path, *random_dump(48, has_pending=True)), is_bound=True)
    assert trial.compare().is_equal


@pytest.mark.parametrize(("waiting", "is_held"), [("api-0", True), ("db-1", False)])
def test_a_pending_pod_of_another_workload_would_take_the_zone(
    tmp_path: Path, waiting: str, *, is_held: bool
) -> None:
    apart = {"podAntiAffinity": near("db", names.ZONE)["podAffinity"]}
    zone = {names.ZONE: "us-east-1a"}
    rival = pod(waiting, "", affinity=apart, nodeSelector=zone)
    refused = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    rival["status"] = {"phase": "Pending", "conditions": [refused]}
    why = why_old_stays(tmp_path, pod("db-0", "old", nodeSelector=zone), rival)
    assert "db-0 would stay Pending: pod default/api-0" in why if is_held else not why


def test_no_replacement_is_launched_that_the_cordon_would_give_to_a_pending_sibling(
    tmp_path: Path,
) -> None:
    trial = Trial(surveyed(tmp_path, *random_dump(3, has_pending=True)), is_bound=True)
    assert trial.compare().is_equal
    assert {one.phase for one in trial.commands.values()} == {"Succeeded"}


def test_a_drifted_node_that_is_held_says_why(tmp_path: Path) -> None:
    survey = surveyed(tmp_path, *random_dump(195))
    scope = Scope(methods=frozenset({Method.DRIFT}))
    sequence = Sequence(Projection(survey.store, survey.moment), scope)
    assert not list(sequence)
    (told,) = (one for one in sequence.verdicts if "would stay Pending" in one.message)
    assert (told.reason, told.event) == (Reason.NO_PLACE, "DeprovisioningBlocked")


@pytest.mark.parametrize("seed", [135, 195], ids=["consolidation", "drift"])
def test_every_moved_pod_runs_again(tmp_path: Path, seed: int) -> None:
    trial = Trial(surveyed(tmp_path, *random_dump(seed)), is_bound=False)
    assert trial.compare().is_equal
    assert {one.status.message for one in trial.commands.values()} == {""}
    assert not list(trial.world.stage.store.pods_without_node())
