"""Repacking in virtual time, with a fault in the middle of a wave.

Two oversized nodes run four pods, and a cheaper type takes one pod each. Whatever goes wrong, no
cordon, taint or unused replacement is left, and the cluster costs no more than before.
"""

from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import enable_consolidation, single_zone_spec
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.virtual_time import in_virtual_time
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.interruption import instance_id
from unmoor.model.cloudprovider.types import price_for_labels
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG, SPOT_WARNING, UNAVAILABLE
from unmoor.model.disruption import DisruptionPhase
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.environment import ControllerProcess, Environment

POOL, PODS, BOOT_S = "shop", 4, 40.0
OLD, NEW = "r6i.xlarge", "c6i.large"
TYPES = {it.name: it for it in ec2_types() if it.name in {OLD, NEW}}
ACTIVE_PHASES = (DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING)
SETTLE_S = 90.0
ROLLBACK_S = 50.0
"""Long enough for a rollback, and shorter than the backoff of a failed command."""


class RepackCluster(ScenarioCluster):
    def __init__(self, env):
        self.env = env
        unmoor = ControllerProcess(env, OperatorOptions(lease=None))
        unmoor.interruptions = env.cloud.interruptions(env.clock)
        super().__init__(env.api, env.clock, env.cloud, unmoor, None)

    async def elapse(self, seconds):
        await self.clock.sleep(seconds)

    async def wait_for_phase(self, *phases):
        async def find():
            commands = await self.list_objects(kinds.DISRUPTIONS)
            return next((c for c in commands if c.phase in phases), None)

        command = await self.eventually(f"a command is in {phases}", find, 600)
        assert len(command.spec.replacements) > 1
        return command

    async def wait_for_launches(self):
        async def launched():
            node_claims = await self.list_objects(kinds.MACHINES)
            new = [m for m in node_claims if m.replacement_for and m.provider_id]
            return new if len(new) == PODS else []

        return await self.eventually("the replacements are launched", launched, 600)

    async def get_price(self):
        node_claims = await self.list_objects(kinds.MACHINES)
        assert len(await self.cloud.list(objects.CLUSTER)) == len(node_claims)
        return sum(price_for_labels(TYPES, m.metadata.labels) for m in node_claims)

    async def assert_clean(self, node_types):
        await self.clock.sleep(ROLLBACK_S if OLD in node_types else SETTLE_S)
        nodes = await self.list_objects(kinds.NODES)
        assert [node.metadata.labels[names.INSTANCE_TYPE] for node in nodes] == node_types
        assert not [n.name for n in nodes if n.is_cordoned or n.spec.taints or n.disruption]
        used = {pod.node_name for pod in await self.wait_for_pods(POOL, "web", PODS)}
        assert used == {node.name for node in nodes}
        assert await self.get_price() <= self.price_before


@asynccontextmanager
async def repack_cluster(cloud=SimulatedCloud, start_s=FAST_DELAYS.kubelet.start_s, **pool):
    kubelet = replace(
        FAST_DELAYS.kubelet, boot_s=(BOOT_S, BOOT_S), start_s=start_s, stop_s=(1.5, 1.5)
    )
    async with Environment(
        0,
        cloud=lambda api: cloud(api, tuple(TYPES.values())),
        types=TYPES,
        delays=replace(FAST_DELAYS, kubelet=kubelet),
    ) as env:
        cluster = RepackCluster(env)
        settings = objects.settings(
            NAMESPACE, unmoor__repack="true", aws__interruptionQueueName="q"
        )
        await cluster.apply(objects.namespace(NAMESPACE), settings)
        await cluster.create_pool(POOL, **single_zone_spec(POOL, OLD, NEW), **pool)
        await cluster.unmoor.start()
        zone = single_zone_spec(POOL, OLD)["requirements"]
        for name in ("old-1", "old-2"):
            await cluster.apply(objects.machine(name, node_pool=POOL, pool=POOL, requirements=zone))
        await cluster.elapse(BOOT_S + 20)
        requests = {"requests": {"cpu": "1500m", "memory": "1Gi"}}
        container = {"name": "main", "image": "app:1", "resources": requests}
        await cluster.apply(
            objects.deployment("web", namespace=POOL, replicas=PODS, containers=[container])
        )
        await cluster.wait_for_pods(POOL, "web", PODS)
        cluster.price_before = await cluster.get_price()
        await enable_consolidation(cluster, POOL)
        yield cluster
        await cluster.unmoor.stop()


@pytest.mark.slow
@in_virtual_time
async def test_pods_move_once_and_no_command_follows():
    async with repack_cluster() as cluster:
        command = await cluster.wait_for_phase(DisruptionPhase.SUCCEEDED)
        moved = await cluster.wait_for_pods(POOL, "web", PODS)
        await cluster.assert_clean([NEW] * PODS)
        await cluster.elapse(2400)

        assert [c.name for c in await cluster.list_objects(kinds.DISRUPTIONS)] == [command.name]
        assert [p.uid for p in await cluster.pods(POOL)] == [p.uid for p in moved]
        assert await cluster.get_price() < cluster.price_before


@pytest.mark.parametrize("phase", [*ACTIVE_PHASES, DisruptionPhase.WORKLOAD_RECOVERY])
@in_virtual_time
async def test_restart_resumes_the_wave(phase):
    """The pods start slowly, so that the wave still waits for them after its nodes are gone."""
    async with repack_cluster(start_s=(20.0, 20.0)) as cluster:
        command = await cluster.wait_for_phase(phase)
        await cluster.unmoor.kill()
        await cluster.unmoor.start()

        assert (await cluster.wait_for_phase(DisruptionPhase.SUCCEEDED)).name == command.name
        await cluster.assert_clean([NEW] * PODS)


@pytest.mark.parametrize(
    "phase", [*ACTIVE_PHASES[:-1], pytest.param(DisruptionPhase.DELETING, marks=pytest.mark.slow)]
)
@in_virtual_time
async def test_demand_that_returns_costs_no_more_than_without_the_wave(phase):
    """The new pods fit on the old nodes, but not next to a moved pod on a replacement."""
    async with repack_cluster() as cluster:
        await cluster.wait_for_phase(phase)
        container = {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": "800m"}}}
        await cluster.apply(
            objects.deployment("api", namespace=POOL, replicas=2, containers=[container])
        )
        await cluster.elapse(300)

        pods = await cluster.wait_for_pods(POOL, "web", PODS)
        pods += await cluster.wait_for_pods(POOL, "api", 2)
        nodes = await cluster.list_objects(kinds.NODES)
        assert not [n.name for n in nodes if n.is_cordoned or n.has_command_marks or n.disruption]
        assert {t.key for n in nodes for t in n.spec.taints} <= {
            names.LESS_PREFERRED,
            names.SOFT_TAINT,
        }
        assert {pod.node_name for pod in pods} == {node.name for node in nodes}
        if phase is DisruptionPhase.DELETING:
            # The new pods took the room of evicted ones, which then needed a further node. A
            # workload that was unschedulable is not moved again until its cooldown has ended,
            # and the saving is expected to last long enough to repay a second move.
            await cluster.elapse(7200)
        assert await cluster.get_price() <= cluster.price_before


@in_virtual_time
async def test_stock_out_after_some_launches_rolls_the_wave_back():
    class SellingOut(SimulatedCloud):
        launched = 0

        async def create(self, request):
            SellingOut.launched += 1
            if SellingOut.launched == 5:  # two old nodes and two replacements have launched
                await sold_out()
            return await super().create(request)

    async def sold_out():
        ref = SIMULATED_CLOUD_CONFIG
        meta = {"name": ref.name, "namespace": ref.namespace}
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta}
        await cluster.apply((ref, body | {"data": {UNAVAILABLE: f"{NEW} * *"}}))

    async with repack_cluster(SellingOut) as cluster:
        command = await cluster.wait_for_phase(DisruptionPhase.CANCELLED)

        assert "failed" in command.status.message
        await cluster.assert_clean([OLD] * 2)


@in_virtual_time
async def test_replacements_that_cost_more_than_planned_are_deleted():
    async with repack_cluster() as cluster:
        # The cloud reports a dearer type than the command asked for.
        for node_claim in await cluster.wait_for_launches():
            labels = {"metadata": {"labels": {names.INSTANCE_TYPE: OLD}}}
            await cluster.api.patch(kinds.MACHINES.ref(node_claim.name), labels)
        await cluster.elapse(BOOT_S / 2)

        command = await cluster.wait_for_phase(DisruptionPhase.CANCELLED)

        assert "the replacements cost" in command.status.message
        await cluster.assert_clean([OLD] * 2)


@in_virtual_time
async def test_interrupted_replacement_rolls_the_wave_back():
    async with repack_cluster() as cluster:
        node_claim, *_ = await cluster.wait_for_launches()
        await cluster.env.machines.send_notice(instance_id(node_claim.provider_id), SPOT_WARNING)

        await cluster.wait_for_phase(DisruptionPhase.CANCELLED)
        await cluster.assert_clean([OLD] * 2)


@pytest.mark.parametrize(
    ("phase", "outcome", "node_types"),
    [
        (DisruptionPhase.PENDING, DisruptionPhase.CANCELLED, [OLD] * 2),
        (DisruptionPhase.LAUNCHING, DisruptionPhase.CANCELLED, [OLD] * 2),
        (DisruptionPhase.DELETING, DisruptionPhase.SUCCEEDED, [NEW] * PODS),
    ],
)
@in_virtual_time
async def test_closed_budget_stops_a_wave_that_has_drained_nothing(phase, outcome, node_types):
    async with repack_cluster() as cluster:
        await cluster.wait_for_phase(phase)
        closed = {"metadata": {"annotations": {names.BUDGETS: '[{"nodes": "0"}]'}}}
        await cluster.api.patch(kinds.PROVISIONERS.ref(POOL), closed)

        await cluster.wait_for_phase(outcome)
        await cluster.assert_clean(node_types)
