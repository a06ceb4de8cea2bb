"""What a plan is compared with: Karpenter's own rules, and consolidation where it is off."""

import pytest

from tests.support.analysis.random_dumps import N100, N100_TYPES
from tests.support.app.kubectl_dumps import pod
from tests.support.app.v1_dumps import member, members, node_pool, plan, read_report
from unmoor.analysis.plan.build import build_totals
from unmoor.analysis.plan.karpenter_estimate import KarpenterPlanner
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.what_if import enable_consolidation
from unmoor.model import names
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.snapshot.loader import SnapshotOptions, from_files

OFF = {"consolidateAfter": "Never"}
NODES = [*members(4), *(pod(f"p{n}", f"main-{n}") for n in range(3))]


@pytest.mark.parametrize("annotations", [{names.PAUSED: "true"}, {names.MAINTENANCE_WINDOWS: "["}])
def test_karpenter_is_estimated_without_the_controls_that_only_unmoor_reads(annotations):
    held = node_pool()
    held["metadata"]["annotations"] = annotations

    document = plan([held, *NODES])

    assert document["commands"] == []
    assert document["karpenterEstimate"]["after"]["nodes"] == 1
    assert document["karpenterEstimate"]["isComplete"]


def test_the_estimate_respects_budgets_and_annotations():
    closed = node_pool(disruption={"budgets": [{"nodes": "0"}]})
    protected = member("kept", annotations={names.DO_NOT_DISRUPT: "true"})

    assert plan([closed, *NODES])["karpenterEstimate"]["after"]["nodes"] == 4
    assert plan([node_pool(), *protected])["karpenterEstimate"]["after"]["nodes"] == 1


@pytest.mark.parametrize("flag", ["--steps=1", "--method=drift"])
def test_a_partial_plan_is_not_compared(flag):
    one_at_a_time = node_pool(disruption={"budgets": [{"nodes": "1"}]})

    assert "karpenterEstimate" not in plan([one_at_a_time, *NODES], flag)


def test_the_first_run_shows_what_consolidation_would_save():
    items = [node_pool(disruption=OFF), *NODES]

    first, second = plan(items), plan(items, "--consolidate")

    assert first["commands"] == []
    assert first["withConsolidation"]["outcome"]["after"] == second["after"]
    saving = first["after"]["pricePerHour"] - second["after"]["pricePerHour"]
    assert first["blockers"][0]["savingPerHour"] == pytest.approx(saving, abs=1e-4)
    assert second["whatIf"] == ["--consolidate"]
    report = read_report(items, "plan")
    assert "Consolidation is off, and turning it on might save" in report
    assert "WOULD GO DOWN WITH CONSOLIDATION ON" in report


def test_without_prices_the_first_run_counts_nodes():
    unknown = {names.INSTANCE_TYPE: "x9.odd"}
    items = [node_pool(requirements=(), disruption=OFF), *member("a", labels=unknown)]

    assert "turning it on might save 1 node" in read_report(items, "plan")


@pytest.mark.parametrize(("wait", "kinds"), [("off", {"all-replicas"}), ("5m", set())])
def test_replicas_that_are_evicted_together_are_a_risk(wait, kinds):
    replicas = [pod("p0", "main-0"), pod("p1", "main-0")]
    replicas[1]["metadata"]["ownerReferences"] = replicas[0]["metadata"]["ownerReferences"]

    document = plan(
        [node_pool(), *members(1), *replicas], f"--set=settings.{LAST_REPLICA_WAIT}={wait}"
    )

    assert {risk["kind"] for risk in document["commands"][0]["risks"]} == kinds
    assert len(document["karpenterEstimate"]["workloadsDown"]) == 1  # It has no such wait.


@pytest.mark.slow
def test_the_estimate_is_close_to_what_karpenter_reached_on_the_recorded_cluster():
    """Karpenter took this cluster from 47.56 to 22.32 USD/h in 20 minutes."""
    snapshot = from_files([N100], SnapshotOptions(prices=str(N100_TYPES)))
    cluster = Projection(snapshot.store, snapshot.moment)
    enable_consolidation(cluster)
    planner = KarpenterPlanner(cluster, PlanScope())

    commands = list(planner)

    assert planner.is_complete
    assert max(len(command.replacements) for command in commands) == 1
    assert build_totals(planner.projection).price_per_hour == pytest.approx(22.32, rel=0.05)


def test_the_summary_mentions_a_long_wait_before_the_first_command():
    later = node_pool(disruption={"consolidateAfter": "10000h"})

    assert ", after waiting about" in read_report([later, *members(1)], "plan", "--wait=10000h")
    assert "after waiting" not in read_report([node_pool(), *members(1)], "plan")
