"""``unmoor plan`` on the sample dump: its JSON, and each what-if."""

from __future__ import annotations

import json
from typing import Any

import jsonschema_rs
import pytest
from click.testing import CliRunner, Result

from tests.plans.dumps import N100
from tests.tidy.tree import ROOT
from unmoor.app.cli import main

SAMPLE = str(ROOT / "examples/sample-cluster.json.gz")
GENERAL = "provisioner/general.spec"


def run(*arguments: str) -> Result:
    return CliRunner().invoke(main, ["plan", "--from", SAMPLE, *arguments], catch_exceptions=False)


def planned(*arguments: str) -> Any:
    result = run(*arguments, "-o", "json")
    assert result.exit_code == 0, result.stderr
    return json.loads(result.stdout)


def test_the_json_follows_the_published_schema_and_adds_up() -> None:
    plan = planned()
    schema = json.loads((ROOT / "docs/reference/plan.schema.json").read_text())
    saved = plan["before"]["pricePerHour"] - plan["after"]["pricePerHour"]

    jsonschema_rs.validate(schema, plan)
    assert not jsonschema_rs.is_valid(schema, plan | {"commands": [{}]})
    assert sum(one["savingPerHour"] for one in plan["commands"]) == pytest.approx(saved)
    assert saved > 0


@pytest.mark.parametrize(
    ("what_if", "reason"),
    [
        (f"--set {GENERAL}.weight=7", None),
        (f"--set {GENERAL}.labels.example.com/team=7", "example.com/team"),
        (f'--set {GENERAL}.startupTaints[0]={{"key":"a","effect":"NoSchedule"}}', "startupTaints"),
        (f"--set {GENERAL}.ttlSecondsUntilExpired=60", "(60 s)"),
        ("--at +2400h", "ttlSecondsUntilExpired"),
        (f"--set {GENERAL}.ttlSecondsUntilExpired=null --at +2400h", None),
        ("--image ami-new", "-> ami-new"),
        ("--set settings.featureGates.driftEnabled=false --image ami-new", None),
    ],
)
def test_what_an_edit_rolls(what_if: str, reason: str | None) -> None:
    scope = "--provisioner general --method drift --method expiration --steps 1"
    plan = planned(*what_if.split(), *scope.split())

    assert " ".join(plan["whatIf"]) == what_if
    assert [reason in one["reason"] for one in plan["commands"]] == ([True] if reason else [])
    assert ("more nodes, roughly" in plan["end"]) == bool(reason)


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ("--set provisioner/generl.spec.weight=1", 'did you mean "general"?'),
        (f"--set {GENERAL}.wieght=1", 'did you mean "weight"?'),
        (f'--set {GENERAL}.consolidation={{"enable":true}}', 'did you mean "enabled"?'),
        (f"--set {GENERAL}.weight=heavy", 'spec.weight cannot be "heavy"'),
        (f"--set {GENERAL}.weight.x=1", "a plain value"),
        (f"--set {GENERAL}.taints[5].key=a", 'no index "5"'),
        (f"--set {GENERAL}.ttlSecondsUntilExpired=-1", "spec.ttlSecondsUntilExpired"),
        ("--set provisioner/general.metadata.name=x", "write KIND/NAME.spec.FIELD=VALUE"),
        ("--set settings.unmoor.leastSaving=much", "data[unmoor.leastSaving]"),
        ("--delete service/a", "one of node, pod, pdb"),
        ("--delete pdb/shop/kart", 'did you mean "shop/cart"?'),
        ("--image nobody=ami-1", 'no node template in use "nobody"'),
        ("--at 2001-01-01", "not within ten years after the input"),
        ("--at soon", "is no time"),
        ("--node nobody", 'there is no node "nobody"'),
    ],
)
def test_a_wrong_what_if_says_what_to_write(wrong: str, said: str) -> None:
    result = run(*wrong.split())

    assert (result.exit_code, result.stdout) == (2, "")
    assert said in result.stderr


def test_a_roll_names_only_held_nodes_that_are_due() -> None:
    scope = ("--provisioner", "cart", "--steps", "1")

    assert "3 nodes due for drift" in run(*scope, "--image", "ami-new").stdout
    assert "Held back" not in run(*scope).stdout


def test_the_remedy_for_consolidation_names_both_fields() -> None:
    remedies = {one["name"]: one["remedy"] for one in planned("--provisioner", "batch")["blockers"]}

    assert "enabled to true, and remove spec.ttlSecondsAfterEmpty" in remedies["batch"]


def test_a_hint_that_was_followed_is_not_repeated() -> None:
    edit = "provisioner/default.spec.consolidation.enabled=true"
    call = ["plan", "--from", str(N100), "--method", "drift", "-o", "json"]

    for more in ([], ["--set", edit]):
        warnings = json.loads(CliRunner().invoke(main, call + more).stdout)["warnings"]
        assert any(edit in line for line in warnings) == (not more)
