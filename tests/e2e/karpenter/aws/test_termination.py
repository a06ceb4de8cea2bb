"""The AWS provider keeps a Node and its NodeClaim until EC2 has terminated the instance."""

import json
from datetime import datetime, timedelta
from itertools import pairwise
from math import inf

from tests.support import ports
from tests.support.e2e.aws_provider import get_instance_id
from tests.support.e2e.karpenter import NAMESPACE, deployment, requirement
from tests.support.e2e.prometheus import watching_alerts
from unmoor.model import names
from unmoor.model.moment import rfc3339

NODES = 4
ALERT = "UnmoorInstanceStuckTerminating"


def test_a_terminating_instance_holds_the_budget_of_neither_controller(karpenter, beside):
    """With default settings. The option -rP shows the time between terminations under each."""
    beside.configure(is_fast=False)
    karpenter.fleets.shutdown_s = inf
    disruption = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "0s"}
    instances, terminated_at = {}, karpenter.fleets.terminated_at
    for pool in ("karpenter", "unmoor"):
        small = requirement(names.INSTANCE_CPU, "2")
        karpenter.add_pool(pool, small, budgets=[{"nodes": "1"}], **disruption)
        karpenter.deploy(deployment(pool, pool=pool, replicas=NODES))
        instances[pool] = set(map(get_instance_id, karpenter.claims(pool)))
    beside.cli("adopt", "nodepool/unmoor")

    karpenter.plane.kubectl("delete", "deployments", "--all")

    for pool, ids in instances.items():
        for count in range(NODES):
            beside.until("termination", lambda n=count, ids=ids: len(ids & {*terminated_at}) > n)
        assert len(beside.nodes(pool)) == NODES
        gaps = [round(b - a) for a, b in pairwise(sorted(map(terminated_at.get, ids)))]
        print(f"seconds between terminations under {pool}: {gaps}")  # noqa: T201
    assert [len(c["spec"]["nodes"]) for c in beside.commands(karpenter.claims("unmoor"))] == [
        1
    ] * NODES
    assert beside.commands(karpenter.claims("karpenter")) == []


def backdate_termination(karpenter, name):
    conditions = karpenter.plane.get("nodeclaim", name)["status"]["conditions"]
    [condition] = (c for c in conditions if c["type"] == "InstanceTerminating")
    since = datetime.fromisoformat(condition["lastTransitionTime"])
    condition["lastTransitionTime"] = rfc3339(since - timedelta(hours=1))
    patch = ("--type=merge", "--patch", json.dumps({"status": {"conditions": conditions}}))
    karpenter.plane.kubectl("patch", "nodeclaim", name, "--subresource=status", *patch)


def test_an_instance_that_never_terminates_is_gone_and_raises_an_alert(karpenter, beside, tmp_path):
    port = ports.free()
    beside.restart(f"--metrics-port={port}")
    karpenter.fleets.shutdown_s = inf
    karpenter.add_pool("stuck")
    karpenter.deploy(deployment("stuck", pool="stuck"))
    beside.cli("adopt", "nodepool/stuck")
    [old] = karpenter.claims("stuck")
    claim, node = old["metadata"]["name"], old["status"]["nodeName"]

    def list_rules():
        findings = beside.read("check", "--fail-on=never")["findings"]
        return [finding["rule"] for finding in findings if node in json.dumps(finding)]

    beside.edit_template("stuck", expireAfter="500h")
    beside.wait_for_phase([old], "Succeeded")
    karpenter.wait("node", node, "--for=condition=Ready=Unknown")

    plan = beside.read("plan")
    assert plan["before"] == plan["after"]
    assert plan["before"]["nodes"] == 2  # the replacement and the system node
    assert list_rules() == []
    explanation = beside.cli("explain", f"node/{node}", f"--namespace={NAMESPACE}")
    assert "shutting down" in explanation
    assert "rescue" not in explanation

    with watching_alerts(tmp_path, port) as is_firing:
        backdate_termination(karpenter, claim)
        beside.until("alert", lambda: is_firing(ALERT))
        assert len(beside.wait_for_event(claim, "InstanceStuckTerminating").splitlines()) == 1
        assert list_rules() == ["instance-stuck-terminating"]

        karpenter.fleets.shutdown_s = 0.0
        beside.until("end of the alert", lambda: not is_firing(ALERT))
    assert beside.count_evictions("stuck") == 1
    assert karpenter.plane.get("deployment", "stuck")["status"]["readyReplicas"] == 1
