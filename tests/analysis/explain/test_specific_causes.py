"""``explain`` and ``plan`` name the cause that applies, not the possible ones."""

import pytest

from tests.support.app import workloads
from tests.support.app.kubectl_dumps import NOW, pod
from tests.support.app.v1_dumps import (
    member,
    members,
    node_pool,
    plan,
    read_report,
    requirement,
)
from unmoor.model import names

SELECTOR = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
APART = {"podAntiAffinity": {PREFERRED: [{"weight": 1, "podAffinityTerm": SELECTOR}]}}


def replicas(*nodes, **spec):
    pods = [pod(f"web-{number}", node, **spec) for number, node in enumerate(nodes)]
    for replica in pods:
        replica["metadata"]["labels"] = {"app": "web"}
        replica["metadata"]["ownerReferences"][0] |= {"name": "web", "uid": "web"}
    return pods


def list_risks(objects, kind):
    risks = plan(objects, "--steps=1")["commands"][0]["risks"]
    return [risk["message"] for risk in risks if risk["kind"] == kind]


@pytest.mark.parametrize("subject", ["node/main-0", "nodepool/main"])
def test_a_spent_budget_names_the_nodes_that_spend_it(subject):
    node, claim = member("leaving")
    node["metadata"]["deletionTimestamp"] = NOW
    objects = [node_pool(disruption={"budgets": [{"nodes": "1"}]}), node, claim, *members(1)]
    assert (
        "leaving" in read_report(objects, "explain", subject).partition("1 disrupted now")[2][:20]
    )


@pytest.mark.parametrize("command", [("explain", "node/a"), ("check",)])
@pytest.mark.parametrize("message", ['StartupTaint "cni=:NoSchedule" still exists', ""])
def test_an_uninitialized_node_has_one_cause(command, message):
    taints = [{"key": "cni", "effect": "NoSchedule"}]
    node, claim = member("a", labels={names.INITIALIZED: None}, startupTaints=taints)
    node["spec"]["taints"] = taints
    claim["status"]["conditions"][2] |= {"status": "Unknown", "message": message}
    report = read_report([node_pool(), node, claim], *command)
    assert (message or "still has the startup taint cni") in report
    assert "resources" not in report


def test_a_preference_that_multiplies_the_replacements_is_named():
    objects = [node_pool(), *member("a", "Drifted"), *replicas(*"aaaa", affinity=APART)]
    [message] = list_risks(objects, "preference-adds-nodes")
    assert message.endswith("the pods need 4 new nodes; without it they would need 1")
    assert message in read_report(objects, "explain", "node/a")


@pytest.mark.parametrize(("policy", "count"), [("Ignore", 1), ("Honor", 0)])
def test_pods_that_wait_for_their_old_node_to_go_are_a_risk(policy, count):
    spread = SELECTOR | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    spread |= {"topologyKey": names.ZONE, "nodeTaintsPolicy": policy}
    pods = replicas(*"ab", topologySpreadConstraints=[spread])
    pool = node_pool(requirements=[requirement(names.ZONE, "eu-west-1b")])
    objects = [pool, *member("a"), *member("b", labels={names.ZONE: "eu-west-1b"}), *pods]
    risks = list_risks(objects, "may-stay-pending")
    assert [f"spread on {names.ZONE}" in risk for risk in risks] == [True] * count
    assert read_report(objects, "explain", "node/a").count("stays Pending until") == count


def test_a_pod_is_explained_with_the_floor_of_its_workload():
    pods = [workloads.replica(f"db-{number}", "a", kind="StatefulSet") for number in range(5)]
    owner = workloads.owner("db", 5, "StatefulSet")
    objects = [node_pool(), *member("a"), *member("b"), owner, *pods]

    report = " ".join(
        read_report(
            objects, "explain", f"pod/{pods[0]['metadata']['namespace']}/db-0", "-v"
        ).split()
    )

    assert "keeps 4 of its 5 pods available, and they are evicted up to 1 at a time" in report
