"""Scenarios in which a replacement fails, is cancelled or outlives the process."""

import re
from typing import Any

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import enable_consolidation, list_node_claims
from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, UNAVAILABLE
from unmoor.model.disruption import Disruption, DisruptionPhase, ExclusionReason
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.runtime.ports import ApiError

SMALL, LARGE = "m6i.large", "m6i.4xlarge"
"""Each scenario has its own instance types, because one of them is made unavailable."""
CANCEL_SMALL, CANCEL_LARGE = "m7i.large", "m7i.4xlarge"
RESTART_SMALL, RESTART_LARGE = "m6a.large", "m6a.4xlarge"


async def node_is_kept_when_replacement_has_no_capacity(cluster: ScenarioCluster) -> None:
    """The node is uncordoned, its pods do not move, and the Machine is cleaned up."""
    pool = await _create_oversized_node(cluster, "soldout", "soldout-1", (SMALL, LARGE))
    before = {pod.uid for pod in await cluster.wait_for_pods(pool, "web", 2)}
    await _set_unavailable(cluster, f"{SMALL} * *")

    await enable_consolidation(cluster, pool)
    command = await _wait_for_command(cluster, "soldout-1")

    assert command.phase is DisruptionPhase.CANCELLED
    assert {left_out.reason for left_out in command.status.excluded.values()} == {
        ExclusionReason.REPLACEMENT_FAILED
    }
    assert re.search(r"replacement \S+ failed: .*; uncordoning the nodes", command.status.message)
    await cluster.eventually("the command is rolled back", lambda: _is_rolled_back(cluster, pool))
    assert {pod.uid for pod in await cluster.wait_for_pods(pool, "web", 2)} == before


async def uncordon_cancels_replacement(cluster: ScenarioCluster) -> None:
    """A user uncordons the node while its replacement is starting."""
    pool = await _create_oversized_node(
        cluster, "wanted", "wanted-1", (CANCEL_SMALL, CANCEL_LARGE), startup=True
    )
    await enable_consolidation(cluster, pool)
    [node_claim] = await cluster.eventually(
        "the replacement is launched", lambda: _launched_replacements(cluster, pool)
    )
    node = await cluster.wait_for_node("wanted-1")
    await cluster.api.patch(kinds.NODES.ref(node), {"spec": {"unschedulable": False}})

    command = await _wait_for_command(cluster, "wanted-1")
    assert command.phase is DisruptionPhase.CANCELLED
    assert "uncordoned" in command.status.message
    await cluster.wait_until_gone(kinds.MACHINES.ref(node_claim.name))
    await cluster.eventually("the command is rolled back", lambda: _is_rolled_back(cluster, pool))


async def restart_during_replacement(cluster: ScenarioCluster) -> None:
    """The next process resumes the command from its object and creates nothing twice."""
    pool = await _create_oversized_node(
        cluster, "resumed", "resumed-1", (RESTART_SMALL, RESTART_LARGE)
    )
    await enable_consolidation(cluster, pool)
    [node_claim] = await cluster.eventually(
        "the replacement is launched", lambda: _launched_replacements(cluster, pool)
    )
    await cluster.unmoor.kill()
    await cluster.unmoor.start()

    command = await _wait_for_command(cluster, "resumed-1")
    assert command.phase is DisruptionPhase.SUCCEEDED
    [remaining] = await list_node_claims(cluster, pool)
    assert remaining.name == node_claim.name
    assert {pod.node_name for pod in await cluster.wait_for_pods(pool, "web", 2)} == {
        remaining.node_name
    }
    assert await cluster.instances(node_claim.name, "resumed-1") == await cluster.instances(
        node_claim.name
    )


async def _create_oversized_node(
    cluster: ScenarioCluster,
    name: str,
    machine: str,
    types: tuple[str, str],
    *,
    startup: bool = False,
) -> str:
    """Create an oversized node. With ``startup``, its replacement never initializes."""
    allowed = {
        names.INSTANCE_TYPE: list(types),
        names.CAPACITY_TYPE: ["on-demand"],
        names.ZONE: ["us-east-1a"],
    }
    terms = [{"key": key, "operator": "In", "values": values} for key, values in allowed.items()]
    taint = {"key": "x.y/wait", "effect": "NoSchedule"}
    spec: dict[str, Any] = {"startupTaints": [taint]} if startup else {}
    pool = await cluster.create_pool(
        name, requirements=terms, labels={objects.POOL_LABEL: name}, **spec
    )
    await cluster.create_nodes(pool, machine, types=types[1:])
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)
    return pool


async def _set_unavailable(cluster: ScenarioCluster, pattern: str) -> None:
    data = {UNAVAILABLE: pattern}
    try:
        await cluster.api.patch(SIMULATED_CLOUD_CONFIG, {"data": data})
    except ApiError as error:
        if error.code != 404:
            raise
        name = {"name": SIMULATED_CLOUD_CONFIG.name, "namespace": SIMULATED_CLOUD_CONFIG.namespace}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": name, "data": data}
        await cluster.apply((SIMULATED_CLOUD_CONFIG, body))


async def _wait_for_command(cluster: ScenarioCluster, machine: str) -> Disruption:
    """Wait for the first finished command that includes this Machine."""

    async def final_commands() -> list[Disruption]:
        return [
            command
            for command in await cluster.list_objects(kinds.DISRUPTIONS)
            if command.phase.is_final
            and any(node.node_claim == machine for node in command.spec.nodes)
        ]

    commands = await cluster.eventually(f"a command for {machine} has finished", final_commands)
    return min(commands, key=lambda command: len(command.name))


async def _launched_replacements(cluster: ScenarioCluster, pool: str) -> list[NodeClaim]:
    replacements = [
        node_claim
        for node_claim in await list_node_claims(cluster, pool)
        if node_claim.replacement_for
    ]
    return [node_claim for node_claim in replacements if node_claim.provider_id]


async def _is_rolled_back(cluster: ScenarioCluster, pool: str) -> bool:
    node_claims = await list_node_claims(cluster, pool)
    nodes = [await cluster.node(node_claim.node_name) for node_claim in node_claims]
    is_released = all(node and not (node.is_cordoned or node.disruption) for node in nodes)
    return len(node_claims) == 1 and is_released
