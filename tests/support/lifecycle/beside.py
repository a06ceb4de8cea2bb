"""Sets up the replacement of node "old" beside Karpenter, and interferes with it."""

from tests.support.sim.simulated_cluster import POOL
from unmoor.model import handover
from unmoor.model.kinds import NODE_CLAIMS, NODES, PODS
from unmoor.sim.node.kubelet import STOP_SECONDS

OLD = NODE_CLAIMS.ref("old")


def add_oversized(cluster, instance_type="large", **pool):
    cluster.add_pool(**pool)
    cluster.add_node("old", instance_type)
    cluster.deploy(terminationGracePeriodSeconds=100)


def get_requirements(claim):
    return {(r["key"], r["operator"]): r for r in claim["spec"]["requirements"]}


def get_template(pool):
    return pool["spec"]["template"]


async def reach(cluster, phase):
    """Run the replacement of node "old" up to a phase, in which it then stays for a while."""
    cluster.karpenter.launches = phase != "Launching"
    await cluster.until(lambda: cluster.get_all(PODS))
    pod = PODS.ref(cluster.get_names(PODS)[0], "default")
    cluster.annotate(pod, {STOP_SECONDS: "100"})
    await cluster.start(timing__consolidationValidationDelay="30s")
    await cluster.until(lambda: cluster.phases() == [phase] and cluster.tainted())
    await cluster.run_for(3)


async def expect_cancelled(cluster, reason, message):
    await cluster.until(lambda: "Cancelled" in cluster.phases())
    await cluster.run_for(1)
    assert cluster.tainted() == []
    cluster.karpenter.is_up = True
    await cluster.run_for(8)
    assert message in cluster.events(reason)
    assert "deletionTimestamp" not in cluster.server.get(OLD)["metadata"]
    used = {pod["spec"].get("nodeName") for pod in cluster.get_all(PODS)}
    assert set(cluster.get_names(NODE_CLAIMS)) <= {"old", *used}


def release(cluster):
    cluster.server.patch(POOL, handover.release_patch(cluster.server.get(POOL)))


def untaint(cluster):
    cluster.server.patch(NODES.ref("old"), {"spec": {"taints": None}})
