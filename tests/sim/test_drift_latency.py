"""How soon the controller, with default settings, detects a cloud change as drift."""

from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from tests.scenarios.drift import _create_node_class
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.ec2 import AMI, SecurityGroup, Subnet
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

CACHE_S = Settings().timing.discovery_ttl_s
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

    async def discover(self, terms):
        return replace(await super().discover(terms), **self.selection_fields)

    async def get(self, provider_id):
        self.get_times.append(self.now().mono)
        return replace(await super().get(provider_id), **self.instance_fields)


@asynccontextmanager
async def running_nodes():
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    async with Environment(0, cloud=SimulatedCloud, types=types, delays=FAST_DELAYS) as env:
        cloud = ChangingCloud(env.api, env.clock)
        unmoor = ControllerProcess(env, OperatorOptions(namespace=NAMESPACE), cloud=cloud)
        cluster = ScenarioCluster(env.api, env.clock, cloud, unmoor, None)
        await cluster.apply(objects.namespace(NAMESPACE), objects.settings(NAMESPACE))
        await unmoor.start()
        pool = await cluster.create_pool(
            "pool", providerRef=await _create_node_class(cluster, "default")
        )
        for name in MACHINES:
            await cluster.create_nodes(pool, name)
        await env.clock.sleep(120 - env.clock.now().mono % 120)
        try:
            yield cluster, cloud
        finally:
            await unmoor.stop()


async def drift_reasons(cluster):
    node_claims = await cluster.list_objects(kinds.MACHINES)
    return [
        node_claim.condition(CLAIM_DRIFTED).reason
        for node_claim in node_claims
        if node_claim.has(CLAIM_DRIFTED)
    ]


@pytest.mark.parametrize(
    ("reason", "offset_s"),
    [("AMIDrift", 0.5), ("AMIDrift", 5), ("SubnetDrift", 40), ("SecurityGroupDrift", 65)],
)
def test_selector_match_change_is_drift_within_190_seconds(reason, offset_s):
    async def scenario():
        async with running_nodes() as (cluster, cloud):
            await cluster.clock.sleep(offset_s)
            # The worst case: the provider filled its cache just before the change.
            await cluster.clock.sleep(CACHE_S)
            assert await drift_reasons(cluster) == []
            cloud.selection_fields = SELECTION_CHANGES[reason]
            reasons = await cluster.eventually(
                "drift", lambda: drift_reasons(cluster), 190 - CACHE_S
            )
            assert set(reasons) == {reason}

    run(scenario())


def test_a_change_of_an_instance_is_drift_within_two_minutes():
    async def scenario():
        async with running_nodes() as (cluster, cloud):
            await cluster.clock.sleep(0.5)
            cloud.instance_fields = {"security_groups": ("sg-attached-by-hand",)}
            cloud.get_times.clear()
            reasons = await cluster.eventually("drift", lambda: drift_reasons(cluster), 120)
            assert set(reasons) == {"SecurityGroupDrift"}
            first, second, *_ = cloud.get_times
            assert second == pytest.approx(first), "concurrent calls can be batched"

    run(scenario())


def test_an_image_list_that_flaps_disrupts_no_node():
    async def scenario():
        async with running_nodes() as (cluster, cloud):
            statuses = set()
            for fields in [SELECTION_CHANGES["AMIDrift"], {}] * 3:
                cloud.selection_fields = fields
                await cluster.clock.sleep(60)
                [template] = await cluster.list_objects(kinds.NODE_TEMPLATES)
                statuses.add(template.status.amis)
            assert len(statuses) == 2
            assert await cluster.list_objects(kinds.DISRUPTIONS) == []
            assert len(await cluster.list_objects(kinds.MACHINES)) == len(MACHINES)

    run(scenario())
