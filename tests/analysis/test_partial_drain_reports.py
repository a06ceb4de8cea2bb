"""Plans and reports show the pods that are evicted from a node that stays."""

import json

import msgspec
import pytest

from tests.support.analysis.partial_drains import build_cluster
from tests.support.analysis.plan_validator.inputs import load_catalog
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.app.kubectl_dumps import NOW, load_snapshot, propose
from tests.support.app.v1_dumps import SIZES, node_pool, plan, read_report, requirement, run
from tests.tidy.tree import ROOT
from unmoor.analysis.plan.schema import PlanDocument, with_digest
from unmoor.app.apply.plan_file import read_plan
from unmoor.errors import Failure
from unmoor.lifecycle.disruption import record
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

ACTION = "evicts shop/web-0 from b, which stays, to make room for shop/api-0"
NAME = "consolidation-1"


def edit(items, name, patch):
    return [merge(item, patch) if item["metadata"]["name"] == name else item for item in items]


def list_violations(items, document):
    return {finding.rule for finding in validate_plan(items, document, load_catalog())}


@pytest.fixture(scope="module")
def document():
    return plan(build_cluster())


@pytest.fixture(scope="module")
def running():
    """The cluster just before web-0 is evicted."""
    snapshot = load_snapshot(*build_cluster())
    create = record.build_create_effect(snapshot.store, propose(snapshot).command, snapshot.moment)
    progress = {"startedAt": NOW, "taintedAt": NOW, "pods": 1}
    command = json.loads(json.dumps(create.body)) | {
        "metadata": {"name": NAME, "uid": NAME, "creationTimestamp": NOW},
        "status": {"phase": "Launching", "phaseSince": NOW, "partialDrain": progress},
    }
    taint = {"key": names.MAKING_ROOM, "value": NAME, "effect": "NoSchedule"}
    closed = {
        "metadata": {"annotations": {names.DISRUPTION: NAME}},
        "spec": {"taints": [{"key": names.DISRUPTED, "effect": "NoSchedule"}]},
    }
    return [*edit(edit(build_cluster(), "b", {"spec": {"taints": [taint]}}), "a", closed), command]


def test_a_plan_lists_only_the_node_that_goes_and_moves_the_small_pod_first(document):
    [command] = document["commands"]

    assert command["nodes"] == ["a"]
    assert [(m["pod"], m["from"], m["to"]) for m in command["moves"]] == [
        ("shop/web-0", "b", "c"),
        ("shop/api-0", "a", "b"),
    ]
    assert {b["name"]: b["used"] for b in command["budgets"]} == {"main": 2, "shop/web": 1}
    assert list_violations(build_cluster(), document) == set()


def test_a_plan_launches_a_replacement_for_the_small_pod():
    items = build_cluster(needs_replacement=True)

    document = plan(items)

    [command] = document["commands"]
    assert [move["to"] for move in command["moves"]] == ["replacement-0", "b"]
    assert list_violations(items, document) == set()


def test_explain_allows_for_a_partial_drain_that_it_does_not_simulate():
    report = read_report(build_cluster(), "explain", "node/a")

    assert "or making room elsewhere can remove it" in report


@pytest.mark.parametrize("pool", ["main", "another"])
def test_an_observed_command_counts_the_small_pod_in_the_pool_that_shrinks(pool):
    label = {"metadata": {"labels": {names.NODE_POOL: pool}}}
    items = [*edit(edit(build_cluster(), "b", label), "claim-b", label), node_pool("another")]
    snapshot = load_snapshot(*items)
    create = record.build_create_effect(snapshot.store, propose(snapshot).command, snapshot.moment)
    observed = {"metadata": {"uid": NAME, "creationTimestamp": NOW}, "spec": {"observed": True}}
    command = merge(json.loads(json.dumps(create.body)), observed)

    pools = json.loads(run([*items, command], "history", "-o", "json"))["pools"]

    assert {entry["pool"]: entry["openPods"] for entry in pools["observed"]}["main"] == 2


def test_the_lower_bound_allows_for_partial_drains():
    """Spot nodes are never replaced, so without a partial drain none of these can go."""
    spot = {"metadata": {"labels": {names.CAPACITY_TYPE: names.SPOT}}}
    items = [merge(i, spot) if i["kind"] in {"Node", "NodeClaim"} else i for i in build_cluster()]
    items = edit(
        items, "main", node_pool(requirements=[SIZES, requirement(names.CAPACITY_TYPE, names.SPOT)])
    )

    result = plan(items)

    bound, after, before = (result[key]["pricePerHour"] for key in ("bound", "after", "before"))
    assert 0.9 * after < bound <= after < before


@pytest.mark.parametrize(
    ("rule", "tamper"),
    [
        ("move-order", lambda command: command["moves"].reverse()),
        ("taints", lambda command: command["moves"][0].update(to="b")),
        ("resources", lambda command: command.pop("partialDrains")),
        ("room-for", lambda command: command["partialDrains"][0].update(roomFor=[])),
        ("not-movable", lambda command: command["partialDrains"][0].update(pods=["shop/db-0"])),
        ("partial-drain", lambda command: command["partialDrains"][0].update(node="c")),
    ],
)
def test_the_validator_finds_a_wrong_partial_drain(document, rule, tamper):
    tampered = json.loads(json.dumps(document))
    tamper(tampered["commands"][0])

    assert rule in list_violations(build_cluster(), tampered)


def test_a_plan_file_cannot_both_keep_and_remove_a_node(document):
    def reread(body):
        signed = with_digest(msgspec.convert(body | {"isSafe": True}, PlanDocument))
        return read_plan(msgspec.json.encode(signed), "plan.json")

    [command] = json.loads(json.dumps(document["commands"]))
    command["partialDrains"][0]["nodeRef"] = command["nodeRefs"][0]

    assert reread(document).commands[0].partial_drains[0].pods == ("shop/web-0",)
    with pytest.raises(Failure, match="repeats a node in partialDrains"):
        reread(document | {"commands": [command]})


def test_the_text_of_a_plan_matches_the_manual_and_draws_the_node_without_the_pod():
    section = (ROOT / "docs/disruption/consolidation.md").read_text().split("## Making room")[1]
    example = [" ".join(line.split()) for line in section.split("```")[1].splitlines()[1:]]

    report = read_report(build_cluster(), "plan", "-v")

    assert [line for line in example if line not in report] == []
    assert "Of these, 1 leaves a node that stays" in report
    assert "69% ██████▒▒▒· 94%" in report


def test_a_plan_goes_on_from_a_running_partial_drain(running):
    result = plan(running)

    assert (result["after"]["nodes"], result["arrivals"]) == (3, [])
    assert all("partialDrains" not in command for command in result["commands"])
    assert list_violations(running, result) == set()


@pytest.mark.parametrize(
    ("subject", "outcome", "answer"),
    [
        ("node/b", "stays", "is being partly drained"),
        ("node/a", "leaving", "is being removed"),
        ("pod/shop/web-0", "movable", "is to be evicted to make room on node b"),
        ("pod/shop/api-0", "movable", "is to move to node b"),
        (f"disruption/{NAME}", "launching", "is making room on b"),
    ],
)
def test_explain_names_the_partial_drain(running, subject, outcome, answer):
    text = run(running, "explain", subject, "-o", "json")

    assert json.loads(text)["outcome"] == outcome
    assert answer in json.loads(text)["answer"]
    assert ACTION in text


def test_status_does_not_count_the_partly_drained_node_as_leaving(running):
    report = json.loads(run(running, "status", "-o", "json"))

    [command], [pool] = report["commands"], report["pools"]
    assert (command["nodes"], command["partialDrains"][0]["node"]) == (["a"], "b")
    assert "making room on b" in command["message"]
    assert pool["leaving"] == 1


@pytest.mark.parametrize(
    ("status", "totals"),
    [
        (
            {"phase": "Succeeded", "actual": {"nodes": [{"name": "a", "pods": 1}]}},
            "1 node removed, 2 pods",
        ),
        ({"phase": "Cancelled"}, "0 nodes removed, 1 pod moved"),
    ],
)
def test_the_history_of_the_partly_drained_node_counts_its_pod(running, status, totals):
    ended = {"status": status | {"finishedAt": NOW, "partialDrain": {"podsMoved": 1}}}

    report = read_report(edit(running, NAME, ended), "history", "--node=b")

    assert totals in report
    assert ACTION in report


def test_an_anonymized_dump_hides_the_listed_pods_and_still_refers_to_them(running):
    dump = run(running, "dump", "--anonymize", "-")

    items = json.loads(dump)["items"]
    [[drain]] = [item["spec"]["partialDrains"] for item in items if item["kind"] == "Disruption"]
    pods = [item["metadata"] for item in items if item["kind"] == "Pod"]
    assert "web-0" not in dump
    assert drain["pods"].popitem() in [(f"{p['namespace']}/{p['name']}", p["uid"]) for p in pods]
