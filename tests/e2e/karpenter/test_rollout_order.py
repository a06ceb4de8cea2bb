"""Three pools get the same bad node class beside real Karpenter, with and without an order.

A KWOKNodeClass has no image, so the pools change to a new one. A label of their templates stands
for its fault, and keeps the pods on the new nodes from becoming ready.
"""

import pytest

from tests.support.e2e.beside import is_drifted
from tests.support.e2e.karpenter import NODE_CLASS, deployment, node_pool
from unmoor.model import names
from unmoor.sim.node.kubelet import READY

DISRUPTION = {"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]}
TIMEOUTS = {"timing.surgeTimeout": "30s", "timing.workloadRecoveryTimeout": "30s"}


def create_pools(beside, pools, *, is_ordered):
    """Give each pool two nodes with a single replica each, and return their NodeClaims."""
    karpenter = beside.karpenter
    beside.configure()
    for index, pool in enumerate(pools):
        manifest = node_pool(pool, types=["c6a.large"], disruption=DISRUPTION)
        if is_ordered and index:
            manifest["metadata"]["annotations"] = {names.ROLLOUT_AFTER: pools[index - 1]}
        karpenter.create_pool(manifest)
        beside.cli("adopt", f"nodepool/{pool}")
    workloads = [deployment(f"{p}-{n}", pool=p, cpu="1500m") for p in pools for n in range(2)]
    beside.plane.create(*workloads)
    available = (workload["metadata"]["name"] for workload in workloads)
    karpenter.wait("deployments", *available, "--for=condition=Available")
    for pool in pools:
        karpenter.wait_until_initialized(pool)
    return [claim for pool in pools for claim in karpenter.claims(pool)]


def change_node_class(beside, name, pools, broken):
    """The last pool is edited first, so Karpenter also marks its nodes first."""
    kind = {"apiVersion": f"{NODE_CLASS['group']}/v1alpha1", "kind": NODE_CLASS["kind"]}
    beside.plane.create(kind | {"metadata": {"name": name}})
    for pool in reversed(pools):
        labels = {READY: "false"} if pool in broken else {}
        template = {"metadata": {"labels": labels}, "spec": {"nodeClassRef": {"name": name}}}
        beside.patch("nodepool", pool, {"spec": {"template": template}})
        beside.until("drift", lambda p=pool: any(map(is_drifted, beside.karpenter.claims(p))))


def has_result(beside, claims, pool):
    return any(pool in c.get("status", {}).get("health", {}) for c in beside.commands(claims))


def list_reasons(beside, pool):
    [status] = beside.read("rollout", "status", pool)["pools"]
    return {hold["reason"] for node in status["nodes"] for hold in node["holds"]}


@pytest.mark.parametrize("is_ordered", [True, False], ids=["ordered", "unordered"])
def test_a_bad_node_class_costs_only_canaries(beside, is_ordered):
    """Without an order, it is good for the last pool, which only the shared halt can stop."""
    prefix = "ordered" if is_ordered else "unordered"
    pools = [f"{prefix}-{name}" for name in ("system", "apps", "data")]
    old = create_pools(beside, pools, is_ordered=is_ordered)
    # The last pool's canary must not pass before the others have begun theirs.
    beside.configure(TIMEOUTS | {"unmoor.driftBakeTime": "30s"})

    change_node_class(beside, prefix, pools, pools if is_ordered else pools[:2])

    canaries = pools[:1] if is_ordered else pools
    for pool in canaries[:2]:
        beside.wait_for_event(pool, "RolloutHalted", "halted after")
    beside.until("shared halt", lambda: "other-pool-halted" in list_reasons(beside, pools[-1]))
    if not is_ordered:
        beside.until("result of the good canary", lambda: has_result(beside, old, pools[-1]))
        assert "other-pool-halted" in list_reasons(beside, pools[-1])
    shares = [command["spec"]["nodePools"] for command in beside.commands(old)]
    chosen = [pool for share in shares for pool, own in share.items() for _ in own["nodes"]]
    assert sorted(chosen) == sorted(canaries)
    assert beside.count_evictions(prefix) == (0 if is_ordered else 1)
