"""Definitions of all metrics, with Karpenter's names and labels."""

from enum import Enum
from functools import partial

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


def _define(kind: MetricType, name: str, text: str, *labels: str) -> MetricDefinition:
    return MetricDefinition(name, kind, labels, text)


_counter = partial(_define, MetricType.COUNTER)
_gauge = partial(_define, MetricType.GAUGE)
_histogram = partial(_define, MetricType.HISTOGRAM)
_summary = partial(_define, MetricType.SUMMARY)


def _pool_counter(name: str, text: str) -> MetricDefinition:
    return _counter(name, text, "provisioner")


NODE_LABEL_KEYS = {
    key.rpartition("/")[2].replace("-", "_"): key for key in sorted(names.WELL_KNOWN_LABELS)
}
"""Maps metric label names (zone, instance_cpu, ...) to well-known node label keys."""
_NODE_METRIC_LABELS = ("resource_type", "node_name", "provisioner", "phase", *NODE_LABEL_KEYS)

KARPENTER_METRICS = (
    _counter("machines_created", "NodeClaims created.", "reason", "provisioner"),
    _counter(
        "machines_terminated",
        "NodeClaims deleted by unmoor; excludes those deleted by users.",
        "reason",
        "provisioner",
    ),
    _histogram(
        "provisioner_scheduling_duration_seconds",
        "Duration of a provisioning pass, including NodeClaim creation.",
    ),
    _gauge("provisioner_scheduling_queue_depth", "Pending pods in the last provisioning pass."),
    _counter("machines_launched", "NodeClaims launched.", "provisioner"),
    _counter("machines_registered", "NodeClaims whose node registered.", "provisioner"),
    _counter("machines_initialized", "NodeClaims initialized.", "provisioner"),
    _counter(
        "machines_disrupted",
        "NodeClaims that became eligible for disruption.",
        "type",
        "provisioner",
    ),
    _counter("machines_drifted", "NodeClaims that drifted.", "type", "provisioner"),
    _counter("nodes_created", "Nodes registered for a NodeClaim.", "provisioner"),
    _counter("nodes_terminated", "Nodes terminated.", "provisioner"),
    _summary(
        "nodes_termination_time_seconds",
        "Time from a node's deletion to the removal of its finalizer.",
        "provisioner",
    ),
    _counter("nodes_leases_deleted", "Orphaned node Leases deleted."),
    _gauge("nodes_allocatable", "Allocatable resources of a node.", *_NODE_METRIC_LABELS),
    _gauge(
        "nodes_total_pod_requests",
        "Resource requests of a node's pods, excluding DaemonSet pods.",
        *_NODE_METRIC_LABELS,
    ),
    _gauge(
        "nodes_total_pod_limits",
        "Resource limits of a node's pods, excluding DaemonSet pods.",
        *_NODE_METRIC_LABELS,
    ),
    _gauge(
        "nodes_total_daemon_requests",
        "Resource requests of a node's DaemonSet pods.",
        *_NODE_METRIC_LABELS,
    ),
    _gauge(
        "nodes_total_daemon_limits",
        "Resource limits of a node's DaemonSet pods.",
        *_NODE_METRIC_LABELS,
    ),
    _gauge(
        "nodes_system_overhead", "Node capacity minus allocatable resources.", *_NODE_METRIC_LABELS
    ),
    _gauge(
        "pods_state",
        "The current state of each pod; the value is 1.",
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
    _summary(
        "pods_startup_time_seconds", "Time from a pod's creation until it first becomes ready."
    ),
    _counter("consistency_errors", "Consistency checks that failed.", "check"),
    _histogram(
        "deprovisioning_evaluation_duration_seconds",
        "Duration of a search for a command, including its effects; shared by all methods.",
        "method",
    ),
    _counter("deprovisioning_actions_performed", "Disruptions started.", "action", "deprovisioner"),
    _histogram(
        "deprovisioning_replacement_machine_initialized_seconds",
        "Time spent waiting for replacements, whether or not they initialized.",
    ),
    _counter(
        "deprovisioning_replacement_machine_launch_failure_counter",
        "Replacements that failed to initialize; no node was removed.",
        "deprovisioner",
    ),
    _gauge(
        "deprovisioning_eligible_machines",
        "NodeClaims eligible for the method in the last pass; passes run between commands.",
        "deprovisioner",
    ),
    _counter(
        "deprovisioning_consolidation_timeouts",
        "Consolidation timeouts; always 0, since searches are bounded by work.",
        "consolidation_type",
    ),
    _gauge(
        "deprovisioning_observed_commands",
        "Current Disruptions that are recorded in observe mode only.",
        "deprovisioner",
    ),
    _gauge(
        "deprovisioning_observed_machines",
        "NodeClaims that the observed Disruptions would remove.",
        "deprovisioner",
    ),
    _gauge(
        "deprovisioning_observed_saving_usd_per_hour",
        "Hourly saving of the observed Disruptions, where prices are known.",
        "deprovisioner",
    ),
    _counter(
        "interruption_received_messages",
        "Messages received from the interruption queue, except malformed ones.",
        "message_type",
    ),
    _counter("interruption_deleted_messages", "Messages deleted from the interruption queue."),
    _histogram(
        "interruption_message_latency_time_seconds",
        "Time from the cloud event until its message was handled.",
    ),
    _counter(
        "interruption_actions_performed",
        "Interruption actions: NodeClaim deleted (`CordonAndDrain`) or event only (`NoAction`).",
        "action_type",
    ),
    _gauge(
        "provisioner_limit",
        "The resource limits of a NodePool, in cores, bytes or units.",
        "provisioner",
        "resource_type",
    ),
    _gauge(
        "provisioner_usage",
        "Resources of a NodePool's nodes and of its NodeClaims without a node.",
        "provisioner",
        "resource_type",
    ),
    _gauge(
        "provisioner_usage_pct",
        "Resource usage as a percentage of the limit.",
        "provisioner",
        "resource_type",
    ),
    _histogram(
        "cloudprovider_duration_seconds",
        "Duration of cloud provider calls.",
        "controller",
        "method",
        "provider",
    ),
    _counter(
        "cloudprovider_errors_total",
        "Cloud provider calls that failed or got no response.",
        "controller",
        "method",
        "provider",
        "error",
    ),
)
"""Metrics with the prefix ``karpenter_``."""

UNMOOR_METRICS = (
    _gauge("webhook_unreachable", "1 while the leader's self-check of the eviction webhook fails."),
    _gauge("webhook_held_seconds", "How long a node's drain has made no progress.", "node_name"),
    _gauge("patience_ending", "1 from shortly before a patience or a hard end.", "node_name"),
    _gauge("leader", "1 on the replica that leads, and 0 on a standby."),
    _counter(
        "interruption_unmatched_messages",
        "Messages about instances that no managed NodeClaim has, such as those of other clusters.",
    ),
    _gauge(
        "nodes_cost_usd_per_hour",
        "Hourly price of the nodes whose price is known.",
        "provisioner",
        "capacity_type",
    ),
    _gauge(
        "nodepool_handover",
        "1 for the state of each NodePool that has a part of a handover: `served`, `observed`, "
        "`annotation-missing` or `budget-missing`.",
        "provisioner",
        "state",
    ),
    _gauge(
        "nodepool_spot_prices_estimated",
        "1 for each NodePool beside Karpenter whose spot nodes are not consolidated by "
        "replacement, because their prices are estimated.",
        "provisioner",
    ),
    _gauge("nodes_unpriced", "Nodes whose price is unknown."),
    _counter(
        "deprovisioning_saving_usd_per_hour_total",
        "Sum of the expected hourly savings of commands that began to remove nodes. Commands that "
        "raise the cost count as 0.",
    ),
    _gauge(
        "deprovisioning_blocked_nodes",
        "Nodes that the last search kept, by reason. A node can have several reasons. `budget` is "
        "a PDB, and `budget-spent` is the NodePool's budget.",
        "reason",
    ),
    _gauge(
        "deprovisioning_workload_blocked_nodes",
        "Drifted, expired or unhealthy nodes that the pods of a namespace keep. The label is not "
        "called `namespace`, which Prometheus sets to that of the controller.",
        "workload_namespace",
    ),
    _gauge(
        "deprovisioning_local_volume_hold",
        "1 for each node that would be removed, but that a local volume keeps without a deadline. "
        "`claim` is one of its claims. Nodes with `karpenter.sh/do-not-disrupt` are left out.",
        "node",
        "claim",
    ),
    _gauge(
        "deprovisioning_pod_window_wait_seconds",
        "For how long each node that the window of a pod keeps has been drifted or expired. "
        "`windows_of` is the namespace or pod. `has_opening` is `false` if the node's windows are "
        "invalid or never overlap.",
        "node",
        "windows_of",
        "has_opening",
    ),
    _gauge(
        "deprovisioning_paused",
        "Active pauses, by scope: `cluster`, `provisioner` or `node`.",
        "scope",
    ),
    _gauge(
        "deprovisioning_braked",
        "1 while a circuit breaker is open: `quiet-after-start`, `nodes-not-ready`, "
        "`moved-pods-pending`, `workloads-not-recovered`, `alert-query`, "
        "or `failed-commands`, which stops only the replacements of a pool.",
        "brake",
    ),
    _gauge(
        "instances_stuck_terminating",
        "Terminations that have not finished after 20 minutes, by where they are seen: "
        "`nodeclaim` or `cloud`.",
        "source",
    ),
    _gauge(
        "nodes_expiring_unreplaced",
        "Nodes that Karpenter will delete at `expireAfter` within 14 days, because a pause, the "
        "limits of their pool or the lead time leave too little time to replace them.",
        "provisioner",
    ),
    _gauge("nodes_drifted", "Drifted nodes that remain, until they are deleted.", "provisioner"),
    _gauge("zone_down", "1 for each zone that is down, which holds consolidation.", "zone"),
    _gauge(
        "workloads_not_recovered",
        "Workloads whose pods a command has evicted, and whose new pods are refused or fail.",
    ),
    _gauge(
        "nodes_not_starting_pods", "Ready nodes on which the pods of several workloads are stuck."
    ),
    _gauge("deprovisioning_running_commands", "Disruptions in progress.", "deprovisioner"),
    _gauge(
        "deprovisioning_stalled_commands",
        "Disruptions whose drain makes no progress, by the kind of blocker.",
        "blocker",
    ),
    _gauge(
        "deprovisioning_node_class_stale",
        "1 while a pool's rollout waits for the status of its edited node class.",
        "provisioner",
    ),
    _gauge(
        "deprovisioning_rollout_deadline_timestamp_seconds",
        "The deadline of a pool's rollout, while a node remains that has one.",
        "provisioner",
    ),
    _gauge(
        "deprovisioning_rollout_late_nodes",
        "Drifted nodes that are not expected to be gone by their deadline.",
        "provisioner",
    ),
    _gauge(
        "deprovisioning_rollout_halted",
        "1 while a pool's rollout is halted, by reason: `NodeNotReady`, `PodNotReady` or "
        "`AlertFiring`.",
        "provisioner",
        "reason",
    ),
    _counter(
        "moved_pods_landed_total",
        "Pods moved by finished commands, by destination: the planned node (`planned`), a likely "
        "next candidate (`going-soon`) or another node (`elsewhere`).",
        "where",
    ),
    _gauge(
        "nodes_going_soon", "Nodes soft-tainted as likely next candidates, as of the last pass."
    ),
    _counter(
        "out_of_service_taints_added_total",
        "Out-of-service taints added, by source of the power state: `cloud` or `fencing`.",
        "proof",
    ),
    _counter(
        "out_of_service_taints_removed_total",
        "Out-of-service taints removed: `recovered`, `powered-on` or `expired`.",
        "reason",
    ),
    _counter(
        "volumes_force_detached_total",
        "Mounted volumes force-detached from a lost node without the out-of-service taint.",
    ),
    _counter(
        "webhook_evictions_total",
        "The webhook's answers to evictions from nodes that are being drained.",
        "result",
    ),
    _counter(
        "webhook_refusals_without_leader_total",
        "Evictions that a replica refused because it could not reach a leader.",
        "node_name",
    ),
    _counter(
        "webhook_outages_prevented_total",
        "Drains in which the webhook kept a workload's last pod, majority or floor.",
        "loss",
    ),
    _counter(
        "webhook_below_floor_seconds_total",
        "Time that workloads spent below their floors after evictions that were not held.",
    ),
    _counter("webhook_downtime_seconds_total", "The part of that time without a ready pod."),
    _counter("surges_started_total", "Pods released so that their replacement starts first."),
    _counter("surges_undone_total", "Released pods that were returned to their ReplicaSet."),
    _counter(
        "last_replica_waits_total",
        "Pods whose eviction waited for another replica of their workload to be ready.",
    ),
    _counter(
        "last_replica_timeouts_total",
        "Waits for another ready replica that timed out, so that the pod was evicted.",
    ),
    _counter("evictions_below_floor_total", "Evictions that took a workload below its floor."),
    _counter(
        "workload_evictions_below_floor_total",
        "Evictions that took a workload below its floor, by workload.",
        "workload",
    ),
    _counter("shutdown_pods_deleted_total", "Pods deleted after a node shutdown terminated them."),
    _pool_counter("nodepool_spend_usd_total", "What the pool's priced nodes have cost."),
    _pool_counter("nodepool_node_hours_total", "Hours of the pool's nodes."),
    _pool_counter(
        "nodepool_requested_cpu_hours_total", "CPU hours that the pool's pods requested."
    ),
    _pool_counter(
        "nodepool_requested_memory_gib_hours_total", "GiB hours that the pool's pods requested."
    ),
    _pool_counter("nodepool_pod_hours_total", "Hours of the pool's pods, without per-node pods."),
    _pool_counter("nodepool_evictions_total", "Pods evicted from the pool, by any client."),
    _pool_counter(
        "nodepool_downtime_seconds_total",
        "Time in which workloads had no ready pod after an eviction from the pool.",
    ),
    _gauge(
        "record_lag_seconds",
        "Age of the oldest measurement that the daily record lacked when it was last read.",
    ),
)
"""Metrics with the prefix ``unmoor_``."""

CONTROLLER_RUNTIME_METRICS = (
    _counter("reconcile_total", "Reconciles, by result.", "controller", "result"),
    _counter("reconcile_errors_total", "Reconciles that failed.", "controller"),
    _histogram(
        "reconcile_time_seconds", "Duration of a reconcile, including its effects.", "controller"
    ),
    _gauge("max_concurrent_reconciles", "Maximum number of concurrent reconciles.", "controller"),
    _gauge("active_workers", "Reconciles currently in progress.", "controller"),
)
"""Metrics with the prefix ``controller_runtime_``."""

METRICS_BY_PREFIX = {
    "karpenter": KARPENTER_METRICS,
    "controller_runtime": CONTROLLER_RUNTIME_METRICS,
    "unmoor": UNMOOR_METRICS,
}
