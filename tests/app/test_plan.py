"""``unmoor plan`` on the sample dump: its JSON, and each what-if."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import jsonschema_rs
import msgspec
import pytest
from click.testing import CliRunner, Result

from tests.app import small_dumps as small
from tests.app.survey.dumps import ROOM, claimed, listed, pod, pool
from tests.plans import dumps
from tests.plans.dumps import N100
from tests.tidy.tree import ROOT
from unmoor.app.cli import main
from unmoor.app.plan_view import sentences
from unmoor.lifecycle.planning.document import Plan

SAMPLE = str(ROOT / "examples/sample-cluster.json.gz")
OF_CART = "ip-10-0-13-200.ec2.internal"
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
        (f"--set {GENERAL}.ttlSecondsUntilExpired=60", "(1m)"),
        ("--at +99.5d12h", "ttlSecondsUntilExpired"),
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
        ("--set pdb/shop/cart.spec.maxUnavailable=1", "the other one to null"),
        ("--set pdb/shop/cart.spec.minAvailable=-1", "write 2, or 50%"),
        ("--set pdb/shop/cart.spec.selector.matchLabels.a=b", "another selector"),
        ("--delete service/a", "one of node, pod, pdb"),
        ("--delete pdb/shop/kart", 'did you mean "shop/cart"?'),
        ("--image nobody=ami-1", 'no node template in use "nobody"'),
        ("--at 2001-01-01", "not within ten years after the input"),
        ("--at +1.2.3d", "is no time"),
        ("dump.json", "write --from dump.json"),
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
    edit = "nodepool/default.spec.disruption.consolidateAfter=0s"
    policy = "nodepool/default.spec.disruption.consolidationPolicy=WhenEmptyOrUnderutilized"
    call = ["plan", "--from", str(N100), "--method", "drift", "-o", "json"]

    for more in ([], ["--set", edit, "--set", policy]):
        warnings = json.loads(CliRunner().invoke(main, call + more).stdout)["warnings"]
        assert any(edit in line for line in warnings) == (not more)


def of_a_pool(*arguments: str) -> Result:
    dump = listed(pool(), *claimed("a"), pod("p", "a"))
    return CliRunner().invoke(
        main, ["plan", "--from", "-", *arguments], dump, catch_exceptions=False
    )


@pytest.mark.parametrize(
    ("edit", "code", "said"),
    [
        ("weight=3", 0, "a (consolidation)"),
        ("disruption.consolidateAfter=Never", 0, "No command"),
        ("disruption.consolidationPolicy=WhenEmpty", 0, "No command"),
        ("disruption.budgets[0].nodes=0", 0, "budget-spent"),
        ("limits.nodes=0", 0, "pool-bound"),
        ("template.spec.expireAfter=1h", 0, "a (expiration)"),
        ("template.metadata.labels.acme.io/team=x", 0, "a (drift)"),
        ("consolidation.enabled=false", 0, "No command"),
        ("disruptoin.consolidateAfter=1m", 2, 'did you mean "disruption"?'),
        ("disruption.consolidateAfter=soon", 2, "write a duration"),
        ("weight=heavy", 2, 'nodepool/main: spec.weight cannot be "heavy"'),
    ],
)
def test_a_node_pool_is_edited_by_its_own_fields(edit: str, code: int, said: str) -> None:
    result = of_a_pool("--steps", "2", "--set", f"nodepool/main.spec.{edit}")

    assert result.exit_code == code
    assert said in result.output


def test_whom_it_predicts_is_said_once() -> None:
    assert " ".join(of_a_pool().stdout.split()).count("predicts unmoor") == 1


def test_without_a_kubeconfig_a_dump_is_suggested() -> None:
    result = CliRunner().invoke(main, ["plan"], env={"KUBECONFIG": "/nonexistent"})

    assert result.exit_code == 1
    assert "--from FILE" in result.stderr


def test_a_replacement_is_priced_in_its_cheapest_and_its_dearest_zone(tmp_path: Path) -> None:
    def sold(name: str, cpu: str, **prices: float) -> object:
        offerings = [
            {"zone": f"eu-west-1{zone}", "capacityType": "on-demand", "price": price}
            for zone, price in prices.items()
        ]
        return {"name": name, "resources": ROOM | {"cpu": cpu}, "offerings": offerings}

    path = tmp_path / "types.json"
    path.write_text(json.dumps([sold("m5.2xlarge", "8", a=1), sold("small", "2", a=0.2, b=0.3)]))
    said = " ".join(of_a_pool("--prices", str(path)).stdout.split())

    assert "(0.8000 USD/h), unverified in the dearest zone" in said
    assert "assume: might save 511 USD a month (0.7000 USD/h)" in said


@pytest.mark.parametrize(
    ("edits", "allowed"),
    [
        (["minAvailable=2"], 1),
        (["minAvailable=34%"], 1),
        (["minAvailable=null", "maxUnavailable=2"], 2),
        (["minAvailable=null", "maxUnavailable=0"], 0),
    ],
)
def test_an_edited_budget_is_counted_again(edits: list[str], allowed: int) -> None:
    options = [f"--set=pdb/shop/cart.spec.{one}" for one in edits]
    [command] = planned(f"--delete=node/{OF_CART}", "--steps=1", *options)["commands"]

    assert [one["allowed"] for one in command["budgets"] if one["name"] == "shop/cart"] == [allowed]


def test_a_drain_that_would_hang_is_said_beside_the_headline() -> None:
    said = " ".join(run(f"--delete=node/{OF_CART}", "--steps=1").stdout.split())

    assert "Command 1 hangs until shop/cart allows an eviction" in said.partition("Goes first")[0]


def effect(plan: Any) -> str:
    return dict(sentences.answers(msgspec.convert(plan, Plan))).get("Its effect", "")


def test_a_what_if_is_compared_with_the_plan_without_it() -> None:
    base, lifted = planned(), planned("--delete=pdb/shop/cart")
    assert ("baseline" in base, effect(base)) == (False, "")
    assert lifted["baseline"]["after"] == base["after"] != lifted["after"]
    old, new = (one["after"]["pricePerMonth"] for one in (base, lifted))
    assert f"ends at {old:,.0f} USD a month: saves {old - new:,.0f} USD a month" in effect(lifted)
    assert effect(lifted).endswith("a longer --wait may change that")


FULL = [small.kept("a"), small.node("b"), *(small.pod(f"{n}-0", n, "1500m") for n in "ab")]
UNPRICED = small.kept("b")
UNPRICED["metadata"]["labels"]["node.kubernetes.io/instance-type"] = "x9.odd"
NO_MORE = "--set=provisioner/workers.spec.limits.resources.cpu=1"


@pytest.mark.parametrize(
    ("objects", "options", "said"),
    [
        (FULL, ["--delete=node/b", NO_MORE], "; leaves 1 more pod without a node"),
        (
            [small.kept("a"), UNPRICED],
            ["--delete=node/b"],
            "saving unknown (no price)",
        ),
        (FULL, ["--delete=node/b", "--steps=1"], "is cut short"),
        (FULL, ["--at=+1h", "--delete=pod/default/b-0"], "unverified"),
    ],
)
def test_what_the_effect_of_a_what_if_must_not_hide(
    tmp_path: Path, objects: list[Any], options: list[str], said: str
) -> None:
    assert effect(dumps.planned(small.written(tmp_path, *objects), *options)).endswith(said)
