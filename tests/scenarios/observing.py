"""Observe-only mode scenarios."""

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds, names
from unmoor.model.disruption import Disruption, DisruptionPhase


async def observed_command_is_recorded_but_not_executed(cluster: ScenarioCluster) -> None:
    """The command is executed once the observe annotation is removed."""
    observe = {names.OBSERVE: "true"}
    pool = await cluster.create_pool("watching", annotations=observe, ttlSecondsAfterEmpty=1)
    await cluster.apply(objects.machine("watched-1", node_pool=pool, pool=f"{pool}-none"))
    node = await cluster.wait_for_node("watched-1")

    async def phases() -> list[tuple[DisruptionPhase, bool]]:
        commands = [
            command
            for command in await cluster.list_objects(kinds.DISRUPTIONS)
            if _includes_node(command, node)
        ]
        return sorted((command.phase, command.spec.is_observed) for command in commands)

    async def is_observed() -> bool:
        return await phases() == [(DisruptionPhase.OBSERVED, True)]

    async def is_untouched() -> bool:
        current = await cluster.node(node)
        assert current is not None
        return not (current.is_deleting or current.is_cordoned or current.disruption)

    await cluster.eventually("the command is recorded", is_observed)
    await cluster.consistently("the command is recorded once", is_observed, for_s=4.0)
    assert await is_untouched()
    await cluster.wait_for_events("DeprovisioningObserved", node)

    stop_observing = {"metadata": {"annotations": {names.OBSERVE: None}}}
    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), stop_observing)
    await cluster.wait_until_gone(kinds.NODES.ref(node), kinds.MACHINES.ref("watched-1"))

    async def is_finished() -> bool:
        return await phases() == [
            (DisruptionPhase.CANCELLED, True),
            (DisruptionPhase.SUCCEEDED, False),
        ]

    await cluster.eventually("the record is updated", is_finished)


def _includes_node(command: Disruption, node: str) -> bool:
    return any(candidate.name == node for candidate in command.spec.nodes)
