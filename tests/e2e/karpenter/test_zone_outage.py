"""A zone outage with real Karpenter, and the real node lifecycle controller to detect it."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.e2e.karpenter import conditions, deployment, node_pool, requirement
from unmoor.model import names
from unmoor.model.moment import rfc3339
from unmoor.policy.health.node_recovery import MIN_STARTUP_S
from unmoor.sim.node.kubelet import HOLLOW_LABEL

POOL, NODES = "outage", 6
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
WATCH_S = 15.0
"""Many times the interval and the validation delay of the fast settings."""


@pytest.fixture(scope="module")
def has_node_lifecycle():
    return True


def build_pool(*types, after):
    disruption = {"consolidateAfter": after, "budgets": [{"nodes": "1"}]}
    pool = node_pool(POOL, types=types, disruption=disruption)
    pool["spec"]["template"]["spec"]["requirements"].append(requirement(names.ZONE, *ZONES))
    return pool


def build_workload():
    """One pod on each node, spread over the zones, which waits an hour for its node."""
    own = {"labelSelector": {"matchLabels": {"app": POOL}}}
    apart = [own | {"topologyKey": names.HOSTNAME}]
    spread = own | {"topologyKey": names.ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    patient = {"key": names.UNREACHABLE, "operator": "Exists", "effect": "NoExecute"}
    return deployment(
        POOL,
        pool=POOL,
        replicas=NODES,
        affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}},
        topologySpreadConstraints=[spread],
        tolerations=[patient | {"tolerationSeconds": 3600}],
    )


def switch_kubelets(beside, nodes, *, is_on):
    for name in nodes:
        beside.patch("node", name, {"metadata": {"labels": {HOLLOW_LABEL: str(is_on).lower()}}})

    def has_switched():
        found = (node for node in beside.nodes(POOL) if node["metadata"]["name"] in nodes)
        return all((conditions(node)["Ready"] == "True") is is_on for node in found)

    beside.until("change of the Ready conditions", has_switched)


def skip_minutes(beside, nodes, minutes):
    """Move the last change of readiness into the past, instead of waiting for that long."""
    at = rfc3339(datetime.now(UTC) - timedelta(minutes=minutes))  # noqa: TID251
    patch = json.dumps({"status": {"conditions": [{"type": "Ready", "lastTransitionTime": at}]}})
    for name in nodes:
        beside.plane.kubectl("patch", "node", name, "--subresource=status", f"--patch={patch}")


def backdate_initialization(beside, claims):
    """A node that turned NotReady before it was initialized counts as starting, not as failed."""
    at = rfc3339(datetime.now(UTC) - timedelta(hours=1))  # noqa: TID251
    for claim in claims:
        name = claim["metadata"]["name"]
        index = [*conditions(beside.plane.get("nodeclaim", name))].index("Initialized")
        edit = {"op": "add", "path": f"/status/conditions/{index}/lastTransitionTime", "value": at}
        patch = ("--subresource=status", "--type=json", f"--patch={json.dumps([edit])}")
        beside.plane.kubectl("patch", "nodeclaim", name, *patch)


def has_passed_startup(node):
    created_at = datetime.fromisoformat(node["metadata"]["creationTimestamp"])
    return datetime.now(UTC) > created_at + timedelta(seconds=MIN_STARTUP_S + 1)  # noqa: TID251


def expect_no_command(beside, claims):
    time.sleep(WATCH_S)  # noqa: TID251
    assert (beside.commands(claims), beside.count_evictions(POOL)) == ([], 0)
    assert len(beside.karpenter.claims(POOL)) == NODES


def test_nothing_is_consolidated_until_the_zone_is_calm_again(karpenter, beside):
    karpenter.create_pool(build_pool("m5.2xlarge", after="Never"))
    beside.cli("adopt", f"nodepool/{POOL}")
    karpenter.deploy(build_workload())
    claims = karpenter.claims(POOL)
    metas = (node["metadata"] for node in beside.nodes(POOL))
    down = [meta["name"] for meta in metas if meta["labels"][names.ZONE] == ZONES[0]]
    assert len(down) == NODES // len(ZONES)

    beside.until("end of the startup", lambda: all(map(has_passed_startup, beside.nodes(POOL))))
    backdate_initialization(beside, claims)
    switch_kubelets(beside, down, is_on=False)
    skip_minutes(beside, down, 6)
    cheaper = build_pool("m5.2xlarge", "c6a.large", after="0s")["spec"]
    del cheaper["disruption"]["budgets"]
    beside.patch("nodepool", POOL, {"spec": cheaper})
    beside.wait_for_event(down[0], "DeprovisioningBlocked", f"zone {ZONES[0]} is down")
    expect_no_command(beside, claims)
    assert f"zone {ZONES[0]} is down" in " ".join(beside.cli("explain", f"node/{down[0]}").split())

    switch_kubelets(beside, down, is_on=True)
    beside.wait_for_event(down[0], "DeprovisioningBlocked", "was down less than 5m ago")
    expect_no_command(beside, claims)

    skip_minutes(beside, down, 6)
    command = beside.wait_for_phase(claims, "Succeeded")
    assert len(command["spec"]["nodes"]) == 1
