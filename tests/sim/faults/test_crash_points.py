"""A crash before or after any write by unmoor leads to the same final state."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.surge import (
    add_single_replica,
    count_most_released,
    edit_template,
    keep_new_pods_unready,
    list_released,
    make_due,
)
from tests.support.scenarios.virtual_cluster import NAMESPACE
from tests.support.sim.crashes import CrashScenario, run_scenario
from tests.support.sim.machines import (
    POOL,
    apply_node_claims,
    create_node_with_pod,
    create_nodes,
    list_running,
    machine,
)
from tests.support.sim.simulated_cluster import SimulatedCluster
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


def delete_node(cluster: SimulatedCluster, name: str) -> None:
    cluster.server.delete(kinds.NODES.ref(name), DeleteOptions())


def node_name(pod: JSON) -> str:
    return str(pod["spec"]["nodeName"])


def is_terminating(instance: JSON) -> bool:
    return bool(instance["spec"].get("terminate"))


def has_node_count(cluster: SimulatedCluster, nodes: int) -> bool:
    return len(cluster.get_all(kinds.NODES)) == len(cluster.get_all(kinds.MACHINES)) == nodes


# Node lifecycle.


async def launch(cluster: SimulatedCluster) -> None:
    """Launch and initialize two Machines."""
    cluster.interceptor.arm()
    apply_node_claims(cluster, machine("m1"), machine("m2"))


def is_launched(cluster: SimulatedCluster) -> bool:
    conditions = [
        condition["type"]
        for claim_body in cluster.get_all(kinds.MACHINES)
        for condition in (claim_body.get("status") or {}).get("conditions") or ()
        if condition["status"] == "True"
    ]
    return all(conditions.count(kind) == 2 for kind in ("MachineInitialized", "Ready"))


async def empty(cluster: SimulatedCluster) -> None:
    """Delete two empty nodes."""
    await create_nodes(cluster, machine("m1"), machine("m2"))
    cluster.interceptor.arm()
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsAfterEmpty=3))


def is_emptied(cluster: SimulatedCluster) -> bool:
    phases = {(obj.get("status") or {}).get("phase") for obj in cluster.get_all(kinds.DISRUPTIONS)}
    return has_node_count(cluster, 0) and phases == {"Succeeded"}


async def soft_taint(cluster: SimulatedCluster) -> None:
    """Two empty nodes get soft taints while they wait, and are then deleted one at a time."""
    red = kinds.PROVISIONERS.ref("red")
    await create_nodes(
        cluster,
        machine("m1"),
        machine("m2"),
        unmoor__maxDisruptedNodes="1",
        unmoor__softTaints="true",
    )
    cluster.server.patch(red, _spec(ttlSecondsAfterEmpty=10 * EXPIRATION_S))
    await cluster.until(
        lambda: all("MachineEmpty" in str(obj) for obj in cluster.get_all(kinds.MACHINES))
    )
    cluster.interceptor.arm()
    await cluster.until(lambda: all(map(_has_soft_taint, cluster.get_all(kinds.NODES))))
    cluster.server.patch(red, _spec(ttlSecondsAfterEmpty=EMPTY_FOR_S))


def _has_soft_taint(node: JSON) -> bool:
    return any(taint["key"] == SOFT_TAINT.key for taint in node["spec"].get("taints") or ())


async def observe(cluster: SimulatedCluster) -> None:
    """Record a command in observe-only mode, then execute it."""
    await create_nodes(cluster, machine("m1"), machine("m2"), unmoor__observe="emptiness")
    cluster.interceptor.arm()
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsAfterEmpty=1))
    await cluster.until(lambda: "Observed" in _phases(cluster))
    settings, _ = objects.settings(NAMESPACE)
    cluster.server.patch(settings, {"data": {"unmoor.observe": None}})


def is_done_as_observed(cluster: SimulatedCluster) -> bool:
    return has_node_count(cluster, 0) and _phases(cluster) == {"Cancelled", "Succeeded"}


def _phases(cluster: SimulatedCluster) -> set[str]:
    return {
        (obj.get("status") or {}).get("phase", "") for obj in cluster.get_all(kinds.DISRUPTIONS)
    }


async def replace(cluster: SimulatedCluster) -> None:
    """Replace an oversized node with a smaller one."""
    await create_node_with_pod(cluster, "m5.2xlarge", "m5.large")
    cluster.interceptor.arm()
    patch = _spec(consolidation={"enabled": True})
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), patch)


def is_replaced(cluster: SimulatedCluster) -> bool:
    types = [
        obj["metadata"]["labels"].get(names.INSTANCE_TYPE) for obj in cluster.get_all(kinds.NODES)
    ]
    phases = {(obj.get("status") or {}).get("phase") for obj in cluster.get_all(kinds.DISRUPTIONS)}
    is_done = phases == {"Succeeded"} and types == ["m5.large"]
    return is_done and has_node_count(cluster, 1) and len(list_running(cluster)) == 1


async def surge(
    cluster: SimulatedCluster, *, is_failing: bool = False, stops_slowly: bool = False
) -> None:
    """Replace the node of a single replica whose PDB allows nothing."""
    await add_single_replica(cluster)
    if is_failing:
        keep_new_pods_unready(cluster)
        cluster.configure(timing__surgeTimeout="8s")
    if stops_slowly:
        # The failed pod outlasts a restart, so a second command always removes its node.
        grace = {"terminationGracePeriodSeconds": 6}
        edit_template(cluster, {"metadata": {"annotations": SLOW}, "spec": grace})
    cluster.interceptor.arm()
    make_due(cluster)
    await cluster.until(lambda: count_most_released(cluster) and not list_released(cluster))
    assert cluster.fewest_ready == 1, "the workload had no ready pod"


def is_surge_undone(cluster: SimulatedCluster) -> bool:
    return has_node_count(cluster, 1) and len(cluster.get_all(kinds.PODS)) == 1


async def expire(cluster: SimulatedCluster) -> None:
    """Replace an expired node."""
    await create_node_with_pod(cluster, "m5.large")
    await cluster.run_for(EXPIRATION_S)
    cluster.interceptor.arm()
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), _spec(ttlSecondsUntilExpired=EXPIRATION_S))


async def drift(cluster: SimulatedCluster) -> None:
    """Drift a node by adding an annotation to its Provisioner."""
    await create_node_with_pod(cluster, "m5.large")
    cluster.interceptor.arm()
    cluster.server.patch(kinds.PROVISIONERS.ref("red"), _spec(annotations=EDITION))


def _spec(**fields: object) -> JSON:
    return {"spec": fields}


def is_renewed(cluster: SimulatedCluster) -> bool:
    phases = {(obj.get("status") or {}).get("phase") for obj in cluster.get_all(kinds.DISRUPTIONS)}
    is_done = phases == {"Succeeded"} and cluster.truth.get("NodeClaim", "m1") is None
    return is_done and has_node_count(cluster, 1) and len(list_running(cluster)) == 1


# Drains.


async def pdb(cluster: SimulatedCluster) -> None:
    """Delete a node with a bare pod and a workload that has a PDB."""
    await create_nodes(cluster, machine("m1"), machine("m2"))
    cluster.create(
        objects.deployment("web", namespace=POOL, replicas=3),
        objects.pdb("web", namespace=POOL, app="web", maxUnavailable=1),
        objects.pod("naked", namespace=POOL),
    )
    await cluster.until(lambda: len(list_running(cluster)) == 4)
    [bare] = list_running(cluster, "naked")
    cluster.interceptor.arm()
    delete_node(cluster, node_name(bare))


async def deadline(cluster: SimulatedCluster) -> None:
    """Drain past an exhausted PDB and a slow pod at the deadline."""
    await create_nodes(
        cluster, machine("m1"), timing__evictionBackoff="1s", timing__maxEvictionBackoff="4s"
    )
    cluster.create(
        objects.deployment("web", namespace=POOL, replicas=2),
        objects.pdb("web", namespace=POOL, app="web", minAvailable=2),
        objects.pod("slow", namespace=POOL, terminationGracePeriodSeconds=60, annotations=SLOW),
    )
    await cluster.until(lambda: len(list_running(cluster)) == 3)
    [node] = cluster.get_all(kinds.NODES)
    cluster.annotate(kinds.NODES.ref(node["metadata"]["name"]), {names.DRAIN_DEADLINE: "8s"})
    cluster.interceptor.arm()
    delete_node(cluster, node["metadata"]["name"])


async def volume(cluster: SimulatedCluster) -> None:
    """Terminate the instance only after its volume has detached."""
    await create_nodes(cluster, machine("m1"), timing__volumeDetachTimeout="60s")
    [node] = [obj["metadata"]["name"] for obj in cluster.get_all(kinds.NODES)]
    cluster.create(
        objects.pod("db", namespace=POOL), *objects.claimed_volume("v", namespace=POOL, node=node)
    )
    ref = kinds.ATTACHMENTS.ref("v")
    cluster.server.patch(ref, {"status": {"attached": True}}, subresource="status")
    await cluster.until(lambda: len(list_running(cluster, "db")) == 1)
    cluster.interceptor.arm()
    delete_node(cluster, node)
    await cluster.until(lambda: not cluster.get_all(kinds.PODS))
    await cluster.run_for(ATTACHED_FOR_S)
    assert not any(is_terminating(obj) for obj in cluster.get_all(kinds.INSTANCES)), (
        "the instance was terminated with a volume attached"
    )
    cluster.server.delete(ref, DeleteOptions())


async def tiers(cluster: SimulatedCluster) -> None:
    """Evict each priority tier only after the previous one is gone."""
    await create_nodes(cluster, machine("m1"))
    for number in range(2):
        for tier in TIERS:
            cluster.create(_tier_pod(tier, number))
    await cluster.until(lambda: len(list_running(cluster)) == 2 * len(TIERS))
    cluster.server.observers.append(lambda _resource, entry: _check_order(cluster, entry))
    [node] = cluster.get_all(kinds.NODES)
    cluster.interceptor.arm()
    delete_node(cluster, node["metadata"]["name"])


def _tier_pod(tier: str, number: int) -> tuple[Ref, JSON]:
    overrides: JSON = {"priorityClassName": tier} if tier else {}
    return objects.pod(f"{tier or 'web'}-{number}", namespace=POOL, **overrides)


def _tier_index(pod: JSON) -> int:
    return TIERS.index(pod["spec"].get("priorityClassName", ""))


def _check_order(cluster: SimulatedCluster, entry: WriteRecord) -> None:
    pod, old = entry.obj, entry.old
    if pod["kind"] != "Pod" or old is None or "deletionTimestamp" in old["metadata"]:
        return
    before = [
        other for other in cluster.get_all(kinds.PODS) if _tier_index(other) < _tier_index(pod)
    ]
    if "deletionTimestamp" in pod["metadata"] and before:
        cluster.checker.report(
            "eviction-order",
            f"{pod['metadata']['name']} was evicted before {len(before)} pods of earlier groups",
        )


async def returning(cluster: SimulatedCluster) -> None:
    """Drain a node whose pods tolerate the cordon and keep returning (R1)."""
    await create_nodes(cluster, machine("m1"))
    anything = [{"operator": "Exists"}]
    cluster.create(objects.deployment("web", namespace=POOL, replicas=1, tolerations=anything))
    await cluster.until(lambda: len(list_running(cluster)) == 1)
    [node] = cluster.get_all(kinds.NODES)
    cluster.interceptor.arm()
    delete_node(cluster, node["metadata"]["name"])


def is_gone_with_its_pods(cluster: SimulatedCluster) -> bool:
    """Kubernetes collects the pods that stayed to the end."""
    return has_node_count(cluster, 0) and not any(
        "nodeName" in obj["spec"] for obj in cluster.get_all(kinds.PODS)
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
        pdb, lambda cluster: has_node_count(cluster, 1) and len(list_running(cluster)) >= 3, 10
    ),
    "deadline": CrashScenario(deadline, lambda cluster: has_node_count(cluster, 0), 17),
    "volume": CrashScenario(volume, lambda cluster: has_node_count(cluster, 0), 10),
    "surge": CrashScenario(surge, is_replaced, 25),
    "failed surge": CrashScenario(
        partial(surge, is_failing=True, stops_slowly=True), is_surge_undone, 25
    ),
    "tiers": CrashScenario(tiers, lambda cluster: has_node_count(cluster, 0), 13),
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
    assert len(expected.crash_points) >= scenario.min_crash_points
    yield "no crash", expected.state

    for number in expected.crash_points:
        for timing in CrashTiming:
            actual = run_scenario(scenario, (number, timing))

            label = f"stopped {timing.value} write {number} of {expected.crash_points[-1]}"
            assert actual.has_crashed, label
            yield label, actual.state
