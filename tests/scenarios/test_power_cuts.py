"""Whole stories of a node that loses power, in virtual time and with the default cadences."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest

from tests.scenarios import objects
from tests.scenarios.power_cuts import Database, database
from tests.scenarios.stage import Stage
from tests.scenarios.virtual import NAMESPACE, QUICK
from tests.sim.actors.cluster import TYPES_BY_NAME, in_virtual_time
from unmoor.app.rescuing import Ports, Rescue
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.lifecycle.shutdown.rescue import Request, State
from unmoor.model import kinds, names
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.policy.shutdown.status import TERMINATED_MESSAGE
from unmoor.policy.shutdown.taint_record import taints_of
from unmoor.runtime.controller import Options
from unmoor.runtime.loop import CONCURRENT_KEYS_MAX
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.story import Record
from unmoor.sim import manifests
from unmoor.sim.actors.attacher import AttacherDelays
from unmoor.sim.world import Delays, Process, World

TYPES = (TYPES_BY_NAME["m5.large"],)
MOVED_S = 120
"""Node monitor grace, a pass of the pod garbage collector, detach and attach: not six minutes."""


class Story(NamedTuple):
    world: World
    unmoor: Process
    db: Database
    acts: asyncio.Queue[Record]
    """The steps with effects of the out-of-service row."""


async def elapse(world: World, seconds: float) -> None:
    """Let virtual time pass."""
    await world.clock.sleep(seconds)


@asynccontextmanager
async def story(
    *, attacher: AttacherDelays = AttacherDelays(), is_automatic: bool = True
) -> AsyncIterator[Story]:
    acts: asyncio.Queue[Record] = asyncio.Queue()
    crashes = []

    def observe(record: Record) -> None:
        crashes.append(record.crash)
        if record.reconciler == "out-of-service" and record.outcomes:
            acts.put_nowait(record)

    async with World(
        0,
        cloud=lambda api: SimulatedCloud(api, TYPES),
        types=TYPES_BY_NAME,
        delays=Delays(kubelet=QUICK.kubelet, attacher=attacher),
    ) as world:
        unmoor = Process(world, Options(lease=None), observers=(observe,))
        stage = Stage(world.api, world.clock, world.cloud, unmoor, lambda: asyncio.sleep(0))
        settings = objects.settings(NAMESPACE, unmoor__outOfService=str(is_automatic).lower())
        await stage.apply(objects.namespace(NAMESPACE), settings)
        await unmoor.start()
        yield Story(world, unmoor, await database(stage, "shop"), acts)
        await unmoor.stop()
    assert not any(crashes)


@pytest.mark.parametrize("crash_after", range(7))
@in_virtual_time
async def test_a_pod_moves_and_the_node_returns_wherever_unmoor_crashes(crash_after: int) -> None:
    async with story() as (world, unmoor, db, acts):

        async def crash() -> None:
            for _ in range(crash_after):
                await acts.get()
            await unmoor.kill()
            await unmoor.start()

        assert acts.empty(), "healthy and booting nodes cost no call"
        crashing = asyncio.create_task(crash())
        await db.power(is_on=False)
        await elapse(world, MOVED_S + 60)
        assert await db.has_moved()
        assert not await db.is_untainted()
        assert "stopped" in (await db.stage.events("OutOfService", db.node))[0]

        await db.power(is_on=True)
        await elapse(world, 30)
        assert await db.is_untainted()
        crashing.result()


@in_virtual_time
async def test_a_partitioned_node_is_not_tainted_and_a_forced_detach_is_warned_of() -> None:
    async with story() as (world, _, db, _):
        world.kubelets.crash(db.node, 3600)
        await elapse(world, 60)
        await db.stage.delete(kinds.PODS.ref("db-0", db.field), grace_s=0)
        await elapse(world, 350)
        assert await db.stage.events("ForcedDetachPending", db.node)
        assert not await db.stage.events("ForceDetached", db.node)

        await elapse(world, 20)
        assert await db.stage.events("ForceDetached", db.node)
        assert await db.is_untainted()


@pytest.mark.parametrize("is_automatic", [True, False])
@pytest.mark.parametrize("deleted", ["by garbage collection", "node", "machine"])
@in_virtual_time
async def test_r20_the_node_of_a_dead_machine_frees_its_volumes_first(
    deleted: str, *, is_automatic: bool
) -> None:
    async with story(is_automatic=is_automatic) as (world, _, db, _):
        await world.machines.kill(db.node)
        (machine,) = [m for m in await db.stage.listed(kinds.MACHINES) if m.node_name == db.node]
        refs = {"node": kinds.NODES.ref(db.node), "machine": kinds.MACHINES.ref(machine.name)}
        if deleted in refs:
            await db.stage.delete(refs[deleted])
        await elapse(world, MOVED_S)

        assert await db.has_moved() == is_automatic
        await db.stage.gone(*refs.values(), within_s=1)


@pytest.mark.parametrize(("is_on", "within_s"), [(True, 30), (False, MOVED_S)])
@in_virtual_time
async def test_a_machine_is_terminated_after_its_volume_is_detached(
    within_s: int, *, is_on: bool
) -> None:
    slow = AttacherDelays(detach_s=(15, 15))  # a quick detach is over before the drain is
    async with story(attacher=slow, is_automatic=not is_on) as (world, _, db, _):
        await db.power(is_on=is_on)
        await db.stage.delete(kinds.NODES.ref(db.node))
        is_told = False
        for _ in range(within_s):
            await elapse(world, 1)
            is_told = world.server.get(kinds.INSTANCES.ref(db.node))["spec"].get("terminate")
            assert not (is_told and world.stage.store.attachments_on(db.node))

        assert is_told
        assert await db.has_moved()


@in_virtual_time
async def test_a_partitioned_node_that_is_deleted_is_tainted_once_its_machine_has_ended() -> None:
    async with story() as (world, _, db, _):
        world.kubelets.crash(db.node, 3600)
        await db.stage.delete(kinds.NODES.ref(db.node))
        while not world.server.get(kinds.INSTANCES.ref(db.node))["spec"].get("terminate"):
            assert await db.is_untainted()
            await elapse(world, 10)
        await elapse(world, MOVED_S)

        assert await db.has_moved()
        assert await db.stage.node(db.node) is None


@in_virtual_time
async def test_a_fencing_plugin_proves_what_the_cloud_cannot() -> None:
    async with story() as (world, unmoor, db, _):

        class Bmc:
            async def power_state(self, target: FencingTarget) -> PowerState:
                return PowerState.OFF if target.name == db.node else PowerState.ON

        await unmoor.stop()
        unmoor.fencing = Bmc()
        await unmoor.start()
        await db.stage.delete(kinds.INSTANCES.ref(db.node))
        await elapse(world, MOVED_S)

        assert await db.has_moved()
        assert "fencing" in (await db.stage.events("OutOfService", db.node))[0]


@pytest.mark.parametrize("does_answer", [True, False])
@in_virtual_time
async def test_proof_does_not_expire_behind_a_slow_fencing_plugin(*, does_answer: bool) -> None:
    class Bmc:
        async def power_state(self, target: FencingTarget) -> PowerState:
            await elapse(world, 10)
            if not does_answer:
                raise Unreachable(target.name)
            return PowerState.OFF

    world = World(0, cloud=SimulatedCloud, types={})
    await world.api.create(*objects.namespace(NAMESPACE))
    await world.api.create(*objects.settings(NAMESPACE, unmoor__outOfService="true"))
    ours = {names.MANAGED_BY: objects.CLUSTER}
    for name in (f"n{number}" for number in range(3 * CONCURRENT_KEYS_MAX)):
        ref, body = manifests.make(kinds.INSTANCES, name, {"zone": "z", "poweredOff": True})
        await world.api.create(ref, body)
        await world.api.patch(ref, {"status": {"phase": "Stopped"}}, subresource="status")
        spec = {"providerID": f"sim:///z/{name}"}
        await world.api.create(*manifests.make(kinds.NODES, name, spec, annotations=ours))
    await elapse(world, 60)
    unmoor = Process(world, Options(lease=None))
    unmoor.fencing = Bmc()
    await unmoor.start()
    await elapse(world, 35)
    await unmoor.stop()

    nodes = (await world.api.list(kinds.NODES)).items
    assert sum(len(taints_of(one)) for one in nodes) == 3 * CONCURRENT_KEYS_MAX


@in_virtual_time
async def test_a_rescue_is_interrupted_resumed_and_ended_by_a_person() -> None:
    async with story(is_automatic=False) as (world, _, db, _):

        def rescue() -> Rescue:
            return Rescue(Ports(world.api, world.clock, world.cloud), db.node, lambda _: None)

        await db.power(is_on=False)
        await elapse(world, 400)
        assert await rescue().run(Request(), dry_run=True) is State.TAINTING
        assert await db.is_untainted()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(rescue().run(Request()), 1)
        assert await rescue().run(Request()) is State.MOVED
        assert await db.has_moved()

        await db.power(is_on=True)
        await elapse(world, 60)
        assert await db.stage.events("ReadyButOutOfService", db.node)
        assert await rescue().run(Request()) is State.RECOVERED
        assert await rescue().run(Request(removes_taint=True)) is State.UNTAINTED
        assert await db.is_untainted()


@in_virtual_time
async def test_pods_ended_before_and_after_the_cleanup_is_turned_on_are_deleted() -> None:
    async with story() as (world, _, db, _):
        await db.stage.apply(objects.deployment("web", namespace=db.field, replicas=1))
        for left in (2, 1):
            (pod,) = await db.stage.ready(db.field, "web", 1)
            status = {"phase": "Failed", "message": TERMINATED_MESSAGE, "conditions": None}
            await world.api.patch(kinds.ref_of(pod), {"status": status}, subresource="status")
            await elapse(world, 70)
            assert len(await db.stage.pods(db.field, "web")) == left

            await world.api.patch(*objects.settings(NAMESPACE, unmoor__keptShutdownPods="0"))
            await db.stage.gone(kinds.ref_of(pod), within_s=1)


@in_virtual_time
async def test_an_agents_claim_goes_when_its_cordon_is_lifted_while_the_machine_is_off() -> None:
    async with story(is_automatic=False) as (world, _, db, _):
        await db.power(is_on=False)
        ref, claim = kinds.NODES.ref(db.node), {"annotations": {names.CORDONED: "shutdown"}}
        for is_cordoned in (True, False):
            await world.api.patch(ref, {"metadata": claim, "spec": {"unschedulable": is_cordoned}})
            await elapse(world, 5)

            annotations = world.server.get(ref)["metadata"]["annotations"]
            assert (names.CORDONED in annotations) == is_cordoned
