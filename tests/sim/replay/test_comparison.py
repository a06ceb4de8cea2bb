"""``unmoor sim replay --compare``: its verdict, its formats and bad input."""

import json
import re

import pytest
from click.testing import CliRunner

from tests.support.app import node_group_dumps
from tests.support.app.kubectl_dumps import encode_list, obj
from tests.support.app.node_group_dumps import pod
from tests.support.app.v1_dumps import ON_DEMAND, member, node_pool, requirement
from unmoor.app.cli import main
from unmoor.model import handover, names
from unmoor.model.config.commitments import HEADER
from unmoor.sim.apiserver.json_patch import merge

OVERSIZED = (node_pool(), *member("a"), pod("solo-0", "a"))
ONLY_EMPTY = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "0s"}
"""Such a pool needs no replay with another policy, which keeps a test short."""
UNCHANGING = (node_pool(disruption=ONLY_EMPTY), *OVERSIZED[1:])
PAUSED = "--setting=unmoor.paused=true"
UNPRICED = {names.INSTANCE_TYPE: "custom.large"}


def invoke(items, *flags):
    args = ["sim", "replay", "--from=-", "--hours=0.05", "--churn=0", *flags]
    return CliRunner().invoke(main, args, input=encode_list(*items), catch_exceptions=False)


def compare(items, *flags):
    result = invoke(items, "--compare", *flags)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout) if "-ojson" in flags else result.stdout


def get_winners(document):
    return {measure["key"]: measure["winner"] for measure in document["measures"]}


def test_the_text_says_where_karpenter_wins_and_that_it_is_a_model():
    text = compare(OVERSIZED, PAUSED, "--hours=0.1")

    assert re.search(r"final price \(USD/h\) +0.096 +0.384 +\+300.0% +Karpenter\n", text)
    assert re.search(r"\nevictions +1 +0 +-100.0% +about the same\n", text)
    assert re.search(r"\nfinal nodes +1 +1 +about the same\n", text)
    assert "Karpenter wins on spend and final price.\nunmoor wins on node hours" in text
    assert "too short to separate the first cleanup" in text
    assert "Caution: unmoor does not act on NodePool main" in text
    assert "Karpenter is a model" in text
    assert "had no changes in demand" in " ".join(text.split())
    assert re.search(r"in\s+one\s+zone\s+\(mean\)( +n/a){2} +not compared", text)
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize(
    ("own", "other", "prices"),
    [
        ("WhenEmptyOrUnderutilized", "Balanced", (0.344, 0.384)),
        ("Balanced", "WhenEmptyOrUnderutilized", (0.384, 0.344)),
    ],
)
def test_each_policy_is_compared_with_itself(own, other, prices):
    """Balanced does not move all pods to save a tenth of the price."""
    types = requirement(names.INSTANCE_TYPE, "m5.2xlarge", "m5a.2xlarge")
    pool = node_pool(requirements=(ON_DEMAND, types), disruption={"consolidationPolicy": own})
    pods = (pod(f"web-{index}", "a", "1500m") for index in range(4))

    document = compare(
        (pool, *member("a"), *pods), "-ojson", "--hours=0.15", "--setting=unmoor.evictionCost=0s"
    )

    second = document["withOtherPolicy"]
    own_price, other_price = (
        next(m for m in comparison["measures"] if m["key"] == "pricePerHourAfter")
        for comparison in (document, second)
    )
    assert {second[name]["scenario"]["policy"] for name in ("karpenter", "unmoor")} == {other}
    assert document["otherPolicy"] == second["karpenter"]
    assert (own_price["karpenter"], own_price["otherPolicy"]) == prices
    assert (own_price["unmoor"], other_price["unmoor"]) == prices
    assert (own_price["winner"], other_price["winner"]) == ("tie", "tie")


@pytest.mark.parametrize(("policy", "lines"), [("WhenEmpty", 2), ("WhenEmptyOrUnderutilized", 4)])
def test_another_policy_is_played_only_if_a_pool_consolidates(policy, lines):
    pool = node_pool(disruption={"consolidationPolicy": policy})

    page = compare((pool, *member("a")), "-ohtml", "--hours=0.001")

    assert page.count("<polyline") == lines
    assert ("<th>with Balanced</th>" in page) == (lines == 4)


def test_log_messages_stay_out_of_the_report():
    name = "<img src=x>"  # The API server refuses the events of such a pool.

    result = invoke((node_pool(name), *member("a", pool_name=name)), "-ojson", "--hours=0.02")

    assert "event not sent" in result.stderr
    assert json.loads(result.stdout)["figures"]["nodesBefore"] == 1


def test_the_cause_of_a_caution_is_not_repeated_as_a_note():
    document = compare(UNCHANGING, "-ojson", "--hours=0.001")

    cause = "the input has no PodDisruptionBudget"
    assert cause in document["cautions"][0]
    assert not any(cause in note for note in document["notes"])


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_the_half_under_unmoor_equals_a_plain_replay(mode):
    flags = (f"--mode={mode}", "--churn=60", "-ojson")
    items = (*OVERSIZED, pod("web-0", "a"), pod("web-1", "a"))

    document, plain = compare(items, *flags), json.loads(invoke(items, *flags).stdout)

    assert document["unmoor"] | {"input": document["input"], "unmet": []} == plain
    assert plain["scenario"]["mode"] == mode
    assert document["karpenter"]["figures"]["churnEvents"] == plain["figures"]["churnEvents"] > 0


@pytest.mark.slow
def test_expectations_apply_to_unmoor(tmp_path):
    (tmp_path / "expect").write_text("nodesRemoved: [a]")

    items = (node_pool(disruption=ONLY_EMPTY), *member("a"))

    result = invoke(items, "--compare", PAUSED, f"--expect={tmp_path}/expect")

    assert result.exit_code == 1
    assert "unmoor kept a" in result.stderr


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("text", ["<b>\\x1b"]),
        ("markdown", ["`<b>\\x1b`", "| evictions | 0 | 0 |  | about the same |"]),
        ("html", ["&lt;b&gt;\\x1b", "<polyline", "<td>evictions</td>"]),
    ],
)
def test_text_from_the_input_stays_text(output, expected):
    items = (*UNCHANGING, {"kind": "<b>\x1b", "metadata": {"name": "x"}})

    text = compare(items, f"-o{output}", "--hours=0.001")

    assert [part for part in (*expected, "Karpenter is a model") if part not in text] == []
    assert "\x1b" not in text


def test_each_controller_gets_all_pools_when_half_of_them_are_adopted():
    main_pool, other = (node_pool(name, disruption=ONLY_EMPTY) for name in ("main", "other"))
    adopted = merge(main_pool, handover.adopt_patch(main_pool))
    nodes = (*member("a"), *member("b", pool_name="other"))

    document = compare((adopted, other, *nodes), "-ojson")

    assert document["karpenter"]["removedNodes"] == ["a", "b"]
    assert sorted(n for c in document["unmoor"]["commands"] for n in c["nodes"]) == ["a", "b"]
    assert "NodePools that are adopted for the replay under unmoor: other" in document["notes"]


@pytest.mark.slow
def test_costs_are_not_compared_if_a_node_without_a_price_is_removed():
    document = compare((*UNCHANGING, *member("b", labels=UNPRICED)), "-ojson", PAUSED)

    winners = get_winners(document)
    assert (winners["spent"], winners["pricePerHourAfter"]) == (None, None)
    assert winners["pendingPodsAfter"] == "tie"
    assert any("--prices FILE" in caution for caution in document["cautions"])


@pytest.mark.slow
def test_a_node_without_a_price_that_stays_does_not_prevent_a_comparison():
    kept = member("b", labels=UNPRICED, annotations={names.DO_NOT_DISRUPT: "true"})

    document = compare((*OVERSIZED, *kept), "-ojson", PAUSED)

    assert get_winners(document)["spent"] == "karpenter"
    assert "All costs leave out 1 node without a price." in document["cautions"]


def test_a_page_without_any_price_has_no_chart():
    items = (node_pool(disruption=ONLY_EMPTY), *member("a", labels=UNPRICED))

    page = compare(items, "-ohtml", "--hours=0.001")

    assert "no node has a known price" in page
    assert (
        "<td>spend (USD)</td><td>unknown</td><td>unknown</td><td></td><td>not compared</td>" in page
    )


@pytest.mark.parametrize(
    ("items", "cause"),
    [
        (member("a"), "the input has no NodePools"),
        ([node_group_dumps.node("a")], "the input has no NodePools"),
        ([obj("Provisioner", "old", spec={}), *OVERSIZED], "the input has Provisioners (old)"),
        ([node_pool()], "the input has no Nodes and no Pods"),
        ([node_pool(weight="high"), *member("a")], "nodepool/main"),
    ],
)
def test_a_cluster_that_cannot_be_compared_is_refused_with_the_cause(items, cause):
    result = invoke(items, "--compare")

    assert (result.exit_code, result.stdout) == (1, "")
    assert cause in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("output", ["text", "markdown", "html"])
def test_packing_shows_that_both_controllers_could_delete_the_empty_node(output):
    pending = pod("web-0", "") | {"status": {"phase": "Pending"}}
    pool = node_pool(disruption=ONLY_EMPTY)
    items = (pool, *member("a"), *member("b"), pod("db-0", "a", "4"), pending)

    packing = compare(items, "--packing", f"-o{output}").partition("with MostAllocated")[2]

    assert re.search(r"final price(\D+0.384\D+-50.0%){2}", packing)


def test_packing_is_refused_if_the_scheduler_already_packs():
    stated = "--set=settings.unmoor.schedulerScoring=MostAllocated"

    result = invoke(OVERSIZED, "--compare", "--packing", stated)

    assert result.exit_code == 1
    assert "already scores by MostAllocated" in result.stderr


@pytest.mark.parametrize("flag", ["-ohtml", "--packing"])
def test_html_and_packing_need_a_comparison(flag):
    result = invoke(OVERSIZED, flag)

    assert result.exit_code == 2
    assert "add --compare" in result.stderr


@pytest.mark.slow
def test_a_saving_under_an_unused_commitment_does_not_lower_the_bill(tmp_path):
    (tmp_path / "c.csv").write_text(f"{HEADER}\ncompute,,,,10,30%,")

    winners = get_winners(compare(OVERSIZED, "-ojson", PAUSED, f"--commitments={tmp_path}/c.csv"))

    assert (winners["spent"], winners["bill"]) == ("karpenter", "tie")
