"""A crash before or after any write by unmoor leads to the same final state."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.surge import prepare_standalone
from tests.support.scenarios.virtual_cluster import NAMESPACE
from tests.support.sim.crash_harness import (
    POOL,
    CrashHarness,
    CrashScenario,
    create_node_with_pod,
    machine,
    run_scenario,
)
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.taint import SOFT_TAINT
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.faults.crash_points import CrashTiming
from unmoor.sim.node.kubelet import STOP_SECONDS

TIERS = ("", names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL)
"""Priority classes in the order in which their pods go (R19)."""
SLOW = {STOP_SECONDS: "60"}
"""A pod that uses its whole grace period."""
ATTACHED_FOR_S = 4.0
"""How long a volume stays attached after its pod: longer than a restart."""

EXPIRATION_S = 120
"""Longer than the rest of a scenario takes, including a crash."""
EMPTY_FOR_S = 3
"""How long both nodes have been empty when the first becomes eligible."""
EDITION = {"edition": "2"}


async def delete_node(harness: CrashHarness, name: str) -> None:
    await harness.env.api.delete(kinds.NODES.ref(name), DeleteOptions())


def node_name(pod: JSON) -> str:
    return str(pod["spec"]["nodeName"])


def is_terminating(instance: JSON) -> bool:
    return bool(instance["spec"].get("terminate"))


def has_node_count(harness: CrashHarness, nodes: int) -> bool:
    return len(harness.all("Node")) == len(harness.all("Machine")) == nodes


# Node lifecycle.


async def launch(harness: CrashHarness) -> None:
    """Launch and initialize two Machines."""
    harness.arm()
    await harness.apply_node_claims(machine("m1"), machine("m2"))


def is_launched(harness: CrashHarness) -> bool:
    conditions = [
        condition["type"]
        for claim_body in harness.all("Machine")
        for condition in (claim_body.get("status") or {}).get("conditions") or ()
        if condition["status"] == "True"
    ]
    return all(conditions.count(kind) == 2 for kind in ("MachineInitialized", "Ready"))


async def empty(harness: CrashHarness) -> None:
    """Delete two empty nodes."""
    await harness.create_nodes(machine("m1"), machine("m2"))
    harness.arm()
    await harness.env.api.patch(kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsAfterEmpty=3))


def is_emptied(harness: CrashHarness) -> bool:
    phases = {(obj.get("status") or {}).get("phase") for obj in harness.all("Disruption")}
    return has_node_count(harness, 0) and phases == {"Succeeded"}


async def soft_taint(harness: CrashHarness) -> None:
    """Two empty nodes get soft taints while they wait, and are then deleted one at a time."""
    red = kinds.PROVISIONERS.ref("red")
    await harness.create_nodes(
        machine("m1"), machine("m2"), unmoor__maxDisruptedNodes="1", unmoor__softTaints="true"
    )
    await harness.env.api.patch(red, _spec(ttlSecondsAfterEmpty=10 * EXPIRATION_S))
    await harness.until(lambda: all("MachineEmpty" in str(obj) for obj in harness.all("Machine")))
    harness.arm()
    await harness.until(lambda: all(map(_has_soft_taint, harness.all("Node"))))
    await harness.env.api.patch(red, _spec(ttlSecondsAfterEmpty=EMPTY_FOR_S))


def _has_soft_taint(node: JSON) -> bool:
    return any(taint["key"] == SOFT_TAINT.key for taint in node["spec"].get("taints") or ())


async def observe(harness: CrashHarness) -> None:
    """Record a command in observe-only mode, then execute it."""
    await harness.create_nodes(machine("m1"), machine("m2"), unmoor__observe="emptiness")
    harness.arm()
    await harness.env.api.patch(kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsAfterEmpty=1))
    await harness.until(lambda: "Observed" in _phases(harness))
    settings, _ = objects.settings(NAMESPACE)
    await harness.env.api.patch(settings, {"data": {"unmoor.observe": None}})


def is_done_as_observed(harness: CrashHarness) -> bool:
    return has_node_count(harness, 0) and _phases(harness) == {"Cancelled", "Succeeded"}


def _phases(harness: CrashHarness) -> set[str]:
    return {(obj.get("status") or {}).get("phase", "") for obj in harness.all("Disruption")}


async def replace(harness: CrashHarness) -> None:
    """Replace an oversized node with a smaller one."""
    await create_node_with_pod(harness, "m5.2xlarge", "m5.large")
    harness.arm()
    patch = _spec(consolidation={"enabled": True})
    await harness.env.api.patch(kinds.PROVISIONERS.ref("red"), patch)


def is_replaced(harness: CrashHarness) -> bool:
    types = [obj["metadata"]["labels"].get(names.INSTANCE_TYPE) for obj in harness.all("Node")]
    phases = {(obj.get("status") or {}).get("phase") for obj in harness.all("Disruption")}
    is_done = phases == {"Succeeded"} and types == ["m5.large"]
    return is_done and has_node_count(harness, 1) and len(harness.running()) == 1


async def surge(
    harness: CrashHarness, *, is_failing: bool = False, stops_slowly: bool = False
) -> None:
    """Replace the node of a single replica whose PDB allows nothing."""
    cluster = await prepare_standalone(harness)
    if is_failing:
        cluster.keep_new_pods_unready()
        cluster.configure({"timing.surgeTimeout": "8s"})
    if stops_slowly:
        # The failed pod outlasts a restart, so a second command always removes its node.
        grace = {"terminationGracePeriodSeconds": 6}
        cluster.edit_template({"metadata": {"annotations": SLOW}, "spec": grace})
    harness.arm()
    cluster.expire()
    await cluster.until(lambda: cluster.most_released and not cluster.released())
    if cluster.fewest_ready < 1:
        harness.failures.append("the workload had no ready pod")


def is_surge_undone(harness: CrashHarness) -> bool:
    return has_node_count(harness, 1) and len(harness.all("Pod")) == 1


async def expire(harness: CrashHarness) -> None:
    """Replace an expired node."""
    await create_node_with_pod(harness, "m5.large")
    await harness.env.clock.sleep(EXPIRATION_S)
    harness.arm()
    await harness.env.api.patch(
        kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsUntilExpired=EXPIRATION_S)
    )


async def drift(harness: CrashHarness) -> None:
    """Drift a node by adding an annotation to its Provisioner."""
    await create_node_with_pod(harness, "m5.large")
    harness.arm()
    await harness.env.api.patch(kinds.PROVISIONERS.ref("red"), _spec(annotations=EDITION))


def _spec(**fields: object) -> JSON:
    return {"spec": fields}


def is_renewed(harness: CrashHarness) -> bool:
    phases = {(obj.get("status") or {}).get("phase") for obj in harness.all("Disruption")}
    is_done = phases == {"Succeeded"} and harness.truth.get("NodeClaim", "m1") is None
    return is_done and has_node_count(harness, 1) and len(harness.running()) == 1


# Drains.


async def pdb(harness: CrashHarness) -> None:
    """Delete a node with a bare pod and a workload that has a PDB."""
    await harness.create_nodes(machine("m1"), machine("m2"))
    await harness.apply(
        objects.deployment("web", namespace=POOL, replicas=3),
        objects.pdb("web", namespace=POOL, app="web", maxUnavailable=1),
        objects.pod("naked", namespace=POOL),
    )
    await harness.until(lambda: len(harness.running()) == 4)
    [bare] = harness.running("naked")
    harness.arm()
    await delete_node(harness, node_name(bare))


async def deadline(harness: CrashHarness) -> None:
    """Drain past an exhausted PDB and a slow pod at the deadline."""
    await harness.create_nodes(
        machine("m1"), timing__evictionBackoff="1s", timing__maxEvictionBackoff="4s"
    )
    await harness.apply(
        objects.deployment("web", namespace=POOL, replicas=2),
        objects.pdb("web", namespace=POOL, app="web", minAvailable=2),
        objects.pod("slow", namespace=POOL, terminationGracePeriodSeconds=60, annotations=SLOW),
    )
    await harness.until(lambda: len(harness.running()) == 3)
    [node] = harness.all("Node")
    patch = {"metadata": {"annotations": {names.DRAIN_DEADLINE: "8s"}}}
    await harness.env.api.patch(kinds.NODES.ref(node["metadata"]["name"]), patch)
    harness.arm()
    await delete_node(harness, node["metadata"]["name"])


async def volume(harness: CrashHarness) -> None:
    """Terminate the instance only after its volume has detached."""
    await harness.create_nodes(machine("m1"), timing__volumeDetachTimeout="60s")
    [node] = [obj["metadata"]["name"] for obj in harness.all("Node")]
    await harness.apply(
        objects.pod("db", namespace=POOL), *objects.claimed_volume("v", namespace=POOL, node=node)
    )
    ref = kinds.ATTACHMENTS.ref("v")
    await harness.env.api.patch(ref, {"status": {"attached": True}}, subresource="status")
    await harness.until(lambda: len(harness.running("db")) == 1)
    harness.arm()
    await delete_node(harness, node)
    await harness.until(lambda: not harness.all("Pod"))
    await harness.env.clock.sleep(ATTACHED_FOR_S)
    if any(is_terminating(obj) for obj in harness.all("Instance")):
        harness.failures.append("the instance was terminated with a volume attached")
    await harness.env.api.delete(ref, DeleteOptions())


async def tiers(harness: CrashHarness) -> None:
    """Evict each priority tier only after the previous one is gone."""
    await harness.create_nodes(machine("m1"))
    for number in range(2):
        for tier in TIERS:
            await harness.apply(_tier_pod(tier, number))
    await harness.until(lambda: len(harness.running()) == 2 * len(TIERS))
    harness.env.server.observers.append(lambda _resource, entry: _check_order(harness, entry))
    [node] = harness.all("Node")
    harness.arm()
    await delete_node(harness, node["metadata"]["name"])


def _tier_pod(tier: str, number: int) -> tuple[Ref, JSON]:
    overrides: JSON = {"priorityClassName": tier} if tier else {}
    return objects.pod(f"{tier or 'web'}-{number}", namespace=POOL, **overrides)


def _tier_index(pod: JSON) -> int:
    return TIERS.index(pod["spec"].get("priorityClassName", ""))


def _check_order(harness: CrashHarness, entry: WriteRecord) -> None:
    pod, old = entry.obj, entry.old
    if pod["kind"] != "Pod" or old is None or "deletionTimestamp" in old["metadata"]:
        return
    before = [other for other in harness.all("Pod") if _tier_index(other) < _tier_index(pod)]
    if "deletionTimestamp" in pod["metadata"] and before:
        harness.failures.append(
            f"{pod['metadata']['name']} was evicted before {len(before)} pods of earlier groups"
        )


async def returning(harness: CrashHarness) -> None:
    """Drain a node whose pods tolerate the cordon and keep returning (R1)."""
    await harness.create_nodes(machine("m1"))
    anything = [{"operator": "Exists"}]
    await harness.apply(objects.deployment("web", namespace=POOL, replicas=1, tolerations=anything))
    await harness.until(lambda: len(harness.running()) == 1)
    [node] = harness.all("Node")
    harness.arm()
    await delete_node(harness, node["metadata"]["name"])


def is_gone_with_its_pods(harness: CrashHarness) -> bool:
    """Kubernetes collects the pods that stayed to the end."""
    return has_node_count(harness, 0) and not any(
        "nodeName" in obj["spec"] for obj in harness.all("Pod")
    )


SCENARIOS: dict[str, CrashScenario] = {
    "launch": CrashScenario(launch, is_launched, 25),
    "emptiness": CrashScenario(empty, is_emptied, 22),
    "steering": CrashScenario(soft_taint, is_emptied, 15),
    "observing": CrashScenario(observe, is_done_as_observed, 15),
    "replacement": CrashScenario(replace, is_replaced, 30),
    "expiration": CrashScenario(expire, is_renewed, 30),
    "drift": CrashScenario(drift, is_renewed, 30),
    "budget": CrashScenario(
        pdb, lambda harness: has_node_count(harness, 1) and len(harness.running()) >= 3, 10
    ),
    "deadline": CrashScenario(deadline, lambda harness: has_node_count(harness, 0), 17),
    "volume": CrashScenario(volume, lambda harness: has_node_count(harness, 0), 10),
    "surge": CrashScenario(surge, is_replaced, 25),
    "failed surge": CrashScenario(
        partial(surge, is_failing=True, stops_slowly=True), is_surge_undone, 25
    ),
    "tiers": CrashScenario(tiers, lambda harness: has_node_count(harness, 0), 13),
    "returning": CrashScenario(returning, is_gone_with_its_pods, 13),
}


E2E_ONLY = frozenset({"expiration", "drift", "steering", "observing", "failed surge"})
"""They add few distinct writes, so they run only with the end-to-end tests."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.e2e] if name in E2E_ONLY else [])
        for name in sorted(SCENARIOS)
    ],
)
def test_crash_at_any_write_reaches_the_same_state(name: str) -> None:
    runs = run_with_each_crash(SCENARIOS[name])
    _, expected = next(runs)

    for label, state in runs:
        assert state == expected, label


@pytest.mark.slow
def test_the_spare_node_of_a_failed_surge_goes_after_any_crash() -> None:
    """The node is rolled back if its pod is gone in time. Otherwise a second command removes it."""
    scenario = CrashScenario(partial(surge, is_failing=True), is_surge_undone, 25)

    states = dict(run_with_each_crash(scenario))

    phases = {tuple(state.pop("disruptions")) for state in states.values()}
    assert phases - {("Cancelled", "Succeeded")} == {("Cancelled",)}
    assert states == dict.fromkeys(states, states["no crash"])


def run_with_each_crash(scenario: CrashScenario) -> Iterator[tuple[str, dict]]:
    """Yield the label and the final state of each run. The first one has no crash."""
    expected = run_scenario(scenario)
    assert expected.problems == []
    assert len(expected.crash_points) >= scenario.min_crash_points
    yield "no crash", expected.state

    for number in expected.crash_points:
        for timing in CrashTiming:
            actual = run_scenario(scenario, (number, timing))

            label = f"stopped {timing.value} write {number} of {expected.crash_points[-1]}"
            assert (actual.has_crashed, actual.problems) == (True, []), label
            yield label, actual.state
