"""Definitions of all metrics, with Karpenter's names and labels."""

from __future__ import annotations

from enum import Enum

import msgspec

from unmoor.model import names

Labels = tuple[str, ...]


class MetricType(Enum):
    """The Prometheus metric type."""

    COUNTER = "counter"
    GAUGE = "gauge"
    HISTOGRAM = "histogram"
    SUMMARY = "summary"


class MetricDefinition(msgspec.Struct, frozen=True):
    """The name, type, labels and help text of one metric."""

    name: str
    kind: MetricType
    labels: Labels
    help: str


NODE_LABEL_KEYS = {
    key.rpartition("/")[2].replace("-", "_"): key for key in sorted(names.WELL_KNOWN_LABELS)
}
"""Maps metric label names (zone, instance_cpu, ...) to well-known node label keys."""
_NODE_METRIC_LABELS = ("resource_type", "node_name", "provisioner", "phase", *NODE_LABEL_KEYS)

KARPENTER_METRICS = (
    MetricDefinition(
        "machines_created", MetricType.COUNTER, ("reason", "provisioner"), "Machines created."
    ),
    MetricDefinition(
        "machines_terminated",
        MetricType.COUNTER,
        ("reason", "provisioner"),
        "Machines deleted by unmoor; excludes those deleted by users.",
    ),
    MetricDefinition(
        "provisioner_scheduling_duration_seconds",
        MetricType.HISTOGRAM,
        (),
        "Duration of a provisioning pass, including Machine creation.",
    ),
    MetricDefinition(
        "provisioner_scheduling_queue_depth",
        MetricType.GAUGE,
        (),
        "Pending pods in the last provisioning pass.",
    ),
    MetricDefinition(
        "machines_launched", MetricType.COUNTER, ("provisioner",), "Machines launched."
    ),
    MetricDefinition(
        "machines_registered",
        MetricType.COUNTER,
        ("provisioner",),
        "Machines whose node registered.",
    ),
    MetricDefinition(
        "machines_initialized", MetricType.COUNTER, ("provisioner",), "Machines initialized."
    ),
    MetricDefinition(
        "machines_disrupted",
        MetricType.COUNTER,
        ("type", "provisioner"),
        "Machines that became eligible for disruption.",
    ),
    MetricDefinition(
        "machines_drifted", MetricType.COUNTER, ("type", "provisioner"), "Machines that drifted."
    ),
    MetricDefinition(
        "nodes_created", MetricType.COUNTER, ("provisioner",), "Nodes registered for a Machine."
    ),
    MetricDefinition("nodes_terminated", MetricType.COUNTER, ("provisioner",), "Nodes terminated."),
    MetricDefinition(
        "nodes_termination_time_seconds",
        MetricType.SUMMARY,
        ("provisioner",),
        "Time from a node's deletion to the removal of its finalizer.",
    ),
    MetricDefinition(
        "nodes_leases_deleted", MetricType.COUNTER, (), "Orphaned node Leases deleted."
    ),
    MetricDefinition(
        "nodes_allocatable",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Allocatable resources of a node.",
    ),
    MetricDefinition(
        "nodes_total_pod_requests",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Resource requests of a node's pods, excluding DaemonSet pods.",
    ),
    MetricDefinition(
        "nodes_total_pod_limits",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Resource limits of a node's pods, excluding DaemonSet pods.",
    ),
    MetricDefinition(
        "nodes_total_daemon_requests",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Resource requests of a node's DaemonSet pods.",
    ),
    MetricDefinition(
        "nodes_total_daemon_limits",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Resource limits of a node's DaemonSet pods.",
    ),
    MetricDefinition(
        "nodes_system_overhead",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "Node capacity minus allocatable resources.",
    ),
    MetricDefinition(
        "pods_state",
        MetricType.GAUGE,
        (
            "name",
            "namespace",
            "owner",
            "node",
            "provisioner",
            "zone",
            "arch",
            "capacity_type",
            "instance_type",
            "phase",
        ),
        "The current state of each pod; the value is 1.",
    ),
    MetricDefinition(
        "pods_startup_time_seconds",
        MetricType.SUMMARY,
        (),
        "Time from a pod's creation until it first becomes ready.",
    ),
    MetricDefinition(
        "consistency_errors", MetricType.COUNTER, ("check",), "Consistency checks that failed."
    ),
    MetricDefinition(
        "deprovisioning_evaluation_duration_seconds",
        MetricType.HISTOGRAM,
        ("method",),
        "Duration of a disruption pass, including its effects; shared by all methods.",
    ),
    MetricDefinition(
        "deprovisioning_actions_performed",
        MetricType.COUNTER,
        ("action", "deprovisioner"),
        "Disruptions started.",
    ),
    MetricDefinition(
        "deprovisioning_replacement_machine_initialized_seconds",
        MetricType.HISTOGRAM,
        (),
        "Time spent waiting for replacements, whether or not they initialized.",
    ),
    MetricDefinition(
        "deprovisioning_replacement_machine_launch_failure_counter",
        MetricType.COUNTER,
        ("deprovisioner",),
        "Replacements that failed to initialize; no node was removed.",
    ),
    MetricDefinition(
        "deprovisioning_eligible_machines",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Machines eligible for the method in the last pass; passes run between commands.",
    ),
    MetricDefinition(
        "deprovisioning_consolidation_timeouts",
        MetricType.COUNTER,
        ("consolidation_type",),
        "Consolidation timeouts; always 0, since searches are bounded by work (R46).",
    ),
    MetricDefinition(
        "deprovisioning_observed_commands",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Current Disruptions that are recorded in observe mode only.",
    ),
    MetricDefinition(
        "deprovisioning_observed_machines",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Machines that the observed Disruptions would remove.",
    ),
    MetricDefinition(
        "deprovisioning_observed_saving_usd_per_hour",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Hourly saving of the observed Disruptions, where prices are known.",
    ),
    MetricDefinition(
        "interruption_received_messages",
        MetricType.COUNTER,
        ("message_type",),
        "Messages received from the interruption queue, except malformed ones.",
    ),
    MetricDefinition(
        "interruption_deleted_messages",
        MetricType.COUNTER,
        (),
        "Messages deleted from the interruption queue.",
    ),
    MetricDefinition(
        "interruption_message_latency_time_seconds",
        MetricType.HISTOGRAM,
        (),
        "Time from the cloud event until its message was handled.",
    ),
    MetricDefinition(
        "interruption_actions_performed",
        MetricType.COUNTER,
        ("action_type",),
        "Interruption actions: Machine deleted (`CordonAndDrain`) or event only (`NoAction`).",
    ),
    MetricDefinition(
        "provisioner_limit",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "The resource limits of a Provisioner, in cores, bytes or units.",
    ),
    MetricDefinition(
        "provisioner_usage",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "Resources of a Provisioner's nodes and of its Machines without a node.",
    ),
    MetricDefinition(
        "provisioner_usage_pct",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "Resource usage as a percentage of the limit.",
    ),
    MetricDefinition(
        "cloudprovider_duration_seconds",
        MetricType.HISTOGRAM,
        ("controller", "method", "provider"),
        "Duration of cloud provider calls.",
    ),
    MetricDefinition(
        "cloudprovider_errors_total",
        MetricType.COUNTER,
        ("controller", "method", "provider", "error"),
        "Cloud provider calls that failed or got no response.",
    ),
)
"""Metrics with the prefix ``karpenter_``."""

UNMOOR_METRICS = (
    MetricDefinition(
        "deprovisioning_paused",
        MetricType.GAUGE,
        ("scope",),
        "Active pauses, by scope: `cluster`, `provisioner` or `node`.",
    ),
    MetricDefinition(
        "deprovisioning_braked",
        MetricType.GAUGE,
        ("brake",),
        "1 while a circuit breaker blocks the next command: `quiet-after-start`, "
        "`nodes-not-ready`, `moved-pods-pending` or `failed-commands`.",
    ),
    MetricDefinition(
        "deprovisioning_running_commands",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Disruptions in progress.",
    ),
    MetricDefinition(
        "moved_pods_landed_total",
        MetricType.COUNTER,
        ("where",),
        "Pods moved by finished commands, by destination: the planned node (`planned`), a likely "
        "next candidate (`going-soon`) or another node (`elsewhere`).",
    ),
    MetricDefinition(
        "nodes_going_soon",
        MetricType.GAUGE,
        (),
        "Nodes soft-tainted as likely next candidates, as of the last pass.",
    ),
    MetricDefinition(
        "out_of_service_taints_added_total",
        MetricType.COUNTER,
        ("proof",),
        "Out-of-service taints added, by source of the power state: `cloud` or `fencing`.",
    ),
    MetricDefinition(
        "out_of_service_taints_removed_total",
        MetricType.COUNTER,
        ("reason",),
        "Out-of-service taints removed: `recovered`, `powered-on` or `expired`.",
    ),
    MetricDefinition(
        "volumes_force_detached_total",
        MetricType.COUNTER,
        (),
        "Mounted volumes force-detached from a lost node without the out-of-service taint.",
    ),
    MetricDefinition(
        "shutdown_pods_deleted_total",
        MetricType.COUNTER,
        (),
        "Pods deleted after a node shutdown terminated them.",
    ),
)
"""Metrics with the prefix ``unmoor_``."""

CONTROLLER_RUNTIME_METRICS = (
    MetricDefinition(
        "reconcile_total", MetricType.COUNTER, ("controller", "result"), "Reconciles, by result."
    ),
    MetricDefinition(
        "reconcile_errors_total", MetricType.COUNTER, ("controller",), "Reconciles that failed."
    ),
    MetricDefinition(
        "reconcile_time_seconds",
        MetricType.HISTOGRAM,
        ("controller",),
        "Duration of a reconcile, including its effects.",
    ),
    MetricDefinition(
        "max_concurrent_reconciles",
        MetricType.GAUGE,
        ("controller",),
        "Maximum number of concurrent reconciles.",
    ),
    MetricDefinition(
        "active_workers", MetricType.GAUGE, ("controller",), "Reconciles currently in progress."
    ),
)
"""Metrics with the prefix ``controller_runtime_``."""

METRICS_BY_PREFIX = {
    "karpenter": KARPENTER_METRICS,
    "controller_runtime": CONTROLLER_RUNTIME_METRICS,
    "unmoor": UNMOOR_METRICS,
}
