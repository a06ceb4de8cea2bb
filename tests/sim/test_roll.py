"""A whole fleet drifts: with the simulated scheduler, each pod is moved once."""

from tests.scenarios import objects
from tests.sim.stopped import FIELD, Ground, one_with_a_pod
from unmoor.model import kinds
from unmoor.sim.past import phase_of
from unmoor.sim.virtual import run


async def rolled() -> list[tuple[str, int]]:
    ground = Ground(None)
    async with ground.world:
        await ground.process.start()
        await one_with_a_pod(ground, "m5.large")
        for name in ("m2", "m3"):
            await ground.apply(
                objects.machine(name, provisioner="red", field=FIELD, types=("m5.large",))
            )
        await ground.world.clock.sleep(30)
        await ground.world.api.patch(kinds.DEPLOYMENTS.ref("web", FIELD), {"spec": {"replicas": 3}})
        await ground.world.clock.sleep(30)
        edit = {"spec": {"annotations": {"edition": "2"}}}
        await ground.world.api.patch(kinds.PROVISIONERS.ref("red"), edit)
        await ground.world.clock.sleep(120)
        await ground.process.stop()
        return [(phase_of(one), one["spec"]["movedPods"]) for one in ground.all("Disruption")]


def test_each_pod_of_a_drifted_fleet_moves_once() -> None:
    assert run(rolled()) == [("Succeeded", 1)] * 3
