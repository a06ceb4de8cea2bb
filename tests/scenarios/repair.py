"""Repair scenarios."""

from __future__ import annotations

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import single_zone_spec, wait_for_commands
from unmoor.model import kinds, names
from unmoor.model.disruption import DisruptionPhase


async def repair(cluster: ScenarioCluster) -> None:
    """A node whose condition matches a rule is replaced before it is deleted, and its pods move."""
    pool = await cluster.create_pool("ailing", **single_zone_spec("ailing"))
    [old] = await cluster.create_nodes(pool, "ailing-old")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)

    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "1s"}]'
    await cluster.api.patch(
        kinds.PROVISIONERS.ref(pool), {"metadata": {"annotations": {names.REPAIR: rules}}}
    )
    node = await cluster.api.get(kinds.NODES.ref(old))
    since = node["metadata"]["creationTimestamp"]
    deadlock = {"type": "KernelDeadlock", "status": "True", "lastTransitionTime": since}
    status = {"conditions": [*node["status"]["conditions"], deadlock]}
    await cluster.api.patch(kinds.NODES.ref(old), {"status": status}, subresource="status")
    [command] = await wait_for_commands(cluster, "ailing-old")

    assert command.action == "repair/replace"
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await cluster.find(kinds.NODES.ref(old)) is None
    await cluster.wait_for_pods(pool, "web", 2)
