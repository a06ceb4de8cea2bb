"""``unmoor apply`` and ``unmoor rescue`` on a fleet of NodeClaims, in virtual time."""

from contextlib import asynccontextmanager

import pytest

from tests.support.app.apply_runner import ApplyHarness
from tests.support.app.v1_dumps import ALL, ON_DEMAND, SIZES
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.app.rescue import RescuePorts, RescueRunner
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.lifecycle.shutdown.rescue import RescueRequest
from unmoor.model import kinds, names
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment

POOL, WEB = kinds.NODE_POOLS.ref("default"), kinds.DEPLOYMENTS.ref("web", "default")


@asynccontextmanager
async def running_fleet(*replicas):
    """Scale a Deployment of one-core pods to each size in turn, while unmoor only provisions."""
    features = ServerFeatures(karpenter_api="v1")
    async with Environment(
        0, cloud=SimulatedCloud, types=TYPES_BY_NAME, delays=FAST_DELAYS, features=features
    ) as env:
        server, unmoor = env.server, ControllerProcess(env, OperatorOptions())
        server.create(*objects.namespace("karpenter"))
        server.create(*objects.settings("karpenter", unmoor__applyOnly="true"))
        server.create(kinds.NODE_CLASSES.ref("default"), v1_manifests.ec2_node_class())
        template = {"spec": v1_manifests.node_claim(requirements=[ON_DEMAND, SIZES])["spec"]}
        disruption = {"consolidateAfter": "1m", "budgets": [ALL]}
        server.create(POOL, v1_manifests.node_pool(template=template, disruption=disruption))
        container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": "1"}}}
        pod = {"nodeSelector": {}, "containers": [container]}
        server.create(*objects.deployment("web", namespace="default", replicas=0, **pod))
        await unmoor.start()
        for count in replicas:
            server.patch(WEB, {"spec": {"replicas": count}})
            await env.clock.sleep(90)
        yield ApplyHarness(env), unmoor
        await unmoor.stop()


def list_types(harness):
    claims = harness.server.list(kinds.NODE_CLAIMS).items
    return sorted(claim["metadata"]["labels"][names.INSTANCE_TYPE] for claim in claims)


def count_ready(harness):
    return sum(pod.is_ready and not pod.is_deleting for pod in harness.view.sorted(kinds.PODS))


@in_virtual_time
async def test_the_controller_replaces_a_node_as_planned():
    async with running_fleet(7, 1) as (harness, _):
        assert list_types(harness) == ["m5.2xlarge"]
        await harness.make_plan()

        assert await harness.states() == ["done"]

        assert (list_types(harness), count_ready(harness)) == (["m5.large"], 1)
        assert await harness.states() == ["already-done"]


@in_virtual_time
async def test_the_controller_replaces_a_drifted_node_as_planned():
    async with running_fleet(1) as (harness, _):
        harness.server.patch(POOL, {"spec": {"template": {"spec": {"expireAfter": "100h"}}}})
        await harness.env.clock.sleep(10)
        await harness.make_plan()

        [result] = await harness.apply()

        assert (result.method, result.state) == ("drift", "done"), result
        [claim] = harness.server.list(kinds.NODE_CLAIMS).items
        assert (claim["spec"]["expireAfter"], count_ready(harness)) == ("100h", 1)


@pytest.mark.parametrize("is_karpenters", [False, True])
@in_virtual_time
async def test_without_a_controller_a_node_is_drained_and_left_to_its_finalizer(is_karpenters):
    async with running_fleet(1, 8, 1) as (harness, unmoor):
        await unmoor.stop()
        for kind in (kinds.NODE_CLAIMS, kinds.NODES) if is_karpenters else ():
            for item in harness.server.list(kind).items:
                patch = {"metadata": {"annotations": {names.MANAGED_BY: None}}}
                harness.server.patch(kind.ref(item["metadata"]["name"]), patch)
        await harness.make_plan(steps=1)

        [result] = await harness.apply()

        assert result.state == "done", result
        assert ("left to Karpenter" if is_karpenters else "until unmoor runs") in str(result.notes)
        nodes = harness.view.sorted(kinds.NODES)
        assert tuple(node.name for node in nodes if node.is_deleting) == result.nodes
        assert (len(list_types(harness)), count_ready(harness)) == (2, 1)


@pytest.mark.parametrize(
    ("ref", "patch", "reason"),
    [
        (POOL, {"spec": {"disruption": {"budgets": [{"nodes": "0"}]}}}, "budget"),
        (POOL, {"spec": {"disruption": {"consolidateAfter": "Never"}}}, "consolidat"),
        (None, {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}}, "do-not-disrupt"),
    ],
)
@in_virtual_time
async def test_a_change_since_the_plan_keeps_the_node(ref, patch, reason):
    async with running_fleet(7, 1) as (harness, _):
        await harness.make_plan()
        harness.server.patch(ref or kinds.NODES.ref(harness.nodes()), patch)

        [result] = await harness.apply()

        assert result.has_stopped
        assert reason in str(result.reasons)
        assert (list_types(harness), harness.writes) == (["m5.2xlarge"], [])


@in_virtual_time
async def test_rescue_moves_the_pods_of_a_powered_off_node():
    async with running_fleet(7, 14, 8) as (harness, unmoor):
        await unmoor.stop()
        env = harness.env
        node = min(
            harness.view.sorted(kinds.NODES), key=lambda n: len(harness.view.pods_on(n.name))
        )
        harness.server.patch(WEB, {"spec": {"replicas": 7}})
        ports = RescuePorts(env.api, env.clock, env.cloud)

        async def rescue(**request):
            return await RescueRunner(ports, node.name, str).run(RescueRequest(**request))

        assert await rescue() == "refused"
        instance = node.provider_id.rpartition("/")[2]
        await env.machines.power_off(instance)
        await env.clock.sleep(60)
        assert harness.view.pods_on(node.name)

        assert await rescue() == "moved"

        assert (len(harness.view.pods_on(node.name)), count_ready(harness)) == (0, 7)
        await env.machines.power_on(instance)
        await env.clock.sleep(60)
        assert await rescue(removes_taint=True) == "untainted"
        assert len(list_types(harness)) == 2
