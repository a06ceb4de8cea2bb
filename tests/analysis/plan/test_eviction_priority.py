"""Tests that eviction order or an extra machine keeps every moved pod schedulable."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.analysis.plan_validator.inputs import load_catalog
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import random_dump, run_plan
from tests.support.app.node_group_dumps import (
    load_snapshot,
    node,
    pdb,
    pod,
    pod_affinity,
    protected_node,
    write_dump,
)
from tests.support.builders import moment
from unmoor.analysis.apply import direct_mode
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.planner import PlanScope
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import NODES, PODS
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.work import WorkBudget
from unmoor.policy.rescheduling import drain_simulation
from unmoor.policy.rescheduling.drain_simulation import DrainSimulation
from unmoor.policy.rescheduling.eviction_order import build_eviction_waves
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.sim.fixtures import settings_config_map


def tight_cluster(**web: Any) -> list[JSON]:
    """``web-0`` fits only on ``b``, which is emptier and also attracts ``api-0``."""
    on_b = {"nodeSelector": {names.HOSTNAME: "b"}}
    moved = [pod("api-0", "old", "1500m"), pod("web-0", "old", "600m", **on_b | web)]
    return [
        node("old", "m5.4xlarge"),
        protected_node("a"),
        protected_node("b"),
        pod("db-0", "a", "400m"),
        *moved,
    ]


def get_priorities(directory: Path, *objects: JSON) -> list[tuple[str, int]]:
    snapshot = load_snapshot(directory, *objects)
    ctx = DisruptionContext(snapshot.store, snapshot.moment)
    priorities = predict_drain(ctx, Drain(["old"], is_cost_driven=True)).evict_first
    return [(priority.name, priority.batch) for priority in priorities]


@pytest.mark.parametrize(
    ("web", "first"),
    [
        ({}, [("web", 0)]),
        ({"nodeSelector": {}}, []),
        ({"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}, []),  # R19
        ({"tolerations": [{"operator": "Exists"}]}, []),  # R1
    ],
)
def test_owners_that_get_eviction_priority(
    tmp_path: Path, web: JSON, first: list[tuple[str, int]]
) -> None:
    assert get_priorities(tmp_path, *tight_cluster(**web)) == first


@pytest.mark.parametrize("only", ["a", "b"])
def test_scoring_tie_is_assumed_to_go_wrong(tmp_path: Path, only: str) -> None:
    moved = pod("web-0", "old", "600m", nodeSelector={names.HOSTNAME: only})
    nodes = node("old", "m5.4xlarge"), protected_node("a"), protected_node("b")
    assert get_priorities(tmp_path, *nodes, pod("api-0", "old", "1500m"), moved) == [("web", 0)]


def with_deadline(length: str) -> list[JSON]:
    old, *others = tight_cluster()
    old["metadata"]["annotations"] = {names.DRAIN_DEADLINE: length} if length else {}
    return [old, *others]


def test_near_deadline_prevents_ordering_and_blocks_node(tmp_path: Path) -> None:
    assert get_priorities(tmp_path, *with_deadline("5m")) == []
    snapshot = load_snapshot(tmp_path, *with_deadline("5m"))
    proposal = consolidation_method.propose(DisruptionContext(snapshot.store, snapshot.moment))
    assert proposal.command is None
    assert any("web-0 would stay Pending" in verdict.message for verdict in proposal.verdicts)


def test_exhausted_scoring_budget_falls_back_to_bin_packing(tmp_path: Path) -> None:
    snapshot = load_snapshot(tmp_path, *with_deadline("5m"))
    ctx = DisruptionContext(snapshot.store, snapshot.moment)
    ctx.work = WorkBudget(nodes=1, prediction=0)
    assert consolidation_method.propose(ctx).command is not None


@pytest.mark.parametrize("deadline", ["", "24h"])
def test_controller_follows_planned_eviction_order(tmp_path: Path, deadline: str) -> None:
    trial = PlanTrial(load_snapshot(tmp_path, *with_deadline(deadline)), binds_as_planned=False)
    assert trial.compare().is_equal
    [planned_command], [command] = trial.plan, trial.commands.values()
    assert [priority.name for priority in command.status.evict_first] == ["web"]
    assert planned_command.evict_first == command.status.evict_first
    assert "may-stay-pending" not in {risk.kind for risk in planned_command.risks}
    assert command.status.message == ""


@pytest.mark.parametrize(("owner", "is_blocked"), [("ReplicaSet", True), ("", False)])
def test_multi_node_removal_is_blocked_when_no_order_fits(
    tmp_path: Path, owner: str, *, is_blocked: bool
) -> None:
    """The critical pod goes last, after the other took its node. A bare pod takes none."""
    critical = {"priorityClassName": names.SYSTEM_CLUSTER_CRITICAL}
    web = pod("web-0", "older", "1900m", **critical)
    objects = [
        node("old"),
        node("older"),
        protected_node("a"),
        protected_node("b"),
        pod("db-0", "b", "1200m"),
    ]
    snapshot = load_snapshot(tmp_path, *objects, web, pod("api-0", "old", "400m", owner))
    command = consolidation_method.propose(
        DisruptionContext(snapshot.store, snapshot.moment)
    ).command
    assert command is not None
    assert len(command.nodes) == (1 if is_blocked else 2)


def test_drain_simulation_can_be_disabled(tmp_path: Path) -> None:
    off = settings_config_map(CONFIG_MAP_NAME, NAMESPACE, {"unmoor.simulateDrains": "false"})[1]
    assert get_priorities(tmp_path, *tight_cluster(), off) == []
    snapshot = load_snapshot(tmp_path, *with_deadline("5m"), off)
    assert (
        consolidation_method.propose(DisruptionContext(snapshot.store, snapshot.moment)).command
        is not None
    )


def test_direct_apply_rejects_command_that_needs_eviction_order(tmp_path: Path) -> None:
    snapshot = load_snapshot(tmp_path, *tight_cluster())
    with pytest.raises(PreconditionError, match="ReplicaSet default/web must be evicted first"):
        direct_mode.check_eviction_order(
            DisruptionContext(snapshot.store, snapshot.moment), snapshot.store.sorted(NODES)[-1:]
        )


@pytest.mark.parametrize(("limit", "node_claims"), [("1000", 3), ("120", 2)])
def test_extra_node_claims_stay_within_limits(tmp_path: Path, limit: str, node_claims: int) -> None:
    edit = f"--set=provisioner/general.spec.limits.resources.cpu={limit}"
    [command] = run_plan(write_dump(tmp_path, *random_dump(513)), edit, "--steps=1")["commands"]
    assert len(command["replacements"]) == node_claims


@pytest.mark.parametrize(
    ("seed", "node_claims"),
    [(403, 2), (513, 2), (1080, 3)],
    ids=["order", "extra machine", "three extra machines"],
)
def test_rolling_replacement_leaves_no_pod_pending(
    tmp_path: Path, seed: int, node_claims: int
) -> None:
    items = random_dump(seed)
    trial = PlanTrial(load_snapshot(tmp_path, *items), binds_as_planned=False)
    assert len(trial.compare(PlanScope(steps=2)).run[0].replacements) == node_claims
    first = next(iter(trial.commands.values()))
    assert (first.phase, first.status.message) == ("Succeeded", "")
    assert first.status.evict_first or seed != 403
    assert validate_plan(items, run_plan(write_dump(tmp_path, *items)), load_catalog()) == []


@pytest.mark.parametrize(
    ("is_reversed", "later"), [(False, ["big-1", "small-1"]), (True, ["small-1", "big-1"])]
)
def test_later_pdb_batches_may_come_in_any_order(
    tmp_path: Path, later: list[str], *, is_reversed: bool
) -> None:
    pods = [
        pod(f"{app}-{n}", "old", cpu) for app, cpu in (("big", "2"), ("small", "1")) for n in "01"
    ]
    view = load_snapshot(tmp_path, node("old"), *pods, pdb("big", 1), pdb("small", 1)).store
    waves = build_eviction_waves(
        DisruptionContext(view, moment()),
        ["old"],
        view.all(PODS),
        largest_first=True,
        is_reversed=is_reversed,
    )
    assert [[member.name for member in wave] for wave in waves] == [["big-0", "small-0"], later]


@pytest.mark.parametrize(("owner", "order"), [("StatefulSet", "db x"), ("ReplicaSet", "x db")])
def test_only_stateful_set_pod_is_not_repelled_by_its_predecessor(
    tmp_path: Path, owner: str, order: str
) -> None:
    anti_affinity = {"podAntiAffinity": pod_affinity("db", names.ZONE)["podAffinity"]}
    pods = pod("db-0", "old", "1", owner, affinity=anti_affinity), pod("x-0", "old")
    snapshot = load_snapshot(tmp_path, node("old", "m5.4xlarge"), protected_node("a"), *pods)
    ctx = DisruptionContext(snapshot.store, snapshot.moment)
    drain_sim = DrainSimulation(ctx, Drain(["old"], is_cost_driven=True))
    result = drain_simulation.find_best_order(drain_sim, ctx.view.all(PODS), check_ties=True).result
    assert [name[:-2] for _, name in result.binder.placements] == order.split()
