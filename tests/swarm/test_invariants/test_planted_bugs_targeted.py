"""Planted bugs that the swarm rarely triggers, each with a small targeted scenario.

With the bug an invariant is violated; without it the scenario passes.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from tests.invariants.audit import AuditedWrite
from tests.invariants.command_history import command_phase
from tests.invariants.liveness import check_liveness
from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import disruption_bugs, planted_bugs, provisioning_bugs, replacement_bugs
from tests.support.sim.machines import (
    POOL,
    create_node_with_pod,
    create_nodes,
    list_running,
    machine,
)
from tests.support.sim.simulated_cluster import V1ALPHA5, SimulatedCluster, with_cluster
from tests.swarm.chaos import Interceptor
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.environment import SimDelays
from unmoor.sim.node.kubelet import READY, STOP_SECONDS

TOLERATE_ALL = [{"operator": "Exists"}]
RED = kinds.PROVISIONERS.ref("red")
LARGE, SMALL = "m5.2xlarge", "m5.large"
PROPAGATION_S = 10.0
"""Longer than a process can take to see a change."""
END_S = 60.0
SLOW_BOOT = SimDelays(
    kubelet=msgspec.structs.replace(FAST_DELAYS.kubelet, boot_s=(5.0, 8.0)),
    machine=FAST_DELAYS.machine,
)
"""Machines take longer to boot than unmoor takes to act."""
SLOW: dict[str, Any] = {"terminationGracePeriodSeconds": 60, "annotations": {STOP_SECONDS: "40"}}
"""A pod that terminates slowly."""

Scenario = Callable[[SimulatedCluster], Awaitable[None]]


def patch_node_pool(cluster: SimulatedCluster, **fields: object) -> None:
    cluster.server.patch(RED, {"spec": fields})


def annotate(cluster: SimulatedCluster, ref: Ref, key: str, value: str | None) -> None:
    cluster.annotate(ref, {key: value})


def delete(cluster: SimulatedCluster, ref: Ref) -> None:
    cluster.server.delete(ref, DeleteOptions())


def node_ref(cluster: SimulatedCluster, app: str) -> Ref:
    [pod] = list_running(cluster, app)
    return kinds.NODES.ref(str(pod["spec"]["nodeName"]))


def set_consolidation(cluster: SimulatedCluster, *, is_on: bool = True) -> None:
    patch_node_pool(cluster, consolidation={"enabled": is_on})


def commands(cluster: SimulatedCluster, phase: str) -> list[JSON]:
    return [
        command for command in cluster.get_all(kinds.DISRUPTIONS) if command_phase(command) == phase
    ]


def deployment(name: str, cpu: str, replicas: int = 1, **pod: Any) -> tuple[Ref, JSON]:
    ref, body = objects.deployment(name, namespace=POOL, replicas=replicas, **pod)
    body["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
    return ref, body


async def configure(cluster: SimulatedCluster, **settings: str) -> None:
    cluster.server.patch(*objects.settings(NAMESPACE, **settings))
    await cluster.run_for(PROPAGATION_S)


async def label_new_nodes(cluster: SimulatedCluster, labels: dict[str, str]) -> None:
    await configure(cluster, featureGates__driftEnabled="false")
    patch_node_pool(cluster, labels=labels)


async def allow_small_nodes(cluster: SimulatedCluster) -> None:
    small = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [SMALL]}
    await label_new_nodes(cluster, {objects.POOL_LABEL: POOL})
    patch_node_pool(cluster, limits=None, requirements=[small])


async def create_two_full_nodes(cluster: SimulatedCluster, *deployments: tuple[Ref, JSON]) -> None:
    """Create two nodes with one pod each, which two commands may replace at once."""
    await create_nodes(cluster, machine("m1"), machine("m2"), unmoor__maxConcurrentCommands="2")
    cluster.create(*deployments)
    await cluster.until(lambda: len(list_running(cluster)) == 2)
    await allow_small_nodes(cluster)
    annotate(cluster, RED, names.BUDGETS, '[{"nodes": "2"}]')


async def expire_nodes(cluster: SimulatedCluster) -> None:
    """Let the nodes expire, and turn expiration off before their replacements do."""
    ttl_s = 30
    await cluster.run_for(ttl_s)
    patch_node_pool(cluster, ttlSecondsUntilExpired=ttl_s)
    await cluster.run_for(ttl_s - 1)
    patch_node_pool(cluster, ttlSecondsUntilExpired=None)


async def create_node_with_two_replicas(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, SMALL)
    cluster.server.patch(kinds.DEPLOYMENTS.ref("web", POOL), {"spec": {"replicas": 2}})
    await cluster.run_for(PROPAGATION_S)


# Scenarios.


async def node_is_replaced(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, SMALL)
    set_consolidation(cluster)


async def replacement_could_be_replaced(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, "m5.xlarge")
    await configure(cluster, unmoor__workloadMoveCooldown="30m")
    set_consolidation(cluster)
    await cluster.until(lambda: bool(commands(cluster, "Succeeded")))
    await cluster.run_for(END_S)
    await allow_small_nodes(cluster)


async def pdb_is_exhausted(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, SMALL)
    cluster.create(objects.pdb("web", namespace=POOL, app="web", maxUnavailable=0))
    await cluster.run_for(PROPAGATION_S)
    set_consolidation(cluster)


async def pod_is_protected(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, SMALL)
    [pod] = list_running(cluster, "web")
    pod_ref = kinds.PODS.ref(pod["metadata"]["name"], POOL)
    annotate(cluster, pod_ref, names.DO_NOT_EVICT, names.TRUE)
    await cluster.run_for(PROPAGATION_S)
    set_consolidation(cluster)


async def node_is_protected(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, LARGE, SMALL)
    annotate(cluster, node_ref(cluster, "web"), names.DO_NOT_DISRUPT, names.TRUE)
    await cluster.run_for(PROPAGATION_S)
    set_consolidation(cluster)


async def node_is_right_sized(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, SMALL, LARGE)
    set_consolidation(cluster)


async def consolidation_is_disabled_mid_command(cluster: SimulatedCluster) -> None:
    """Consolidation is disabled while the replacement is launching."""
    await create_node_with_pod(cluster, LARGE, SMALL)
    set_consolidation(cluster)
    await cluster.until(lambda: bool(commands(cluster, "Launching")))
    set_consolidation(cluster, is_on=False)


async def budget_is_used_by_slow_drain(cluster: SimulatedCluster) -> None:
    """The budget allows one node; a user has deleted one, and another is empty."""
    await create_nodes(cluster, machine("m1"), machine("m2"))
    cluster.create(objects.pod("slow", namespace=POOL, **SLOW))
    await cluster.until(lambda: len(list_running(cluster, "slow")) == 1)
    annotate(cluster, RED, names.BUDGETS, '[{"nodes": "1"}]')
    delete(cluster, node_ref(cluster, "slow"))
    await cluster.run_for(PROPAGATION_S)
    patch_node_pool(cluster, ttlSecondsAfterEmpty=1)


def has_marked_node(cluster: SimulatedCluster) -> bool:
    metadata = (node["metadata"] for node in cluster.get_all(kinds.NODES))
    return any(names.DISRUPTION in meta.get("annotations", {}) for meta in metadata)


async def pod_arrives_before_validation(cluster: SimulatedCluster) -> None:
    """A pod that tolerates the cordon is bound to an empty candidate."""
    await create_nodes(cluster, machine("m1"), timing__cordonPropagationDelay="20s")
    set_consolidation(cluster)
    await cluster.until(lambda: has_marked_node(cluster))
    do_not_evict = {names.DO_NOT_EVICT: names.TRUE}
    late = objects.pod("late", namespace=POOL, annotations=do_not_evict, tolerations=TOLERATE_ALL)
    cluster.create(late)


async def second_node_becomes_empty(cluster: SimulatedCluster) -> None:
    """Another node is launched, and stays empty, while a command runs."""
    await create_nodes(cluster, machine("m1"))
    patch_node_pool(cluster, ttlSecondsAfterEmpty=1)
    await cluster.until(lambda: bool(commands(cluster, "Pending")))
    cluster.create(machine("m2"))


async def user_cordoned_candidate(cluster: SimulatedCluster) -> None:
    """A command for a user-cordoned empty node is cancelled when a pod arrives."""
    await create_nodes(cluster, machine("m1"), timing__cordonPropagationDelay="20s")
    [node] = cluster.get_all(kinds.NODES)
    cordon = {"spec": {"unschedulable": True}}
    cluster.server.patch(kinds.NODES.ref(node["metadata"]["name"]), cordon)
    patch_node_pool(cluster, ttlSecondsAfterEmpty=1)
    await cluster.until(lambda: has_marked_node(cluster))
    cluster.create(objects.pod("late", namespace=POOL, tolerations=TOLERATE_ALL))


async def restart_after_validation(cluster: SimulatedCluster) -> None:
    """The process is killed after validation, and consolidation is then disabled."""
    await create_node_with_pod(cluster, LARGE, SMALL)

    def disconnect(_resource: object, entry: WriteRecord) -> None:
        if entry.obj["kind"] == "Disruption" and command_phase(entry.obj) == "Deleting":
            cluster.process.disconnect()

    cluster.server.observers.append(disconnect)
    set_consolidation(cluster)
    await cluster.until(lambda: bool(commands(cluster, "Deleting")))
    await cluster.process.kill()
    cluster.server.observers.remove(disconnect)
    set_consolidation(cluster, is_on=False)
    await cluster.process.start()


async def clock_jumps_during_termination(cluster: SimulatedCluster) -> None:
    await create_nodes(cluster, machine("m1"))
    cluster.create(objects.pod("slow", namespace=POOL, **SLOW))
    await cluster.until(lambda: len(list_running(cluster, "slow")) == 1)
    delete(cluster, node_ref(cluster, "slow"))
    await cluster.run_for(PROPAGATION_S)
    cluster.process.clock.skew_s = 3600.0


async def node_claim_is_deleted(cluster: SimulatedCluster) -> None:
    await create_nodes(cluster, machine("m1"))
    delete(cluster, kinds.MACHINES.ref("m1"))


async def pod_is_recreated_before_its_eviction(cluster: SimulatedCluster) -> None:
    """Of two pods that one step evicts, the second has just been recreated on another node."""
    await create_nodes(cluster, machine("m1"), machine("m2"))
    drained, other = (node["metadata"]["name"] for node in cluster.get_all(kinds.NODES))
    cluster.create(*(objects.pod(name, namespace=POOL, nodeName=drained) for name in "ab"))
    await cluster.until(lambda: len(list_running(cluster)) == 2)
    server, untouched = cluster.server, {"a", "b"}

    def recreate_second(write: AuditedWrite) -> None:
        if write.call.subresource == "eviction" and len(untouched) == 2:
            untouched.remove(write.call.ref.name)
            ref, body = objects.pod(min(untouched), namespace=POOL, nodeName=other)
            server.delete(ref, DeleteOptions(grace_s=0))
            server.create(ref, body)

    cluster.audit_log.add_listener(recreate_second)
    delete(cluster, kinds.NODES.ref(drained))


async def budget_closes_mid_command(cluster: SimulatedCluster) -> None:
    await node_is_replaced(cluster)
    await cluster.until(lambda: bool(commands(cluster, "Launching")))
    annotate(cluster, RED, names.BUDGETS, '[{"nodes": "0"}]')


async def node_is_briefly_unhealthy(cluster: SimulatedCluster) -> None:
    await create_node_with_pod(cluster, SMALL)
    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "10m"}]'
    annotate(cluster, RED, names.REPAIR, rules)
    ref, [node] = node_ref(cluster, "web"), cluster.get_all(kinds.NODES)
    since = rfc3339(cluster.truth.now())
    deadlock = {"type": "KernelDeadlock", "status": "True", "lastTransitionTime": since}
    status = {"conditions": [*node["status"]["conditions"], deadlock]}
    cluster.server.patch(ref, {"status": status}, subresource="status")


async def two_nodes_of_one_workload_expire(cluster: SimulatedCluster) -> None:
    """The second node loses its protection while the first is being replaced."""
    await create_two_full_nodes(cluster, deployment("web", "1500m", replicas=2))
    await configure(cluster, unmoor__workloadMoveCooldown="30m")
    second = kinds.NODES.ref(cluster.get_all(kinds.NODES)[1]["metadata"]["name"])
    annotate(cluster, second, names.DO_NOT_DISRUPT, names.TRUE)
    expiration = asyncio.create_task(expire_nodes(cluster))
    await cluster.until(lambda: bool(commands(cluster, "Launching")))
    annotate(cluster, second, names.DO_NOT_DISRUPT, None)
    await expiration


async def nodes_in_two_domains_expire(cluster: SimulatedCluster) -> None:
    await create_two_full_nodes(cluster, *(deployment(name, "1500m", **SLOW) for name in "ab"))
    annotate(cluster, RED, names.ROLLOUT_TOPOLOGY_KEY, names.HOSTNAME)
    await expire_nodes(cluster)


async def node_with_both_replicas_expires(cluster: SimulatedCluster) -> None:
    await create_node_with_two_replicas(cluster)
    await expire_nodes(cluster)


async def moved_replica_stays_unready(cluster: SimulatedCluster) -> None:
    """Consolidation moves both replicas to a node on which no pod becomes ready."""
    await create_node_with_two_replicas(cluster)
    await label_new_nodes(cluster, {READY: "false"})
    await configure(cluster, timing__drainPollInterval="10s", timing__disruptionInterval="10s")
    set_consolidation(cluster)
    await cluster.until(lambda: bool(commands(cluster, "Deleting")))
    await cluster.run_for(cluster.checker.tolerances.last_replica_wait_s)
    set_consolidation(cluster, is_on=False)


async def larger_pod_arrives_during_a_launch(cluster: SimulatedCluster) -> None:
    """Either pod fits on the Machine that is launched for the first, but not both."""
    await create_nodes(cluster)
    await allow_small_nodes(cluster)
    cluster.create(deployment("first", "1", nodeSelector={}))
    await cluster.until(lambda: bool(cluster.get_all(kinds.INSTANCES)))
    await cluster.run_for(2)  # A NodeClaim that has just changed is an excuse.
    cluster.create(deployment("larger", "1500m"))


BUGS: list[tuple[type[Interceptor], Scenario, str]] = [
    (replacement_bugs.ReplacementNotAwaited, node_is_replaced, "a-node-goes-for-a-reason"),
    (
        replacement_bugs.ReplacementNotReleased,
        consolidation_is_disabled_mid_command,
        "no-machine-waits-for-a-command",
    ),
    (planted_bugs.AnnotationLeft, consolidation_is_disabled_mid_command, "nothing-of-ours-is-left"),
    (planted_bugs.RunningCommandForgotten, second_node_becomes_empty, "one-command-at-a-time"),
    (planted_bugs.AnyCordonRemoved, user_cordoned_candidate, "a-cordon-of-a-person-stays"),
    (disruption_bugs.CordonLeft, consolidation_is_disabled_mid_command, "nothing-of-ours-is-left"),
    (disruption_bugs.PricesReversed, node_is_right_sized, "no-bill-rises"),
    (disruption_bugs.ExhaustedPdbIgnored, pdb_is_exhausted, "what-is-protected-stays"),
    (disruption_bugs.DoNotEvictIgnored, pod_is_protected, "what-is-protected-stays"),
    (disruption_bugs.ProtectedNodeIgnored, node_is_protected, "what-is-protected-stays"),
    (
        disruption_bugs.DisruptingNodesNotCounted,
        budget_is_used_by_slow_drain,
        "budgets-of-nodes-hold",
    ),
    (
        disruption_bugs.StaleValidation,
        pod_arrives_before_validation,
        "what-is-protected-stays",
    ),
    (
        disruption_bugs.DeletingCommandAssumedDone,
        restart_after_validation,
        "no-command-is-half-done",
    ),
    (planted_bugs.ClockTrusted, clock_jumps_during_termination, "no-machine-ended-under-a-pod"),
    (planted_bugs.TerminationSkipped, node_claim_is_deleted, "no-instance-is-leaked"),
    (
        planted_bugs.NoUidPrecondition,
        pod_is_recreated_before_its_eviction,
        "nothing-that-is-not-ours",
    ),
    (disruption_bugs.CooldownIgnored, replacement_could_be_replaced, "a-workload-is-moved-once"),
    (disruption_bugs.NodeBudgetIgnored, budget_is_used_by_slow_drain, "budgets-of-nodes-hold"),
    (
        disruption_bugs.BudgetCheckedOnlyOnce,
        budget_closes_mid_command,
        "no-drain-starts-beyond-its-budget",
    ),
    (
        disruption_bugs.RepairRulesShortened,
        node_is_briefly_unhealthy,
        "repair-takes-one-unhealthy-node",
    ),
    (
        disruption_bugs.RunningCommandsIgnored,
        two_nodes_of_one_workload_expire,
        "no-capacity-is-promised-twice",
    ),
    (disruption_bugs.TopologyKeyIgnored, nodes_in_two_domains_expire, "drains-stay-in-one-domain"),
    (
        disruption_bugs.LastReplicaEvicted,
        node_with_both_replicas_expires,
        "one-replica-stays-ready",
    ),
    (
        disruption_bugs.LastReplicaEvicted,
        moved_replica_stays_unready,
        "consolidation-keeps-a-replica",
    ),
    (
        provisioning_bugs.NominationsForgotten,
        larger_pod_arrives_during_a_launch,
        "a-pod-gets-one-machine",
    ),
]
"""(bug, scenario, violated invariant)."""


@pytest.mark.parametrize(
    ("bug", "scenario", "invariant"), [pytest.param(b, w, r, id=b.__name__) for b, w, r in BUGS]
)
@with_cluster(V1ALPHA5, delays=SLOW_BOOT)
async def test_a_planted_bug_is_found(cluster, bug, scenario, invariant):
    def is_violated():
        return any(violation.invariant == invariant for violation in cluster.checker.violations)

    cluster.plant(bug())
    await cluster.start(**SETTINGS)
    await scenario(cluster)
    end_s = cluster.now_s() + END_S
    await cluster.until(lambda: is_violated() or cluster.now_s() >= end_s, END_S)

    gaps = check_liveness(cluster.truth, cluster.checker.history)
    assert is_violated() or invariant in {name for name, *_ in gaps}


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(scenario, id=scenario.__name__)
        for scenario in dict.fromkeys(w for _, w, _ in BUGS)
    ],
)
@with_cluster(V1ALPHA5, delays=SLOW_BOOT)
async def test_scenario_passes_without_a_bug(cluster, scenario):
    await cluster.start(**SETTINGS)
    await scenario(cluster)
    await cluster.run_for(END_S)

    assert check_liveness(cluster.truth, cluster.checker.history) == []
