"""Tests edge cases of pending pods and in-flight machines in a plan."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.support.analysis.plan_vs_run import PlanTrial
from tests.support.analysis.random_dumps import random_dump, run_plan
from tests.support.app import node_group_dumps
from tests.support.app.kubectl_dumps import (
    CAPACITY,
    NOW,
    POOL_LABELS,
    load_snapshot,
    node,
    node_with_claim,
    obj,
    pod,
    pool,
    true_conditions,
)
from tests.support.app.node_group_dumps import write_dump
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import PlanCaches, Projection
from unmoor.analysis.plan.scale_up import MAX_LAUNCHES_PER_POD, ScaleUpSimulator
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.reports.render import plan_summary

KEYS = (names.INSTANCE_TYPE, names.CAPACITY_TYPE)
SPEC = {
    "requirements": [{"key": key, "operator": "In", "values": [POOL_LABELS[key]]} for key in KEYS]
}
FULL = (*node_with_claim("a"), pod("p", "a", {"karpenter.sh/do-not-disrupt": "true"}, cpu="7"))
POOL = pool(SPEC, consolidateAfter="0s")
LAUNCHED = {
    "providerID": "aws:///z/s",
    "conditions": true_conditions("Launched"),
    "allocatable": CAPACITY,
}


def pending(name: str = "q", **spec: Any) -> JSON:
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    status = {"phase": "Pending", "conditions": [condition]}
    return pod(name, "", cpu="6", **spec) | {"status": status}


def in_flight_claim(name: str = "s", **status: Any) -> JSON:
    meta = {"labels": POOL_LABELS, "creationTimestamp": NOW, "uid": name}
    return obj("NodeClaim", name, meta, spec=SPEC, status=status)


def bound_nodes(directory: Path, *items: JSON, at: str = "") -> list[str]:
    """Return the nodes that pending pods are bound to, in a plan without commands."""
    plan = run_plan(write_dump(directory, *FULL, *items), "--steps=3", f"--at={at}")
    assert plan["commands"] == []
    return [binding["to"] for arrival in plan["arrivals"] for binding in arrival["bound"]]


@pytest.mark.parametrize("node_claims", [[], [in_flight_claim("s", **LAUNCHED)]])
@pytest.mark.parametrize("key", ["beta.kubernetes.io/arch", "topology.ebs.csi.aws.com/zone"])
def test_new_node_has_deprecated_labels(tmp_path: Path, key: str, node_claims: list[JSON]) -> None:
    selective = pending(nodeSelector={key: POOL_LABELS[names.normalize_label(key)]})
    assert bound_nodes(tmp_path, POOL, selective, *node_claims) == ["new-0"]


def test_starting_node_gets_devices_and_is_not_deleted_as_empty(tmp_path: Path) -> None:
    gpu, gpu_pod = {"nvidia.com/gpu": "1"}, pending()
    gpu_pod["spec"]["containers"][0]["resources"]["requests"] |= gpu
    claim = in_flight_claim("s", **LAUNCHED | {"allocatable": CAPACITY | gpu})
    assert bound_nodes(tmp_path, POOL, gpu_pod, claim, node("s", POOL_LABELS)) == ["s"]


def test_no_second_node_claim_while_csi_driver_starts(tmp_path: Path) -> None:
    selective = pending(nodeSelector={"topology.ebs.csi.aws.com/zone": POOL_LABELS[names.ZONE]})
    registered = node("s", POOL_LABELS | {names.REGISTERED: names.TRUE})
    assert bound_nodes(tmp_path, POOL, selective, in_flight_claim("s", **LAUNCHED), registered) == [
        "s"
    ]


def test_no_launch_beyond_node_limit(tmp_path: Path) -> None:
    limited = POOL | {"spec": POOL["spec"] | {"limits": {"nodes": "2"}}}
    assert bound_nodes(tmp_path, limited, *map(pending, "qrs")) == ["new-0"]


@pytest.mark.parametrize(("min_values", "expected"), [(1, ["new-0"]), (2, [])])
def test_no_launch_below_min_values(tmp_path: Path, min_values: int, expected: list[str]) -> None:
    types, capacity = SPEC["requirements"]
    flexible = {**types, "values": [*types["values"], "m5.large"], "minValues": min_values}
    assert (
        bound_nodes(tmp_path, pool({"requirements": [flexible, capacity]}), pending()) == expected
    )


def test_new_node_name_avoids_names_in_use(tmp_path: Path) -> None:
    assert bound_nodes(tmp_path, POOL, pending(), in_flight_claim("a"), pod("lost", "new-0")) == [
        "new-1"
    ]


def test_future_plan_time_does_not_make_starting_node_claim_stuck(tmp_path: Path) -> None:
    assert bound_nodes(tmp_path, POOL, pending(), in_flight_claim(), at="+2d") == ["new-0"]


def test_launches_per_pod_are_capped() -> None:
    snapshot = load_snapshot(POOL, pending())
    projection = Projection(snapshot.store, snapshot.moment)
    scale_up, created = ScaleUpSimulator(projection, PlanCaches()), 0
    for _ in range(MAX_LAUNCHES_PER_POD + 2):
        scale_up.sync(0)
        for node_claim in projection.sorted(kinds.MACHINES):
            projection.drop(node_claim)
            created += 1
    assert created == MAX_LAUNCHES_PER_POD


def test_headline_mentions_new_nodes_without_commands(tmp_path: Path) -> None:
    plan = msgspec.convert(run_plan(write_dump(tmp_path, POOL, *FULL, pending())), PlanDocument)
    assert plan_summary.format_headline(plan).startswith("This plan removes no nodes and adds 1. ")


def test_node_claim_drifted_before_launch_is_replaced(tmp_path: Path) -> None:
    comparison = PlanTrial(
        node_group_dumps.load_snapshot(tmp_path, *random_dump(3029)),
        binds_as_planned=True,
        is_warm=False,
    ).compare()
    assert [command.method for command in comparison.planned] == ["drift"]
    assert comparison.is_equal


def test_headline_counts_the_replacement_of_a_node_that_is_being_removed(tmp_path: Path) -> None:
    leaving = node_with_claim("a")
    for item in leaving:
        item["metadata"]["deletionTimestamp"] = NOW
    items = (pool(SPEC, consolidateAfter="Never"), *leaving, pod("p", "a", cpu="7"))
    dump = write_dump(tmp_path, *items, in_flight_claim("s", **LAUNCHED))

    headline = plan_summary.format_headline(msgspec.convert(run_plan(dump), PlanDocument))

    assert "Counting 1 node being launched, it does not change the cost." in headline


def test_a_stuck_pod_is_provisioned_again_once_a_command_makes_that_possible() -> None:
    """The pod needs another type, and the pool is at its limit until three nodes have gone."""
    types, capacity = SPEC["requirements"]
    spec = {"requirements": [types | {"values": [*types["values"], "c5.2xlarge"]}, capacity]}
    limited = pool(spec, consolidateAfter="0s", budgets=[{"nodes": "1"}])
    limited["spec"]["limits"] = {"nodes": "3"}
    empty = [item for name in "abcde" for item in node_with_claim(name)]
    stuck = pending(nodeSelector={names.INSTANCE_TYPE: "c5.2xlarge"})
    snapshot = load_snapshot(limited, *empty, stuck)
    planner, synced = Planner(Projection(snapshot.store, snapshot.moment), PlanScope()), []

    class Recording(ScaleUpSimulator):
        def sync(self, before_command: int) -> bool:
            synced.append(before_command)
            return super().sync(before_command)

    planner.scale_up = Recording(planner.projection, planner.caches)

    assert len([*planner]) == 5
    assert synced[:2] == [1, 3]
    assert [b.pod for scale_up in planner.scale_up.scale_ups for b in scale_up.bound] == ["shop/q"]
