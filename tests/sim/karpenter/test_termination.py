"""Instances take minutes to terminate, under the model of Karpenter and in both modes of unmoor."""

from contextlib import AsyncExitStack, asynccontextmanager
from itertools import pairwise

import pytest
from msgspec.structs import replace

from tests.invariants.ground_truth import has_condition
from tests.support.e2e.karpenter import deployment, node_pool
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.virtual_time import until
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import handover, kinds, names
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.virtual_time import run

TYPES = {t.name: t for t in ec2_types() if t.name == "m5.large"}
POOL, WEB = kinds.NODE_POOLS.ref("default"), kinds.DEPLOYMENTS.ref("web", "default")
NO_PODS = {"spec": {"replicas": 0}}


@asynccontextmanager
async def running(mode, *, nodes, shut_down_s, steps=None, **pod_spec):
    """Yield a cluster with one pod on each node, and a budget of one."""
    machine = replace(FAST_DELAYS.machine, shut_down_s=(shut_down_s, shut_down_s))
    env = Environment(
        0,
        cloud=lambda api: SimulatedCloud(api, tuple(TYPES.values())),
        types=TYPES,
        delays=replace(FAST_DELAYS, machine=machine),
        features=ServerFeatures(karpenter_api="v1"),
    )
    processes = [] if mode == "standalone" else [SimKarpenter(env)]
    if mode != "karpenter":
        options = OperatorOptions(cluster="simulated", is_beside=mode == "beside", lease=None)
        observers = [] if steps is None else [steps.append]
        processes.append(ControllerProcess(env, options, observers=observers))
    pool = node_pool("default", types=TYPES, disruption={"budgets": [{"nodes": "1"}]})
    pool["spec"]["template"] = {"spec": pool["spec"]["template"]["spec"]}
    async with env, AsyncExitStack() as stack:
        env.server.create(POOL, pool)
        env.server.create(WEB, deployment("web", pool="default", replicas=nodes, **pod_spec))
        if mode == "beside":
            env.server.patch(POOL, handover.adopt_patch(env.server.get(POOL)))
        for process in processes:
            await process.start()
            stack.push_async_callback(process.stop)
        await env.clock.sleep(60)
        assert len(env.ctx.store.all(kinds.NODES)) == nodes
        yield env


async def await_terminations(env, count):
    """Return the second at which the cloud was asked for each termination."""
    seen = {}

    def has_all():
        for instance in env.ctx.store.sorted(kinds.INSTANCES):
            if instance.spec.is_terminating:
                seen.setdefault(instance.name, env.clock.now().mono)
        return len(seen) == count

    await until(env.server, has_all, 900)
    return sorted(seen.values())


def test_the_model_keeps_a_silent_node_until_its_instance_has_terminated():
    async def scenario():
        async with running("karpenter", nodes=1, shut_down_s=90) as env:
            env.server.patch(WEB, NO_PODS)
            await await_terminations(env, 1)
            await env.clock.sleep(80)
            [node] = env.ctx.store.sorted(kinds.NODES)
            [claim] = env.server.list(kinds.NODE_CLAIMS).items
            assert (has_condition(claim, "InstanceTerminating"), node.is_ready) == (True, False)
            await env.clock.sleep(25)
            assert not env.ctx.store.all(kinds.NODES)
            assert not env.server.list(kinds.NODE_CLAIMS).items

    run(scenario())


@pytest.mark.parametrize(("key", "stays"), [("", True), (names.UNSCHEDULABLE, False)])
def test_the_model_does_not_evict_a_pod_that_tolerates_its_taint(key, stays):
    async def scenario():
        tolerations = [{"key": key, "operator": "Exists", "effect": "NoSchedule"}]
        async with running("karpenter", nodes=1, shut_down_s=90, tolerations=tolerations) as env:
            store = env.ctx.store
            [node], [pod] = store.sorted(kinds.NODES), store.sorted(kinds.PODS)
            env.server.delete(kinds.NODES.ref(node.name))
            await await_terminations(env, 1)
            left = [p.uid for p in store.pods_on(node.name) if not p.is_deleting]
            assert left == ([pod.uid] if stays else [])

    run(scenario())


def test_standalone_mode_keeps_the_node_while_a_pod_may_still_run_on_its_instance():
    async def scenario():
        async with running("standalone", nodes=1, shut_down_s=120) as env:
            store = env.ctx.store
            [node], [pod] = store.sorted(kinds.NODES), store.sorted(kinds.PODS)
            env.kubelets.crash(node.name, 3600)
            env.server.delete(kinds.object_ref(node))
            await await_terminations(env, 1)
            await env.clock.sleep(110)
            claims = env.server.list(kinds.NODE_CLAIMS).items
            assert any(has_condition(claim, "InstanceTerminating") for claim in claims)
            assert pod.key in store.all(kinds.PODS)
            await env.clock.sleep(25)
            assert store.node(node.name) is None

    run(scenario())


@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_under_a_budget_of_one_the_next_empty_node_goes_as_soon_as_under_karpenter(mode):
    async def measure_gaps_s(mode):
        async with running(mode, nodes=3, shut_down_s=300) as env:
            env.server.patch(WEB, NO_PODS)
            return [b - a for a, b in pairwise(await await_terminations(env, 3))]

    own, karpenters = run(measure_gaps_s(mode)), run(measure_gaps_s("karpenter"))

    assert max(karpenters) <= 35
    assert max(own) <= min(karpenters) + 20


@pytest.mark.slow
def test_the_bake_time_runs_while_the_canarys_instance_is_terminating():
    async def scenario():
        async with running("beside", nodes=2, shut_down_s=3600) as env:
            env.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"a": "b"}}}}})
            first, second = await await_terminations(env, 2)
            bake_s = env.ctx.store.settings.drift_bake_time_s
            assert bake_s <= second - first <= bake_s + 90

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_an_instance_that_does_not_terminate_gives_one_warning_and_sets_the_gauge(mode):
    steps = []

    def count_stuck():
        samples = (sample for record in steps for sample in record.step.metrics)
        stuck = (sample for sample in samples if sample.name == "instances_stuck_terminating")
        return sum({sample.labels["source"]: sample.value for sample in stuck}.values())

    async def scenario():
        async with running(mode, nodes=1, shut_down_s=1700, steps=steps) as env:
            env.server.patch(WEB, NO_PODS)
            await env.clock.sleep(1150)
            assert count_stuck() == 0
            await env.clock.sleep(500)
            assert count_stuck() == 1
            events = env.server.list(kinds.EVENTS).items
            [warning] = {
                e["message"]
                for e in events
                if e["type"] == "Warning" and e["reason"] != "FailedScheduling"
            }
            assert "has been shutting down since" in warning
            assert (names.STUCK_INSTANCES in env.server.get(POOL)["metadata"]["annotations"]) is (
                mode == "standalone"
            )
            await env.clock.sleep(300)
            assert count_stuck() == 0

    run(scenario())
