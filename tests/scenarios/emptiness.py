"""Emptiness scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds
from unmoor.model.disruption import DisruptionPhase


async def emptiness(cluster: ScenarioCluster) -> None:
    """An empty node is deleted after its TTL; a node with a workload is kept."""
    pool = await cluster.create_pool("emptiness")
    await cluster.create_nodes(pool, "full-1")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=1))
    (pod,) = await cluster.wait_for_pods(pool, "web", 1)
    # With an earlier TTL, the first node could be deleted before it gets its pod.
    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), {"spec": {"ttlSecondsAfterEmpty": 5}})
    await cluster.apply(
        objects.machine("empty-1", node_pool=pool, pool=f"{pool}-none"),
    )
    empty = await cluster.wait_for_node("empty-1")

    await cluster.wait_until_gone(kinds.NODES.ref(empty), kinds.MACHINES.ref("empty-1"))

    assert await cluster.find(kinds.NODES.ref(pod.node_name)) is not None
    await cluster.eventually(
        "all instances are terminated", lambda: cluster.has_no_instance("empty-1")
    )

    async def has_succeeded() -> bool:
        commands = [
            command
            for command in await cluster.list_objects(kinds.DISRUPTIONS)
            if any(candidate.name == empty for candidate in command.spec.nodes)
        ]
        return [command.phase for command in commands] == [DisruptionPhase.SUCCEEDED]

    await cluster.eventually("the history has one succeeded command", has_succeeded)
