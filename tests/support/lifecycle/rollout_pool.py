"""A pool beside Karpenter whose nodes are full of small workloads, for tests of its rollout."""

from tests.support.sim.simulated_cluster import LONG_DRAINS, POOL
from unmoor.model.kinds import DEPLOYMENTS, NODE_CLAIMS, NODES
from unmoor.model.moment import MINUTE
from unmoor.sim.node.kubelet import READY

SHORT = LONG_DRAINS | {
    "unmoor__driftBakeTime": "20s",
    "timing__workloadRecoveryTimeout": "150s",
    "timing__surgeTimeout": "150s",
    "timing__uncordonCooldown": "20s",
    "unmoor__disruptionHistoryLimit": "0",
}
FULL_QUOTA = "exceeded quota: pods, requested: pods=1, used: pods=1, limited: pods=1"


def list_old(cluster):
    return "".join(name for name in cluster.get_names(NODES) if len(name) == 1)


def annotate(cluster, workload, annotations):
    body = {"metadata": {"annotations": annotations}}
    cluster.server.patch(DEPLOYMENTS.ref(workload, "default"), body)


async def add_nodes(cluster, nodes, replicas=(1,), budget="1"):
    """Fill each node with workloads of these sizes. Those of node a are a0, a1 and so on."""
    cluster.add_pool(disruption={"consolidateAfter": "Never", "budgets": [{"nodes": budget}]})
    for count, name in enumerate(nodes, 1):
        cluster.add_node(name)
        for index, size in enumerate(replicas):
            requests = {"cpu": f"{7500 // sum(replicas)}m"}
            container = {
                "name": "main",
                "image": f"{name}{index}",
                "resources": {"requests": requests},
            }
            cluster.deploy(f"{name}{index}", replicas=size, containers=[container])
        await cluster.until(lambda count=count: cluster.count_ready() == count * sum(replicas))
    await cluster.run_for(MINUTE)


def edit_template(cluster, ready):
    """Set a label that decides whether pods become ready, and mark the drift as Karpenter does."""
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {READY: ready}}}}})
    for meta in (claim["metadata"] for claim in cluster.get_all(NODE_CLAIMS)):
        status = str(meta["labels"].get(READY) != ready)
        cluster.set_conditions(NODE_CLAIMS.ref(meta["name"]), "Drifted", status=status)


def use_recreate(cluster):
    """Give every Deployment the strategy Recreate, so that its pods cannot surge."""
    spec = {"strategy": {"type": "Recreate", "rollingUpdate": None}}
    for name in cluster.get_names(DEPLOYMENTS):
        cluster.server.patch(DEPLOYMENTS.ref(name, "default"), {"spec": spec})
