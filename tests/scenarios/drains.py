"""Scenarios in which a drain has to wait."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names


async def pdb_blocks_drain_until_deleted(cluster: ScenarioCluster) -> None:
    """An exhausted PDB blocks the drain (T073)."""
    pool = await cluster.create_pool("budget")
    (node_name,) = await cluster.create_nodes(pool, "budget-1")
    (pod,) = await cluster.deploy_with_pdb(pool, 1, minAvailable=1)
    await cluster.begin_drain(node_name)

    async def drain_events() -> list[str]:
        return await cluster.events("Draining", node_name)

    messages = await cluster.eventually("an event reports what blocks the drain", drain_events)
    await cluster.eventually(
        "an event names the PDB", lambda: _has_drain_event(cluster, node_name, f"{pool}/web")
    )
    assert messages
    await cluster.consistently("the pod is not evicted", lambda: cluster.is_running(pool, pod.uid))

    await cluster.delete(kinds.PDBS.ref("web", pool))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name))


async def _has_drain_event(cluster: ScenarioCluster, node_name: str, text: str) -> bool:
    return any(text in message for message in await cluster.events("Draining", node_name))


async def drain_deadline(cluster: ScenarioCluster) -> None:
    """A PDB blocks the drain only until the deadline."""
    pool = await cluster.create_pool("deadline")
    (node_name,) = await cluster.create_nodes(
        pool, "deadline-1", annotations={names.DRAIN_DEADLINE: "18s"}
    )
    (pod,) = await cluster.deploy_with_pdb(pool, 1, minAvailable=1)
    await cluster.begin_drain(node_name)
    await cluster.consistently(
        "the pod is not evicted", lambda: cluster.is_running(pool, pod.uid), for_s=3.0
    )

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("deadline-1"))


async def stuck_terminating_pod(cluster: ScenarioCluster) -> None:
    """A pod that is stuck terminating is ignored some time after its grace period (T078)."""
    pool = await cluster.create_pool("stuck")
    (node_name,) = await cluster.create_nodes(pool, "stuck-1")
    await cluster.apply(objects.pod("held", namespace=pool, finalizers=(objects.HOLD_FINALIZER,)))
    await cluster.wait_for_pods(pool, "held", 1)

    await cluster.delete(kinds.NODES.ref(node_name))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("stuck-1"))
    pod_ref = kinds.PODS.ref("held", pool)
    if await cluster.find(pod_ref) is not None:
        await cluster.api.patch(pod_ref, {"metadata": {"finalizers": None}})


async def blanket_toleration(cluster: ScenarioCluster) -> None:
    """Pods that return to the draining node do not block it forever (R1)."""
    pool = await cluster.create_pool("blanket")
    (node_name,) = await cluster.create_nodes(pool, "blanket-1")
    await cluster.apply(
        objects.deployment(
            "stubborn",
            namespace=pool,
            replicas=1,
            tolerations=[{"operator": "Exists"}],
        )
    )
    await cluster.wait_for_pods(pool, "stubborn", 1)

    await cluster.delete(kinds.NODES.ref(node_name))

    await cluster.wait_until_gone(kinds.NODES.ref(node_name), kinds.MACHINES.ref("blanket-1"))
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("blanket-1")
    )
