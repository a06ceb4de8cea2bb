"""Planted bugs that the swarm rarely triggers, each with a small targeted scenario.

With the bug an invariant is violated; without it the scenario passes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import disruption_bugs, planted_bugs, provisioning_bugs, replacement_bugs
from tests.support.sim.crash_harness import POOL, CrashHarness, create_node_with_pod, machine
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import DeleteOptions
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.environment import SimDelays
from unmoor.sim.invariants.audit import AuditedWrite
from unmoor.sim.invariants.command_history import command_phase
from unmoor.sim.invariants.nominations import NominationChecker, extract_nominations
from unmoor.sim.node.kubelet import READY, STOP_SECONDS
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.sim.virtual_time import run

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

Scenario = Callable[[CrashHarness], Awaitable[None]]


async def patch_node_pool(harness: CrashHarness, **fields: object) -> None:
    await harness.env.api.patch(RED, {"spec": fields})


async def annotate(harness: CrashHarness, ref: Ref, key: str, value: str | None) -> None:
    await harness.env.api.patch(ref, {"metadata": {"annotations": {key: value}}})


async def delete(harness: CrashHarness, ref: Ref) -> None:
    await harness.env.api.delete(ref, DeleteOptions())


def node_ref(harness: CrashHarness, app: str) -> Ref:
    [pod] = harness.running(app)
    return kinds.NODES.ref(str(pod["spec"]["nodeName"]))


async def set_consolidation(harness: CrashHarness, *, is_on: bool = True) -> None:
    await patch_node_pool(harness, consolidation={"enabled": is_on})


def commands(harness: CrashHarness, phase: str) -> list[JSON]:
    return [command for command in harness.all("Disruption") if command_phase(command) == phase]


def deployment(name: str, cpu: str, replicas: int = 1, **pod: Any) -> tuple[Ref, JSON]:
    ref, body = objects.deployment(name, namespace=POOL, replicas=replicas, **pod)
    body["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
    return ref, body


async def configure(harness: CrashHarness, **settings: str) -> None:
    await harness.env.api.patch(*objects.settings(NAMESPACE, **settings))
    await harness.env.clock.sleep(PROPAGATION_S)


async def label_new_nodes(harness: CrashHarness, labels: dict[str, str]) -> None:
    await configure(harness, featureGates__driftEnabled="false")
    await patch_node_pool(harness, labels=labels)


async def allow_small_nodes(harness: CrashHarness) -> None:
    small = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [SMALL]}
    await label_new_nodes(harness, {objects.POOL_LABEL: POOL})
    await patch_node_pool(harness, limits=None, requirements=[small])


async def create_two_full_nodes(harness: CrashHarness, *deployments: tuple[Ref, JSON]) -> None:
    """Create two nodes with one pod each, which two commands may replace at once."""
    harness.checker.tolerances.max_concurrent_commands = 2
    await harness.create_nodes(machine("m1"), machine("m2"), unmoor__maxConcurrentCommands="2")
    await harness.apply(*deployments)
    await harness.until(lambda: len(harness.running()) == 2)
    await allow_small_nodes(harness)
    await annotate(harness, RED, names.BUDGETS, '[{"nodes": "2"}]')


async def expire_nodes(harness: CrashHarness) -> None:
    """Let the nodes expire, and turn expiration off before their replacements do."""
    ttl_s = 30
    await harness.env.clock.sleep(ttl_s)
    await patch_node_pool(harness, ttlSecondsUntilExpired=ttl_s)
    await harness.env.clock.sleep(ttl_s - 1)
    await patch_node_pool(harness, ttlSecondsUntilExpired=None)


async def create_node_with_two_replicas(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    await harness.env.api.patch(kinds.DEPLOYMENTS.ref("web", POOL), {"spec": {"replicas": 2}})
    await harness.env.clock.sleep(PROPAGATION_S)


# Scenarios.


async def node_is_replaced(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    await set_consolidation(harness)


async def replacement_could_be_replaced(harness: CrashHarness) -> None:
    harness.checker.tolerances.cooldown_s = 1800.0
    await create_node_with_pod(harness, LARGE, "m5.xlarge")
    await configure(harness, unmoor__workloadMoveCooldown="30m")
    await set_consolidation(harness)
    await harness.until(lambda: bool(commands(harness, "Succeeded")))
    await harness.env.clock.sleep(END_S)
    await allow_small_nodes(harness)


async def pdb_is_exhausted(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    await harness.apply(objects.pdb("web", namespace=POOL, app="web", maxUnavailable=0))
    await harness.env.clock.sleep(PROPAGATION_S)
    await set_consolidation(harness)


async def pod_is_protected(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    [pod] = harness.running("web")
    pod_ref = kinds.PODS.ref(pod["metadata"]["name"], POOL)
    await annotate(harness, pod_ref, names.DO_NOT_EVICT, names.TRUE)
    await harness.env.clock.sleep(PROPAGATION_S)
    await set_consolidation(harness)


async def node_is_protected(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    await annotate(harness, node_ref(harness, "web"), names.DO_NOT_DISRUPT, names.TRUE)
    await harness.env.clock.sleep(PROPAGATION_S)
    await set_consolidation(harness)


async def node_is_right_sized(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, SMALL, LARGE)
    await set_consolidation(harness)


async def consolidation_is_disabled_mid_command(harness: CrashHarness) -> None:
    """Consolidation is disabled while the replacement is launching."""
    await create_node_with_pod(harness, LARGE, SMALL)
    await set_consolidation(harness)
    await harness.until(lambda: bool(commands(harness, "Launching")))
    await set_consolidation(harness, is_on=False)


async def budget_is_used_by_slow_drain(harness: CrashHarness) -> None:
    """The budget allows one node; a user has deleted one, and another is empty."""
    await harness.create_nodes(machine("m1"), machine("m2"))
    await harness.apply(objects.pod("slow", namespace=POOL, **SLOW))
    await harness.until(lambda: len(harness.running("slow")) == 1)
    await annotate(harness, RED, names.BUDGETS, '[{"nodes": "1"}]')
    await delete(harness, node_ref(harness, "slow"))
    await harness.env.clock.sleep(PROPAGATION_S)
    await patch_node_pool(harness, ttlSecondsAfterEmpty=1)


async def pod_arrives_before_validation(harness: CrashHarness) -> None:
    """A pod that tolerates the cordon is bound to an empty candidate."""
    await harness.create_nodes(machine("m1"), timing__cordonPropagationDelay="20s")
    await set_consolidation(harness)
    await harness.until(lambda: bool(commands(harness, "Pending")))
    do_not_evict = {names.DO_NOT_EVICT: names.TRUE}
    late = objects.pod("late", namespace=POOL, annotations=do_not_evict, tolerations=TOLERATE_ALL)
    await harness.apply(late)


async def user_cordoned_candidate(harness: CrashHarness) -> None:
    """A command for a user-cordoned empty node is cancelled when a pod arrives."""
    await harness.create_nodes(machine("m1"), timing__cordonPropagationDelay="20s")
    [node] = harness.all("Node")
    cordon = {"spec": {"unschedulable": True}}
    await harness.env.api.patch(kinds.NODES.ref(node["metadata"]["name"]), cordon)
    await patch_node_pool(harness, ttlSecondsAfterEmpty=1)
    await harness.until(lambda: bool(commands(harness, "Pending")))
    await harness.apply(objects.pod("late", namespace=POOL, tolerations=TOLERATE_ALL))


async def restart_after_validation(harness: CrashHarness) -> None:
    """The process is killed after validation, and consolidation is then disabled."""
    await create_node_with_pod(harness, LARGE, SMALL)

    def disconnect(_resource: object, entry: WriteRecord) -> None:
        if entry.obj["kind"] == "Disruption" and command_phase(entry.obj) == "Deleting":
            harness.process.disconnect()

    harness.env.server.observers.append(disconnect)
    await set_consolidation(harness)
    await harness.until(lambda: bool(commands(harness, "Deleting")))
    await harness.process.kill()
    harness.env.server.observers.remove(disconnect)
    await set_consolidation(harness, is_on=False)
    await harness.process.start()


async def clock_jumps_during_termination(harness: CrashHarness) -> None:
    await harness.create_nodes(machine("m1"))
    await harness.apply(objects.pod("slow", namespace=POOL, **SLOW))
    await harness.until(lambda: len(harness.running("slow")) == 1)
    await delete(harness, node_ref(harness, "slow"))
    await harness.env.clock.sleep(PROPAGATION_S)
    harness.process.clock.skew_s = 3600.0


async def node_claim_is_deleted(harness: CrashHarness) -> None:
    await harness.create_nodes(machine("m1"))
    await delete(harness, kinds.MACHINES.ref("m1"))


async def pod_is_recreated_before_its_eviction(harness: CrashHarness) -> None:
    """Of two pods that one step evicts, the second has just been recreated on another node."""
    await harness.create_nodes(machine("m1"), machine("m2"))
    drained, other = (node["metadata"]["name"] for node in harness.all("Node"))
    await harness.apply(*(objects.pod(name, namespace=POOL, nodeName=drained) for name in "ab"))
    await harness.until(lambda: len(harness.running()) == 2)
    server, untouched = harness.env.server, {"a", "b"}

    def recreate_second(write: AuditedWrite) -> None:
        if write.call.subresource == "eviction" and len(untouched) == 2:
            untouched.remove(write.call.ref.name)
            ref, body = objects.pod(min(untouched), namespace=POOL, nodeName=other)
            server.delete(ref, DeleteOptions(grace_s=0))
            server.create(ref, body)

    harness.audit_log.add_listener(recreate_second)
    await delete(harness, kinds.NODES.ref(drained))


async def budget_closes_mid_command(harness: CrashHarness) -> None:
    await node_is_replaced(harness)
    await harness.until(lambda: bool(commands(harness, "Launching")))
    await annotate(harness, RED, names.BUDGETS, '[{"nodes": "0"}]')


async def node_is_briefly_unhealthy(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, SMALL)
    rules = '[{"type": "KernelDeadlock", "status": "True", "for": "10m"}]'
    await annotate(harness, RED, names.REPAIR, rules)
    ref, [node] = node_ref(harness, "web"), harness.all("Node")
    since = rfc3339(harness.truth.now())
    deadlock = {"type": "KernelDeadlock", "status": "True", "lastTransitionTime": since}
    status = {"conditions": [*node["status"]["conditions"], deadlock]}
    await harness.env.api.patch(ref, {"status": status}, subresource="status")


async def two_nodes_of_one_workload_expire(harness: CrashHarness) -> None:
    """The second node loses its protection while the first is being replaced."""
    await create_two_full_nodes(harness, deployment("web", "1500m", replicas=2))
    await configure(harness, unmoor__workloadMoveCooldown="30m")
    second = kinds.NODES.ref(harness.all("Node")[1]["metadata"]["name"])
    await annotate(harness, second, names.DO_NOT_DISRUPT, names.TRUE)
    expiration = asyncio.create_task(expire_nodes(harness))
    await harness.until(lambda: bool(commands(harness, "Launching")))
    await annotate(harness, second, names.DO_NOT_DISRUPT, None)
    await expiration


async def nodes_in_two_domains_expire(harness: CrashHarness) -> None:
    await create_two_full_nodes(harness, *(deployment(name, "1500m", **SLOW) for name in "ab"))
    await annotate(harness, RED, names.ROLLOUT_TOPOLOGY_KEY, names.HOSTNAME)
    await expire_nodes(harness)


async def node_with_both_replicas_expires(harness: CrashHarness) -> None:
    await create_node_with_two_replicas(harness)
    await expire_nodes(harness)


async def moved_replica_stays_unready(harness: CrashHarness) -> None:
    """Consolidation moves both replicas to a node on which no pod becomes ready."""
    await create_node_with_two_replicas(harness)
    await label_new_nodes(harness, {READY: "false"})
    await configure(harness, timing__drainPollInterval="10s", timing__disruptionInterval="10s")
    await set_consolidation(harness)
    await harness.until(lambda: bool(commands(harness, "Deleting")))
    await harness.env.clock.sleep(harness.checker.tolerances.last_replica_wait_s)
    await set_consolidation(harness, is_on=False)


async def larger_pod_arrives_during_a_launch(harness: CrashHarness) -> None:
    """Either pod fits on the Machine that is launched for the first, but not both."""
    await harness.create_nodes()
    await allow_small_nodes(harness)
    await harness.apply(deployment("first", "1", nodeSelector={}))
    await harness.until(lambda: bool(harness.all("Instance")))
    await harness.env.clock.sleep(2)  # A NodeClaim that has just changed is an excuse.
    await harness.apply(deployment("larger", "1500m"))


BUGS: list[tuple[type[Interceptor], Scenario, str]] = [
    (replacement_bugs.ReplacementNotAwaited, node_is_replaced, "a-node-goes-for-a-reason"),
    (
        replacement_bugs.ReplacementNotReleased,
        consolidation_is_disabled_mid_command,
        "no-machine-waits-for-a-command",
    ),
    (planted_bugs.AnnotationLeft, consolidation_is_disabled_mid_command, "nothing-of-ours-is-left"),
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
        disruption_bugs.ConsolidationWaitEnds,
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
def test_a_planted_bug_is_found(bug: type[Interceptor], scenario: Scenario, invariant: str) -> None:
    assert invariant in run_scenario(scenario, bug())[0]


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(scenario, id=scenario.__name__)
        for scenario in dict.fromkeys(w for _, w, _ in BUGS)
    ],
)
def test_scenario_passes_without_a_bug(scenario: Scenario) -> None:
    assert run_scenario(scenario) == (set(), [])


def run_scenario(scenario: Scenario, bug: Interceptor | None = None) -> tuple[set[str], list[str]]:
    """Return the violated invariants and all problem messages."""
    return run(_run_scenario(scenario, bug))


async def _run_scenario(scenario: Scenario, bug: Interceptor | None) -> tuple[set[str], list[str]]:
    harness = CrashHarness(None, bug, SLOW_BOOT)
    nominations = NominationChecker(harness.truth, harness.checker.report)

    def check_nominations(record: StepRecord) -> None:
        if batch := extract_nominations("unmoor", record):
            nominations.check(batch, staleness_s=0.0)  # No fault delays a watch here.

    harness.step_observers.append(check_nominations)
    async with harness.env:
        await harness.process.start()
        await scenario(harness)
        await harness.env.clock.sleep(END_S)
        await harness.process.kill()
    return harness.violated_invariants(), harness.problems()
