"""What is counted and logged of a cluster's life, line by line of spec 10.1 and 10.3.

The stories are played once, by a process that is measured and logged as ``unmoor run`` is.
"""

from __future__ import annotations

import re
from functools import cache

import pytest

from tests.scenarios import objects
from tests.scenarios.scenarios import SCENARIOS
from tests.scenarios.stage import Stage
from tests.scenarios.told import Line, Told, told_by
from unmoor.app.metric_table import TABLES
from unmoor.model import kinds, names

KARPENTER = "karpenter_"
REPLACED = "a-dear-node-is-replaced"
SOLD_OUT = "without-capacity-for-its-replacement-a-node-stays"
TAKEN_BACK = "who-uncordons-gets-the-node-back-and-the-replacement-goes"
ROLLED = "a-new-image-rolls-a-fleet"
BOUGHT = "a-machine-for-pods-that-wait"
LOST = "node-taken-away"
BROKEN = "a-broken-provisioner-says-why"
HOPELESS = "a-pod-that-fits-nowhere-is-told-why"
ODD = "odd"
"""Not a scenario: what no other story has."""
STANDING = "standing"
"""Nor is this: it ends while an observed command stands."""

MOVED: list[tuple[str, str, dict[str, str]]] = [
    # spec 10.1, in its order: the story, the metric, and labels of a sample that is not 0 after it
    (REPLACED, "deprovisioning_evaluation_duration_seconds_count", {"method": "all"}),
    (REPLACED, "deprovisioning_replacement_machine_initialized_seconds_count", {}),
    (
        REPLACED,
        "deprovisioning_actions_performed",
        {"action": "consolidation/replace", "deprovisioner": "consolidation"},
    ),
    (
        "consolidation",
        "deprovisioning_actions_performed",
        {"action": "consolidation/delete", "deprovisioner": "consolidation"},
    ),
    (
        "emptiness",
        "deprovisioning_actions_performed",
        {"action": "emptiness/delete", "deprovisioner": "emptiness"},
    ),
    (
        "expiration",
        "deprovisioning_actions_performed",
        {"action": "expiration/replace", "deprovisioner": "expiration"},
    ),
    (
        "drift",
        "deprovisioning_actions_performed",
        {"action": "drift/replace", "deprovisioner": "drift"},
    ),
    (
        ROLLED,
        "deprovisioning_actions_performed",
        {"action": "drift/delete", "deprovisioner": "drift"},
    ),
    (ROLLED, "deprovisioning_eligible_machines", {"deprovisioner": "drift"}),
    (
        SOLD_OUT,
        "deprovisioning_replacement_machine_launch_failure_counter",
        {"deprovisioner": "consolidation/replace"},
    ),
    (BOUGHT, "machines_created", {"reason": "provisioning", "provisioner": "pending"}),
    (REPLACED, "machines_created", {"reason": "consolidation/replace", "provisioner": "shrinking"}),
    ("drift", "machines_created", {"reason": "drift/replace", "provisioner": "drifting"}),
    ("expiration", "machines_created", {"reason": "expiration/replace", "provisioner": "ageing"}),
    (
        REPLACED,
        "machines_terminated",
        {"reason": "consolidation/replace", "provisioner": "shrinking"},
    ),
    (ROLLED, "machines_terminated", {"reason": "drift/delete", "provisioner": "rolling"}),
    (
        SOLD_OUT,
        "machines_terminated",
        {"reason": "insufficient_capacity", "provisioner": "soldout"},
    ),
    (LOST, "machines_terminated", {"reason": "liveness", "provisioner": "taken-away"}),
    (
        TAKEN_BACK,
        "machines_terminated",
        {"reason": "replacement_not_needed", "provisioner": "wanted"},
    ),
    (ODD, "machines_terminated", {"reason": "garbage_collected", "provisioner": "odd"}),
    (BOUGHT, "machines_launched", {"provisioner": "pending"}),
    (BOUGHT, "machines_registered", {"provisioner": "pending"}),
    (BOUGHT, "machines_initialized", {"provisioner": "pending"}),
    ("emptiness", "machines_disrupted", {"type": "empty", "provisioner": "emptiness"}),
    ("expiration", "machines_disrupted", {"type": "expired", "provisioner": "ageing"}),
    ("drift", "machines_disrupted", {"type": "drifted", "provisioner": "drifting"}),
    ("drift", "machines_drifted", {"type": "ProvisionerDrifted", "provisioner": "drifting"}),
    (ROLLED, "machines_drifted", {"type": "AMIDrift", "provisioner": "rolling"}),
    (BOUGHT, "nodes_created", {"provisioner": "pending"}),
    (REPLACED, "nodes_terminated", {"provisioner": "shrinking"}),
    (REPLACED, "nodes_termination_time_seconds_count", {"provisioner": "shrinking"}),
    (ODD, "nodes_leases_deleted", {}),
    (BOUGHT, "nodes_allocatable", {"resource_type": "cpu", "provisioner": "pending"}),
    (BOUGHT, "nodes_total_pod_requests", {"resource_type": "pods", "provisioner": "pending"}),
    (BOUGHT, "nodes_system_overhead", {"resource_type": "memory", "provisioner": "pending"}),
    (BROKEN, "provisioner_limit", {"provisioner": "broken", "resource_type": "cpu"}),
    (REPLACED, "provisioner_usage", {"provisioner": "shrinking", "resource_type": "cpu"}),
    (ODD, "provisioner_usage_pct", {"provisioner": "odd", "resource_type": "cpu"}),
    (BOUGHT, "provisioner_scheduling_duration_seconds_count", {}),
    (HOPELESS, "provisioner_scheduling_queue_depth", {}),
    (BOUGHT, "pods_state", {"namespace": "pending", "provisioner": "pending", "phase": "Running"}),
    (BOUGHT, "pods_startup_time_seconds_count", {}),
    (ODD, "consistency_errors", {"check": "NodeShape"}),
    (
        BOUGHT,
        "cloudprovider_duration_seconds_count",
        {"controller": "unmoor", "method": "Create", "provider": "sim"},
    ),
    (
        SOLD_OUT,
        "cloudprovider_errors_total",
        {"method": "Create", "error": "insufficient-capacity"},
    ),
    # ours
    (STANDING, "deprovisioning_observed_commands", {"deprovisioner": "emptiness"}),
]

ELSEWHERE = {
    "nodes_total_pod_limits": "tests/app/test_object_gauges.py",
    "nodes_total_daemon_requests": "tests/app/test_object_gauges.py",
    "nodes_total_daemon_limits": "tests/app/test_object_gauges.py",
    "deprovisioning_consolidation_timeouts": "docs/rulings.md",  # R46: never counts
    "deprovisioning_observed_machines": "tests/lifecycle/test_observed.py",
    "deprovisioning_observed_saving_usd_per_hour": "tests/lifecycle/test_observed.py",
    "interruption_received_messages": "tests/scenarios/test_interruptions.py",
    "interruption_deleted_messages": "tests/scenarios/test_interruptions.py",
    "interruption_message_latency_time_seconds": "tests/scenarios/test_interruptions.py",
    "interruption_actions_performed": "tests/scenarios/test_interruptions.py",
}
"""Rows of the table that no story moves, and what holds them."""

SAID: list[tuple[str, str, str, dict[str, str]]] = [
    # spec 10.3, Info
    (
        REPLACED,
        "info",
        "created disruption",
        {"why": r"consolidation/replace of \S+ by m5.large: 2 pods fit elsewhere"},
    ),
    (BOUGHT, "info", "pods without a place", {"pods": "3"}),
    (BOUGHT, "info", "decided", {"because": "3 pods .*: provisioner pending makes 1 machine"}),
    (BOUGHT, "info", "created machine", {"machine": "pending-", "why": "for 3 pods"}),
    (
        BOUGHT,
        "info",
        "launched machine",
        {
            "machine": "pending-",
            "provider-id": "sim:///",
            "instance-type": r"\w+\.\w+",
            "zone": "us-east-1",
            "capacity-type": "on-demand|spot",
            "allocatable": "'cpu'.*'memory'",
        },
    ),
    (REPLACED, "info", "cordoned node", {"node": "i-", "why": "consolidation"}),
    (REPLACED, "info", "deleted node", {"node": "i-", "why": "fit elsewhere"}),
    (REPLACED, "info", "deleted machine", {"machine": "large-1"}),
    ("expiration", "info", "deleted node", {"why": r"ttlSecondsUntilExpired \(0s\)"}),
    ("drift", "info", "deleted node", {"why": "ProvisionerDrifted: annotations: nothing -> "}),
    (ODD, "info", "decided", {"pod": "odd/hindering", "because": "may keep consolidation from"}),
    (ODD, "info", "decided", {"provisioner": "typeless", "because": "is skipped: "}),
    # Debug
    (BOUGHT, "debug", "machine registered", {"machine": "pending-"}),
    (BOUGHT, "debug", "machine initialized", {"machine": "pending-"}),
    (
        "drift",
        "debug",
        "machine qualifies for a disruption",
        {"why": r"MachineDrifted is True \(ProvisionerDrifted: annotations: nothing -> "},
    ),
    (ODD, "debug", "updated status of machine", {"why": "MachineEmpty is not there any more"}),
    (ODD, "debug", "waiting", {"pod": "odd/preferring", "because": "without what it would prefer"}),
    (ODD, "info", "deleted machine", {"machine": "odd-2", "why": "its instance is gone"}),
    (ODD, "debug", "deleted lease", {"lease": "kube-node-lease/nobodys"}),
    (LOST, "info", "deleted machine", {"why": "its node did not come back"}),
    (
        SOLD_OUT,
        "debug",
        "offering marked unavailable",
        {
            "reason": "insufficient-capacity",
            "instance-type": "m6i.large",
            "zone": "us-east-1a",
            "capacity-type": "on-demand",
            "ttl_s": "180",
        },
    ),
    # Error
    (HOPELESS, "error", "needs attention", {"pod": "hopeless/huge", "reason": "unplaceable"}),
    (ODD, "error", "needs attention", {"machine": "odd-1", "reason": "inconsistent"}),
]


@cache
def of(story: str) -> Told:
    return told_by({**SCENARIOS, ODD: _odd, STANDING: _standing}[story])


@pytest.mark.parametrize(("story", "metric", "labels"), MOVED, ids=[m for _, m, _ in MOVED])
def test_a_metric_moves_in_its_situation(story: str, metric: str, labels: dict[str, str]) -> None:
    wanted = [f'{label}="{value}"' for label, value in labels.items()]
    found = [one for one in of(story).samples if re.match(rf"{KARPENTER}{metric}[ {{]", one)]
    moved = [one for one in found if all(one.count(each) for each in wanted)]

    assert any(not one.endswith(" 0.0") for one in moved), found
    row = next(one for one in TABLES["karpenter"] if one.name == re.sub("_count$", "", metric))
    assert set(re.findall(r'(\w+)="', "".join(found))) <= set(row.labels)


@pytest.mark.parametrize(
    ("story", "level", "message", "fields"), SAID, ids=[f"{s}-{m}" for s, _, m, _ in SAID]
)
def test_a_line_is_written_in_its_situation(
    story: str, level: str, message: str, fields: dict[str, str]
) -> None:
    def is_it(line: Line) -> bool:
        return (line["level"], line["message"]) == (level, message) and all(
            re.search(wanted, str(line.get(name, ""))) for name, wanted in fields.items()
        )

    told = of(story).lines
    assert any(map(is_it, told)), [one for one in told if one["message"] == message]


def test_every_row_of_the_table_is_moved_by_something() -> None:
    moved = {re.sub("_count$", "", metric) for _, metric, _ in MOVED}
    rows = {row.name for row in TABLES["karpenter"]}

    assert rows - moved == ELSEWHERE.keys()
    assert moved <= rows


def test_each_controller_says_how_much_it_may_do_at_once() -> None:
    told = of(REPLACED).samples

    for metric, value in (("max_concurrent_reconciles", "100.0"), ("active_workers", "[01].0")):
        sample = re.compile(rf'controller_runtime_{metric}\{{controller="machine"\}} {value}')
        assert any(map(sample.fullmatch, told)), metric
    assert 'controller_runtime_max_concurrent_reconciles{controller="deprovisioning"} 1.0' in told


async def _odd(stage: Stage) -> None:
    """A cluster in which a good deal is not as it should be."""
    field = await stage.field(
        "odd",
        labels={objects.FIELD: "odd"},
        limits={"resources": {"cpu": "100"}},
        ttlSecondsAfterEmpty=900,
    )
    none = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["no.such"]}]
    await stage.apply(objects.provisioner("typeless", requirements=none))
    lease = kinds.LEASES.ref("nobodys", names.NODE_LEASES)
    meta = {"name": lease.name, "namespace": lease.namespace}
    await stage.apply(
        (lease, {"apiVersion": kinds.LEASES.api_version, "kind": "Lease", "metadata": meta})
    )
    [first, _] = await stage.nodes_up(field, "odd-1", "odd-2")

    async def is_empty() -> bool:
        one = await stage.machine("odd-1")
        return one is not None and any(c.type == "MachineEmpty" for c in one.status.conditions)

    await stage.eventually("it is told to be empty", is_empty)
    apart = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "x"}}}
    preferred = [{"weight": 1, "podAffinityTerm": apart}]
    there = {"key": names.ZONE, "operator": "In", "values": ["nowhere"]}
    nowhere = [{"weight": 1, "preference": {"matchExpressions": [there]}}]
    key = "preferredDuringSchedulingIgnoredDuringExecution"
    huge = [{"name": "main", "image": "x", "resources": {"requests": {"cpu": "3"}}}]
    for name, affinity in (
        ("hindering", {"podAntiAffinity": {key: preferred}}),
        ("preferring", {"nodeAffinity": {key: nowhere}}),
    ):
        await stage.apply(objects.pod(name, namespace=field, affinity=affinity, containers=huge))
    await stage.apply(objects.pod("plain", namespace=field, nodeName=first))

    async def all_run() -> bool:
        return all(pod.status.phase == "Running" for pod in await stage.pods(field))

    await stage.eventually("all run", all_run)
    going = await stage.machine("odd-2")
    assert going is not None
    await stage.cloud.terminate(going.provider_id)
    await stage.gone(kinds.MACHINES.ref("odd-2"))
    await stage.api.patch(
        kinds.NODES.ref(first), {"status": {"capacity": {"memory": "1Gi"}}}, subresource="status"
    )
    await stage.unmoor.stop()
    await stage.unmoor.start()
    await stage.gone(lease, within_s=120.0)
    await stage.eventually("it is told", lambda: stage.events("FailedConsistencyCheck", "odd-1"))


async def _standing(stage: Stage) -> None:
    field = await stage.field("seen", annotations={names.OBSERVE: "true"}, ttlSecondsAfterEmpty=1)
    await stage.apply(objects.machine("seen-1", provisioner=field, field=field))

    async def stands() -> bool:
        return any(one.is_standing for one in await stage.listed(kinds.DISRUPTIONS))

    await stage.eventually("it is recorded", stands)
    await stage.always("it stands", stands, for_s=4.0)
