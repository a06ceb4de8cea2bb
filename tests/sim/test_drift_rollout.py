"""When all nodes drift, each pod is moved only once."""

from tests.support.scenarios import objects
from tests.support.sim.crash_harness import POOL, CrashHarness, create_node_with_pod
from unmoor.model import kinds
from unmoor.sim.invariants.command_history import command_phase
from unmoor.sim.virtual_time import run


async def drift_all_nodes() -> list[tuple[str, int]]:
    harness = CrashHarness(None)
    async with harness.env:
        await harness.process.start()
        await create_node_with_pod(harness, "m5.large")
        for name in ("m2", "m3"):
            await harness.apply(
                objects.machine(name, node_pool="red", pool=POOL, types=("m5.large",))
            )
        await harness.env.clock.sleep(30)
        await harness.env.api.patch(kinds.DEPLOYMENTS.ref("web", POOL), {"spec": {"replicas": 3}})
        await harness.env.clock.sleep(30)
        edit = {"spec": {"annotations": {"edition": "2"}}}
        await harness.env.api.patch(kinds.PROVISIONERS.ref("red"), edit)
        await harness.env.clock.sleep(120)
        await harness.process.stop()
        return [
            (command_phase(command), command["spec"]["movedPods"])
            for command in harness.all("Disruption")
        ]


def test_each_pod_moves_once_when_all_nodes_drift() -> None:
    assert run(drift_all_nodes()) == [("Succeeded", 1)] * 3
