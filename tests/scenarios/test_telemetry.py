"""The metrics and log lines that each scenario must produce.

Each scenario runs once, in a process instrumented like ``unmoor run``.
"""

import asyncio
import re
from functools import cache

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.registry import SCENARIOS
from tests.support.scenarios.telemetry import CapturedTelemetry, LogLine, capture_telemetry
from unmoor.app.observability.metric_definitions import METRICS_BY_PREFIX
from unmoor.model import kinds, names
from unmoor.model.config.timing import Timing

KARPENTER = "karpenter_"
REPLACED = "oversized-node-is-replaced"
SOLD_OUT = "node-is-kept-when-replacement-has-no-capacity"
STILL_SOLD_OUT = "next-search-after-no-capacity"
CANCELLED = "uncordon-cancels-replacement"
ROLLED = "new-image-drifts-all-nodes"
PROVISIONED = "pending-pods-get-a-node-claim"
LOST = "node-force-deleted"
BROKEN = "invalid-node-pool-reports-reason"
UNSCHEDULABLE = "unschedulable-pod-gets-an-event"
ANOMALIES = "odd"
"""Not a registered scenario: it covers situations that no other has."""
OBSERVED = "standing"
"""Not a registered scenario: it ends while an observed command is current."""

EXPECTED_METRICS: list[tuple[str, str, dict[str, str]]] = [
    # (scenario, metric, labels of a sample that is nonzero afterwards)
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
    (PROVISIONED, "machines_created", {"reason": "provisioning", "provisioner": "pending"}),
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
        CANCELLED,
        "machines_terminated",
        {"reason": "replacement_not_needed", "provisioner": "wanted"},
    ),
    (ANOMALIES, "machines_terminated", {"reason": "garbage_collected", "provisioner": "odd"}),
    (PROVISIONED, "machines_launched", {"provisioner": "pending"}),
    (PROVISIONED, "machines_registered", {"provisioner": "pending"}),
    (PROVISIONED, "machines_initialized", {"provisioner": "pending"}),
    ("emptiness", "machines_disrupted", {"type": "empty", "provisioner": "emptiness"}),
    ("expiration", "machines_disrupted", {"type": "expired", "provisioner": "ageing"}),
    ("drift", "machines_disrupted", {"type": "drifted", "provisioner": "drifting"}),
    ("drift", "machines_drifted", {"type": "ProvisionerDrifted", "provisioner": "drifting"}),
    (ROLLED, "machines_drifted", {"type": "AMIDrift", "provisioner": "rolling"}),
    (PROVISIONED, "nodes_created", {"provisioner": "pending"}),
    (REPLACED, "nodes_terminated", {"provisioner": "shrinking"}),
    (REPLACED, "nodes_termination_time_seconds_count", {"provisioner": "shrinking"}),
    (ANOMALIES, "nodes_leases_deleted", {}),
    (PROVISIONED, "nodes_allocatable", {"resource_type": "cpu", "provisioner": "pending"}),
    (PROVISIONED, "nodes_total_pod_requests", {"resource_type": "pods", "provisioner": "pending"}),
    (PROVISIONED, "nodes_system_overhead", {"resource_type": "memory", "provisioner": "pending"}),
    (BROKEN, "provisioner_limit", {"provisioner": "broken", "resource_type": "cpu"}),
    (REPLACED, "provisioner_usage", {"provisioner": "shrinking", "resource_type": "cpu"}),
    (ANOMALIES, "provisioner_usage_pct", {"provisioner": "odd", "resource_type": "cpu"}),
    (PROVISIONED, "provisioner_scheduling_duration_seconds_count", {}),
    (UNSCHEDULABLE, "provisioner_scheduling_queue_depth", {}),
    (
        PROVISIONED,
        "pods_state",
        {"namespace": "pending", "provisioner": "pending", "phase": "Running"},
    ),
    (PROVISIONED, "pods_startup_time_seconds_count", {}),
    (ANOMALIES, "consistency_errors", {"check": "NodeShape"}),
    (
        PROVISIONED,
        "cloudprovider_duration_seconds_count",
        {"controller": "unmoor", "method": "Create", "provider": "sim"},
    ),
    (
        SOLD_OUT,
        "cloudprovider_errors_total",
        {"method": "Create", "error": "insufficient-capacity"},
    ),
    # unmoor's own metrics
    (OBSERVED, "deprovisioning_observed_commands", {"deprovisioner": "emptiness"}),
]

TESTED_ELSEWHERE = {
    "nodes_total_pod_limits": "tests/app/observability/test_state_metrics.py",
    "nodes_total_daemon_requests": "tests/app/observability/test_state_metrics.py",
    "nodes_total_daemon_limits": "tests/app/observability/test_state_metrics.py",
    "deprovisioning_consolidation_timeouts": "tests/rulings.md",  # R46: never counts
    "deprovisioning_observed_machines": "tests/lifecycle/disruption/test_observe_mode.py",
    "deprovisioning_observed_saving_usd_per_hour": (
        "tests/lifecycle/disruption/test_observe_mode.py"
    ),
    "interruption_received_messages": "tests/scenarios/test_interruptions.py",
    "interruption_deleted_messages": "tests/scenarios/test_interruptions.py",
    "interruption_message_latency_time_seconds": "tests/scenarios/test_interruptions.py",
    "interruption_actions_performed": "tests/scenarios/test_interruptions.py",
}
"""Metrics that no scenario changes, and where each is covered."""

EXPECTED_LOGS: list[tuple[str, str, str, dict[str, str]]] = [
    # Info
    (
        REPLACED,
        "info",
        "created disruption",
        {"why": r"consolidation/replace of \S+ by m5.large: 2 pods fit elsewhere"},
    ),
    (PROVISIONED, "info", "found provisionable pods", {"pods": "3"}),
    (
        PROVISIONED,
        "info",
        "decided",
        {"because": "provisioner pending is creating 1 machine for 3 unschedulable pods"},
    ),
    (PROVISIONED, "info", "created machine", {"machine": "pending-", "why": "for 3 pods"}),
    (
        PROVISIONED,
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
    ("drift", "info", "deleted node", {"why": "ProvisionerDrifted: annotations: unset -> "}),
    (
        ANOMALIES,
        "info",
        "decided",
        {"pod": "odd/hindering", "because": "may prevent consolidation of"},
    ),
    (ANOMALIES, "info", "decided", {"provisioner": "typeless", "because": "is skipped: "}),
    # Debug
    (PROVISIONED, "debug", "machine registered", {"machine": "pending-"}),
    (PROVISIONED, "debug", "machine initialized", {"machine": "pending-"}),
    (
        "drift",
        "debug",
        "machine is eligible for disruption",
        {"why": r"MachineDrifted is True \(ProvisionerDrifted: annotations: unset -> "},
    ),
    (
        ANOMALIES,
        "debug",
        "updated status of machine",
        {"why": "MachineEmpty was removed"},
    ),
    (
        ANOMALIES,
        "debug",
        "waiting",
        {"pod": "odd/preferring", "because": "relaxed a scheduling preference"},
    ),
    (ANOMALIES, "info", "deleted machine", {"machine": "odd-2", "why": "its instance is gone"}),
    (ANOMALIES, "debug", "deleted lease", {"lease": "kube-node-lease/nobodys"}),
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
    (UNSCHEDULABLE, "error", "needs attention", {"pod": "hopeless/huge", "reason": "unplaceable"}),
    (ANOMALIES, "error", "needs attention", {"machine": "odd-1", "reason": "inconsistent"}),
]


@cache
def telemetry_for(scenario: str) -> CapturedTelemetry:
    own = {ANOMALIES: _anomalies, OBSERVED: _observed_command, STILL_SOLD_OUT: _search_again}
    return capture_telemetry({**SCENARIOS, **own}[scenario])


@pytest.mark.parametrize(
    ("scenario", "metric", "labels"), EXPECTED_METRICS, ids=[m for _, m, _ in EXPECTED_METRICS]
)
def test_scenario_updates_metric(scenario: str, metric: str, labels: dict[str, str]) -> None:
    label_pairs = [f'{label}="{value}"' for label, value in labels.items()]
    samples = [
        sample
        for sample in telemetry_for(scenario).samples
        if re.match(rf"{KARPENTER}{metric}[ {{]", sample)
    ]
    matching = [sample for sample in samples if all(sample.count(pair) for pair in label_pairs)]

    assert any(not sample.endswith(" 0.0") for sample in matching), samples
    spec = next(
        candidate
        for candidate in METRICS_BY_PREFIX["karpenter"]
        if candidate.name == re.sub("_count$", "", metric)
    )
    assert set(re.findall(r'(\w+)="', "".join(samples))) <= set(spec.labels)


@pytest.mark.parametrize(
    ("scenario", "level", "message", "fields"),
    EXPECTED_LOGS,
    ids=[f"{s}-{m}" for s, _, m, _ in EXPECTED_LOGS],
)
def test_scenario_writes_log_line(
    scenario: str, level: str, message: str, fields: dict[str, str]
) -> None:
    def matches(line: LogLine) -> bool:
        return (line["level"], line["message"]) == (level, message) and all(
            re.search(pattern, str(line.get(name, ""))) for name, pattern in fields.items()
        )

    lines = telemetry_for(scenario).lines
    assert any(map(matches, lines)), [line for line in lines if line["message"] == message]


def test_every_metric_is_covered() -> None:
    covered = {re.sub("_count$", "", metric) for _, metric, _ in EXPECTED_METRICS}
    defined = {spec.name for spec in METRICS_BY_PREFIX["karpenter"]}

    assert defined - covered == TESTED_ELSEWHERE.keys()
    assert covered <= defined


def test_each_controller_reports_its_concurrency() -> None:
    samples = telemetry_for(REPLACED).samples

    for metric, value in (("max_concurrent_reconciles", "100.0"), ("active_workers", "[01].0")):
        sample = re.compile(rf'controller_runtime_{metric}\{{controller="machine"\}} {value}')
        assert any(map(sample.fullmatch, samples)), metric
    assert (
        'controller_runtime_max_concurrent_reconciles{controller="deprovisioning"} 1.0' in samples
    )


async def _anomalies(cluster: ScenarioCluster) -> None:
    """Run a cluster with several anomalies."""
    pool = await cluster.create_pool(
        "odd",
        labels={objects.POOL_LABEL: "odd"},
        limits={"resources": {"cpu": "100"}},
        ttlSecondsAfterEmpty=900,
    )
    no_types = [{"key": names.INSTANCE_TYPE, "operator": "In", "values": ["no.such"]}]
    await cluster.apply(objects.provisioner("typeless", requirements=no_types))
    lease = kinds.LEASES.ref("nobodys", names.NODE_LEASES)
    meta = {"name": lease.name, "namespace": lease.namespace}
    await cluster.apply(
        (lease, {"apiVersion": kinds.LEASES.api_version, "kind": "Lease", "metadata": meta})
    )
    [first, _] = await cluster.create_nodes(pool, "odd-1", "odd-2")

    async def is_empty() -> bool:
        node_claim = await cluster.node_claim("odd-1")
        return node_claim is not None and any(
            condition.type == "Empty" for condition in node_claim.status.conditions
        )

    await cluster.eventually("the Machine is marked empty", is_empty)
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "x"}}}
    preferred = [{"weight": 1, "podAffinityTerm": term}]
    missing_zone = {"key": names.ZONE, "operator": "In", "values": ["nowhere"]}
    nowhere = [{"weight": 1, "preference": {"matchExpressions": [missing_zone]}}]
    key = "preferredDuringSchedulingIgnoredDuringExecution"
    huge = [{"name": "main", "image": "x", "resources": {"requests": {"cpu": "3"}}}]
    for name, affinity in (
        ("hindering", {"podAntiAffinity": {key: preferred}}),
        ("preferring", {"nodeAffinity": {key: nowhere}}),
    ):
        await cluster.apply(objects.pod(name, namespace=pool, affinity=affinity, containers=huge))
    await cluster.apply(objects.pod("plain", namespace=pool, nodeName=first))

    async def all_run() -> bool:
        return all(pod.status.phase == "Running" for pod in await cluster.pods(pool))

    await cluster.eventually("all pods are Running", all_run)
    terminated = await cluster.node_claim("odd-2")
    assert terminated is not None
    await cluster.cloud.terminate(terminated.provider_id)
    await cluster.wait_until_gone(kinds.MACHINES.ref("odd-2"))
    await cluster.api.patch(
        kinds.NODES.ref(first), {"status": {"capacity": {"memory": "1Gi"}}}, subresource="status"
    )
    await cluster.unmoor.stop()
    await cluster.unmoor.start()
    await cluster.wait_until_gone(lease, within_s=120.0)
    await cluster.eventually(
        "the event is published", lambda: cluster.events("FailedConsistencyCheck", "odd-1")
    )


async def _search_again(cluster: ScenarioCluster) -> None:
    """The gauges of blocked nodes come from the search that follows the cancelled command."""
    await SCENARIOS[SOLD_OUT](cluster)
    await asyncio.sleep(Timing().disruption_interval_s)


async def _observed_command(cluster: ScenarioCluster) -> None:
    pool = await cluster.create_pool(
        "seen", annotations={names.OBSERVE: "true"}, ttlSecondsAfterEmpty=1
    )
    await cluster.apply(objects.machine("seen-1", node_pool=pool, pool=pool))

    async def is_recorded() -> bool:
        return any(
            command.is_active_observation
            for command in await cluster.list_objects(kinds.DISRUPTIONS)
        )

    await cluster.eventually("the command is recorded", is_recorded)
    await cluster.consistently("the record remains active", is_recorded, for_s=4.0)


@pytest.mark.parametrize(
    ("scenario", "series", "is_expected"),
    [
        (
            REPLACED,
            'nodes_cost_usd_per_hour{capacity_type="on-demand",provisioner="shrinking"}',
            True,
        ),
        (REPLACED, "deprovisioning_saving_usd_per_hour_total ", True),
        (SOLD_OUT, "deprovisioning_saving_usd_per_hour_total ", False),
        (STILL_SOLD_OUT, "deprovisioning_blocked_nodes{reason=", True),
        (REPLACED, 'deprovisioning_blocked_nodes{reason="not-drifted"}', False),
    ],
)
def test_scenario_updates_dashboard_metric(
    scenario: str, series: str, *, is_expected: bool
) -> None:
    samples = [s for s in telemetry_for(scenario).samples if s.startswith(f"unmoor_{series}")]

    assert any(not sample.endswith(" 0.0") for sample in samples) is is_expected, samples
