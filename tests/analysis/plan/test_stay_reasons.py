"""A plan gives the reason that keeps a node, even if it ends before it has searched."""

import pytest

from tests.support.app.kubectl_dumps import NOW, obj, pod
from tests.support.app.v1_dumps import member, node_pool, plan, plan_commands, read_report
from unmoor.model import names
from unmoor.policy.health.alerts import AlertStatus

POOL = node_pool(disruption={"consolidateAfter": "0s", "budgets": [{"nodes": "100%"}]})
REQUEST = {names.REPLACE: "true"}


def list_reasons(items, name, *flags):
    (node,) = (node for node in plan(items, *flags)["nodes"] if node["name"] == name)
    return {stay["reason"]: stay["message"] for stay in node["stays"]}


def test_a_node_that_the_alert_query_holds():
    status = AlertStatus("ALERTS", series=("DiskFull",)).encode()
    meta = {"namespace": "karpenter", "annotations": {names.ALERT_STATUS: status}}
    config = obj(
        "ConfigMap", "karpenter-global-settings", meta, data={"unmoor.alertQuery": "ALERTS"}
    )
    items = [POOL, *member("a", "Drifted"), pod("web", "a"), config]

    reasons, text = list_reasons(items, "a"), read_report(items, "plan", "-v")

    assert reasons["braked"] == "unmoor.alertQuery returns DiskFull"
    assert "next-command" not in reasons
    assert "1 node stays because the alert query" in text
    assert "too early" not in text


def build_repair(node_name):
    spec = {
        "method": "repair",
        "nodes": [{"name": node_name, "uid": f"Node-{node_name}"}],
        "nodePools": {"main": {}},
    }
    body = obj("Node", "repair-1", {"creationTimestamp": NOW})
    head = {"apiVersion": "unmoor.dev/v1alpha1", "kind": "Disruption", "spec": spec}
    return {"metadata": body["metadata"] | {"uid": "d"}, "status": {"phase": "Deleting"}} | head


@pytest.mark.parametrize("flags", [(), ("--steps", "1")])
def test_a_node_that_waits_for_another_repair(flags):
    busy = member("b", annotations=REQUEST | {names.DISRUPTION: "repair-1"})
    keep = pod("keep", "b", {names.DO_NOT_DISRUPT: "true"})
    pool = node_pool(disruption=POOL["spec"]["disruption"] | {"consolidationPolicy": "WhenEmpty"})
    items = [pool, *member("a", annotations=REQUEST), pod("web", "a"), *busy, keep]
    items += [build_repair("b"), *member("empty")]

    assert "disruption repair-1" in list_reasons(items, "a", *flags)["repair-queued"]
    text = read_report(items, "plan", "-v", *flags)
    assert "because another node of the pool is being repaired" in text
    assert "too early" not in text


def test_a_repair_follows_one_that_can_finish():
    busy = member("b", annotations=REQUEST | {names.DISRUPTION: "repair-1"})
    items = [POOL, *member("a", annotations=REQUEST), pod("web", "a"), *busy, build_repair("b")]

    found = [(command["method"], command["nodes"]) for command in plan_commands(items)]

    assert found[:2] == [("repair", ["b"]), ("repair", ["a"])]


def test_the_cause_follows_the_reason_that_it_belongs_to():
    protected = [*member("a", annotations={names.DO_NOT_DISRUPT: "true"})]
    protected += member("b", annotations={names.DO_NOT_DISRUPT: "true"})
    other = [*member("c"), pod("keep", "c", {names.DO_NOT_DISRUPT: "true"})]

    text = read_report([POOL, *protected, *other], "plan")

    assert "2 nodes stay because an annotation protects the node. One of them is node a" in text
    assert "1 node stays because an annotation protects a pod." in text
    assert f'is node a (it has the annotation "{names.DO_NOT_DISRUPT}").' in text


@pytest.mark.parametrize(
    ("flag", "expected"),
    [
        ("--nodepool=other", "The option --nodepool excludes 1 node."),
        ("--node=b", "The option --node excludes 1 node."),
        ("--method=expiration", "because the node has not expired"),
        ("--method=drift", "because the node has not drifted"),
        ("--method=emptiness", "because emptiness is off"),
        ("--method=repair", "because none of the methods in --method applies"),
    ],
)
def test_a_filter_is_not_mistaken_for_another_reason(flag, expected):
    kept = member("b", pool_name="other", annotations={names.DO_NOT_DISRUPT: "true"})
    items = [POOL, node_pool("other"), *member("a"), pod("web", "a"), *kept]

    text = read_report(items, "plan", "-v", flag)

    assert expected in text
    assert not any(wrong in text for wrong in ("too early", "another rule", "consolidation is off"))
