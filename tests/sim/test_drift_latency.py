"""How soon the whole controller, with default settings, marks a change in the cloud as drift."""

from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from tests.scenarios import objects
from tests.scenarios.drift import _template
from tests.scenarios.stage import Stage
from tests.scenarios.virtual import NAMESPACE, QUICK
from unmoor.cloud.catalogue import ec2_types
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.machine import MACHINE_DRIFTED
from unmoor.model.node_template import AMI, SecurityGroup, Subnet
from unmoor.model.settings import Settings
from unmoor.runtime.controller import Options
from unmoor.sim.virtual import run
from unmoor.sim.world import Process, World

CACHE_S = Settings().cadence.discovery_memory_s
MACHINES = ("first", "second")
SELECTION_CHANGES = {
    "AMIDrift": {"images": (AMI(id="ami-new"),)},
    "SubnetDrift": {"subnets": (Subnet(id="subnet-new", zone="us-east-1a"),)},
    "SecurityGroupDrift": {"security_groups": (SecurityGroup(id="sg-new"),)},
}


class ChangingCloud(SimulatedCloud):
    """Overrides fields of what selectors match, and of instances."""

    def __init__(self, api, clock):
        super().__init__(api)
        self.now = clock.now
        self.selection_fields = {}
        self.instance_fields = {}
        self.get_times = []

    async def discover(self, wish):
        return replace(await super().discover(wish), **self.selection_fields)

    async def get(self, provider_id):
        self.get_times.append(self.now().mono)
        return replace(await super().get(provider_id), **self.instance_fields)


@asynccontextmanager
async def running_fleet():
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    async with World(0, cloud=SimulatedCloud, types=types, delays=QUICK) as world:
        cloud = ChangingCloud(world.api, world.clock)
        unmoor = Process(world, Options(namespace=NAMESPACE), cloud=cloud)
        stage = Stage(world.api, world.clock, cloud, unmoor, None)
        await stage.apply(objects.namespace(NAMESPACE), objects.settings(NAMESPACE))
        await unmoor.start()
        pool = await stage.field("pool", providerRef=await _template(stage, "default"))
        for name in MACHINES:
            await stage.nodes_up(pool, name)
        await world.clock.sleep(120 - world.clock.now().mono % 120)
        try:
            yield stage, cloud
        finally:
            await unmoor.stop()


async def drift_reasons(stage):
    machines = await stage.listed(kinds.MACHINES)
    return [
        machine.condition(MACHINE_DRIFTED).reason
        for machine in machines
        if machine.has(MACHINE_DRIFTED)
    ]


@pytest.mark.parametrize(
    ("reason", "offset_s"),
    [("AMIDrift", 0.5), ("AMIDrift", 5), ("SubnetDrift", 40), ("SecurityGroupDrift", 65)],
)
def test_a_change_of_what_selectors_match_is_drift_within_190_seconds(reason, offset_s):
    async def scenario():
        async with running_fleet() as (stage, cloud):
            await stage.clock.sleep(offset_s)
            # The worst case: the provider filled its cache just before the change.
            await stage.clock.sleep(CACHE_S)
            assert await drift_reasons(stage) == []
            cloud.selection_fields = SELECTION_CHANGES[reason]
            found = await stage.eventually("drift", lambda: drift_reasons(stage), 190 - CACHE_S)
            assert set(found) == {reason}

    run(scenario())


def test_a_change_of_an_instance_is_drift_within_two_minutes():
    async def scenario():
        async with running_fleet() as (stage, cloud):
            await stage.clock.sleep(0.5)
            cloud.instance_fields = {"security_groups": ("sg-attached-by-hand",)}
            cloud.get_times.clear()
            found = await stage.eventually("drift", lambda: drift_reasons(stage), 120)
            assert set(found) == {"SecurityGroupDrift"}
            first, second, *_ = cloud.get_times
            assert second == pytest.approx(first), "concurrent calls can be batched"

    run(scenario())


def test_an_image_list_that_flaps_disrupts_no_node():
    async def scenario():
        async with running_fleet() as (stage, cloud):
            statuses = set()
            for fields in [SELECTION_CHANGES["AMIDrift"], {}] * 3:
                cloud.selection_fields = fields
                await stage.clock.sleep(60)
                [template] = await stage.listed(kinds.NODE_TEMPLATES)
                statuses.add(template.status.amis)
            assert len(statuses) == 2
            assert await stage.listed(kinds.DISRUPTIONS) == []
            assert len(await stage.listed(kinds.MACHINES)) == len(MACHINES)

    run(scenario())
