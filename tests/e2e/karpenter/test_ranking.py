"""Real Karpenter launches no more nodes with the ranking than without it.

The kwok provider has no interruption queue, so a test deletes the NodeClaim, as Karpenter does on a
spot warning.
"""

import pytest

from tests.support.e2e.karpenter import deployment, node_pool, requirement
from tests.support.real_time import eventually
from unmoor.model import names
from unmoor.sim import fixtures

pytestmark = pytest.mark.timeout(1200)

TYPE = "c6a.xlarge"
EXPIRE_AFTER_S = 300
SETTINGS = {"unmoor.observe": "expiration,drift"}
"""unmoor must leave the expiring nodes to Karpenter."""


def create_pool(beside, name, *, is_ranked, expire_after="Never"):
    """Create an on-demand node, and a spot node whose pod would also fit on the other one."""
    karpenter = beside.karpenter
    disruption = {"consolidateAfter": "1h", "budgets": [{"nodes": "0"}]}
    pool = node_pool(name, types=[TYPE], disruption=disruption)
    pool["metadata"]["annotations"] = {names.SOFT_TAINTS: str(is_ranked).lower()}
    # Nodes are not ranked by price beside an unranked pool with the same hard taints.
    taints = [{"key": "dedicated", "value": name, "effect": "NoSchedule"}]
    pool["spec"]["template"]["spec"]["taints"] = taints
    karpenter.create_pool(pool)
    karpenter.deploy(deployment(f"{name}-fixed", pool=name, replicas=3, tolerations=taints))
    beside.cli("adopt", f"nodepool/{name}")
    requirements = [
        requirement(names.INSTANCE_TYPE, TYPE),
        requirement(names.CAPACITY_TYPE, names.ON_DEMAND, names.SPOT),
    ]
    claim = {"requirements": requirements, "expireAfter": expire_after}
    beside.patch("nodepool", name, {"spec": {"template": {"spec": claim}}})
    karpenter.deploy(deployment(name, pool=name, cpu="2", tolerations=taints))
    beside.patch("deployment", f"{name}-fixed", {"spec": {"replicas": 1}})
    # A pod that is evicted at once has a node again before Karpenter plans.
    beside.plane.create(fixtures.pdb(name, "default", name, minAvailable=1)[1])
    claims = {c["metadata"]["labels"][names.CAPACITY_TYPE]: c for c in karpenter.claims(name)}
    return claims[names.SPOT]["metadata"]["name"]


def has_soft_taint(beside, pool) -> bool:
    taints = (taint for node in beside.nodes(pool) for taint in node["spec"].get("taints", ()))
    return any(taint["key"] == names.LESS_PREFERRED for taint in taints)


def count_launches(beside, pool, claim) -> int:
    """Let the claim drain once Karpenter has planned, and count the claims after the first two."""

    def is_deleting():
        return "deletionTimestamp" in beside.plane.get("nodeclaim", claim)["metadata"]

    eventually(f"deletion of {claim}", is_deleting, timeout_s=2 * EXPIRE_AFTER_S, poll_s=5)
    # The pass that launches a node for this pod also plans for the pods of deleted nodes.
    beside.karpenter.deploy(deployment(f"after-{pool}", pool="other", cpu="3"))
    beside.plane.kubectl("delete", "pdb", pool)
    beside.karpenter.wait("nodeclaim", claim, "--for=delete")
    beside.karpenter.wait("deployment", pool, "--for=condition=Available")
    return beside.count_karpenters_claims(pool) - 2


def test_an_interruption_and_an_expiry_launch_no_extra_node(beside):
    beside.configure(SETTINGS)
    beside.karpenter.create_pool(node_pool("other", types=[TYPE]))
    ttl = f"{EXPIRE_AFTER_S}s"
    claims = {
        "spot-plain": create_pool(beside, "spot-plain", is_ranked=False),
        "spot-ranked": create_pool(beside, "spot-ranked", is_ranked=True),
        "unlifted": create_pool(beside, "unlifted", is_ranked=True),
        "expiry-plain": create_pool(beside, "expiry-plain", is_ranked=False, expire_after=ttl),
        "expiry-ranked": create_pool(beside, "expiry-ranked", is_ranked=True, expire_after=ttl),
    }
    ranked = ["expiry-ranked", "spot-ranked", "unlifted"]
    beside.until("soft taints", lambda: all(has_soft_taint(beside, pool) for pool in ranked))
    assert sorted(pool for pool in claims if has_soft_taint(beside, pool)) == ranked
    unlifted = claims.pop("unlifted")

    beside.plane.kubectl(
        "delete", "nodeclaims", claims["spot-ranked"], claims["spot-plain"], "--wait=false"
    )

    launches = {pool: count_launches(beside, pool, claim) for pool, claim in claims.items()}
    assert launches == dict.fromkeys(claims, 0)

    # Without a controller to lift the taint, the pod still starts, but Karpenter launches a node.
    beside.stop()
    assert "soft-taints-left" in beside.cli("check", "--fail-on=never")
    beside.plane.kubectl("delete", "nodeclaim", unlifted, "--wait=false")
    assert count_launches(beside, "unlifted", unlifted) == 1
    beside.cli("release", "nodepool/unlifted")
    assert not has_soft_taint(beside, "unlifted")
