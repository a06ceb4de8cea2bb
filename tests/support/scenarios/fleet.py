"""A standalone NodePool with one workload, for tests that replace its nodes."""

from tests.support.e2e.karpenter import requirement
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.sim.simulated_cluster import LONG_DRAINS
from unmoor.model import kinds, names
from unmoor.policy.drift import rollout
from unmoor.policy.drift.rollout import Stage
from unmoor.sim.node.kubelet import READY

POOL, REPLICAS, BAKE_S, TIMEOUT_S = "shop", 5, 60, 120
SETTINGS = LONG_DRAINS | {
    "unmoor__driftBakeTime": f"{BAKE_S}s",
    "unmoor__disruptionHistoryLimit": "0",
    "unmoor__workloadMoveCooldown": "0s",
    "timing__workloadRecoveryTimeout": f"{TIMEOUT_S}s",
    "timing__replacementTimeout": f"{TIMEOUT_S}s",
}
CRASHING = {"labels": {READY: "false"}}
NEVER_READY = {"taints": [{"key": "example.com/booting", "effect": "NoSchedule"}]}


async def start(cluster, pod_spec=None, **settings):
    """Run unmoor on a pool with one pod on each node, and a budget of two nodes."""
    disruption = {"budgets": [{"nodes": "2"}], "consolidateAfter": "0s"}
    pool = v1_manifests.node_pool(POOL, disruption=disruption)
    pool["spec"]["template"]["spec"]["requirements"] = [
        requirement(names.INSTANCE_TYPE, "m5.large")
    ]
    ref, web = objects.deployment("web", namespace=POOL, replicas=REPLICAS)
    container = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "1500m"}}}
    web["spec"]["template"]["spec"] = {"containers": [container], **(pod_spec or {})}
    cluster.create(
        objects.namespace(POOL),
        (kinds.NODE_CLASSES.ref("default"), v1_manifests.ec2_node_class()),
        (kinds.NODE_POOLS.ref(POOL), pool),
        (ref, web),
    )
    await cluster.start(**SETTINGS | settings)
    await cluster.until(lambda: cluster.count_ready() == REPLICAS)
    await cluster.run_for(30)


def list_sizes(cluster):
    """Return the number of nodes of each command so far."""
    return [len(command.spec.nodes) for command in cluster.commands.values()]


def get_nodes(cluster):
    return set(cluster.get_names(kinds.NODES))


def get_stage(cluster):
    pool = cluster.view.node_pool(POOL)
    state = pool and rollout.get_rollout(cluster.view, pool, cluster.env.clock.now())
    return state and state.stage


def patch(cluster, body):
    cluster.server.patch(kinds.NODE_POOLS.ref(POOL), body)


def edit(cluster, edition, labels=(), taints=()):
    metadata = {"labels": {"edition": edition, READY: None} | dict(labels)}
    template = {"metadata": metadata, "spec": {"startupTaints": list(taints)}}
    patch(cluster, {"spec": {"template": template}})


async def expect_rolled(cluster, edition):
    def list_editions():
        return [node["metadata"]["labels"].get("edition") for node in cluster.get_all(kinds.NODES)]

    await cluster.until(lambda: list_editions() == [edition] * REPLICAS, 1200)
    await cluster.until(lambda: cluster.count_ready() == REPLICAS, 60)


async def halt(cluster, **template):
    """Roll out a bad template, and return the messages of the events about the halt."""
    edit(cluster, "bad", **template)
    events = await cluster.until(lambda: cluster.list_events("RolloutHalted", POOL), 1200)
    assert get_stage(cluster) is Stage.HALTED
    return events
