"""Shared steps of the disruption scenarios."""

from typing import Any

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import NodeClaim


def single_zone_spec(pool: str, *types: str) -> dict[str, Any]:
    """Return a Provisioner spec with the given types, one zone, on-demand and the pool label."""
    allowed = {
        names.INSTANCE_TYPE: list(types or ("m5.large",)),
        names.CAPACITY_TYPE: ["on-demand"],
        names.ZONE: ["us-east-1a"],
    }
    requirements = [{"key": key, "operator": "In", "values": allowed[key]} for key in allowed]
    return {"requirements": requirements, "labels": {objects.POOL_LABEL: pool}}


async def wait_for_commands(cluster: ScenarioCluster, *node_claims: str) -> list[Disruption]:
    """Wait until finished commands cover all these Machines, and return them."""
    return await _wait_for_commands(cluster, node_claims, len(node_claims))


async def wait_for_any_command(cluster: ScenarioCluster, *node_claims: str) -> list[Disruption]:
    """Wait until a finished command covers one of these Machines, and return the commands."""
    return await _wait_for_commands(cluster, node_claims, 1)


async def _wait_for_commands(
    cluster: ScenarioCluster, node_claims: tuple[str, ...], min_node_claims: int
) -> list[Disruption]:
    async def final_commands() -> list[Disruption]:
        commands = [
            command
            for command in await cluster.list_objects(kinds.DISRUPTIONS)
            if any(node.node_claim in node_claims for node in command.spec.nodes)
        ]
        covered = {node.node_claim for command in commands for node in command.spec.nodes}
        is_done = len(covered & {*node_claims}) >= min_node_claims and all(
            command.phase.is_final for command in commands
        )
        return commands if is_done else []

    return await cluster.eventually(
        f"a command for {', '.join(node_claims)} has finished", final_commands
    )


async def enable_consolidation(cluster: ScenarioCluster, node_pool: str) -> None:
    """Enable consolidation on a Provisioner."""
    spec = {"spec": {"consolidation": {"enabled": True}}}
    await cluster.api.patch(kinds.PROVISIONERS.ref(node_pool), spec)


async def list_node_claims(cluster: ScenarioCluster, node_pool: str) -> list[NodeClaim]:
    """Return a Provisioner's Machines."""
    return [
        node_claim
        for node_claim in await cluster.list_objects(kinds.MACHINES)
        if node_claim.node_pool_name == node_pool
    ]
