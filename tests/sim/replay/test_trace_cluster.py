"""The cluster at the start of a trace."""

import asyncio

import pytest

from tests.support.virtual_time import until
from unmoor.engine.pods.requests import pod_requests
from unmoor.model import kinds, names
from unmoor.sim import virtual_time
from unmoor.sim.clusters.sizes import PodSize
from unmoor.sim.replay.trace_cluster import TraceCluster, build_snapshot
from unmoor.sim.traces.generator import (
    Breakage,
    BreakEvent,
    JobDeleteEvent,
    JobStartEvent,
    RolloutEvent,
    generate_trace,
)
from unmoor.sim.traces.objects import NAMESPACE, send_events
from unmoor.sim.traces.spot_market import SpotInterruption
from unmoor.snapshot.instance_types import PriceSource


@pytest.mark.slow
def test_quiet_starts_with_old_pods_and_current_requests_in_every_zone():
    trace = generate_trace("quiet", 1, 0, deployments=30)

    snapshot = build_snapshot(trace, 1, PriceSource())

    assert snapshot.is_beside
    view, now = snapshot.store, snapshot.moment.wall
    assert len({node.metadata.labels[names.ZONE] for node in view.sorted(kinds.NODES)}) == 3
    pods = [pod for pod in view.sorted(kinds.PODS) if not pod.is_daemon_or_static]
    assert sum((now - pod.created_at).days >= 14 for pod in pods) > len(pods) / 2
    assert all(view.node(pod.node_name).created_at <= pod.status.start_time for pod in pods)
    for workload in trace.workloads:
        own = [pod for pod in pods if pod.metadata.labels["app"] == workload.name]
        requests = [pod_requests(pod)["cpu"] for pod in own]
        assert requests == [workload.size.cpu_milli] * workload.replicas
        assert {(now - pod.created_at).days == 0 for pod in own} == {bool(workload.earlier_size)}


@pytest.fixture(scope="module")
def small():
    """A trace without events, and its cluster."""
    trace = generate_trace("services", 1, 0, deployments=5)
    return trace, build_snapshot(trace, 1, PriceSource())


def list_pods(view, workload):
    return [pod for pod in view.sorted(kinds.PODS) if pod.metadata.labels["app"] == workload.name]


@pytest.mark.slow
def test_the_cluster_has_the_preferences_and_the_prices_of_its_trace(small):
    trace, snapshot = small

    for workload in trace.workloads:
        spec = list_pods(snapshot.store, workload)[0].spec
        assert bool(spec.affinity) == workload.has_anti_affinity
        assert bool(spec.topology_spread_constraints) == workload.has_soft_spread
    offerings = {kind.name: kind.offerings for kind in trace.catalog}
    assert [k.name for k in snapshot.types if not set(k.offerings) <= set(offerings[k.name])] == []
    assert snapshot.prices.endswith("spot drawn by the trace")


@pytest.mark.slow
def test_a_slow_workload_needs_its_start_time_after_a_rollout(small):
    trace, snapshot = small
    [slow] = (workload for workload in trace.workloads if workload.start_s)

    async def roll_out():
        async with TraceCluster(snapshot, mode="karpenter") as env:
            await env.karpenter().start()
            old = {pod.uid for pod in list_pods(env.ctx.store, slow)}
            await send_events(
                trace._replace(events=[RolloutEvent(0, slow.name, 2)]), env.api, env.clock
            )
            new = await until(
                env.server,
                lambda: [
                    p for p in list_pods(env.ctx.store, slow) if p.is_ready and p.uid not in old
                ],
                slow.start_s + 300,
            )
            return env.clock.now().since_s(new[0].status.start_time)

    assert virtual_time.run(roll_out()) == pytest.approx(slow.start_s, abs=3)


@pytest.mark.slow
def test_interruptions_take_only_their_spot_nodes_and_end_protected_pods(small):
    trace, snapshot = small
    view = snapshot.store

    def get_offering(node):
        return [
            node.metadata.labels[k] for k in (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
        ]

    pod = next(
        pod
        for pod in view.sorted(kinds.PODS)
        if not pod.is_daemon_or_static and names.SPOT in get_offering(view.node(pod.node_name))
    )
    offering = get_offering(view.node(pod.node_name))
    notices = [SpotInterruption(1 + number / 10, *offering[:2]) for number in range(10)]

    async def interrupt():
        async with TraceCluster(snapshot, mode="karpenter") as env:
            protection = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: names.TRUE}}}
            await env.api.patch(kinds.object_ref(pod), protection)
            never = {"spec": {"disruption": {"consolidateAfter": "Never"}}}
            await env.api.patch(kinds.NODE_POOLS.ref("default"), never)
            await env.karpenter().start()
            sending = asyncio.create_task(
                send_events(trace._replace(interruptions=notices), env.api, env.clock)
            )
            await env.clock.sleep(110)
            assert env.ctx.store.all(kinds.PODS)[pod.key].is_ready
            await sending
            await env.clock.sleep(90)
            return [node for node in view.sorted(kinds.NODES) if not env.ctx.store.node(node.name)]

    gone = virtual_time.run(interrupt())

    assert gone == [node for node in view.sorted(kinds.NODES) if get_offering(node) == offering]


@pytest.mark.slow
def test_each_breakage_leaves_its_workload_the_documented_pods(small):
    trace, snapshot = small
    replicated = [workload for workload in trace.workloads if workload.replicas > 1][:3]
    events = [BreakEvent(0, w.name, how) for w, how in zip(replicated, Breakage, strict=True)]

    async def break_workloads():
        async with TraceCluster(snapshot) as env:
            await send_events(trace._replace(events=events), env.api, env.clock)
            await env.clock.sleep(120)
            return env.ctx.store.sorted(kinds.PODS)

    pods = virtual_time.run(break_workloads())

    readiness = [[p.is_ready for p in pods if p.name.startswith(f"{w.name}-")] for w in replicated]
    expected = [(1, replicated[0].replicas), (1, 1), (0, replicated[2].replicas)]
    assert [(sum(ready), len(ready)) for ready in readiness] == expected
    lost = {image for pod in pods for image in pod.unpulled_images}
    affected = {pod.metadata.labels["app"] for pod in pods if lost.intersection(pod.images)}
    assert affected == {replicated[0].name}


@pytest.mark.slow
def test_a_pod_that_needs_minutes_to_stop_has_the_grace_period_for_it():
    trace = generate_trace("services", 1, 0, deployments=1)
    slow = trace.workloads[0]._replace(stop_s=200)
    snapshot = build_snapshot(trace._replace(workloads=(slow,)), 1, PriceSource())

    async def scale_to_zero():
        async with TraceCluster(snapshot) as env:
            deployment = kinds.DEPLOYMENTS.ref(slow.name, NAMESPACE)
            await env.api.patch(deployment, {"spec": {"replicas": 0}})
            await until(env.server, lambda: not list_pods(env.ctx.store, slow))
            return env.clock.now().mono

    assert virtual_time.run(scale_to_zero()) == pytest.approx(200, abs=3)


@pytest.mark.slow
def test_wide_on_demand_has_no_spot_node_and_half_a_cpu_of_daemons_on_each():
    trace = generate_trace("wide-on-demand", 1, 0, deployments=2)
    on_spot = tuple(workload._replace(allows_spot=True) for workload in trace.workloads)

    view = build_snapshot(trace._replace(workloads=on_spot), 1, PriceSource()).store

    nodes = view.sorted(kinds.NODES)
    assert {node.metadata.labels[names.CAPACITY_TYPE] for node in nodes} == {names.ON_DEMAND}
    for node in nodes:
        daemons = (pod for pod in view.pods_on(node.name) if pod.is_daemon_or_static)
        assert sum(pod_requests(pod)["cpu"] for pod in daemons) == 500


@pytest.mark.slow
def test_mixed_has_three_pools_volumes_and_jobs_that_finish():
    trace = generate_trace("mixed", 1, 0, deployments=8)
    snapshot = build_snapshot(trace, 1, PriceSource())
    job = JobStartEvent(0, "job-0", PodSize(10, 8), completions=2, run_s=20)

    async def play():
        async with TraceCluster(snapshot, mode="karpenter") as env:
            phases = []
            for event in (job, JobDeleteEvent(0, job.name)):
                await send_events(trace._replace(events=[event]), env.api, env.clock)
                await env.clock.sleep(60)
                phases.append([pod.status.phase for pod in list_pods(env.ctx.store, job)])
            return phases

    view = snapshot.store
    assert {n.node_pool_name for n in view.sorted(kinds.NODES)} == {"default", "data", "batch"}
    assert [bool(volume.spec.node_affinity) for volume in view.sorted(kinds.VOLUMES)] == [True] * 3
    assert sum(not pdb.status.disruptions_allowed for pdb in view.sorted(kinds.PDBS)) == 1
    assert virtual_time.run(play()) == [["Succeeded"] * 2, []]
