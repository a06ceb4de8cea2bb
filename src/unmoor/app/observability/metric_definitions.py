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
        "Machines that unmoor deleted; those that a person deleted are not in it.",
    ),
    MetricDefinition(
        "provisioner_scheduling_duration_seconds",
        MetricType.HISTOGRAM,
        (),
        "How long it took to plan where pods go, with the creation of machines.",
    ),
    MetricDefinition(
        "provisioner_scheduling_queue_depth",
        MetricType.GAUGE,
        (),
        "Pods without a place when it was last planned where they go.",
    ),
    MetricDefinition(
        "machines_launched", MetricType.COUNTER, ("provisioner",), "Machines with an instance."
    ),
    MetricDefinition(
        "machines_registered", MetricType.COUNTER, ("provisioner",), "Machines whose node joined."
    ),
    MetricDefinition(
        "machines_initialized", MetricType.COUNTER, ("provisioner",), "Machines ready for pods."
    ),
    MetricDefinition(
        "machines_disrupted",
        MetricType.COUNTER,
        ("type", "provisioner"),
        "Machines that began to qualify for a disruption.",
    ),
    MetricDefinition(
        "machines_drifted", MetricType.COUNTER, ("type", "provisioner"), "Machines that drifted."
    ),
    MetricDefinition(
        "nodes_created", MetricType.COUNTER, ("provisioner",), "Nodes that joined for a machine."
    ),
    MetricDefinition(
        "nodes_terminated", MetricType.COUNTER, ("provisioner",), "Nodes that are gone."
    ),
    MetricDefinition(
        "nodes_termination_time_seconds",
        MetricType.SUMMARY,
        ("provisioner",),
        "From a node's deletion to the release of its finalizer.",
    ),
    MetricDefinition(
        "nodes_leases_deleted", MetricType.COUNTER, (), "Leases deleted that no node owned."
    ),
    MetricDefinition(
        "nodes_allocatable", MetricType.GAUGE, _NODE_METRIC_LABELS, "What a node has for pods."
    ),
    MetricDefinition(
        "nodes_total_pod_requests",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "What its pods ask for, those of DaemonSets aside.",
    ),
    MetricDefinition(
        "nodes_total_pod_limits",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "What these may use at most, where they say so.",
    ),
    MetricDefinition(
        "nodes_total_daemon_requests",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "What the pods of DaemonSets on it ask for.",
    ),
    MetricDefinition(
        "nodes_total_daemon_limits",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "What these may use at most, where they say so.",
    ),
    MetricDefinition(
        "nodes_system_overhead",
        MetricType.GAUGE,
        _NODE_METRIC_LABELS,
        "What of a node is not for pods.",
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
        "1 for each pod.",
    ),
    MetricDefinition(
        "pods_startup_time_seconds",
        MetricType.SUMMARY,
        (),
        "From a pod's creation until it is ready for the first time.",
    ),
    MetricDefinition(
        "consistency_errors", MetricType.COUNTER, ("check",), "Consistency checks that failed."
    ),
    MetricDefinition(
        "deprovisioning_evaluation_duration_seconds",
        MetricType.HISTOGRAM,
        ("method",),
        "How long a look at the whole cluster took, with its effects; all methods share one.",
    ),
    MetricDefinition(
        "deprovisioning_actions_performed",
        MetricType.COUNTER,
        ("action", "deprovisioner"),
        "Disruptions begun.",
    ),
    MetricDefinition(
        "deprovisioning_replacement_machine_initialized_seconds",
        MetricType.HISTOGRAM,
        (),
        "How long replacements were waited for, whether they came up or not.",
    ),
    MetricDefinition(
        "deprovisioning_replacement_machine_launch_failure_counter",
        MetricType.COUNTER,
        ("deprovisioner",),
        "Replacements that did not come up; nothing went then.",
    ),
    MetricDefinition(
        "deprovisioning_eligible_machines",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Machines that the method would let go when it last looked; it looks between commands.",
    ),
    MetricDefinition(
        "deprovisioning_consolidation_timeouts",
        MetricType.COUNTER,
        ("consolidation_type",),
        "Searches that ran out of time: none here, as they end after so much work (R46).",
    ),
    MetricDefinition(
        "deprovisioning_observed_commands",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Disruptions that stand and are only observed.",
    ),
    MetricDefinition(
        "deprovisioning_observed_machines",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Machines that would be gone by these.",
    ),
    MetricDefinition(
        "deprovisioning_observed_saving_usd_per_hour",
        MetricType.GAUGE,
        ("deprovisioner",),
        "What would be paid less in an hour by these, where the prices are known.",
    ),
    MetricDefinition(
        "interruption_received_messages",
        MetricType.COUNTER,
        ("message_type",),
        "Messages received from the interruption queue, except malformed ones.",
    ),
    MetricDefinition(
        "interruption_deleted_messages", MetricType.COUNTER, (), "Messages deleted from that queue."
    ),
    MetricDefinition(
        "interruption_message_latency_time_seconds",
        MetricType.HISTOGRAM,
        (),
        "From the cloud's event until its message was handled.",
    ),
    MetricDefinition(
        "interruption_actions_performed",
        MetricType.COUNTER,
        ("action_type",),
        "Machines that a notice deleted (`CordonAndDrain`) or only got an event (`NoAction`).",
    ),
    MetricDefinition(
        "provisioner_limit",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "How much a Provisioner may have, in cores, bytes or pieces.",
    ),
    MetricDefinition(
        "provisioner_usage",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "How much its nodes, and its machines without one, have together.",
    ),
    MetricDefinition(
        "provisioner_usage_pct",
        MetricType.GAUGE,
        ("provisioner", "resource_type"),
        "How much of the limit that is, in percent.",
    ),
    MetricDefinition(
        "cloudprovider_duration_seconds",
        MetricType.HISTOGRAM,
        ("controller", "method", "provider"),
        "How long the cloud took to answer.",
    ),
    MetricDefinition(
        "cloudprovider_errors_total",
        MetricType.COUNTER,
        ("controller", "method", "provider", "error"),
        "Calls that the cloud refused or did not answer.",
    ),
)
"""Metrics with the prefix ``karpenter_``."""

UNMOOR_METRICS = (
    MetricDefinition(
        "deprovisioning_paused",
        MetricType.GAUGE,
        ("scope",),
        "Pauses in force, by what they are set on: `cluster`, `provisioner` or `node`.",
    ),
    MetricDefinition(
        "deprovisioning_braked",
        MetricType.GAUGE,
        ("brake",),
        "1 while a brake holds the next command back: `quiet-after-start`, `nodes-not-ready`, "
        "`moved-pods-pending` or `failed-commands`.",
    ),
    MetricDefinition(
        "deprovisioning_running_commands",
        MetricType.GAUGE,
        ("deprovisioner",),
        "Disruptions that are being carried out.",
    ),
    MetricDefinition(
        "moved_pods_landed_total",
        MetricType.COUNTER,
        ("where",),
        "Pods that a finished command has moved: on the node that was planned for them "
        "(`planned`), on one that is to go soon (`going-soon`), or on another (`elsewhere`).",
    ),
    MetricDefinition(
        "nodes_going_soon",
        MetricType.GAUGE,
        (),
        "Nodes with the taint of those that are to go soon, when it was last looked at.",
    ),
    MetricDefinition(
        "out_of_service_taints_added_total",
        MetricType.COUNTER,
        ("proof",),
        "Out-of-service taints set, by who proved the machine off: `cloud` or `fencing`.",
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
        "Mounted volumes that Kubernetes detached from a lost node without that taint.",
    ),
    MetricDefinition(
        "shutdown_pods_deleted_total",
        MetricType.COUNTER,
        (),
        "Pods ended by a node shutdown that were cleaned up.",
    ),
)
"""Metrics with the prefix ``unmoor_``."""

CONTROLLER_RUNTIME_METRICS = (
    MetricDefinition(
        "reconcile_total",
        MetricType.COUNTER,
        ("controller", "result"),
        "Steps, by what came of them.",
    ),
    MetricDefinition(
        "reconcile_errors_total", MetricType.COUNTER, ("controller",), "Steps that failed."
    ),
    MetricDefinition(
        "reconcile_time_seconds", MetricType.HISTOGRAM, ("controller",), "A step with its effects."
    ),
    MetricDefinition(
        "max_concurrent_reconciles",
        MetricType.GAUGE,
        ("controller",),
        "Keys whose effects may be in flight at once.",
    ),
    MetricDefinition(
        "active_workers", MetricType.GAUGE, ("controller",), "Keys that are being stepped now."
    ),
)
"""Metrics with the prefix ``controller_runtime_``."""

METRICS_BY_PREFIX = {
    "karpenter": KARPENTER_METRICS,
    "controller_runtime": CONTROLLER_RUNTIME_METRICS,
    "unmoor": UNMOOR_METRICS,
}
