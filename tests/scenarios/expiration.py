"""Expiration scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import list_node_claims, single_zone_spec, wait_for_commands
from unmoor.model import kinds
from unmoor.model.disruption import DisruptionPhase


async def expiration(cluster: ScenarioCluster) -> None:
    """An expired node is replaced before it is deleted, and its pods move."""
    pool = await cluster.create_pool("ageing", **single_zone_spec("ageing"))
    [old] = await cluster.create_nodes(pool, "ageing-old")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)

    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), {"spec": {"ttlSecondsUntilExpired": 0}})
    [command, *_] = await wait_for_commands(cluster, "ageing-old")
    await cluster.api.patch(
        kinds.PROVISIONERS.ref(pool), {"spec": {"ttlSecondsUntilExpired": None}}
    )

    assert command.spec.method == "expiration"
    assert command.spec.action == "replace"
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await cluster.find(kinds.NODES.ref(old)) is None
    assert await list_node_claims(cluster, pool)
    await cluster.wait_for_pods(pool, "web", 2)
