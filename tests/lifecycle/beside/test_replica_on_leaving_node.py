"""Consolidation does not wait without end for a replica whose node something else is removing."""

from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.model import kinds, names
from unmoor.steps.verdict import Reason


async def start_two_replicas(cluster):
    """Leave one replica on a node that is too large, and one in a pool that Karpenter keeps."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]})
    cluster.add_pool("other", is_adopted=False)
    cluster.add_node("theirs", "small", pool="other")
    cluster.deploy(replicas=2, cpu="1500m")
    await cluster.run_for(10)
    cluster.add_node("ours")
    await cluster.start(unmoor__loadBalancerWait="30s")
    await cluster.run_for(30)
    cluster.server.patch(POOL, {"spec": {"disruption": {"consolidateAfter": "0s"}}})


def set_karpenter_taint(cluster, *, is_set):
    taints = [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}] if is_set else None
    cluster.server.patch(kinds.NODES.ref("theirs"), {"spec": {"taints": taints}})


@with_cluster(BESIDE)
async def test_no_command_starts_until_the_other_replica_stays(cluster):
    await start_two_replicas(cluster)
    set_karpenter_taint(cluster, is_set=True)

    await cluster.run_for(300)

    assert cluster.phases() == []
    assert Reason.LAST_REPLICA in {verdict.reason for verdict in cluster.verdicts}
    set_karpenter_taint(cluster, is_set=False)
    await cluster.until(lambda: cluster.phases() == ["Succeeded"], 900)


@with_cluster(BESIDE)
async def test_a_running_command_is_cancelled_and_evicts_nothing(cluster):
    await start_two_replicas(cluster)
    pods = cluster.get_names(kinds.PODS)
    await cluster.until(lambda: cluster.phases() == ["Deleting"], 900)
    set_karpenter_taint(cluster, is_set=True)

    await cluster.until(lambda: cluster.phases()[0] == "Cancelled", 900)

    await cluster.run_for(60)  # The undo of the surge removes the extra pod.
    assert cluster.get_names(kinds.PODS) == pods
