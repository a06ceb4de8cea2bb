"""The controller keeps NodePools and NodeClaims as Karpenter v1 does, in virtual time."""

from contextlib import asynccontextmanager

import pytest

from tests.support.app.v1_dumps import ON_DEMAND, SIZES
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Query
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays

POOL, APP = kinds.NODE_POOLS.ref("default"), kinds.DEPLOYMENTS.ref("web", "karpenter")
NO_CANARY = Settings(drift_canary=False)
FROZEN = {"consolidateAfter": "1m", "budgets": [{"nodes": "0"}]}


@asynccontextmanager
async def running_pool(claim_spec=None, delays=FAST_DELAYS, **spec):
    claim = v1_manifests.node_claim(requirements=[ON_DEMAND, SIZES], **(claim_spec or {}))
    features = ServerFeatures(karpenter_api="v1")
    async with Environment(
        0, cloud=SimulatedCloud, types=TYPES_BY_NAME, delays=delays, features=features
    ) as env:
        process = ControllerProcess(env, OperatorOptions(cluster="demo", settings=NO_CANARY))
        await env.api.create(*objects.namespace("karpenter"))
        for name in ("default", "other"):
            await env.api.create(kinds.NODE_CLASSES.ref(name), v1_manifests.ec2_node_class(name))
        await env.api.create(POOL, v1_manifests.node_pool(template={"spec": claim["spec"]}, **spec))
        await process.start()
        yield env
        await process.stop()


async def wait(env, seconds):
    await env.clock.sleep(seconds)


async def deploy(env, replicas=1, **pod):
    app = objects.deployment(
        "web", namespace="karpenter", replicas=replicas, nodeSelector={}, **pod
    )
    await env.api.create(*app)
    await wait(env, 30)


async def edit(env, ref, wait_s, **spec):
    await env.api.patch(ref, {"spec": spec})
    await wait(env, wait_s)


def list_all(env, kind):
    return env.server.list(kind, Query()).items


def list_names(env, kind):
    return {item["metadata"]["name"] for item in list_all(env, kind)}


def get_conditions(env):
    """Return the true conditions of the only claim."""
    [claim] = list_all(env, kinds.NODE_CLAIMS)
    return {c["type"] for c in claim["status"]["conditions"] if c["status"] == "True"}


@pytest.mark.slow
@pytest.mark.parametrize(("budget", "limit", "most"), [("1", 9, 4), ("100%", 4, 4), ("50%", 9, 5)])
@in_virtual_time
async def test_a_static_pool_is_rolled_within_its_limit(budget, limit, most):
    disruption = {"consolidateAfter": "0s", "budgets": [{"nodes": budget}]}
    spec = {"replicas": 3, "limits": {"nodes": limit}, "disruption": disruption}
    # With the default delays, a launch is slow enough for commands to overlap.
    async with running_pool(delays=SimDelays(), **spec) as env:
        await wait(env, 120)
        old, seen, sizes = list_names(env, kinds.NODE_CLAIMS), set(), set()

        await edit(env, POOL, 0, template={"metadata": {"labels": {"team": "a"}}})
        for _ in range(100):
            await wait(env, 5)
            seen |= (current := list_names(env, kinds.NODE_CLAIMS))
            sizes.add(len(current))

        assert (len(current), len(seen), current & old) == (3, 6, set())
        assert (min(sizes), max(sizes)) == (3, most)


@in_virtual_time
async def test_consolidatable_follows_the_last_pod_event():
    async with running_pool(disruption=FROZEN) as env:
        await deploy(env)
        assert "Consolidatable" not in get_conditions(env)
        await wait(env, 60)
        assert "Consolidatable" in get_conditions(env)

        await edit(env, APP, 50, replicas=2)
        assert "Consolidatable" not in get_conditions(env)
        await wait(env, 20)
        assert "Consolidatable" in get_conditions(env)

        await edit(env, POOL, 5, disruption={"consolidateAfter": "Never"})
        assert "Consolidatable" not in get_conditions(env)


@pytest.mark.parametrize(
    "change",
    [{"expireAfter": "9h"}, {"terminationGracePeriod": "1m"}, {"nodeClassRef": {"name": "other"}}],
)
@in_virtual_time
async def test_template_fields_are_copied_and_cause_drift(change):
    fields = {"expireAfter": "8h", "terminationGracePeriod": "5m"}
    async with running_pool(fields, disruption=FROZEN) as env:
        await deploy(env)
        assert list_all(env, kinds.NODE_CLAIMS)[0]["spec"].items() >= fields.items()
        assert "Drifted" not in get_conditions(env)

        await edit(env, POOL, 20, template={"spec": change})

        assert "Drifted" in get_conditions(env)


@in_virtual_time
async def test_a_budget_that_closes_cancels_a_pending_command():
    async with running_pool() as env:
        await deploy(env)
        await edit(env, APP, 0, replicas=0)
        for _ in range(120):
            if list_all(env, kinds.DISRUPTIONS):
                break
            await wait(env, 1)

        await edit(env, POOL, 60, disruption={"budgets": [{"nodes": "0"}]})

        assert [d["status"]["phase"] for d in list_all(env, kinds.DISRUPTIONS)] == ["Cancelled"]
        assert len(list_all(env, kinds.NODES)) == 1
