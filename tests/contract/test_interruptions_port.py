"""The interruptions contract on the simulated cloud. ``tests/aws`` runs it on SQS."""

from itertools import count

import pytest

from tests.contract.interruptions_port import QUEUE, RULES, Sender
from tests.sim.actors.cluster import TYPES_BY_NAME, in_virtual_time
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.cloud.simulated_interruptions import NOTICE_LABELS
from unmoor.model.cluster import SPOT_WARNING
from unmoor.model.instance import InstanceState, LaunchRequest
from unmoor.model.interruption import InterruptionKind as Kind
from unmoor.model.interruption import instance_id
from unmoor.model.kinds import INSTANCES
from unmoor.sim.world import World

TYPES = (TYPES_BY_NAME["m5.large"],)
LABELS = {kind: label for label, kind in NOTICE_LABELS.items()}


def new_world():
    return World(0, cloud=lambda api: SimulatedCloud(api, TYPES), types=TYPES_BY_NAME)


async def elapse(world, seconds):
    """Let virtual time pass."""
    await world.clock.sleep(seconds)


async def launch(world, token):
    instance = await world.cloud.create(LaunchRequest(token=token, cluster="c", machine=token))
    await elapse(world, 20)
    return instance.provider_id


@pytest.mark.parametrize("rule", RULES)
@in_virtual_time
async def test_the_simulated_cloud_keeps_the_contract(rule):
    async with new_world() as world:
        tokens = count()

        async def send(kind):
            name = instance_id(await launch(world, f"t{next(tokens)}"))
            if kind in LABELS:
                await world.machines.announce(name, LABELS[kind])
            elif kind is Kind.STOPPING:
                await world.machines.power_off(name)
            else:
                await world.machines.kill(name)
            await elapse(world, 0.1)
            return name

        await rule(Sender(world.cloud.interruptions(world.clock), send))


@pytest.mark.parametrize("value", [None, "soon", "9" * 40])
@in_virtual_time
async def test_an_instance_is_reclaimed_two_minutes_after_a_spot_warning(value):
    async with new_world() as world:
        provider_id = await launch(world, "t")
        value = value or str(int(world.clock.now().wall.timestamp()))
        labels = {"metadata": {"labels": {SPOT_WARNING: value}}}
        await world.api.patch(INSTANCES.ref(instance_id(provider_id)), labels)

        await elapse(world, 118)
        assert (await world.cloud.get(provider_id)).state is InstanceState.RUNNING
        await elapse(world, 3)
        assert (await world.cloud.get(provider_id)).state is InstanceState.TERMINATED


@in_virtual_time
async def test_no_notice_is_lost_when_the_watch_history_is():
    async with new_world() as world:
        port = world.cloud.interruptions(world.clock)
        assert await port.receive(QUEUE, wait_s=1, visibility_s=30) == ()
        await world.machines.announce(instance_id(await launch(world, "t")), SPOT_WARNING)
        world.server.compact()

        assert len(await port.receive(QUEUE, wait_s=1, visibility_s=30)) == 1
