"""Tests that no method moves a pod which kube-scheduler would then leave Pending."""

from pathlib import Path

import pytest

from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import random_dump
from tests.support.app.node_group_dumps import (
    load_snapshot,
    node,
    pdb,
    pod,
    pod_affinity,
    protected_node,
)
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal, try_removal
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection import eligibility
from unmoor.sim.fixtures import settings_config_map
from unmoor.steps.verdict import Method, Reason


@pytest.mark.parametrize(
    ("key", "is_cost_driven", "is_blocked"),
    [
        (names.HOSTNAME, True, True),
        (names.HOSTNAME, False, True),
        (names.ZONE, True, True),
        (names.ZONE, False, False),  # A new machine in the peer's zone takes it.
        (names.OS, True, False),
    ],
)
def test_affinity_peer_moves_to_node_too_small_for_both(
    tmp_path: Path, key: str, *, is_cost_driven: bool, is_blocked: bool
) -> None:
    nodes = [node("old", "m5.4xlarge"), node("large", "m5.4xlarge"), protected_node("small")]
    for manifest, zone in zip(nodes, "bab", strict=True):
        manifest["metadata"]["labels"] |= {names.ZONE: f"us-east-1{zone}", names.OS: "linux"}
    pods = [
        pod("db-0", "old"),
        pod("web-0", "old", "2", affinity=pod_affinity("db", key)),
        pod("x-0", "large", "13"),
    ]
    snapshot = load_snapshot(tmp_path, *nodes, *pods)
    ctx = DisruptionContext(snapshot.store, snapshot.moment)
    scan = eligibility.scan_nodes(
        ctx.view, Method.CONSOLIDATION, consolidation_method.should_disrupt, ctx.moment
    )
    removal = try_removal(
        ctx, [candidate for candidate in scan.candidates if candidate.node.name == "old"]
    )
    assert isinstance(removal, Removal)
    assert set(removal.plan.placements.values()) == {"large"}
    rejection = predict_drain(ctx, Drain(["old"], removal.plan, is_cost_driven)).rejection
    assert (rejection is not None) == is_blocked
    if rejection:
        assert all(fragment in rejection.message for fragment in ("web-0", "db-0", "node small"))


NO_REPLICA_WAIT = settings_config_map(
    CONFIG_MAP_NAME, NAMESPACE, {"unmoor.lastReplicaWait": "off"}
)[1]
"""Without it, a workload's last replica would keep the node before the drain is simulated."""


def get_block_message(directory: Path, *objects: JSON) -> str:
    """Return consolidation's blocking messages for node ``old``, or ""."""
    snapshot = load_snapshot(
        directory, node("old", "m5.4xlarge"), protected_node("a", "m5.4xlarge"), *objects
    )
    proposal = consolidation_method.propose(DisruptionContext(snapshot.store, snapshot.moment))
    return "".join(
        verdict.message
        for verdict in proposal.verdicts
        if verdict.subject.name == "old" and verdict.is_blocking
    )


@pytest.mark.parametrize(
    ("key", "simulate_drain", "is_blocked"),
    [
        (names.HOSTNAME, "false", True),
        (names.HOSTNAME, "true", False),  # It is evicted first.
        (names.ZONE, "false", False),
        (names.ZONE, "true", False),
    ],
)
def test_other_moved_pod_takes_capacity_next_to_peer(
    tmp_path: Path, key: str, simulate_drain: str, *, is_blocked: bool
) -> None:
    moved = (pod("big-0", "old", "8"), pod("web-0", "old", "7", affinity=pod_affinity("db", key)))
    remaining = (pod("db-0", "b", "2"), protected_node("b", "m5.4xlarge"), pod("x-0", "a", "7"))
    config = settings_config_map(
        CONFIG_MAP_NAME, NAMESPACE, {"unmoor.simulateDrains": simulate_drain}
    )[1]
    message = get_block_message(tmp_path, *moved, *remaining, config)
    assert "web-0 would stay Pending" in message if is_blocked else not message


@pytest.mark.parametrize(
    ("tolerations", "on_down", "is_blocked"),
    [
        ([{"operator": "Exists"}], "0", True),
        ([{"operator": "Exists"}], "4", True),
        ([], "0", False),
        ([{"operator": "Exists"}], "15", False),
    ],
    ids=["tolerates everything", "a tie", "tolerates nothing", "prefers another node"],
)
def test_pod_would_bind_to_not_ready_node(
    tmp_path: Path, tolerations: list[JSON], on_down: str, *, is_blocked: bool
) -> None:
    down = protected_node("down", "m5.4xlarge")
    down["spec"]["taints"] = [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]
    down["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    others = pod("x-0", "a", "4"), pod("y-0", "down", on_down), pod("z-0", "old", "8", "")
    message = get_block_message(
        tmp_path, down, *others, pod("web-0", "old", tolerations=tolerations)
    )
    assert (
        "web-0 would not start again" in message and "node down" in message
        if is_blocked
        else not message
    )


def test_returning_pod_would_provision_volume_on_drained_node(
    tmp_path: Path,
) -> None:
    snapshot = load_snapshot(tmp_path, *random_dump(527), NO_REPLICA_WAIT)
    proposal = consolidation_method.propose(DisruptionContext(snapshot.store, snapshot.moment))
    assert proposal.command is None
    assert any("new ephemeral volume" in verdict.message for verdict in proposal.verdicts)


@pytest.mark.parametrize(
    ("key", "allowed", "wait", "blocker"),
    [
        (names.HOSTNAME, 1, "5m", "PodDisruptionBudget default/web"),
        (names.HOSTNAME, 2, "off", ""),
        (names.HOSTNAME, 2, "5m", "ReplicaSet default/web would have too few ready pods"),
        (names.ZONE, 1, "5m", ""),
    ],
    ids=["the PDB holds it", "nothing holds it", "the replica wait holds it", "same zone"],
)
def test_pdb_keeps_affinity_peer_on_cordoned_node(
    tmp_path: Path, key: str, allowed: int, wait: str, blocker: str
) -> None:
    pods = (pod(f"web-{number}", "old", affinity=pod_affinity("web", key)) for number in range(2))
    config = settings_config_map(CONFIG_MAP_NAME, NAMESPACE, {"unmoor.lastReplicaWait": wait})[1]
    message = get_block_message(tmp_path, *pods, pdb("web", allowed), config)
    assert blocker in message if blocker else not message


def test_affinity_pdb_deadlock_is_detected_in_large_cluster(tmp_path: Path) -> None:
    pods = (
        pod(f"web-{number}", "old", affinity=pod_affinity("web", names.HOSTNAME))
        for number in range(2)
    )
    others = (protected_node(f"n-{number}") for number in range(MAX_FULLY_SCORED_NODES))
    assert "PodDisruptionBudget" in get_block_message(tmp_path, *pods, *others, pdb("web", 1))


def test_zonal_affinity_pods_under_pdb_stay_in_their_zone(tmp_path: Path) -> None:
    """The first pod fits in the zone only on a new machine, which nothing launches.

    With some generated names and delays, the controller removes one more node than the plan does.
    """
    trial = PlanTrial(
        load_snapshot(tmp_path, *random_dump(48, has_pending=True)), binds_as_planned=True
    )
    comparison = trial.compare()

    assert [item for item in comparison.run if item in comparison.planned] == comparison.planned
    assert {item.status.phase for item in trial.commands.values()} == {"Succeeded"}
    assert comparison.run_price <= comparison.planned_price
    assert all(pod.node_name for pod in trial.env.ctx.store.all(kinds.PODS).values())


@pytest.mark.parametrize(("waiting", "is_blocked"), [("api-0", True), ("db-1", False)])
def test_pending_pod_of_other_workload_would_take_the_zone(
    tmp_path: Path, waiting: str, *, is_blocked: bool
) -> None:
    anti_affinity = {"podAntiAffinity": pod_affinity("db", names.ZONE)["podAffinity"]}
    zone = {names.ZONE: "us-east-1a"}
    competitor = pod(waiting, "", affinity=anti_affinity, nodeSelector=zone)
    unschedulable = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    competitor["status"] = {"phase": "Pending", "conditions": [unschedulable]}
    moved = pod("db-0", "old", nodeSelector=zone)
    message = get_block_message(tmp_path, moved, competitor, NO_REPLICA_WAIT)
    assert "db-0 would stay Pending: pod default/api-0" in message if is_blocked else not message


def test_no_replacement_when_pending_sibling_would_take_it(
    tmp_path: Path,
) -> None:
    trial = PlanTrial(
        load_snapshot(tmp_path, *random_dump(3, has_pending=True)), binds_as_planned=True
    )
    assert trial.compare().is_equal
    assert {command.phase for command in trial.commands.values()} == {"Succeeded"}


def test_blocked_drifted_node_reports_reason(tmp_path: Path) -> None:
    snapshot = load_snapshot(tmp_path, *random_dump(195))
    scope = PlanScope(methods=frozenset({Method.DRIFT}))
    planner = Planner(Projection(snapshot.store, snapshot.moment), scope)
    assert not list(planner)
    (blocked,) = (
        verdict for verdict in planner.verdicts if "would stay Pending" in verdict.message
    )
    assert (blocked.reason, blocked.event) == (Reason.PODS_UNSCHEDULABLE, "DeprovisioningBlocked")


@pytest.mark.parametrize("seed", [135, 195], ids=["consolidation", "drift"])
def test_every_moved_pod_is_rescheduled(tmp_path: Path, seed: int) -> None:
    trial = PlanTrial(load_snapshot(tmp_path, *random_dump(seed)), binds_as_planned=False)
    assert trial.compare().is_equal
    assert {command.status.message for command in trial.commands.values()} == {""}
    assert not list(trial.env.ctx.store.pods_without_node())


def test_large_cluster_keeps_only_the_node_whose_pod_would_not_start(tmp_path: Path) -> None:
    down = protected_node("down", "m5.4xlarge")
    down["spec"]["taints"] = [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]
    down["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    snapshot = load_snapshot(
        tmp_path,
        down,
        *(protected_node(f"n-{number}") for number in range(MAX_FULLY_SCORED_NODES)),
        *(node(name) for name in ("a", "b", "old")),
        pod("api-0", "a"),
        pod("db-0", "b"),
        pod("web-0", "old", tolerations=[{"operator": "Exists"}]),
    )
    proposal = consolidation_method.propose(DisruptionContext(snapshot.store, snapshot.moment))
    assert sorted(ref.name for ref in proposal.command.nodes) == ["a", "b"]
