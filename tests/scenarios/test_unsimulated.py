"""Causes that the simulation cannot see cost a workload the pods of one command, and no more."""

import pytest

from tests.support.scenarios.fleet import CRASHING, POOL, REPLICAS, TIMEOUT_S, running_fleet
from unmoor.model import kinds
from unmoor.sim.virtual_time import run

pytestmark = pytest.mark.slow

PRIORITY = kinds.PRIORITY_CLASSES.ref("web"), {"metadata": {"name": "web"}, "value": 1}


def count_ready(fleet):
    return sum(pod.is_ready for pod in fleet.store.sorted(kinds.PODS))


async def _expect_one_command(fleet):
    """Return the name of the only command, which took one pod, and survives a restart."""
    await fleet.wait(lambda: any(c.phase.is_final for c in fleet.commands.values()))
    await fleet.idle(2 * TIMEOUT_S)
    await fleet.restart()
    await fleet.idle(2 * TIMEOUT_S)

    moving = [command for command in fleet.commands.values() if command.moved]
    assert (len(moving), count_ready(fleet)) == (1, REPLICAS - 1)
    kept = next(pod.node_name for pod in fleet.store.sorted(kinds.PODS) if pod.is_ready)
    events = await fleet.cluster.events("DeprovisioningBlocked", kept)
    assert any("has 4 of 5 pods ready; fix the workload" in event for event in events), events
    return moving[0].name


def test_expiration_stops_while_admission_refuses_new_pods_and_then_goes_on():
    async def main():
        async with running_fleet(PRIORITY, pod_spec={"priorityClassName": "web"}) as fleet:
            old = fleet.nodes
            await fleet.env.api.delete(PRIORITY[0])
            for claim in fleet.store.sorted(kinds.NODE_CLAIMS):
                await fleet.env.api.patch(kinds.object_ref(claim), {"spec": {"expireAfter": "1s"}})
            await _expect_one_command(fleet)

            await fleet.cluster.apply(PRIORITY)
            await fleet.wait(lambda: not old & fleet.nodes, within_s=2400)
            await fleet.cluster.wait_for_pods(POOL, "web", REPLICAS)

    run(main())


def test_drift_without_a_canary_stops_at_crashing_pods_even_if_the_command_is_deleted():
    async def main():
        async with running_fleet(unmoor__driftCanary="false") as fleet:
            await fleet.edit("bad", **CRASHING)
            name = await _expect_one_command(fleet)

            await fleet.env.api.delete(kinds.DISRUPTIONS.ref(name))
            await fleet.idle(2 * TIMEOUT_S)

            assert count_ready(fleet) == REPLICAS - 1

    run(main())
