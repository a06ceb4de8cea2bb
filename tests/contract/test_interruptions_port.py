"""The interruptions contract on the simulated cloud. ``tests/cloud/aws`` runs it on SQS."""

from itertools import count

import pytest

from tests.support.contract.interruption_cases import CASES, QUEUE, Sender
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.cloud.simulated.interruptions import NOTICE_LABELS
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model.cloudprovider.interruption import InterruptionKind as Kind
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import InstanceState, LaunchRequest
from unmoor.model.cluster import SPOT_WARNING
from unmoor.model.kinds import INSTANCES
from unmoor.sim.environment import Environment

TYPES = (TYPES_BY_NAME["m5.large"],)
LABELS = {kind: label for label, kind in NOTICE_LABELS.items()}


def new_environment():
    return Environment(0, cloud=lambda api: SimulatedCloud(api, TYPES), types=TYPES_BY_NAME)


async def elapse(env, seconds):
    await env.clock.sleep(seconds)


async def launch(env, token):
    instance = await env.cloud.create(LaunchRequest(token=token, cluster="c", node_claim=token))
    await elapse(env, 20)
    return instance.provider_id


@pytest.mark.parametrize("case", CASES)
@in_virtual_time
async def test_simulated_cloud_meets_contract(case):
    async with new_environment() as env:
        tokens = count()

        async def send(kind):
            name = instance_id(await launch(env, f"t{next(tokens)}"))
            if kind in LABELS:
                await env.machines.send_notice(name, LABELS[kind])
            elif kind is Kind.STOPPING:
                await env.machines.power_off(name)
            else:
                await env.machines.kill(name)
            await elapse(env, 0.1)
            return name

        await case(Sender(env.cloud.interruptions(env.clock), send))


@pytest.mark.parametrize("value", [None, "soon", "9" * 40])
@in_virtual_time
async def test_instance_is_reclaimed_two_minutes_after_spot_warning(value):
    async with new_environment() as env:
        provider_id = await launch(env, "t")
        value = value or str(int(env.clock.now().wall.timestamp()))
        labels = {"metadata": {"labels": {SPOT_WARNING: value}}}
        await env.api.patch(INSTANCES.ref(instance_id(provider_id)), labels)

        await elapse(env, 118)
        assert (await env.cloud.get(provider_id)).state is InstanceState.RUNNING
        await elapse(env, 3)
        assert (await env.cloud.get(provider_id)).state is InstanceState.TERMINATED


@in_virtual_time
async def test_notice_survives_watch_history_compaction():
    async with new_environment() as env:
        port = env.cloud.interruptions(env.clock)
        assert await port.receive(QUEUE, wait_s=1, visibility_s=30) == ()
        await env.machines.send_notice(instance_id(await launch(env, "t")), SPOT_WARNING)
        env.server.compact()

        assert len(await port.receive(QUEUE, wait_s=1, visibility_s=30)) == 1
