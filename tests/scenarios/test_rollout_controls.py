"""The pace, the topology key, the windows of pods and long rollouts, standalone in virtual time."""

import json
from datetime import timedelta
from itertools import groupby, pairwise

import pytest

from tests.support.scenarios import fleet, objects
from tests.support.scenarios.fleet import POOL, REPLICAS
from tests.support.sim.simulated_cluster import STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.cluster import SPOT_WARNING
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.moment import rfc3339
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.estimate import Control, estimate_drift

pytestmark = pytest.mark.slow

SPREAD = {
    "topologySpreadConstraints": [
        {
            "maxSkew": 1,
            "topologyKey": names.ZONE,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "web"}},
        }
    ]
}


def annotate(cluster, key, value, ref=kinds.NODE_POOLS.ref(POOL)):
    cluster.annotate(ref, {key: value})


def set_namespace_window(cluster, start, end):
    window = json.dumps([{"start": f"{start:%H:%M}", "end": f"{end:%H:%M}"}])
    annotate(cluster, names.MAINTENANCE_WINDOWS, window, kinds.NAMESPACES.ref(POOL))


def on_each_drain(cluster, action):
    """Call ``action`` with each command as it passes validation, before unmoor's next write."""
    seen = set()

    def check(_write):
        for command in cluster.commands.values():
            if command.phase is DisruptionPhase.DELETING and command.uid not in seen:
                seen.add(command.uid)
                action(command)

    cluster.audit_log.add_listener(check)


def list_drains(cluster):
    return [command for command in cluster.commands.values() if command.has_drained]


@with_cluster(STANDALONE)
async def test_a_pace_holds_across_a_restart_and_its_estimate_comes_true(cluster):
    await fleet.start(cluster)
    annotate(cluster, names.PACE, "5m")
    fleet.edit(cluster, "2")
    await cluster.until(lambda: any(c.status.finished_at for c in cluster.commands.values()))
    await cluster.start()
    await cluster.run_for(20)
    estimate = estimate_drift(DisruptionContext(cluster.view.freeze(), cluster.env.clock.now()))[
        POOL
    ]
    await fleet.expect_rolled(cluster, "2")

    assert fleet.list_sizes(cluster) == [1, 2, 2]
    gaps = [b.created_at - a.status.drained_at for a, b in pairwise(list_drains(cluster))]
    assert all(timedelta(seconds=299) <= gap < timedelta(minutes=6) for gap in gaps), gaps
    assert estimate.control is Control.PACE
    assert abs(estimate.ends_at - cluster.env.clock.now().wall) < timedelta(minutes=1)


@with_cluster(STANDALONE)
async def test_a_rollout_finishes_each_zone_before_the_next_despite_a_restart(cluster):
    await fleet.start(cluster, pod_spec=SPREAD)
    zones = {
        node.name: node.metadata.labels[names.ZONE] for node in cluster.view.sorted(kinds.NODES)
    }
    annotate(cluster, names.ROLLOUT_TOPOLOGY_KEY, "zone")
    fleet.patch(cluster, {"spec": {"disruption": {"budgets": [{"nodes": "100%"}]}}})
    fleet.edit(cluster, "2")
    await cluster.until(lambda: len(fleet.list_sizes(cluster)) == 2)
    await cluster.start()
    await fleet.expect_rolled(cluster, "2")

    drains = list_drains(cluster)
    drained = [{zones[node.name] for node in command.nodes} for command in drains]
    assert [len(zone) for zone, _ in groupby(drained)] == [1, 1, 1]
    for earlier, later in pairwise(drains):
        is_next_zone = earlier.spec.domains != later.spec.domains
        finished_at = earlier.status.finished_at.replace(microsecond=0)
        assert not is_next_zone or finished_at <= later.created_at


@pytest.mark.parametrize("is_deleted", [False, True])
@with_cluster(STANDALONE)
async def test_a_stalled_drain_resumes_after_that_of_another_zone_unless_its_node_is_deleted(
    cluster, is_deleted
):
    await fleet.start(cluster, timing__drainStallTimeout="2m", unmoor__driftCanary="false")
    server, blocked = cluster.server, []

    def block_evictions(command):
        [pod] = cluster.view.pods_on(command.nodes[0].name)
        blocked.append(pod)
        labels = {"metadata": {"labels": {"kept": pod.name}}}
        server.patch(kinds.PODS.ref(pod.name, POOL), labels)
        spec = {"minAvailable": 1, "selector": {"matchLabels": {"kept": pod.name}}}
        pdb = {"metadata": {"name": pod.name}, "spec": spec}
        server.create(kinds.PDBS.ref(pod.name, POOL), pdb)

    def is_running(pod):
        return any(p.uid == pod.uid and not p.is_deleting for p in cluster.view.sorted(kinds.PODS))

    # The second workload shares no lock with the first, and is alone in its zone.
    ref, other = build_spare_workload()
    other["spec"]["replicas"] = 1
    cluster.server.patch(kinds.DEPLOYMENTS.ref("web", POOL), {"spec": {"replicas": 1}})
    await cluster.until(lambda: len(fleet.get_nodes(cluster)) == 1)
    [zone] = (node.metadata.labels[names.ZONE] for node in cluster.view.sorted(kinds.NODES))
    term = {"matchExpressions": [{"key": names.ZONE, "operator": "NotIn", "values": [zone]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    other["spec"]["template"]["spec"]["affinity"] = {"nodeAffinity": required}
    server.create(ref, other)
    await cluster.until(lambda: cluster.count_ready() == 2, 60)
    annotate(cluster, names.ROLLOUT_TOPOLOGY_KEY, "zone")
    on_each_drain(cluster, block_evictions)
    fleet.edit(cluster, "2")
    await cluster.until(lambda: len(blocked) == 2)
    first, second = blocked

    server.delete(kinds.PDBS.ref(first.name, POOL))
    if is_deleted:
        server.delete(kinds.NODES.ref(first.node_name))
    await cluster.run_for(90)
    assert is_running(first) is not is_deleted
    server.delete(kinds.PDBS.ref(second.name, POOL))
    await cluster.until(
        lambda: fleet.get_nodes(cluster).isdisjoint({first.node_name, second.node_name}), 300
    )


@pytest.mark.parametrize("has_waited", [False, True])
@with_cluster(STANDALONE)
async def test_a_drain_stops_when_the_window_of_its_pod_closes_and_goes_on_in_the_next(
    cluster, has_waited
):
    """With ``has_waited``, the nodes are past the deadline of a wait that had another cause."""
    await fleet.start(cluster)
    ref = kinds.PDBS.ref("web", POOL)
    pods = {pod.uid for pod in cluster.view.sorted(kinds.PODS)}
    start = cluster.env.clock.now().wall.replace(second=0, microsecond=0) + timedelta(minutes=3)
    set_namespace_window(cluster, start, start + timedelta(minutes=5))

    def block_evictions(_command):
        if len(cluster.commands) == 1:
            spec = {"maxUnavailable": 0, "selector": {"matchLabels": {"app": "web"}}}
            cluster.server.create(ref, {"metadata": {"name": "web"}, "spec": spec})

    on_each_drain(cluster, block_evictions)
    fleet.edit(cluster, "2")
    await cluster.run_for(60)
    if has_waited:
        since = rfc3339(start - timedelta(days=4))
        for name in fleet.get_nodes(cluster):
            annotate(cluster, names.WAITING_SINCE, since, kinds.NODES.ref(name))
    await cluster.run_for(440)
    cluster.server.delete(ref)
    await cluster.run_for(120)

    [command] = cluster.commands.values()
    assert start <= command.created_at
    assert command.phase is DisruptionPhase.CANCELLED
    assert "no window of pod" in next(iter(command.status.excluded.values())).message
    assert pods <= {pod.uid for pod in cluster.view.sorted(kinds.PODS)}
    set_namespace_window(cluster, start, start + timedelta(hours=2))
    await cluster.until(
        lambda: pods.isdisjoint(pod.uid for pod in cluster.view.sorted(kinds.PODS)), 1200
    )


@with_cluster(STANDALONE)
async def test_windows_that_never_overlap_hold_a_drifted_node_until_its_deadline(cluster):
    await fleet.start(cluster, unmoor__maxWait="5m")
    now = cluster.env.clock.now().wall
    own = {"start": f"{now:%H:%M}", "end": f"{now + timedelta(hours=2):%H:%M}"}
    annotate(cluster, names.MAINTENANCE_WINDOWS, json.dumps([own]))
    set_namespace_window(cluster, now + timedelta(hours=3), now + timedelta(hours=4))
    fleet.edit(cluster, "2")
    await cluster.run_for(290)

    assert fleet.list_sizes(cluster) == []
    [message] = cluster.list_events("WaitDeadlineSet", min(fleet.get_nodes(cluster)))
    assert f"the windows of namespace/{POOL} never leave" in message
    await fleet.expect_rolled(cluster, "2")


async def close_window_during_forced_drain(cluster):
    """Return the UIDs of the pods from before that drain."""
    fleet.patch(cluster, {"spec": {"template": {"spec": {"terminationGracePeriod": "10m"}}}})
    old = fleet.get_nodes(cluster)
    await cluster.until(lambda: old.isdisjoint(fleet.get_nodes(cluster)), 1200)
    await cluster.until(lambda: all(command.is_finished for command in cluster.commands.values()))
    now, pods = cluster.env.clock.now().wall, {pod.uid for pod in cluster.view.sorted(kinds.PODS)}

    def close_window(_command):
        start, end = (f"{now + timedelta(hours=hours):%H:%M}" for hours in (3, 4))
        closed = {names.MAINTENANCE_WINDOWS: json.dumps({"start": start, "end": end})}
        cluster.annotate(kinds.NAMESPACES.ref(POOL), closed)

    on_each_drain(cluster, close_window)
    fleet.edit(cluster, "2")
    return pods


@with_cluster(STANDALONE)
async def test_a_request_for_repair_ends_the_wait_of_a_forced_drain_for_a_window(cluster):
    await fleet.start(cluster)
    await close_window_during_forced_drain(cluster)
    await cluster.run_for(180)
    [name] = (node.name for node in cluster.view.sorted(kinds.NODES) if node.is_deleting)

    annotate(cluster, names.REPLACE, names.TRUE, kinds.NODES.ref(name))

    await cluster.until(lambda: cluster.view.node(name) is None, 120)


@with_cluster(STANDALONE)
async def test_a_forced_drain_keeps_a_pod_whose_window_has_closed_until_its_deadline(cluster):
    await fleet.start(cluster)
    pods = await close_window_during_forced_drain(cluster)
    await cluster.run_for(540)
    assert pods <= {pod.uid for pod in cluster.view.sorted(kinds.PODS)}
    await cluster.run_for(180)
    assert len(pods - {pod.uid for pod in cluster.view.sorted(kinds.PODS)}) == 1


@with_cluster(STANDALONE)
async def test_a_closed_window_does_not_delay_the_deletion_of_a_node(cluster):
    await fleet.start(cluster)
    now, name = cluster.env.clock.now().wall, min(fleet.get_nodes(cluster))
    set_namespace_window(cluster, now + timedelta(hours=3), now + timedelta(hours=4))

    cluster.server.delete(kinds.NODES.ref(name))

    await cluster.until(lambda: name not in fleet.get_nodes(cluster), 120)


@with_cluster(STANDALONE)
async def test_a_closed_window_and_a_pace_do_not_delay_a_spot_interruption(cluster):
    await fleet.start(cluster, aws__interruptionQueueName="interruptions")
    now, old = cluster.env.clock.now().wall, fleet.get_nodes(cluster)
    cluster.interruptions = cluster.env.cloud.interruptions(cluster.env.clock)
    await cluster.start()
    annotate(cluster, names.PACE, "5h")
    fleet.edit(cluster, "2")
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    set_namespace_window(cluster, now + timedelta(hours=3), now + timedelta(hours=4))
    await cluster.run_for(120)
    name = min(old & fleet.get_nodes(cluster))

    cluster.checker.interrupted.add(name)
    await cluster.env.machines.send_notice(name, SPOT_WARNING)

    # The cloud itself reclaims the instance only after two minutes.
    await cluster.until(lambda: name not in fleet.get_nodes(cluster), 60)
    assert fleet.list_sizes(cluster) == [1]


@with_cluster(STANDALONE)
async def test_a_pod_that_returns_to_its_node_in_an_open_window_does_not_keep_the_node(cluster):
    await fleet.start(cluster)
    now, name = cluster.env.clock.now().wall, min(fleet.get_nodes(cluster))
    set_namespace_window(cluster, now - timedelta(hours=1), now + timedelta(hours=4))
    ref, sticky = objects.deployment("sticky", namespace=POOL, replicas=1)
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
    preferred = [{"weight": 100, "preference": term}]
    sticky["spec"]["template"]["spec"] = {
        "containers": [{"name": "sticky", "image": "sticky"}],
        "tolerations": [{"operator": "Exists"}],
        "affinity": {
            "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
        },
    }
    cluster.server.create(ref, sticky)
    await cluster.run_for(30)
    fleet.edit(cluster, "2")
    seen = set()

    def is_gone():
        seen.update(pod.uid for pod in cluster.view.pods_on(name))
        assert len(seen) < 20, "the pod is evicted again and again"
        return cluster.view.node(name) is None

    await cluster.until(is_gone, 1200)


def build_spare_workload():
    ref, spare = objects.deployment("spare", namespace=POOL, replicas=0)
    container = {"name": "spare", "image": "spare", "resources": {"requests": {"cpu": "1500m"}}}
    spare["spec"]["template"]["spec"] = {"containers": [container]}
    return ref, spare


@with_cluster(STANDALONE)
async def test_a_long_rollout_lets_an_empty_node_go_before_it_ends(cluster):
    await fleet.start(cluster)
    cluster.create(build_spare_workload())
    spare = kinds.DEPLOYMENTS.ref("spare", POOL)
    fleet.patch(cluster, {"spec": {"disruption": {"budgets": [{"nodes": "1"}]}}})
    annotate(cluster, names.PACE, "15m")
    fleet.edit(cluster, "2")
    await cluster.until(lambda: len(fleet.list_sizes(cluster)) == 3, 2400)
    await cluster.run_for(120)
    cluster.server.patch(spare, {"spec": {"replicas": 2}})
    await cluster.until(lambda: len(fleet.get_nodes(cluster)) == REPLICAS + 2)
    await cluster.run_for(60)
    cluster.server.patch(spare, {"spec": {"replicas": 0}})
    await cluster.until(lambda: len(fleet.list_sizes(cluster)) == 4, 1200)

    assert [command.spec.method for command in cluster.commands.values()][2:] == [
        "drift",
        "consolidation",
    ]
