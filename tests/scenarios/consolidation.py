"""Consolidation scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import (
    enable_consolidation,
    list_node_claims,
    single_zone_spec,
    wait_for_any_command,
    wait_for_commands,
)
from unmoor.model import kinds, names
from unmoor.model.disruption import DisruptionPhase

INSTANCE_TYPES = ("m5.large", "m5.4xlarge")


async def consolidation(cluster: ScenarioCluster) -> None:
    """A node is deleted when its pods fit on the others."""
    pool = await cluster.create_pool("merging", **single_zone_spec("merging", *INSTANCE_TYPES))
    await cluster.create_nodes(pool, "merged-1", "merged-2")
    await cluster.deploy_across_nodes(pool, replicas=4, nodes=2)

    await enable_consolidation(cluster, pool)
    [command] = await wait_for_any_command(cluster, "merged-1", "merged-2")

    assert command.spec.action == "delete"
    assert command.spec.replacements == ()
    assert command.phase is DisruptionPhase.SUCCEEDED
    pods = await cluster.wait_for_pods(pool, "web", 4)
    [remaining] = await list_node_claims(cluster, pool)
    assert {pod.node_name for pod in pods} == {remaining.node_name}


async def empty_nodes_are_deleted_together(cluster: ScenarioCluster) -> None:
    """One command deletes all empty nodes."""
    pool = await cluster.create_pool("idle", **single_zone_spec("idle", *INSTANCE_TYPES))
    await cluster.create_nodes(pool, "idle-1", "idle-2")

    await enable_consolidation(cluster, pool)
    [command] = await wait_for_commands(cluster, "idle-1", "idle-2")

    assert (command.spec.method, command.spec.action) == ("consolidation", "delete")
    assert command.spec.reason == "empty"
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await list_node_claims(cluster, pool) == []


async def multi_node_consolidation(cluster: ScenarioCluster) -> None:
    """Each node has a pod, and one node has room for all of them."""
    pool = await cluster.create_pool("sparse", **single_zone_spec("sparse", *INSTANCE_TYPES))
    node_claim_names = ("sparse-1", "sparse-2", "sparse-3")
    await cluster.create_nodes(pool, *node_claim_names)
    await cluster.deploy_across_nodes(pool, replicas=3, nodes=3)

    await enable_consolidation(cluster, pool)
    [command] = await wait_for_any_command(cluster, *node_claim_names)

    assert command.spec.action == "delete"
    assert len(command.spec.nodes) == 2
    assert command.phase is DisruptionPhase.SUCCEEDED
    [remaining] = await list_node_claims(cluster, pool)
    assert {pod.node_name for pod in await cluster.wait_for_pods(pool, "web", 3)} == {
        remaining.node_name
    }


async def oversized_node_is_replaced(cluster: ScenarioCluster) -> None:
    """An oversized node is deleted once a cheaper one is ready."""
    pool = await cluster.create_pool("shrinking", **single_zone_spec("shrinking", *INSTANCE_TYPES))
    [large] = await cluster.create_nodes(pool, "large-1", types=("m5.4xlarge",))
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)

    await enable_consolidation(cluster, pool)
    [command] = await wait_for_commands(cluster, "large-1")

    assert command.spec.action == "replace"
    assert [replacement.instance_types for replacement in command.spec.replacements] == [
        ("m5.large",)
    ]
    assert float(command.spec.saving_per_hour) > 0
    [small] = await list_node_claims(cluster, pool)
    assert small.metadata.labels[names.INSTANCE_TYPE] == "m5.large"
    assert {pod.node_name for pod in await cluster.wait_for_pods(pool, "web", 2)} == {
        small.node_name
    }
    assert await cluster.find(kinds.NODES.ref(large)) is None


async def do_not_consolidate_node_is_kept(cluster: ScenarioCluster) -> None:
    """An event gives the reason; other nodes' pods may still move onto it (R16)."""
    pool = await cluster.create_pool("staying", **single_zone_spec("staying", *INSTANCE_TYPES))
    [kept] = await cluster.create_nodes(pool, "kept-1", types=("m5.4xlarge",))
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=1))
    await cluster.wait_for_pods(pool, "web", 1)
    patch = {"metadata": {"annotations": {names.DO_NOT_CONSOLIDATE: "true"}}}
    await cluster.api.patch(kinds.NODES.ref(kept), patch)

    await enable_consolidation(cluster, pool)

    async def matching_events() -> list[str]:
        messages = await cluster.events("Unconsolidatable", kept)
        return [message for message in messages if names.DO_NOT_CONSOLIDATE in message]

    await cluster.eventually("the event is published", matching_events)
    assert await cluster.find(kinds.NODES.ref(kept)) is not None
