"""Drain scenarios with special pods."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names


async def bare_and_do_not_evict_pods(cluster: ScenarioCluster) -> None:
    """A drain evicts bare pods and do-not-evict pods (R7, R17, T069, T071)."""
    pool = await cluster.create_pool("naked")
    (node_name,) = await cluster.create_nodes(pool, "naked-1")
    await cluster.apply(
        objects.pod("naked", namespace=pool),
        objects.pod("stays", namespace=pool, annotations={names.DO_NOT_EVICT: "true"}),
    )
    await cluster.wait_for_pods(pool, "naked", 1)
    await cluster.wait_for_pods(pool, "stays", 1)

    await cluster.delete(kinds.NODES.ref(node_name))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name))
    await cluster.wait_until_gone(kinds.PODS.ref("naked", pool), kinds.PODS.ref("stays", pool))


async def daemon_and_static_pods(cluster: ScenarioCluster) -> None:
    """DaemonSet and static pods are neither evicted nor waited for (R1, T075)."""
    pool = await cluster.create_pool("daemons")
    (node_name,) = await cluster.create_nodes(pool, "daemons-1")
    node = await cluster.api.get(kinds.NODES.ref(node_name))
    owner = {
        "apiVersion": "v1",
        "kind": "Node",
        "name": node_name,
        "uid": node["metadata"]["uid"],
        "controller": True,
    }
    await cluster.apply(
        objects.daemon_set("agent", namespace=pool),
        objects.pod(
            "static",
            namespace=pool,
            annotations={
                "kubernetes.io/config.mirror": "a1",
                "kubernetes.io/config.source": "file",
            },
            owners=(owner,),
            nodeName=node_name,
            tolerations=[{"operator": "Exists"}],
        ),
    )
    (agent,) = await cluster.wait_for_pods(pool, "agent", 1)
    (static,) = await cluster.wait_for_pods(pool, "static", 1)
    evicted: list[str] = []

    async def is_node_gone() -> bool:
        # The pods are read first: those of a node that goes between the two reads may go too.
        running = {pod.uid for pod in await cluster.pods(pool) if not pod.is_deleting}
        alive = await cluster.find(kinds.NODES.ref(node_name)) is not None
        if alive and not {agent.uid, static.uid} <= running:
            evicted.append("a pod was removed before its node")
        return not alive

    await cluster.delete(kinds.NODES.ref(node_name))

    await cluster.eventually("the node is gone", is_node_gone)
    assert not evicted
