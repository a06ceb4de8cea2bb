"""``explain node`` names every risk that a plan names for the node."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import pod
from tests.support.app.v1_dumps import member, node_pool, plan_commands, read_report, run
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.plan.build import draft_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.schema import RiskKind
from unmoor.app.bundled import find_example
from unmoor.app.cli import main
from unmoor.app.cli.source_options import SAMPLE_DUMP
from unmoor.model import kinds, names
from unmoor.reports import terminal
from unmoor.snapshot.loader import from_files


def bare_pod(name, node_name, annotations=None):
    manifest = pod(name, node_name, annotations, cpu="10m")
    manifest["metadata"].pop("ownerReferences", None)
    return manifest


@pytest.mark.slow
def test_every_node_of_the_sample_has_the_risks_of_the_plan():
    snapshot = from_files([str(find_example(SAMPLE_DUMP))])
    view, moment = snapshot.store, snapshot.moment
    plan = draft_plan(view, moment, PlanScope(), lambda _: None).document
    planned = {(risk.kind, risk.pod) for command in plan.commands for risk in command.risks}
    assert (RiskKind.BARE_POD, "default/profiler") in planned

    explained = set()
    for node in view.sorted(kinds.NODES):
        pods = {"/".join(pod.key) for pod in view.pods_on(node.name)}
        risks = {(risk.kind, risk.pod) for risk in explain_node(view, moment, node).risks}
        assert risks >= {(kind, name) for kind, name in planned if name in pods}, node.name
        explained |= risks
    assert explained >= planned


def test_the_bare_pod_of_the_sample_is_named_without_verbose():
    result = CliRunner().invoke(main, ["explain", "node/ip-10-0-67-151.ec2.internal", "--sample"])

    text = " ".join(result.stdout.split())
    assert "pod is not recreated (default/profiler): it has no controller" in text
    assert len(result.stdout.splitlines()) <= terminal.HEIGHT


def test_the_json_has_the_same_risks_as_the_plan():
    items = [node_pool(), *member("a", "Drifted"), bare_pod("debug", "a"), pod("web", "a")]

    explanation = json.loads(run(items, "explain", "node/a", "-o", "json"))

    assert explanation["risks"]
    assert explanation["risks"] == plan_commands(items)[0]["risks"]


def test_a_risk_that_arises_only_with_another_node_is_named():
    replicas = [pod(f"web-{name}", name, {names.WORKLOAD_PROTECTION: "false"}) for name in "ab"]
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web"}
    for replica in replicas:
        replica["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    items = [node_pool(), *member("a"), *member("b"), *replicas]
    command = plan_commands(items)[0]
    assert sorted(command["nodes"]) == ["a", "b"]

    explanation = json.loads(run(items, "explain", "node/a", "-o", "json"))

    assert [risk["kind"] for risk in explanation["risks"]] == ["all-replicas"]
    assert explanation["risks"] == [r for r in command["risks"] if r["pod"] == "shop/web-a"]


def test_no_pod_at_risk_is_left_out_to_fit_the_screen():
    pods = [bare_pod(f"debug-{number:02}", "a") for number in range(50)]

    text = read_report([node_pool(), *member("a", "Drifted"), *pods], "explain", "node/a")

    assert all(f"shop/debug-{number:02}" in text for number in range(50))


def test_a_node_that_stays_for_now_has_the_risks_of_its_removal():
    protected = pod("web", "a", {names.DO_NOT_DISRUPT: "true"})
    items = [node_pool(), *member("a"), bare_pod("debug", "a"), protected]

    text = read_report(items, "explain", "node/a")

    assert "Node a stays" in text
    assert "Risks if it is removed" in text
    assert "pod is not recreated (shop/debug)" in text
    assert "unschedulable" not in text
