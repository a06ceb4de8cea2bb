"""Tests for a plan's ``repack`` field, and for the repack of the recorded cluster."""

from functools import cache

import pytest

from tests.support import karpenter_dump
from tests.support.analysis.plan_validator.inputs import read_json
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.random_dumps import SAMPLE, run_plan


def test_the_only_option_is_the_plan_itself():
    plan = run_plan(SAMPLE, "--set=settings.unmoor.repack=false", "--steps=2")

    assert plan["repack"]["options"] == [
        {
            "minSavingPerPod": plan["repack"]["minSavingPerPod"],
            "removedNodes": sum(len(command["nodes"]) for command in plan["commands"]),
            "movedPods": sum(len(command["moves"]) for command in plan["commands"]),
            "pricePerHour": plan["after"]["pricePerHour"],
        }
    ]
    assert plan["repack"]["extraSavingPerHour"] is None


CONSOLIDATING = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s"}
MISSED = pytest.mark.xfail(
    reason="the default misses this goal, with 620 moves", raises=AssertionError, strict=True
)


@cache
def plan_recorded_cluster(soft_taints):
    edits = [f"--set=nodepool/default.spec.disruption.{k}={v}" for k, v in CONSOLIDATING.items()]
    edits.append(f"--set=settings.unmoor.softTaints={soft_taints}")
    return run_plan(
        karpenter_dump.DUMP, f"--prices={karpenter_dump.TYPES}", "--mode=standalone", *edits
    )


@pytest.mark.slow
@pytest.mark.parametrize("soft_taints", ["true", "auto"])
def test_repack_of_the_recorded_cluster_is_valid_and_below_karpenters_price(soft_taints):
    """Karpenter reached 22.32 USD/h."""
    items = read_json(karpenter_dump.DUMP)["items"]
    [pool] = [item for item in items if item["kind"] == "NodePool"]
    pool["spec"]["disruption"] |= CONSOLIDATING

    plan = plan_recorded_cluster(soft_taints)

    assert plan["after"]["pricePerHour"] <= 21.9
    assert validate_plan(items, plan, read_json(karpenter_dump.TYPES)) == []


@pytest.mark.slow
@pytest.mark.parametrize("soft_taints", ["true", pytest.param("auto", marks=MISSED)])
def test_repack_of_the_recorded_cluster_moves_at_most_600_pods(soft_taints):
    commands = plan_recorded_cluster(soft_taints)["commands"]

    assert sum(len(command["moves"]) for command in commands) <= 600
