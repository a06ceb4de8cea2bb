"""The intervals and timeouts of all controllers.

Each field is set by the ConfigMap key ``timing.<name in camel case, without the unit>``, as a Go
duration. They can be shortened, for example to speed up a real-time demo. The drain deadline, batch
windows and counts are in ``settings``.
"""

from typing import Annotated

import msgspec

from unmoor.model.moment import HOUR, MINUTE


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """Intervals and timeouts in seconds, all positive, each annotated with its description."""

    # Deprovisioning
    disruption_interval_s: Annotated[
        float, "interval between disruption passes, aligned to the wall clock"
    ] = 10.0
    disruption_requeue_delay_s: Annotated[
        float, "delay before the next pass, after one that found a command"
    ] = 0.001
    consolidation_validation_delay_s: Annotated[
        float, "delay before a consolidation command is validated"
    ] = 15.0
    replacement_poll_interval_s: Annotated[
        float, "initial interval between checks of a launching replacement"
    ] = 2.0
    max_replacement_poll_interval_s: Annotated[float, "maximum interval between those checks"] = (
        10.0
    )
    replacement_timeout_s: Annotated[float, "timeout for a replacement to become ready"] = (
        9.5 * MINUTE
    )
    replacement_backoff_s: Annotated[
        float, "initial backoff for a node whose replacement failed"
    ] = 1 * MINUTE
    max_replacement_backoff_s: Annotated[
        float, "maximum backoff after repeated replacement failures"
    ] = 30 * MINUTE
    min_nomination_ttl_s: Annotated[
        float, "minimum time for which a node stays nominated for a pod"
    ] = 10.0
    workload_recovery_timeout_s: Annotated[
        float,
        "how long a command waits for evicted workloads to recover; unless it is set, longer for "
        "pods that start slowly",
    ] = 10 * MINUTE
    unschedulable_timeout_s: Annotated[
        float,
        "a replacement pod still Unschedulable this long after the drain is considered not to fit",
    ] = 15.0
    surge_timeout_s: Annotated[
        float,
        "how long a surge waits for the new pod before the old one is restored; unless it is set, "
        "longer for pods that start slowly or show no error",
    ] = 10 * MINUTE
    drain_stall_timeout_s: Annotated[
        float,
        "a command whose drain makes no progress for this long lets other commands start; unless "
        "it is set, longer while a slow pod is starting",
    ] = 10 * MINUTE
    soft_taint_ttl_s: Annotated[
        float, "how long soft taints stay after a command, on top of a fixed four minutes"
    ] = 1 * MINUTE
    rejected_write_timeout_s: Annotated[
        float, "a command drops a node whose updates the API server has rejected for this long"
    ] = 1 * MINUTE
    # Beside Karpenter
    karpenter_launch_timeout_s: Annotated[
        float, "a replacement that Karpenter has not launched after this long is withdrawn"
    ] = 45.0
    karpenter_nomination_ttl_s: Annotated[
        float,
        "beside Karpenter, a new node is kept this long for the pods that it was launched for",
    ] = 20.0
    node_pool_hash_delay_s: Annotated[
        float, "no replacement is created for this long after a NodePool's template changes"
    ] = 5.0
    # Provisioning
    pending_pod_retry_interval_s: Annotated[
        float, "retry interval for a pod that is still pending"
    ] = 10.0
    max_machine_create_backoff_s: Annotated[
        float,
        "maximum backoff after a NodePool's NodeClaims are rejected or their instances end early",
    ] = 5 * MINUTE
    not_ready_node_timeout_s: Annotated[
        float,
        "how long a NotReady node is expected to recover before pending pods get other capacity",
    ] = 5 * MINUTE
    startup_taint_timeout_s: Annotated[
        float,
        "how long a Ready node may keep startup taints before its nominated pods get an event",
    ] = 2 * MINUTE
    # Caches and resync
    watch_backoff_s: Annotated[float, "initial backoff after a failed list or watch; doubles"] = 0.2
    max_watch_backoff_s: Annotated[float, "maximum backoff after a failed list or watch"] = 10.0
    watch_idle_timeout_s: Annotated[float, "a watch without events for this long is reopened"] = (
        3 * MINUTE
    )
    not_found_ttl_s: Annotated[
        float, "how long a NotFound response from the API server is cached"
    ] = 1 * MINUTE
    lease_gc_grace_period_s: Annotated[
        float, "minimum age before a Lease without a node is deleted"
    ] = 1 * MINUTE
    resync_interval_s: Annotated[
        float, "interval at which unchanged objects are reconciled again"
    ] = 1 * MINUTE
    consistency_check_interval_s: Annotated[
        float, "interval between consistency checks of a NodeClaim and its node"
    ] = 10 * MINUTE
    drift_check_interval_s: Annotated[float, "interval between drift checks of a NodeClaim"] = (
        2 * MINUTE
    )
    nominated_node_check_interval_s: Annotated[
        float, "delay before a node with nominated pods is checked for emptiness again"
    ] = 30.0
    # NodeClaims and instances
    machine_gc_interval_s: Annotated[
        float, "interval between garbage collections of NodeClaims whose instance is gone"
    ] = 2 * MINUTE
    machine_gc_grace_period_s: Annotated[
        float, "minimum time since launch before a NodeClaim is garbage collected"
    ] = 10.0
    instance_gc_startup_interval_s: Annotated[
        float, "interval between the first garbage collections of instances without a NodeClaim"
    ] = 10.0
    instance_gc_interval_s: Annotated[
        float, "interval between later instance garbage collections"
    ] = 2 * MINUTE
    instance_gc_grace_period_s: Annotated[
        float, "minimum age before an instance is garbage collected"
    ] = 30.0
    instance_visibility_timeout_s: Annotated[
        float,
        "eventual consistency window after a launch, during which not-found does not mean that an "
        "instance is gone",
    ] = 5 * MINUTE
    registration_timeout_s: Annotated[float, "timeout for a NodeClaim's node to register"] = (
        15 * MINUTE
    )
    missing_node_timeout_s: Annotated[
        float,
        "how long a NodeClaim whose node disappeared unexpectedly waits for it to register again",
    ] = 1 * HOUR
    launch_backoff_s: Annotated[
        float, "initial backoff after a launch with an unknown outcome; doubles"
    ] = 1.0
    max_launch_backoff_s: Annotated[float, "maximum backoff between launch attempts"] = 1 * MINUTE
    link_retry_interval_s: Annotated[
        float, "retry interval for linking an instance that was not found"
    ] = 10.0
    heartbeat_timeout_s: Annotated[
        float,
        "a node whose Lease was renewed this recently is alive, even if the cloud reports no "
        "instance",
    ] = 2 * MINUTE
    instance_check_interval_s: Annotated[
        float, "interval between instance checks while its node drains"
    ] = 5.0
    terminate_retry_interval_s: Annotated[
        float, "retry interval after a failed or uncertain instance termination"
    ] = 5.0
    power_poll_interval_s: Annotated[
        float, "interval between power state checks of an unreachable node"
    ] = 10.0
    power_state_ttl_s: Annotated[
        float, "how long after the query a powered-off report counts as proof"
    ] = 15.0
    reboot_timeout_s: Annotated[
        float, "how long a NotReady node is kept after its agent announced a shutdown"
    ] = 15 * MINUTE
    # Draining
    cordon_propagation_delay_s: Annotated[
        float, "time for a cordon to reach the scheduler before it is relied on"
    ] = 5.0
    drain_poll_interval_s: Annotated[float, "interval between checks of a draining node"] = 1.0
    pod_list_ttl_s: Annotated[float, "how long a live list of a node's pods is cached"] = 10.0
    stuck_terminating_timeout_s: Annotated[
        float, "a pod still terminating this long after its grace period is stuck"
    ] = 1 * MINUTE
    unready_pod_timeout_s: Annotated[
        float, "how long a repair waits before it deletes the unready pods that a PDB holds"
    ] = 1 * MINUTE
    eviction_backoff_s: Annotated[float, "initial backoff between eviction attempts; doubles"] = 0.1
    max_eviction_backoff_s: Annotated[float, "maximum backoff between eviction attempts"] = 10.0
    returning_pod_retry_interval_s: Annotated[
        float,
        "interval between evictions of returning pods that a PDB releases only one after another",
    ] = 30.0
    accepted_eviction_timeout_s: Annotated[
        float, "an accepted eviction is repeated if the pod is not terminating after this long"
    ] = 10.0
    forced_drain_timeout_s: Annotated[
        float, "remaining pods are no longer awaited this long after a drain deadline"
    ] = 10.0
    min_drain_deadline_s: Annotated[
        float,
        "minimum time from first seeing a longer drain deadline until it expires, despite clock "
        "skew",
    ] = 5 * MINUTE
    volume_detach_timeout_s: Annotated[
        float, "timeout for the volumes of evicted pods to detach"
    ] = 6 * MINUTE
    uncordon_cooldown_s: Annotated[
        float, "cooldown for a node that a user uncordoned, or whose update the API server rejected"
    ] = 15 * MINUTE
    # Cloud provider
    node_template_refresh_interval_s: Annotated[
        float, "interval between resolutions of a node template's selectors"
    ] = 1 * MINUTE
    discovery_ttl_s: Annotated[float, "how long the cloud's result for a selector is cached"] = (
        1 * MINUTE
    )
    instance_types_ttl_s: Annotated[float, "how long the list of instance types is cached"] = (
        5 * MINUTE
    )
    unavailable_offering_ttl_s: Annotated[
        float,
        "how long an offering is skipped after insufficient capacity; doubles with each "
        "consecutive error",
    ] = 3 * MINUTE
    max_unavailable_offering_ttl_s: Annotated[
        float, "maximum time for which an unavailable offering is skipped"
    ] = 15 * MINUTE
    failed_offering_ttl_s: Annotated[
        float,
        "how long a NodePool skips an offering whose NodeClaim did not come up; doubles with "
        "each consecutive failure",
    ] = 15 * MINUTE
    max_failed_offering_ttl_s: Annotated[
        float,
        "maximum time for which it skips that offering, or pauses because its nodes do not become "
        "ready",
    ] = 4 * HOUR
    pricing_refresh_interval_s: Annotated[float, "interval between price refreshes"] = 12 * HOUR
    interruption_poll_timeout_s: Annotated[
        float, "long-poll time of a request to the interruption queue"
    ] = 20.0
    interruption_visibility_timeout_s: Annotated[
        float, "visibility timeout of a received interruption message"
    ] = 20.0
    scheduled_events_poll_interval_s: Annotated[
        float, "interval between polls for scheduled maintenance events"
    ] = 1 * MINUTE
    # Metrics, events and logs
    provisioner_metrics_interval_s: Annotated[float, "interval between NodePool metric updates"] = (
        5 * MINUTE
    )
    record_interval_s: Annotated[float, "interval between writes of the daily record"] = 5 * MINUTE
    provisioner_status_interval_s: Annotated[
        float, "minimum interval between updates of a NodePool's resource usage"
    ] = 1.0
    event_dedupe_ttl_s: Annotated[float, "deduplication window of events"] = 2 * MINUTE
    unconsolidatable_dedupe_ttl_s: Annotated[
        float, "deduplication window of Unconsolidatable events"
    ] = 15 * MINUTE
    failed_scheduling_dedupe_ttl_s: Annotated[
        float, "deduplication window of FailedScheduling events"
    ] = 5 * MINUTE
    log_dedupe_ttl_s: Annotated[float, "deduplication window of unchanged log messages"] = 24 * HOUR
    # Leader election
    lease_duration_s: Annotated[
        float, "how long other replicas wait before taking over a Lease that is not renewed"
    ] = 15.0
    lease_renew_timeout_s: Annotated[
        float, "the leader stops after failing to renew for this long; at most leaseDuration"
    ] = 10.0
    lease_retry_interval_s: Annotated[
        float, "interval between attempts to acquire or renew the Lease; at most leaseRenewTimeout"
    ] = 2.0
