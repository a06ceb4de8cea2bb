"""Node power loss from end to end, in virtual time with default intervals."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.stateful_database import Database, create_database
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.app.rescue import RescuePorts, RescueRunner
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.shutdown.rescue import RescueRequest, RescueState
from unmoor.model import kinds, names
from unmoor.model.fencing import FencingTarget, PowerState
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints
from unmoor.policy.shutdown.status import TERMINATED_MESSAGE
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.reconcile.loop import MAX_CONCURRENT_KEYS
from unmoor.runtime.trace import StepRecord
from unmoor.sim import fixtures
from unmoor.sim.controllers.csi_attacher import AttacherDelays
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays

TYPES = (TYPES_BY_NAME["m5.large"],)
FAILOVER_S = 120
"""Node monitor grace, a pass of the pod garbage collector, detach and attach: not six minutes."""


class Setup(NamedTuple):
    env: Environment
    unmoor: ControllerProcess
    db: Database
    steps: asyncio.Queue[StepRecord]
    """The out-of-service reconciler's steps that had effects."""


async def elapse(env: Environment, seconds: float) -> None:
    """Let virtual time pass."""
    await env.clock.sleep(seconds)


@asynccontextmanager
async def database_setup(
    *, attacher: AttacherDelays = AttacherDelays(), is_automatic: bool = True
) -> AsyncIterator[Setup]:
    steps: asyncio.Queue[StepRecord] = asyncio.Queue()
    crashes = []

    def observe(record: StepRecord) -> None:
        crashes.append(record.crash)
        if record.reconciler == "out-of-service" and record.outcomes:
            steps.put_nowait(record)

    async with Environment(
        0,
        cloud=lambda api: SimulatedCloud(api, TYPES),
        types=TYPES_BY_NAME,
        delays=SimDelays(kubelet=FAST_DELAYS.kubelet, attacher=attacher),
    ) as env:
        unmoor = ControllerProcess(env, OperatorOptions(lease=None), observers=(observe,))
        cluster = ScenarioCluster(env.api, env.clock, env.cloud, unmoor, lambda: asyncio.sleep(0))
        settings = objects.settings(NAMESPACE, unmoor__outOfService=str(is_automatic).lower())
        await cluster.apply(objects.namespace(NAMESPACE), settings)
        await unmoor.start()
        yield Setup(env, unmoor, await create_database(cluster, "shop"), steps)
        await unmoor.stop()
    assert not any(crashes)


@pytest.mark.parametrize("crash_after", range(7))
@in_virtual_time
async def test_pod_fails_over_and_node_recovers_at_any_crash_point(crash_after: int) -> None:
    async with database_setup() as (env, unmoor, db, steps):

        async def crash() -> None:
            for _ in range(crash_after):
                await steps.get()
            await unmoor.kill()
            await unmoor.start()

        assert steps.empty(), "healthy and booting nodes cause no cloud call"
        crashing = asyncio.create_task(crash())
        await db.set_power(is_on=False)
        await elapse(env, FAILOVER_S + 60)
        assert await db.has_moved()
        assert not await db.is_untainted()
        assert "stopped" in (await db.cluster.events("OutOfService", db.node))[0]

        await db.set_power(is_on=True)
        await elapse(env, 30)
        assert await db.is_untainted()
        crashing.result()


@in_virtual_time
async def test_partitioned_node_is_not_tainted_and_force_detach_gets_a_warning() -> None:
    async with database_setup() as (env, _, db, _):
        env.kubelets.crash(db.node, 3600)
        await elapse(env, 60)
        await db.cluster.delete(kinds.PODS.ref("db-0", db.pool), grace_s=0)
        await elapse(env, 350)
        assert await db.cluster.events("ForcedDetachPending", db.node)
        assert not await db.cluster.events("ForceDetached", db.node)

        await elapse(env, 20)
        assert await db.cluster.events("ForceDetached", db.node)
        assert await db.is_untainted()


@pytest.mark.slow
@pytest.mark.parametrize("trigger", ["condition", "status check"])
@in_virtual_time
async def test_repair_terminates_an_unreachable_node_before_its_volume_moves(trigger: str) -> None:
    class FailingChecks:
        async def list_failed_status_checks(self) -> dict[str, None]:
            return {db.node: None}

    async with database_setup() as (env, unmoor, db, _):
        rules = '[{"type": "Ready", "status": "Unknown", "for": "5m"}]'
        if trigger == "status check":
            await unmoor.kill()
            rules, unmoor.status_checks = "[]", FailingChecks()
            await unmoor.start()
        annotated = {"metadata": {"annotations": {names.REPAIR: rules}}}
        await env.api.patch(kinds.PROVISIONERS.ref(db.pool), annotated)
        env.kubelets.crash(db.node, 3600)
        await elapse(env, 290)
        assert not await db.cluster.list_objects(kinds.DISRUPTIONS)

        for _ in range(120):
            if not await db.is_untainted():
                break
            assert not await db.has_moved()
            await elapse(env, 5)
        instances = await db.cluster.list_objects(kinds.INSTANCES)
        assert "Running" not in {i.status.phase for i in instances if i.name == db.node}
        await elapse(env, FAILOVER_S)
        assert await db.has_moved()
        [command] = await db.cluster.list_objects(kinds.DISRUPTIONS)
        assert command.spec.method == "repair"


@pytest.mark.parametrize("is_automatic", [True, False])
@pytest.mark.parametrize("deleted", ["by garbage collection", "node", "machine"])
@in_virtual_time
async def test_the_node_of_a_dead_node_claim_frees_its_volumes_first(
    deleted: str, *, is_automatic: bool
) -> None:
    """Covers R20."""
    async with database_setup(is_automatic=is_automatic) as (env, _, db, _):
        await env.machines.kill(db.node)
        (node_claim,) = [
            candidate
            for candidate in await db.cluster.list_objects(kinds.MACHINES)
            if candidate.node_name == db.node
        ]
        refs = {"node": kinds.NODES.ref(db.node), "machine": kinds.MACHINES.ref(node_claim.name)}
        if deleted in refs:
            await db.cluster.delete(refs[deleted])
        await elapse(env, FAILOVER_S)

        assert await db.has_moved() == is_automatic
        await db.cluster.wait_until_gone(*refs.values(), within_s=1)


@pytest.mark.parametrize(("is_on", "within_s"), [(True, 30), (False, FAILOVER_S)])
@in_virtual_time
async def test_a_node_claim_is_terminated_after_its_volume_is_detached(
    within_s: int, *, is_on: bool
) -> None:
    slow = AttacherDelays(detach_s=(15, 15))  # a quick detach is over before the drain is
    async with database_setup(attacher=slow, is_automatic=not is_on) as (env, _, db, _):
        await db.set_power(is_on=is_on)
        await db.cluster.delete(kinds.NODES.ref(db.node))
        is_terminating = False
        for _ in range(within_s):
            await elapse(env, 1)
            is_terminating = env.server.get(kinds.INSTANCES.ref(db.node))["spec"].get("terminate")
            assert not (is_terminating and env.ctx.store.attachments_on(db.node))

        assert is_terminating
        assert await db.has_moved()


@in_virtual_time
async def test_deleted_partitioned_node_is_tainted_after_its_instance_terminates() -> None:
    async with database_setup() as (env, _, db, _):
        env.kubelets.crash(db.node, 3600)
        await db.cluster.delete(kinds.NODES.ref(db.node))
        while env.server.get(kinds.INSTANCES.ref(db.node))["status"]["phase"] != "Terminated":
            assert await db.is_untainted()
            await elapse(env, 10)
        await elapse(env, FAILOVER_S)

        assert await db.has_moved()
        assert await db.cluster.node(db.node) is None


@in_virtual_time
async def test_a_fencing_plugin_proves_what_the_cloud_cannot() -> None:
    async with database_setup() as (env, unmoor, db, _):

        class Bmc:
            async def power_state(self, target: FencingTarget) -> PowerState:
                return PowerState.OFF if target.name == db.node else PowerState.ON

        await unmoor.stop()
        unmoor.fencing = Bmc()
        await unmoor.start()
        await db.cluster.delete(kinds.INSTANCES.ref(db.node))
        await elapse(env, FAILOVER_S)

        assert await db.has_moved()
        assert "fencing" in (await db.cluster.events("OutOfService", db.node))[0]


@pytest.mark.parametrize("responds", [True, False])
@in_virtual_time
async def test_proof_does_not_expire_behind_a_slow_fencing_plugin(*, responds: bool) -> None:
    class Bmc:
        async def power_state(self, target: FencingTarget) -> PowerState:
            await elapse(env, 10)
            if not responds:
                raise Unreachable(target.name)
            return PowerState.OFF

    env = Environment(0, cloud=SimulatedCloud, types={})
    await env.api.create(*objects.namespace(NAMESPACE))
    await env.api.create(*objects.settings(NAMESPACE, unmoor__outOfService="true"))
    managed_by = {names.MANAGED_BY: objects.CLUSTER}
    for name in (f"n{number}" for number in range(3 * MAX_CONCURRENT_KEYS)):
        ref, body = fixtures.manifest(kinds.INSTANCES, name, {"zone": "z", "poweredOff": True})
        await env.api.create(ref, body)
        await env.api.patch(ref, {"status": {"phase": "Stopped"}}, subresource="status")
        spec = {"providerID": f"sim:///z/{name}"}
        await env.api.create(*fixtures.manifest(kinds.NODES, name, spec, annotations=managed_by))
    await elapse(env, 60)
    unmoor = ControllerProcess(env, OperatorOptions(lease=None))
    unmoor.fencing = Bmc()
    await unmoor.start()
    await elapse(env, 35)
    await unmoor.stop()

    nodes = (await env.api.list(kinds.NODES)).items
    assert sum(len(get_out_of_service_taints(node)) for node in nodes) == 3 * MAX_CONCURRENT_KEYS


@in_virtual_time
async def test_manual_rescue_can_be_interrupted_resumed_and_undone() -> None:
    async with database_setup(is_automatic=False) as (env, _, db, _):

        def rescue() -> RescueRunner:
            return RescueRunner(RescuePorts(env.api, env.clock, env.cloud), db.node, lambda _: None)

        await db.set_power(is_on=False)
        await elapse(env, 400)
        assert await rescue().run(RescueRequest(), dry_run=True) is RescueState.TAINTING
        assert await db.is_untainted()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(rescue().run(RescueRequest()), 1)
        assert await rescue().run(RescueRequest()) is RescueState.MOVED
        assert await db.has_moved()

        await db.set_power(is_on=True)
        await elapse(env, 60)
        assert await db.cluster.events("ReadyButOutOfService", db.node)
        assert await rescue().run(RescueRequest()) is RescueState.RECOVERED
        assert await rescue().run(RescueRequest(removes_taint=True)) is RescueState.UNTAINTED
        assert await db.is_untainted()


@in_virtual_time
async def test_pods_ended_before_and_after_the_cleanup_is_turned_on_are_deleted() -> None:
    async with database_setup() as (env, _, db, _):
        await db.cluster.apply(objects.deployment("web", namespace=db.pool, replicas=1))
        for expected in (2, 1):
            (pod,) = await db.cluster.wait_for_pods(db.pool, "web", 1)
            status = {"phase": "Failed", "message": TERMINATED_MESSAGE, "conditions": None}
            await env.api.patch(kinds.object_ref(pod), {"status": status}, subresource="status")
            await elapse(env, 70)
            assert len(await db.cluster.pods(db.pool, "web")) == expected

            await env.api.patch(*objects.settings(NAMESPACE, unmoor__shutdownPodHistoryLimit="0"))
            await db.cluster.wait_until_gone(kinds.object_ref(pod), within_s=1)


@in_virtual_time
async def test_agent_cordon_annotation_is_removed_after_uncordon_while_powered_off() -> None:
    async with database_setup(is_automatic=False) as (env, _, db, _):
        await db.set_power(is_on=False)
        ref, claim = kinds.NODES.ref(db.node), {"annotations": {names.CORDONED: "shutdown"}}
        for is_cordoned in (True, False):
            await env.api.patch(ref, {"metadata": claim, "spec": {"unschedulable": is_cordoned}})
            await elapse(env, 5)

            annotations = env.server.get(ref)["metadata"]["annotations"]
            assert (names.CORDONED in annotations) == is_cordoned
