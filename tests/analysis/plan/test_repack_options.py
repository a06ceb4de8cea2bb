"""Tests for a plan's ``repack`` field, and for the repack of the recorded cluster."""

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


@pytest.mark.slow
@pytest.mark.parametrize("soft_taints", ["true", "auto"])
def test_repack_of_the_recorded_cluster_is_valid_and_below_karpenters_price(soft_taints):
    """Karpenter reached 22.32 USD/h."""
    items = read_json(karpenter_dump.DUMP)["items"]
    [pool] = [item for item in items if item["kind"] == "NodePool"]
    policy = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s"}
    pool["spec"]["disruption"] |= policy
    edits = [f"--set=nodepool/default.spec.disruption.{key}={to}" for key, to in policy.items()]
    edits.append(f"--set=settings.unmoor.softTaints={soft_taints}")

    plan = run_plan(
        karpenter_dump.DUMP, f"--prices={karpenter_dump.TYPES}", "--mode=standalone", *edits
    )

    assert plan["after"]["pricePerHour"] <= 21.9
    assert sum(len(command["moves"]) for command in plan["commands"]) <= 600
    assert validate_plan(items, plan, read_json(karpenter_dump.TYPES)) == []
