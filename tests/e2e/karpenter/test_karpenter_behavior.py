"""The behavior of real Karpenter that unmoor relies on when it runs beside it."""

import json

from tests.support.e2e.karpenter import (
    HASH,
    conditions,
    deployment,
    node_claim,
    node_pool,
)
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names, resources
from unmoor.sim.node.kubelet import STOP_SECONDS

ZERO_BUDGET = {"budgets": [{"nodes": "0", "reasons": ["Underutilized", "Empty", "Drifted"]}]}


def test_it_launches_the_catalogs_types_at_the_catalogs_prices_and_sizes(karpenter):
    karpenter.create_pool(node_pool("catalog", types=["m5.large"], disruption=ZERO_BUDGET))
    karpenter.deploy(deployment("catalog", pool="catalog"))

    [claim] = karpenter.claims("catalog")
    node = karpenter.plane.get("node", claim["status"]["nodeName"])
    labels = node["metadata"]["labels"]
    expected = next(kind for kind in ec2_types() if kind.name == "m5.large")
    key = (labels[names.ZONE], labels[names.CAPACITY_TYPE])
    [offering] = [o for o in expected.offerings if (o.zone, o.capacity_type) == key]
    assert float(labels["eks-node-viewer/instance-price"]) == offering.price_usd_per_h
    for obj in (claim, node):
        assert resources.parse_resources(obj["status"]["allocatable"]) == expected.allocatable


def test_a_hand_made_claim_is_launched_and_drifts_only_with_a_wrong_hash(karpenter):
    pool = karpenter.create_pool(node_pool("own", disruption=ZERO_BUDGET, limits={"cpu": "1"}))

    karpenter.plane.create(node_claim("right", pool), node_claim("wrong", pool, **{HASH: "1"}))

    karpenter.wait("nodeclaim/wrong", "--for=condition=Drifted")
    # One controller of Karpenter sets both conditions, so it has also checked for drift.
    karpenter.wait("nodeclaim/right", "--for=condition=Consolidatable")
    found = conditions(karpenter.plane.get("nodeclaim", "right"))
    assert found["Initialized"] == "True", "although the pool's limit is exceeded"
    assert "Drifted" not in found


def test_it_removes_its_own_taint_and_condition_at_budget_zero_but_no_others(karpenter):
    plane = karpenter.plane
    pool = karpenter.create_pool(node_pool("marks", disruption=ZERO_BUDGET))
    plane.create(node_claim("marks", pool))
    karpenter.wait("nodeclaim/marks", "--for=condition=Consolidatable")
    node = plane.get("nodeclaim", "marks")["status"]["nodeName"]
    reason = {
        "type": "DisruptionReason",
        "status": "True",
        "reason": "Underutilized",
        "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
    patch = json.dumps([{"op": "add", "path": "/status/conditions/-", "value": reason}])

    plane.kubectl("taint", "node", node, "karpenter.sh/disrupted:NoSchedule", "ours:NoSchedule")
    plane.kubectl("patch", "nodeclaim/marks", "--subresource=status", "--type=json", "-p", patch)

    def is_cleaned():
        taints = [taint["key"] for taint in plane.get("node", node)["spec"]["taints"]]
        found = conditions(plane.get("nodeclaim", "marks"))
        return taints == ["ours"] and "DisruptionReason" not in found

    karpenter.until("removal of Karpenter's marks", is_cleaned)


def test_it_launches_a_node_for_the_pods_of_a_deleting_claim_before_they_are_pending(karpenter):
    plane = karpenter.plane
    karpenter.create_pool(node_pool("deleting", disruption=ZERO_BUDGET))
    # A StatefulSet creates no new pod while the old one is terminating, so none can be pending.
    slow = deployment("deleting", pool="deleting", terminationGracePeriodSeconds=600)
    slow["spec"]["template"]["metadata"]["annotations"] = {STOP_SECONDS: "600"}
    karpenter.deploy(slow | {"kind": "StatefulSet"})
    [old] = karpenter.claims("deleting")

    plane.kubectl("delete", "nodeclaim", old["metadata"]["name"], "--wait=false")

    karpenter.until("second claim", lambda: karpenter.claims("deleting")[1:])
    [pod] = plane.get("pods", "--selector=app=deleting")["items"]
    assert pod["spec"]["nodeName"] == old["status"]["nodeName"]


def test_one_claim_that_is_not_launched_stops_all_provisioning(karpenter):
    plane = karpenter.plane
    pool = karpenter.create_pool(node_pool("stuck", disruption=ZERO_BUDGET))
    karpenter.create_pool(node_pool("starved", disruption=ZERO_BUDGET))
    plane.create(node_claim("stuck", pool, "unknown.large"))
    karpenter.wait(
        "nodeclaim/stuck",
        '--for=jsonpath={.status.conditions[?(@.type=="Launched")].reason}=LaunchFailed',
    )

    plane.create(deployment("starved", pool="starved"))

    # Karpenter logs this after 30 s. Otherwise it launches a node within 10 s.
    karpenter.until(
        "log line on the cluster state",
        lambda: "waiting on cluster sync" in karpenter.log_file.read_text(),
    )
    assert karpenter.claims("starved") == []
    plane.kubectl("delete", "nodeclaim", "stuck")
    karpenter.wait("deployment/starved", "--for=condition=Available")
