"""The model reacts to a spot warning as Karpenter does on AWS, with and without the webhook."""

from contextlib import AsyncExitStack, asynccontextmanager

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.e2e.karpenter import deployment, node_pool, requirement
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.virtual_time import in_virtual_time, until
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.interruptions import SimulatedInterruptions
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.cluster import SPOT_WARNING
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.environment import Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.webhook_process import WebhookProcess

TYPES = {t.name: t for t in ec2_types() if t.name == "m5.large"}
POOL, WEB = kinds.NODE_POOLS.ref("default"), kinds.DEPLOYMENTS.ref("web", "default")
DELAYS = replace(
    FAST_DELAYS,
    machine=replace(FAST_DELAYS.machine, launch_s=(0, 0)),
    kubelet=replace(FAST_DELAYS.kubelet, boot_s=(39, 39), ready_s=(1, 1)),
)


def list_ready(env):
    return [p for p in env.ctx.store.sorted(kinds.PODS) if p.is_ready and not p.is_deleting]


def list_claims(env):
    items = env.server.list(kinds.NODE_CLAIMS).items
    return [msgspec.convert(claim, kinds.NODE_CLAIMS.type) for claim in items]


@asynccontextmanager
async def running(*, has_webhook=False, start_s=30):
    """Yield a cluster with one replica on a spot node. A node is ready 40 s after its launch."""
    env = Environment(
        0,
        cloud=lambda api: SimulatedCloud(api, tuple(TYPES.values())),
        types=TYPES,
        delays=DELAYS,
        features=ServerFeatures(karpenter_api="v1"),
    )
    karpenter = SimKarpenter(env)
    karpenter.interruptions = SimulatedInterruptions(env.api, env.clock)
    pool = node_pool("default", disruption={"consolidateAfter": "Never"})
    spot = {"requirements": [requirement(names.CAPACITY_TYPE, names.SPOT)]}
    pool["spec"]["template"] = {"spec": pool["spec"]["template"]["spec"] | spot}
    web = deployment("web", pool="default", terminationGracePeriodSeconds=30)
    web["spec"]["template"]["metadata"]["annotations"] = {START_SECONDS: str(start_s)}
    async with env, AsyncExitStack() as stack:
        env.server.create(POOL, pool)
        env.server.create(WEB, web)
        for process in (karpenter, *([WebhookProcess(env)] if has_webhook else ())):
            await process.start()
            stack.push_async_callback(process.stop)
        await env.clock.sleep(60 + start_s)
        assert list_ready(env)
        yield env


async def warn(env):
    [instance] = env.ctx.store.sorted(kinds.INSTANCES)
    await env.machines.send_notice(instance.name, SPOT_WARNING)


async def count_fewest_ready(env):
    """Return the lowest number of ready pods until the node is gone."""
    [node], counts = env.ctx.store.sorted(kinds.NODES), []
    env.ctx.store.subscribe(lambda *_: counts.append(len(list_ready(env))))
    await until(env.server, lambda: not env.server.has(kinds.NODES.ref(node.name)), 600)
    return min(counts)


@in_virtual_time
async def test_it_publishes_an_event_deletes_the_claim_and_evicts_without_a_replacement():
    async with running() as env:
        [old] = list_claims(env)
        await warn(env)
        await env.clock.sleep(4)

        [deleted] = (claim for claim in list_claims(env) if claim.is_deleting)
        assert not deleted.has("DisruptionReason")
        assert deleted.metadata.annotations == old.metadata.annotations
        events = (
            e for e in env.server.list(kinds.EVENTS).items if e["reason"] == "SpotInterrupted"
        )
        assert sorted(event["involvedObject"]["kind"] for event in events) == ["Node", "NodeClaim"]
        await env.clock.sleep(6)
        assert not list_ready(env)
        [new] = (claim for claim in list_claims(env) if not claim.is_deleting)
        assert new.zone != old.zone


@in_virtual_time
async def test_the_webhook_keeps_a_single_replica_if_a_node_takes_40_s_and_its_pod_30():
    async with running(has_webhook=True) as env:
        await warn(env)

        assert await count_fewest_ready(env) == 1


@in_virtual_time
async def test_a_slower_pod_is_evicted_in_time_for_its_grace_period():
    async with running(has_webhook=True, start_s=120) as env:
        await warn(env)

        await env.clock.sleep(60)
        assert list_ready(env)
        await env.clock.sleep(30)
        assert not list_ready(env)


@pytest.mark.slow
@in_virtual_time
async def test_drift_of_a_spot_node_is_marked_as_voluntary_and_outlasts_the_notice():
    async with running(has_webhook=True, start_s=150) as env:
        env.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"a": "b"}}}}})

        assert await count_fewest_ready(env) == 1


@pytest.mark.slow
@in_virtual_time
async def test_a_warning_during_drift_ends_the_wait_within_its_notice():
    async with running(has_webhook=True, start_s=400) as env:
        [instance] = env.ctx.store.sorted(kinds.INSTANCES)
        env.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"a": "b"}}}}})
        await until(env.server, lambda: any(pod.is_released for pod in list_ready(env)), 600)
        await env.clock.sleep(150)

        await env.machines.send_notice(instance.name, SPOT_WARNING)

        await env.clock.sleep(60)
        assert list_ready(env)
        await env.clock.sleep(30)
        assert not list_ready(env)
