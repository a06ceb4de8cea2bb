"""``unmoor plan`` on the sample dump: its JSON, and each what-if."""

import json
import re
from pathlib import Path
from typing import Any

import jsonschema_rs
import msgspec
import pytest
from click.testing import CliRunner, Result

from tests.support.analysis import random_dumps
from tests.support.analysis.random_dumps import N100
from tests.support.app import node_group_dumps
from tests.support.app.kubectl_dumps import CAPACITY, encode_list, node_with_claim, obj, pod, pool
from tests.tidy.tree import ROOT
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app.cli import main
from unmoor.reports.render import plan_summary

SAMPLE = str(ROOT / "examples/sample-cluster.json.gz")
CART_NODE = "ip-10-0-13-200.ec2.internal"
GENERAL = "provisioner/general.spec"


def run(*arguments: str) -> Result:
    return CliRunner().invoke(main, ["plan", "--from", SAMPLE, *arguments], catch_exceptions=False)


def flatten(text: str) -> str:
    return " ".join(text.split())


def plan_json(*arguments: str) -> Any:
    result = run(*arguments, "-o", "json")
    assert result.exit_code == 0, result.stderr
    return json.loads(result.stdout)


def test_sample_flag_plans_the_bundled_dump_from_any_directory(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)

    result = CliRunner().invoke(main, ["plan", "--sample", "--steps=2", "-o", "json"])

    plan = json.loads(result.stdout)
    assert plan["source"] == "the sample cluster"
    assert len(plan["commands"]) == 2
    assert not re.search(r"Provisioner|Machine|ttlSeconds", result.stdout)


@pytest.mark.parametrize(
    "command", ["plan", "explain node/a", "check", "history", "dump", "sim replay", "impact"]
)
@pytest.mark.parametrize("flag", ["--from", "--kubeconfig", "--context"])
def test_sample_flag_excludes_other_sources(command: str, flag: str) -> None:
    result = CliRunner().invoke(main, [*command.split(), "--sample", flag, "a"])

    assert result.exit_code == 2
    assert "--sample cannot be combined with --from, --kubeconfig or --context" in result.stderr


def test_json_matches_published_schema_and_totals_add_up() -> None:
    plan = plan_json()
    schema = json.loads((ROOT / "docs/reference/plan.schema.json").read_text())
    saved = plan["before"]["pricePerHour"] - plan["after"]["pricePerHour"]

    jsonschema_rs.validate(schema, plan)
    assert not jsonschema_rs.is_valid(schema, plan | {"commands": [{}]})
    assert sum(command["savingPerHour"] for command in plan["commands"]) == pytest.approx(saved)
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
def test_what_if_edit_triggers_expected_rollout(what_if: str, reason: str | None) -> None:
    scope = "--provisioner general --method drift --method expiration --steps 1"
    plan = plan_json(*what_if.split(), *scope.split())

    assert " ".join(plan["whatIf"]) == what_if
    assert [reason in command["reason"] for command in plan["commands"]] == (
        [True] if reason else []
    )
    assert ("more nodes" in plan["end"]) == bool(reason)
    is_expiration = any(command["method"] == "expiration" for command in plan["commands"])
    assert ("more nodes, roughly" in plan["end"]) == is_expiration


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("--set provisioner/generl.spec.weight=1", 'did you mean "general"?'),
        (f"--set {GENERAL}.wieght=1", 'did you mean "weight"?'),
        (f'--set {GENERAL}.consolidation={{"enable":true}}', 'did you mean "enabled"?'),
        (f"--set {GENERAL}.weight=heavy", 'spec.weight cannot be "heavy"'),
        (f"--set {GENERAL}.weight.x=1", "a scalar value"),
        (f"--set {GENERAL}.taints[5].key=a", 'unknown index "5"'),
        (f"--set {GENERAL}.ttlSecondsUntilExpired=-1", "spec.ttlSecondsUntilExpired"),
        ("--set provisioner/general.metadata.name=x", "use KIND/NAME.spec.FIELD=VALUE"),
        (
            "--set settings.unmoor.minSavingsRatio=much",
            "--set: settings.unmoor.minSavingsRatio is 'much': invalid value; ",
        ),
        ("--set settings.unmoor.minSavngsRatio=0.2", 'did you mean "unmoor.minSavingsRatio"?'),
        ("--set pdb/shop/cart.spec.maxUnavailable=1", "the other one to null"),
        ("--set pdb/shop/cart.spec.minAvailable=-1", "such as 2 or 50%"),
        ("--set pdb/shop/cart.spec.selector.matchLabels.a=b", "whose selector changed"),
        ("--delete service/a", "one of node, pod, pdb"),
        ("--delete pdb/shop/kart", 'did you mean "shop/cart"?'),
        ("--image missing=ami-1", 'unknown node template in use "missing"'),
        ("--at 2001-01-01", "not within ten years after the input"),
        ("--at +1.2.3d", "is not a valid time"),
        ("dump.json", "use --from dump.json"),
        ("--at soon", "is not a valid time"),
        ("--node missing", 'unknown node "missing"'),
    ],
)
def test_invalid_what_if_suggests_fix(arguments: str, expected: str) -> None:
    result = run(*arguments.split())

    assert (result.exit_code, result.stdout) == (2, "")
    assert expected in result.stderr


def test_rollout_lists_only_eligible_nodes_as_blocked() -> None:
    scope = ("--provisioner", "cart", "--steps", "1")

    assert "Drift is blocked on 3 nodes" in flatten(run(*scope, "--image", "ami-new").stdout)
    assert "is blocked on" not in flatten(run(*scope).stdout)


def test_consolidation_remedy_names_both_fields() -> None:
    remedies = {
        blocker["name"]: blocker["remedy"]
        for blocker in plan_json("--provisioner", "batch")["blockers"]
    }

    assert "enabled to true, and remove spec.ttlSecondsAfterEmpty" in remedies["batch"]


def test_followed_hint_is_not_repeated() -> None:
    edit = "nodepool/default.spec.disruption.consolidateAfter=0s"
    policy = "nodepool/default.spec.disruption.consolidationPolicy=WhenEmptyOrUnderutilized"
    call = ["plan", "--from", str(N100), "--method", "drift", "-o", "json"]

    for extra in ([], ["--set", edit, "--set", policy]):
        warnings = json.loads(CliRunner().invoke(main, call + extra).stdout)["warnings"]
        assert any(edit in line for line in warnings) == (not extra)


def run_on_node_pool(*arguments: str) -> Result:
    dump = encode_list(pool(), *node_with_claim("a"), pod("p", "a"))
    return CliRunner().invoke(
        main, ["plan", "--from", "-", *arguments], dump, catch_exceptions=False
    )


@pytest.mark.parametrize(
    ("edit", "code", "expected"),
    [
        ("weight=3", 0, "1. consolidation: "),
        ("disruption.consolidateAfter=Never", 0, "removes no nodes"),
        ("disruption.consolidationPolicy=WhenEmpty", 0, "removes no nodes"),
        ("disruption.budgets[0].nodes=0", 0, "budget is used up"),
        ("limits.nodes=0", 0, "a limit of the pool"),
        ("template.spec.expireAfter=1h", 0, "1. expiration"),
        ("template.metadata.labels.acme.io/team=x", 0, "1. drift"),
        ("consolidation.enabled=false", 0, "removes no nodes"),
        ("disruptoin.consolidateAfter=1m", 2, 'did you mean "disruption"?'),
        ("disruption.consolidateAfter=soon", 2, "use a duration such as"),
        ("weight=heavy", 2, 'nodepool/main: spec.weight cannot be "heavy"'),
    ],
)
def test_node_pool_is_edited_by_v1_fields(edit: str, code: int, expected: str) -> None:
    result = run_on_node_pool("-v", "--steps", "2", "--set", f"nodepool/main.spec.{edit}")

    assert result.exit_code == code
    assert expected in flatten(result.output)


def test_a_pdb_is_not_shown_as_a_node_budget() -> None:
    status = {"disruptionsAllowed": 0, "expectedPods": 1, "currentHealthy": 1, "desiredHealthy": 1}
    pdb = obj("PodDisruptionBudget", "x", spec={"maxUnavailable": 0, "selector": {}}, status=status)
    closed = pool(budgets=[{"nodes": "0"}])
    dump = encode_list(closed, *node_with_claim("a", "Drifted"), pod("p", "a"), pdb)

    text = CliRunner().invoke(main, ["plan", "--from", "-"], dump).stdout
    plan = json.loads(CliRunner().invoke(main, ["plan", "--from", "-", "-o", "json"], dump).stdout)

    assert "Drift is blocked on 1 node, a, where a PDB" in flatten(text)
    assert "1 node stays because a PDB" in flatten(text)
    assert [(b["kind"], b["reason"]) for b in plan["blockers"]] == [(pdb["kind"], "budget")]


@pytest.mark.parametrize(("has_claims", "removed"), [(True, []), (False, ["b"])])
def test_a_node_that_lost_its_node_claim_stays(has_claims, removed):
    (a, claim), (b, _) = node_with_claim("a"), node_with_claim("b")
    protected = pod("p", "a", {"karpenter.sh/do-not-disrupt": "true"})
    dump = encode_list(pool(), a, b, protected, *[claim] * has_claims)

    output = CliRunner().invoke(main, ["plan", "--from", "-", "-o", "json"], dump).stdout

    assert [name for c in json.loads(output)["commands"] for name in c["nodes"]] == removed
    assert ("node b of NodePool main has no NodeClaim" in output) == has_claims
    assert ("neither Karpenter nor unmoor disrupts it" in output) == has_claims


def test_other_autoscaler_is_mentioned_once() -> None:
    assert " ".join(run_on_node_pool().stdout.split()).count("what unmoor would do") == 1


def test_missing_kubeconfig_suggests_dump() -> None:
    result = CliRunner().invoke(main, ["plan"], env={"KUBECONFIG": "/nonexistent"})

    assert result.exit_code == 1
    assert "--from FILE" in result.stderr


def test_replacement_is_priced_in_cheapest_and_most_expensive_zone(tmp_path: Path) -> None:
    def instance_type(name: str, cpu: str, **prices: float) -> object:
        offerings = [
            {"zone": f"eu-west-1{zone}", "capacityType": "on-demand", "price": price}
            for zone, price in prices.items()
        ]
        return {"name": name, "resources": CAPACITY | {"cpu": cpu}, "offerings": offerings}

    path = tmp_path / "types.json"
    path.write_text(
        json.dumps(
            [instance_type("m5.2xlarge", "8", a=1), instance_type("small", "2", a=0.2, b=0.3)]
        )
    )
    output = flatten(run_on_node_pool("-v", "--prices", str(path)).stdout)

    assert "might save 584 USD a month, unverified; in the most expensive zone" in output
    assert "assume, it might save 511 USD a month" in output


@pytest.mark.parametrize(
    ("edits", "allowed"),
    [
        (["minAvailable=2"], 1),
        (["minAvailable=34%"], 1),
        (["minAvailable=null", "maxUnavailable=2"], 2),
        (["minAvailable=null", "maxUnavailable=0"], 0),
    ],
)
def test_edited_pdb_status_is_recomputed(edits: list[str], allowed: int) -> None:
    options = [f"--set=pdb/shop/cart.spec.{edit}" for edit in edits]
    [command] = plan_json(f"--delete=node/{CART_NODE}", "--steps=1", *options)["commands"]

    assert [
        budget["allowed"] for budget in command["budgets"] if budget["name"] == "shop/cart"
    ] == [allowed]


def test_blocked_drain_is_flagged_next_to_headline() -> None:
    output = " ".join(run(f"--delete=node/{CART_NODE}", "--steps=1").stdout.split())

    assert "Command 1 is blocked until shop/cart allows an eviction" in output.partition(" Now ")[0]


def effect_row(plan: Any) -> str:
    return plan_summary.describe_what_if(msgspec.convert(plan, PlanDocument))


def test_what_if_is_compared_with_baseline() -> None:
    base, without_pdb = plan_json(), plan_json("--delete=pdb/shop/cart")
    assert ("baseline" in base, effect_row(base)) == (False, "")
    assert without_pdb["baseline"]["after"] == base["after"] != without_pdb["after"]
    old, new = (plan["after"]["pricePerMonth"] for plan in (base, without_pdb))
    saving = f"ends at {old:,.0f} USD a month, so the edit saves {round(old) - round(new):,} USD"
    assert saving in effect_row(without_pdb)
    assert "A longer --wait may change that." in effect_row(without_pdb)
    before, after = (sum(len(c["moves"]) for c in p["commands"]) for p in (base, without_pdb))
    assert f"moves {after} pods instead of {before}." in effect_row(without_pdb)


FULL = [
    node_group_dumps.protected_node("a"),
    node_group_dumps.node("b"),
    *(node_group_dumps.pod(f"{n}-0", n, "1500m") for n in "ab"),
]
UNPRICED = node_group_dumps.protected_node("b")
UNPRICED["metadata"]["labels"]["node.kubernetes.io/instance-type"] = "x9.odd"
TIGHT_CPU_LIMIT = "--set=provisioner/workers.spec.limits.resources.cpu=1"


@pytest.mark.parametrize(
    ("objects", "options", "expected"),
    [
        (FULL, ["--delete=node/b", TIGHT_CPU_LIMIT], "It leaves 1 more pod unschedulable"),
        (
            [node_group_dumps.protected_node("a"), UNPRICED],
            ["--delete=node/b"],
            "an unknown amount",
        ),
        (FULL, ["--delete=node/b", "--steps=1"], "is cut short"),
        (FULL, ["--at=+1h", "--delete=pod/default/b-0"], "unverified"),
    ],
)
def test_what_if_effect_discloses_caveats(
    tmp_path: Path, objects: list[Any], options: list[str], expected: str
) -> None:
    assert expected in effect_row(
        random_dumps.run_plan(node_group_dumps.write_dump(tmp_path, *objects), *options)
    )


def test_set_takes_v1_fields_in_a_cluster_that_unmoor_manages() -> None:
    source = ["--from", str(ROOT / "examples/three-zones")]
    edit = "nodepool/general.spec.disruption.consolidateAfter="

    accepted, refused = (
        CliRunner().invoke(main, ["plan", *source, "--set", edit + value]) for value in ("0s", "x")
    )

    assert accepted.exit_code == 0, accepted.output
    assert refused.exit_code == 2
    assert "spec.disruption.consolidateAfter" in refused.output
