"""Reports follow the rules of beside mode before and after an adoption."""

import gzip
import json

import pytest
from click.testing import CliRunner

from tests.support import karpenter_dump
from tests.support.app.kubectl_dumps import encode_list, node_with_claim, pool
from tests.support.engine.states import make_state_node
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.core.taint import CORDON, DISRUPTED, DRAIN_SIGNAL
from unmoor.model.handover import ZERO_BUDGET, adopt_patch
from unmoor.policy.rescheduling.drain_simulation import as_drained
from unmoor.sim.apiserver.json_patch import merge
from unmoor.snapshot.loader import SnapshotOptions, from_files


def with_budgets(*budgets):
    return merge(pool(), {"spec": {"disruption": {"budgets": list(budgets)}}})


def adopted(node_pool):
    return merge(node_pool, adopt_patch(node_pool, surge=True))


def dump(node_pool):
    return encode_list(node_pool, *node_with_claim("a"))


def report(text, *command):
    return CliRunner().invoke(main, [*command, "--from=-"], input=text).stdout


def count_commands(text):
    return len(json.loads(report(text, "plan", "-o", "json"))["commands"])


@pytest.mark.parametrize(
    "command", [("plan",), ("check",), ("explain", "node/a"), ("explain", "nodepool/main")]
)
def test_the_handover_changes_only_a_note_of_a_report(command):
    own = with_budgets({"nodes": "1"})

    before, after = (report(dump(p), *command).splitlines() for p in (own, adopted(own)))

    (added,) = [line for line in after if "handed over" in line]
    assert added.endswith("NodePools handed over to `unmoor run --mode beside`: main")
    footers = ("Karpenter manages", "Every NodePool is adopted")
    notes = (
        added,
        *footers,
        "Note: Karpenter manages",
        "! See ",
    )  # The last one counts the warnings.
    assert [line for line in after if not line.startswith(notes)] == [
        line for line in before if not line.startswith(notes)
    ]


def test_a_note_names_the_pools_that_are_left_to_karpenter():
    other = merge(pool(), {"metadata": {"name": "batch", "uid": "batch"}})
    text = encode_list(adopted(pool()), other, *node_with_claim("a"))

    notes = json.loads(report(text, "explain", "node/a", "-o", "json"))["input"]["notes"]

    assert notes[0].endswith(": main; still left to Karpenter in the actual cluster: batch")


def test_the_top_blocker_names_the_budgets_and_not_just_the_pool():
    text = dump(with_budgets({"nodes": "0"}))

    assert "The budget of NodePool main" in report(text, "plan", "--nodepool", "main")


def test_explain_accepts_the_name_that_kubectl_prints():
    assert "NodePool main has" in report(dump(pool()), "explain", "nodepool.karpenter.sh/main")


@pytest.mark.parametrize(("budget", "commands"), [({"nodes": "1"}, 1), (ZERO_BUDGET, 0)])
def test_the_users_own_budget_applies_also_in_an_anonymized_dump(budget, commands):
    text = dump(adopted(with_budgets(budget)))

    assert count_commands(text) == commands
    assert count_commands(report(text, "dump", "-", "--anonymise")) == commands


@pytest.mark.parametrize("is_beside", [False, True])
def test_a_zero_budget_does_not_stop_karpenter_from_expiring_nodes(is_beside):
    flags = () if is_beside else ("--mode=standalone",)
    text = report(dump(with_budgets({"nodes": "0"})), "check", "-o", "json", *flags)

    assert ("Expired" in text, "Karpenter still deletes" in text) == (not is_beside, is_beside)


@pytest.mark.parametrize("node_pool", [pool(), adopted(pool())])
@pytest.mark.parametrize(
    ("mode", "marks"), [("standalone", (CORDON,)), ("", (DISRUPTED, DRAIN_SIGNAL))]
)
def test_a_drain_is_simulated_with_the_mark_that_the_controller_would_set(
    tmp_path, node_pool, mode, marks
):
    path = tmp_path / "dump.json"
    path.write_bytes(dump(node_pool))

    drained = as_drained(from_files([path], SnapshotOptions(mode=mode)).store, make_state_node("a"))

    assert (drained.taints, drained.is_cordoned) == (marks, CORDON in marks)


@pytest.mark.parametrize("kind", ["nodeclaim", "machine", "nodeclaims.karpenter.sh"])
def test_a_claim_is_explained_by_its_node(kind):
    name = node_with_claim("a")[1]["metadata"]["name"]
    by_claim, by_node = (
        json.loads(report(dump(pool()), "explain", target, "-o", "json"))
        for target in (f"{kind}/{name}", "node/a")
    )

    assert by_claim.pop("answer") == f"NodeClaim {name} has the node a. {by_node.pop('answer')}"
    assert by_claim == by_node


def test_a_claim_without_a_node_shows_why_its_launch_failed():
    failed = {"type": "Launched", "status": "False", "message": "no capacity in us-east-1a"}
    claim = node_with_claim("b")[1] | {"status": {"conditions": [failed]}}
    name = claim["metadata"]["name"]

    text = report(encode_list(pool(), *node_with_claim("a"), claim), "explain", f"nodeclaim/{name}")

    assert text.count("has no node: no instance has been launched") == 1
    assert "no capacity in us-east-1a" in text


@pytest.mark.parametrize(
    ("flags", "mode", "commands"), [((), "beside", 1), (("--mode=standalone",), "standalone", 0)]
)
def test_only_beside_mode_replaces_a_node_before_it_expires(flags, mode, commands):
    text = dump(pool(consolidateAfter="Never"))

    plan = json.loads(report(text, "plan", "--method=expiration", "--at=+717h", "-ojson", *flags))

    assert (plan["mode"], len(plan["commands"])) == (mode, commands)


def test_beside_mode_is_refused_without_node_pools():
    text = encode_list(*node_with_claim("a"))

    result = CliRunner().invoke(main, ["plan", "--mode=beside", "--from=-"], input=text)

    assert result.exit_code == 1
    assert "the input has no NodePools" in result.stderr


@pytest.mark.parametrize("command", [("plan",), ("check",), ("history",)])
def test_reports_name_a_stored_pool_that_the_controller_would_skip(command):
    def count_mentions(text):
        output = report(text, *command)
        assert output
        return output.count(f"{names.KARPENTER_POOL_HASH},")

    stored = merge(pool(), {"metadata": {"resourceVersion": "7"}})
    hashes = dict.fromkeys(names.KARPENTER_POOL_HASHES, "v3")
    served = dump(merge(stored, {"metadata": {"annotations": hashes}}))

    assert count_mentions(dump(stored)) == 1
    assert count_mentions(dump(pool())) == 0
    assert count_mentions(report(served, "dump", "-", "--anonymise", "--verify-steps=0")) == 0


@pytest.mark.slow
def test_the_plan_of_a_real_dump_is_the_same_before_and_after_adoption(tmp_path):
    def list_commands(path):
        snapshot = karpenter_dump.load_with_consolidation(path)
        return list(Planner(Projection(snapshot.store, snapshot.moment), PlanScope()))

    items = json.loads(gzip.decompress(karpenter_dump.DUMP.read_bytes()))["items"]
    path = tmp_path / "adopted.json"
    path.write_bytes(encode_list(*(adopted(i) if i["kind"] == "NodePool" else i for i in items)))

    assert list_commands(karpenter_dump.DUMP) == list_commands(path) != []


def test_a_plan_names_karpenter_as_the_manager_until_every_pool_is_adopted():
    other = merge(pool(), {"metadata": {"name": "batch", "uid": "batch"}})

    partly = report(encode_list(adopted(pool()), other, *node_with_claim("a")), "plan")
    wholly = report(dump(adopted(pool())), "plan")

    assert "Karpenter manages this cluster" in partly
    assert "Karpenter manages" not in wholly
    assert "Every NodePool is adopted" in wholly
