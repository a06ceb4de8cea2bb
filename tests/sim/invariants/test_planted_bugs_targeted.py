"""Planted bugs that the swarm rarely triggers, each with a small targeted scenario.

With the bug an invariant is violated; without it the scenario passes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim import disruption_bugs, planted_bugs, replacement_bugs
from tests.support.sim.crash_harness import POOL, CrashHarness, create_node_with_pod, machine
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.environment import SimDelays
from unmoor.sim.invariants.audit import AuditedWrite
from unmoor.sim.invariants.command_history import command_phase
from unmoor.sim.node.kubelet import STOP_SECONDS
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


async def annotate(harness: CrashHarness, ref: Ref, key: str, value: str) -> None:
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


# Scenarios.


async def node_is_replaced(harness: CrashHarness) -> None:
    await create_node_with_pod(harness, LARGE, SMALL)
    await set_consolidation(harness)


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
    async with harness.env:
        await harness.process.start()
        await scenario(harness)
        await harness.env.clock.sleep(END_S)
        await harness.process.kill()
    return harness.violated_invariants(), harness.problems()
