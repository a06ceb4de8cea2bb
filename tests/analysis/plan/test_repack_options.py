"""Tests for a plan's estimates of repacking, and for the repack of the recorded cluster."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from tests.support import karpenter_dump
from tests.support.analysis.plan_validator.inputs import read_json
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.random_dumps import SAMPLE, run_plan
from unmoor.app.cli import main


def test_options_trade_savings_against_moves():
    plan = run_plan(SAMPLE, "--set=settings.unmoor.repack=false", "--steps=1")
    repack, options = plan["repack"], plan["repack"]["options"]
    [current] = [o for o in options if o["minSavingPerPod"] == repack["minSavingPerPod"]]
    moves, prices = ([o[key] for o in options] for key in ("movedPods", "pricePerHour"))

    assert moves == sorted(moves, reverse=True)
    assert prices == sorted(prices)
    assert prices[0] < prices[-1] <= plan["before"]["pricePerHour"]
    assert not repack["isEnabled"]
    assert repack["extraSavingPerHour"] == pytest.approx(
        plan["after"]["pricePerHour"] - current["pricePerHour"], abs=1e-5
    )


def test_text_has_the_table_and_says_how_to_turn_repacking_on():
    args = ["plan", "--sample", "--set=settings.unmoor.repack=false", "--steps=1"]

    text = " ".join(CliRunner().invoke(main, args).stdout.split())

    assert "USD/h per pod nodes removed pods moved USD/month after" in text
    assert "--set settings.unmoor.repack=true" in text


@pytest.mark.slow
def test_repack_of_the_recorded_cluster_is_valid_and_cheaper_than_karpenter():
    items = read_json(karpenter_dump.DUMP)["items"]
    [pool] = [item for item in items if item["kind"] == "NodePool"]
    policy = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s"}
    pool["spec"]["disruption"] |= policy
    edits = (f"--set=nodepool/default.spec.disruption.{key}={to}" for key, to in policy.items())

    plan = run_plan(karpenter_dump.DUMP, f"--prices={karpenter_dump.TYPES}", *edits)

    assert plan["after"]["pricePerHour"] <= 21.5
    assert sum(len(command["moves"]) for command in plan["commands"]) <= 600
    assert validate_plan(items, plan, read_json(karpenter_dump.TYPES)) == []
