"""The intervals and timeouts of all controllers.

Each field is the ConfigMap key ``cadence.<name in camel case, without the unit>`` and takes a Go
duration, so that a real-time demo can be shortened. Deadlines, batch windows and counts are in
``settings``.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from unmoor.model.moment import HOUR, MINUTE


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """Intervals and timeouts in seconds, all positive."""

    # Deprovisioning
    deprovisioning_poll_s: Annotated[
        float,
        Meta(description="interval between disruption passes, aligned to the wall clock"),
    ] = 10.0
    deprovisioning_again_s: Annotated[
        float, Meta(description="delay before the next pass, after one that found a command")
    ] = 0.001
    unsynced_wait_s: Annotated[
        float,
        Meta(description="retry interval while the cluster state is not synced"),
    ] = 1.0
    consolidation_validation_s: Annotated[
        float, Meta(description="delay before a consolidation command is validated")
    ] = 15.0
    multi_consolidation_limit_s: Annotated[
        float, Meta(description="timeout of the multi-node consolidation search")
    ] = 1 * MINUTE
    single_consolidation_limit_s: Annotated[
        float, Meta(description="timeout of the single-node consolidation search")
    ] = 3 * MINUTE
    consolidation_memory_s: Annotated[
        float,
        Meta(
            description="an unchanged cluster is searched for consolidation again after this long"
        ),
    ] = 5 * MINUTE
    replacement_poll_s: Annotated[
        float, Meta(description="initial interval between checks of a launching replacement")
    ] = 2.0
    replacement_poll_most_s: Annotated[
        float, Meta(description="maximum interval between those checks")
    ] = 10.0
    replacement_limit_s: Annotated[
        float, Meta(description="timeout for a replacement to become ready")
    ] = 9.5 * MINUTE
    replacement_backoff_s: Annotated[
        float,
        Meta(description="initial backoff for a node whose replacement failed"),
    ] = 1 * MINUTE
    replacement_backoff_most_s: Annotated[
        float, Meta(description="maximum backoff after repeated replacement failures")
    ] = 30 * MINUTE
    not_found_grace_s: Annotated[
        float, Meta(description="how long a new object may be missing from the cache")
    ] = 5.0
    nomination_least_s: Annotated[
        float, Meta(description="minimum time for which a node stays nominated for a pod")
    ] = 10.0
    moved_pods_limit_s: Annotated[
        float,
        Meta(description="how long the next command waits for evicted workloads to recover (R3)"),
    ] = 10 * MINUTE
    scheduler_retry_s: Annotated[
        float,
        Meta(
            description=(
                "a replacement pod still Unschedulable this long after the drain is considered not "
                "to fit"
            )
        ),
    ] = 15.0
    steering_linger_s: Annotated[
        float,
        Meta(description="how long soft taints stay after a command"),
    ] = 1 * MINUTE
    refused_write_limit_s: Annotated[
        float,
        Meta(
            description=(
                "a command drops a node whose updates the API server has rejected for this long"
            )
        ),
    ] = 1 * MINUTE
    # Provisioning
    pending_pod_retry_s: Annotated[
        float, Meta(description="retry interval for a pod that is still pending")
    ] = 10.0
    creation_backoff_most_s: Annotated[
        float,
        Meta(description="maximum backoff after the API server rejects a Provisioner's Machines"),
    ] = 5 * MINUTE
    unready_node_limit_s: Annotated[
        float,
        Meta(
            description=(
                "how long a NotReady node is expected to recover before pending pods get other "
                "capacity"
            )
        ),
    ] = 5 * MINUTE
    startup_taint_patience_s: Annotated[
        float,
        Meta(
            description=(
                "how long a Ready node may keep startup taints before its nominated pods get an "
                "event"
            )
        ),
    ] = 2 * MINUTE
    # Caches and resync
    watch_retry_s: Annotated[
        float, Meta(description="initial backoff after a failed list or watch; doubles")
    ] = 0.2
    watch_retry_most_s: Annotated[
        float, Meta(description="maximum backoff after a failed list or watch")
    ] = 10.0
    watch_silence_s: Annotated[
        float, Meta(description="a watch without events for this long is reopened")
    ] = 3 * MINUTE
    absence_memory_s: Annotated[
        float, Meta(description="how long a NotFound response from the API server is cached")
    ] = 1 * MINUTE
    lease_gc_grace_s: Annotated[
        float, Meta(description="minimum age before a Lease without a node is deleted")
    ] = 1 * MINUTE
    resync_s: Annotated[
        float, Meta(description="interval at which unchanged objects are reconciled again")
    ] = 1 * MINUTE
    consistency_scan_s: Annotated[
        float, Meta(description="interval between consistency checks of a Machine and its node")
    ] = 10 * MINUTE
    drift_poll_s: Annotated[
        float, Meta(description="interval between drift checks of a Machine")
    ] = 2 * MINUTE
    nominated_poll_s: Annotated[
        float,
        Meta(description="delay before a node with nominated pods is checked for emptiness again"),
    ] = 30.0
    # Machines and instances
    machine_gc_s: Annotated[
        float,
        Meta(description="interval between garbage collections of Machines whose instance is gone"),
    ] = 2 * MINUTE
    machine_gc_grace_s: Annotated[
        float, Meta(description="minimum time since launch before a Machine is garbage collected")
    ] = 10.0
    instance_gc_start_s: Annotated[
        float,
        Meta(
            description=(
                "interval between the first garbage collections of instances without a Machine"
            )
        ),
    ] = 10.0
    instance_gc_s: Annotated[
        float, Meta(description="interval between later instance garbage collections")
    ] = 2 * MINUTE
    instance_gc_grace_s: Annotated[
        float, Meta(description="minimum age before an instance is garbage collected")
    ] = 30.0
    instance_visibility_s: Annotated[
        float,
        Meta(
            description=(
                "eventual consistency window after a launch, during which not-found does not mean "
                "that an instance is gone"
            )
        ),
    ] = 5 * MINUTE
    registration_limit_s: Annotated[
        float, Meta(description="timeout for a Machine's node to register")
    ] = 15 * MINUTE
    lost_node_limit_s: Annotated[
        float,
        Meta(
            description=(
                "how long a Machine whose node disappeared unexpectedly waits for it to register "
                "again"
            )
        ),
    ] = 1 * HOUR
    launch_memory_s: Annotated[
        float, Meta(description="how long the result of a launch is cached")
    ] = 1 * MINUTE
    launch_backoff_s: Annotated[
        float, Meta(description="initial backoff after a launch with an unknown outcome; doubles")
    ] = 1.0
    launch_backoff_most_s: Annotated[
        float, Meta(description="maximum backoff between launch attempts")
    ] = 1 * MINUTE
    link_again_s: Annotated[
        float, Meta(description="retry interval for linking an instance that was not found")
    ] = 10.0
    heartbeat_s: Annotated[
        float,
        Meta(
            description=(
                "a node whose Lease was renewed this recently is alive, even if the cloud reports "
                "no instance"
            )
        ),
    ] = 2 * MINUTE
    instance_look_s: Annotated[
        float, Meta(description="interval between instance checks while its node drains")
    ] = 5.0
    terminate_again_s: Annotated[
        float, Meta(description="retry interval after a failed or uncertain instance termination")
    ] = 5.0
    power_poll_s: Annotated[
        float, Meta(description="interval between power state checks of an unreachable node")
    ] = 10.0
    power_proof_s: Annotated[
        float, Meta(description="how long after the query a powered-off report counts as proof")
    ] = 15.0
    reboot_limit_s: Annotated[
        float,
        Meta(description="how long a NotReady node is kept after its agent announced a shutdown"),
    ] = 15 * MINUTE
    # Draining
    cordon_quiet_s: Annotated[
        float,
        Meta(description="time for a cordon to reach the scheduler before it is relied on"),
    ] = 5.0
    drain_poll_s: Annotated[
        float, Meta(description="interval between checks of a draining node")
    ] = 1.0
    pods_memory_s: Annotated[
        float, Meta(description="how long a live list of a node's pods is cached")
    ] = 10.0
    stuck_terminating_s: Annotated[
        float, Meta(description="a pod still terminating this long after its grace period is stuck")
    ] = 1 * MINUTE
    eviction_backoff_s: Annotated[
        float, Meta(description="initial backoff between eviction attempts; doubles")
    ] = 0.1
    eviction_backoff_most_s: Annotated[
        float, Meta(description="maximum backoff between eviction attempts")
    ] = 10.0
    returning_retry_s: Annotated[
        float,
        Meta(
            description=(
                "interval between evictions of returning pods that a PDB releases only one after "
                "another"
            )
        ),
    ] = 600.0
    admitted_wait_s: Annotated[
        float,
        Meta(
            description=(
                "an accepted eviction is repeated if the pod is not terminating after this long"
            )
        ),
    ] = 10.0
    drain_cut_off_s: Annotated[
        float,
        Meta(description="remaining pods are no longer awaited this long after a drain deadline"),
    ] = 10.0
    deadline_least_s: Annotated[
        float,
        Meta(
            description=(
                "minimum time from first seeing a longer drain deadline until it expires, despite "
                "clock skew"
            )
        ),
    ] = 5 * MINUTE
    detach_limit_s: Annotated[
        float, Meta(description="timeout for the volumes of evicted pods to detach")
    ] = 6 * MINUTE
    uncordon_respect_s: Annotated[
        float,
        Meta(
            description=(
                "cooldown for a node that a user uncordoned, or whose update the API server "
                "rejected"
            )
        ),
    ] = 15 * MINUTE
    # Cloud provider
    node_template_refresh_s: Annotated[
        float, Meta(description="interval between resolutions of a node template's selectors")
    ] = 1 * MINUTE
    discovery_memory_s: Annotated[
        float, Meta(description="how long the cloud's result for a selector is cached")
    ] = 1 * MINUTE
    instance_types_memory_s: Annotated[
        float, Meta(description="how long the list of instance types is cached")
    ] = 5 * MINUTE
    stock_out_memory_s: Annotated[
        float,
        Meta(
            description=(
                "how long an offering is skipped after insufficient capacity; doubles with each "
                "consecutive error"
            )
        ),
    ] = 3 * MINUTE
    stock_out_memory_most_s: Annotated[
        float, Meta(description="maximum time for which an unavailable offering is skipped")
    ] = 15 * MINUTE
    no_show_memory_s: Annotated[
        float,
        Meta(
            description=(
                "how long a Provisioner skips an offering whose Machine did not come up; doubles "
                "with each consecutive failure"
            )
        ),
    ] = 15 * MINUTE
    no_show_memory_most_s: Annotated[
        float,
        Meta(
            description=(
                "maximum time for which it skips that offering, or pauses because its nodes do not "
                "become ready"
            )
        ),
    ] = 4 * HOUR
    pricing_refresh_s: Annotated[float, Meta(description="interval between price refreshes")] = (
        12 * HOUR
    )
    interruption_wait_s: Annotated[
        float, Meta(description="long-poll time of a request to the interruption queue")
    ] = 20.0
    interruption_visibility_s: Annotated[
        float, Meta(description="visibility timeout of a received interruption message")
    ] = 20.0
    scheduled_events_poll_s: Annotated[
        float, Meta(description="interval between polls for scheduled maintenance events")
    ] = 1 * MINUTE
    # Metrics, events and logs
    node_metrics_s: Annotated[float, Meta(description="interval between node metric updates")] = 5.0
    provisioner_metrics_s: Annotated[
        float, Meta(description="interval between Provisioner metric updates")
    ] = 5 * MINUTE
    provisioner_status_s: Annotated[
        float,
        Meta(description="minimum interval between updates of a Provisioner's resource usage"),
    ] = 1.0
    event_dedupe_s: Annotated[float, Meta(description="deduplication window of events")] = (
        2 * MINUTE
    )
    unconsolidatable_dedupe_s: Annotated[
        float, Meta(description="deduplication window of Unconsolidatable events (R10)")
    ] = 15 * MINUTE
    failed_scheduling_dedupe_s: Annotated[
        float, Meta(description="deduplication window of FailedScheduling events")
    ] = 5 * MINUTE
    log_dedupe_s: Annotated[
        float, Meta(description="deduplication window of unchanged log messages")
    ] = 24 * HOUR
    # Leader election
    lease_duration_s: Annotated[
        float,
        Meta(
            description=(
                "how long other replicas wait before taking over a Lease that is not renewed"
            )
        ),
    ] = 15.0
    lease_renew_limit_s: Annotated[
        float,
        Meta(
            description=(
                "the leader stops after failing to renew for this long; at most leaseDuration"
            )
        ),
    ] = 10.0
    lease_retry_s: Annotated[
        float,
        Meta(
            description=(
                "interval between attempts to acquire or renew the Lease; at most leaseRenewLimit"
            )
        ),
    ] = 2.0
