"""A rollout launches in the zone that a workload's replicas cannot leave one at a time."""

import pytest

from tests.support.lifecycle.rollout_pool import list_old
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model import names
from unmoor.model.kinds import NODE_CLAIMS


@pytest.mark.parametrize("old", ["a", "ab"])
@with_cluster(BESIDE)
async def test_replicas_that_must_share_a_zone_get_a_replacement_in_it(cluster, old):
    """Bin packing would move both to the spare node, but the first must join the second."""
    cluster.karpenter.offer_zones("zone-a", "zone-b")
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "2"}]})
    for name in old:
        cluster.add_node(name)
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    cluster.deploy(replicas=2, affinity={"podAffinity": required})
    await cluster.until(lambda: cluster.count_ready() == 2)
    other_zone = {"key": names.ZONE, "operator": "In", "values": ["zone-b"]}
    cluster.add_node("spare", requirements=[other_zone])
    for name in old:
        cluster.set_conditions(NODE_CLAIMS.ref(name), "Drifted")

    await cluster.start(unmoor__driftCanary="false")

    await cluster.until(lambda: not (list_old(cluster) and cluster.count_ready()), 900)
    assert cluster.count_ready()
    await cluster.until(lambda: cluster.count_ready() == 2)
