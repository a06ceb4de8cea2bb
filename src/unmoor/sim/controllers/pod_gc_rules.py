"""The force-delete decisions of Kubernetes' pod garbage collector.

Tolerations are ignored here: they only affect whether a deletion starts.
"""

import heapq
from collections.abc import Collection
from datetime import datetime
from enum import StrEnum

from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import rfc3339
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions, is_out_of_service

DELETIONS_METRIC = "pod_gc_collector_force_delete_pods_total"
ERRORS_METRIC = "pod_gc_collector_force_delete_pod_errors_total"


class GCReason(StrEnum):
    """Why a pod is collected, in the order of the checks. Values are the metric's ``reason``."""

    TERMINATED = "terminated"
    OUT_OF_SERVICE = "out-of-service"
    ORPHANED = "orphaned"
    UNSCHEDULED = "unscheduled"


def is_blocked_on_finalizers(pod: Pod) -> bool:
    """Return whether only finalizers keep the pod, so that deleting it again changes nothing."""
    meta = pod.metadata
    is_forced = pod.is_deleting and meta.deletion_grace_period_seconds == 0
    return is_forced and pod.is_terminal and bool(meta.finalizers)


def select_over_threshold(pods: Collection[Pod], threshold: int) -> list[Pod]:
    """Return the terminated pods to delete: evicted ones first, then by age, then by name.

    Those blocked on finalizers count towards ``threshold`` but are never returned.
    """
    if threshold <= 0:
        return []
    terminated = [pod for pod in pods if pod.is_terminal]
    candidates = [pod for pod in terminated if not is_blocked_on_finalizers(pod)]
    return heapq.nsmallest(max(len(terminated) - threshold, 0), candidates, key=_sort_key)


def _sort_key(pod: Pod) -> tuple[bool, float, str, str]:
    is_evicted = pod.status.phase == "Failed" and pod.status.reason == "Evicted"
    created = pod.metadata.creation_timestamp
    return (not is_evicted, created.timestamp() if created else 0.0, pod.name, pod.namespace)


def get_gc_reason(
    pod: Pod, node: Node | None, options: ControllerManagerOptions
) -> GCReason | None:
    """Return why the pod is collected, other than for exceeding the terminated pod threshold.

    ``node`` is from the cache. Act on ``ORPHANED`` only once the node has been missing for
    ``options.quarantine_s``, and a live read does not find it either.
    """
    if is_blocked_on_finalizers(pod):
        return None
    if not pod.node_name:
        return GCReason.UNSCHEDULED if pod.is_deleting else None
    if node is None:
        return GCReason.ORPHANED
    if pod.is_deleting and not node.is_ready and is_out_of_service(node, options):
        return GCReason.OUT_OF_SERVICE
    return None


def build_status_patch(pod: Pod, reason: GCReason, now: datetime) -> JSON | None:
    """Return the strategic merge patch that must succeed before the deletion, if one is needed."""
    if pod.is_terminal:
        return None
    status: JSON = {"phase": "Failed"}
    if reason is GCReason.ORPHANED:
        message = "PodGC: node no longer exists"
        status["conditions"] = [build_disruption_target("DeletionByPodGC", message, now)]
    return {"status": status}


def build_disruption_target(reason: str, message: str, now: datetime) -> JSON:
    """Return the DisruptionTarget condition for a pod that is being deleted."""
    details = {"reason": reason, "message": message, "lastTransitionTime": rfc3339(now)}
    return {"type": "DisruptionTarget", "status": "True", **details}
