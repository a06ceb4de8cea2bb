"""Tests that no drain starts which a PDB and a topology constraint would keep from finishing."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import run_plan
from tests.support.app.node_group_dumps import (
    load_snapshot,
    node,
    pdb,
    pod,
    pod_affinity,
    protected_node,
    write_dump,
)
from tests.support.model import v1_manifests
from unmoor.analysis.apply.direct_mode import select_first_node
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.rescheduling.prediction import Drain, may_deadlock, predict_drain
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.steps.verdict import Method

EXPIRATION = frozenset({Method.EXPIRATION})
BIG = "m5.4xlarge"


def in_zone(manifest: JSON, zone: str) -> JSON:
    manifest["metadata"]["labels"][names.ZONE] = f"us-east-1{zone}"
    return manifest


def spread_pods(counts: dict[str, int], key: str = names.ZONE, **extra: object) -> list[JSON]:
    constraint = {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
        **extra,
    }
    return [
        pod(f"web-{name}{index}", name, topologySpreadConstraints=[constraint])
        for name, count in counts.items()
        for index in range(count)
    ]


def three_zones(*last_zone: str) -> list[JSON]:
    kept = [in_zone(protected_node(name, BIG), name) for name in "ab"]
    return [*kept, *(in_zone(node(name, BIG), "c") for name in last_zone)]


def padding() -> list[JSON]:
    return [protected_node(f"n-{number}") for number in range(MAX_FULLY_SCORED_NODES)]


def build_context(directory: Path, *objects: JSON) -> DisruptionContext:
    snapshot = load_snapshot(directory, *objects)
    return DisruptionContext(snapshot.store, snapshot.moment)


def find_deadlock(directory: Path, drained: list[str], *objects: JSON):
    """Drain the nodes without a replacement."""
    return predict_drain(build_context(directory, *objects), Drain(drained)).deadlock


@pytest.mark.parametrize("key", [names.ZONE, names.HOSTNAME])
@pytest.mark.parametrize(
    ("extra", "allowed", "is_deadlocked"),
    [
        ({}, 1, True),
        ({}, 2, False),
        ({}, None, False),
        ({"maxSkew": 2}, 1, False),
        ({"whenUnsatisfiable": "ScheduleAnyway"}, 1, False),
        ({"nodeTaintsPolicy": "Honor"}, 1, False),
        ({"nodeTaintsPolicy": "Honor", "minDomains": 3}, 1, True),
    ],
)
def test_cordoned_node_is_still_a_domain(
    tmp_path: Path, key: str, extra: JSON, allowed: int | None, *, is_deadlocked: bool
) -> None:
    pods = spread_pods({"a": 2, "b": 2, "c": 2}, key, **extra)
    pdbs = [pdb("web", allowed)] if allowed else []
    found = find_deadlock(tmp_path, ["c"], *three_zones("c"), *pods, *pdbs)
    assert (found is not None) == is_deadlocked
    if found:
        parts = (f"topology spread on {key}", "pod default/web-c0", "Budget default/web")
        assert all(part in found.message for part in parts)


@pytest.mark.parametrize("is_marked", [False, True])
@pytest.mark.parametrize(
    ("is_beside", "tolerated", "is_deadlocked"),
    [
        (False, [names.UNSCHEDULABLE], True),
        (False, [names.DISRUPTED, names.TO_BE_DELETED], False),
        (True, [names.UNSCHEDULABLE], False),
        (True, [names.DISRUPTED], False),
        (True, [names.DISRUPTED, names.TO_BE_DELETED], True),
    ],
)
def test_drained_node_is_a_domain_for_pods_that_tolerate_the_taint_of_the_mode(
    tmp_path: Path, tolerated: list[str], *, is_beside: bool, is_deadlocked: bool, is_marked: bool
) -> None:
    """``is_marked``: a running command is validated again, so its node has the taint already."""
    nodes, pods = three_zones("c"), spread_pods({"a": 2, "b": 2, "c": 2}, nodeTaintsPolicy="Honor")
    for manifest in pods:
        manifest["spec"]["tolerations"] = [{"key": key, "operator": "Exists"} for key in tolerated]
    if is_marked:
        key = names.DISRUPTED if is_beside else names.UNSCHEDULABLE
        taints = [{"key": key, "effect": "NoSchedule"}]
        nodes[-1]["spec"] |= {"taints": taints, "unschedulable": not is_beside}
    snapshot = load_snapshot(tmp_path, *nodes, *pods, pdb("web", 1))
    snapshot.store.identity = replace(snapshot.store.identity, is_beside=is_beside)
    ctx = DisruptionContext(snapshot.store, snapshot.moment)
    assert bool(predict_drain(ctx, Drain(["c"])).deadlock) == is_deadlocked


@pytest.mark.parametrize(("policy", "is_deadlocked"), [("Honor", False), ("Ignore", True)])
def test_node_affinity_policy(tmp_path: Path, policy: str, *, is_deadlocked: bool) -> None:
    nodes, pods = three_zones("c"), spread_pods({"a": 2, "b": 2, "c": 2}, nodeAffinityPolicy=policy)
    for manifest in nodes[:2]:
        manifest["metadata"]["labels"]["tier"] = "web"
    for manifest in pods:
        manifest["spec"]["nodeSelector"] = {"tier": "web"}
    assert bool(find_deadlock(tmp_path, ["c"], *nodes, *pods, pdb("web", 1))) == is_deadlocked


@pytest.mark.parametrize(("drained", "is_deadlocked"), [(["c"], False), (["c", "d"], True)])
def test_nodes_that_are_a_domain_together(
    tmp_path: Path, drained: list[str], *, is_deadlocked: bool
) -> None:
    pods = spread_pods({"a": 2, "b": 2, "c": 1, "d": 1})
    found = find_deadlock(tmp_path, drained, *three_zones("c", "d"), *pods, pdb("web", 1))
    assert bool(found) == is_deadlocked


def test_emptied_node_stops_being_a_domain(tmp_path: Path) -> None:
    """Each pod is Pending only until its own node is deleted."""
    pods = spread_pods(dict.fromkeys("abcd", 1), names.HOSTNAME)
    assert not find_deadlock(tmp_path, ["c", "d"], *three_zones("c", "d"), *pods, pdb("web", 1))


@pytest.mark.parametrize(("allowed", "is_deadlocked"), [(2, True), (3, False)])
def test_bare_pod_and_pending_pod_exhaust_the_pdb_together(
    tmp_path: Path, allowed: int, *, is_deadlocked: bool
) -> None:
    pods = [*spread_pods({"a": 3, "b": 3, "c": 2}), pod("web-bare", "c", owner="")]
    found = find_deadlock(tmp_path, ["c"], *three_zones("c"), *pods, pdb("web", allowed))
    assert bool(found) == is_deadlocked


def test_pod_that_is_not_evicted_yet_repels_the_replacement(tmp_path: Path) -> None:
    anti_affinity = {"podAntiAffinity": pod_affinity("web", names.ZONE)["podAffinity"]}
    pods = pod("web-0", "old", affinity=anti_affinity), pod("web-1", "old")
    found = find_deadlock(tmp_path, ["old"], node("old"), node("a"), *pods, pdb("web", 1))
    assert "pod anti-affinity" in found.message


def test_deadlocked_node_is_left_out_of_a_command(tmp_path: Path) -> None:
    """The pods have affinity to each other, so the first cannot leave the second."""
    pods = [pod(f"web-{n}", "held", affinity=pod_affinity("web")) for n in range(2)]
    pods += [pod(f"{name}-0", name) for name in "xy"]
    nodes = [protected_node("a", BIG), *map(node, ("held", "x", "y"))]
    ctx = build_context(tmp_path, *nodes, *pods, pdb("web", 1))
    assert {ref.name for ref in consolidation_method.propose(ctx).command.nodes} == {"x", "y"}


def test_separated_peers_are_detected_in_large_cluster(tmp_path: Path) -> None:
    nodes = [node("old", BIG), protected_node("large", BIG), *padding()]
    pods = [pod("db-0", "old"), pod("web-0", "old", "2", affinity=pod_affinity("db"))]
    ctx = build_context(tmp_path, *nodes, *pods, pod("x-0", "large", "13"))
    plan = ctx.simulation.simulate_removal(["old"])
    assert "where it cannot follow" in predict_drain(ctx, Drain(["old"], plan)).rejection.message


def test_command_that_is_too_large_to_simulate_gets_smaller(tmp_path: Path) -> None:
    drained = [f"old-{number}" for number in range(26)]
    pods = [pod(f"web-{name}-{n}", name, "10m") for name in drained for n in range(25)]
    pods += [pod("db-0", "n-0"), pod("api-0", "old-3", affinity=pod_affinity("db"))]
    ctx = build_context(tmp_path, *padding(), *map(node, drained), *pods)
    prediction = predict_drain(ctx, Drain(drained, ctx.simulation.simulate_removal(drained)))
    assert prediction.rejection is not None
    assert set(prediction.nodes_to_omit) == {"old-3"}


def last_zone_dump(pods: list[JSON], zones: str) -> list[JSON]:
    """A NodePool that launches in ``zones``, an expired node c, and the pods with owner and PDB."""
    requirements = [
        {"key": names.ZONE, "operator": "In", "values": [f"us-east-1{zone}" for zone in zones]},
        {"key": names.INSTANCE_TYPE, "operator": "In", "values": [BIG]},
        {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]},
    ]
    pool = v1_manifests.node_pool()
    pool["spec"]["template"]["spec"] |= {"requirements": requirements, "expireAfter": "720h"}
    pool["spec"]["disruption"] = {"consolidateAfter": "Never"}
    nodes = three_zones("c")
    labels = nodes[-1]["metadata"]["labels"]
    del labels["eks.amazonaws.com/nodegroup"]
    labels |= {"karpenter.sh/nodepool": "default", names.INITIALIZED: "true"}
    nodes[-1]["metadata"]["creationTimestamp"] = "2024-01-01T00:00:00Z"
    return [pool, v1_manifests.ec2_node_class(), *nodes, *pods, pdb("web", 1)]


def test_last_node_of_a_zone_is_kept_with_the_cause(tmp_path: Path) -> None:
    objects = last_zone_dump(spread_pods({"a": 2, "b": 2, "c": 2}), "ab")
    # Beside Karpenter, the wait of an expired node is over.
    snapshot = from_files([write_dump(tmp_path, *objects)], SnapshotOptions(mode="standalone"))
    planner = Planner(Projection(snapshot.store, snapshot.moment), PlanScope(methods=EXPIRATION))
    assert not list(planner)
    (evidence,) = (v.evidence for v in planner.verdicts if "would never finish" in v.message)
    assert (evidence["constraint"], evidence["budget"]) == ("topology spread", "default/web")


def test_manual_deletion_is_a_named_risk(tmp_path: Path) -> None:
    dump = write_dump(tmp_path, *last_zone_dump(spread_pods({"a": 2, "b": 2, "c": 2}), "ab"))
    (command,) = run_plan(dump, "--delete=node/c", "--steps=1")["commands"]
    assert any("would never finish" in risk["message"] for risk in command["risks"])


def test_replacement_is_launched_in_the_zone_that_lets_the_drain_finish(tmp_path: Path) -> None:
    """Both pods fit on node a, but the first must stay in the zone of the second."""
    pods = [pod(f"web-{n}", "c", affinity=pod_affinity("web", names.ZONE)) for n in range(2)]
    snapshot = load_snapshot(tmp_path, *last_zone_dump(pods, "abc"))
    trial = PlanTrial(snapshot, binds_as_planned=False, is_warm=False)
    assert trial.compare().is_equal
    assert [replacement.zone for replacement in trial.plan[0].replacements] == ["us-east-1c"]
    assert next(iter(trial.commands.values())).phase == "Succeeded"


@pytest.mark.parametrize(("allowed", "is_possible"), [(1, True), (2, False)])
def test_risk_is_known_from_one_node(tmp_path: Path, allowed: int, *, is_possible: bool) -> None:
    ctx = build_context(tmp_path, node("c"), *spread_pods({"c": 2}), pdb("web", allowed))
    assert may_deadlock(ctx.view, "c") == is_possible


def test_direct_mode_does_not_start_with_a_node_that_deadlocks(tmp_path: Path) -> None:
    pods = [pod(f"web-{n}", "held", affinity=pod_affinity("web")) for n in range(2)]
    nodes = [protected_node("a", BIG), node("held"), node("x")]
    ctx = build_context(tmp_path, *nodes, *pods, pod("x-0", "x"), pdb("web", 1))
    assert select_first_node(ctx, [ctx.view.node("held"), ctx.view.node("x")]).name == "x"


@pytest.mark.parametrize(("other_node", "is_down"), [("held", True), ("a", False)])
def test_consolidation_keeps_the_node_of_replicas_that_cannot_leave_each_other(
    tmp_path: Path, other_node: str, *, is_down: bool
) -> None:
    places = enumerate(("held", other_node))
    pods = [pod(f"web-{n}", name, affinity=pod_affinity("web")) for n, name in places]
    ctx = build_context(tmp_path, protected_node("a"), node("held"), *pods)
    proposal = consolidation_method.propose(ctx)
    assert (proposal.command is None) == is_down
    messages = " ".join(verdict.message for verdict in proposal.verdicts)
    assert ("ReplicaSet default/web would have too few ready pods" in messages) == is_down


def test_expiration_that_takes_a_workload_down_is_a_named_risk(tmp_path: Path) -> None:
    pods = [pod(f"web-{n}", "c", affinity=pod_affinity("web")) for n in range(2)]
    dump = write_dump(tmp_path, *last_zone_dump(pods, "ab")[:-1])
    (command,) = run_plan(dump, "--method=expiration", "--steps=1")["commands"]
    assert any("would have too few ready pods" in risk["message"] for risk in command["risks"])


@pytest.mark.parametrize("is_repaired", [True, False])
def test_no_pdb_deadlocks_on_the_unready_pods_that_a_repair_deletes(tmp_path, is_repaired) -> None:
    nodes, pods = three_zones("c"), spread_pods({"a": 2, "b": 2, "c": 2})
    nodes[-1]["metadata"]["annotations"] = {names.REPLACE: str(is_repaired).lower()}
    for manifest in pods[-2:]:
        manifest["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    exhausted = pdb("web", 0)
    exhausted["status"] |= {"currentHealthy": 4, "desiredHealthy": 5}

    assert (find_deadlock(tmp_path, ["c"], *nodes, *pods, exhausted) is None) is is_repaired
