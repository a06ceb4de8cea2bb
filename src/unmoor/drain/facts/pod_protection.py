"""Reads the annotations that protect a pod from eviction."""

from datetime import datetime

import msgspec

from unmoor.model import duration, names
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import Origin
from unmoor.model.moment import Moment, add_seconds, rfc3339


class ProtectedPod(msgspec.Struct, frozen=True):
    """A pod, the annotation that protects it, and when the protection expires, if ever."""

    pod: Pod
    annotation: str
    until: datetime | None = None

    @property
    def remedy(self) -> str:
        expiry = f", or wait until {rfc3339(self.until)}" if self.until else ""
        return f"remove the annotation{expiry}"


def get_pod_protection(
    pod: Pod, moment: Moment, origin: Origin = Origin.PROVISIONER
) -> ProtectedPod | None:
    """Return the annotation that protects a workload pod now, if any.

    ``origin`` is that of the node's pool. cluster-autoscaler's annotation applies only in a node
    group.
    """
    if pod.is_do_not_evict:
        return ProtectedPod(pod, names.DO_NOT_EVICT)
    safe = pod.metadata.annotations.get(names.SAFE_TO_EVICT)
    if origin is Origin.NODE_GROUP and safe in {names.FALSE, "on-completion"}:
        return ProtectedPod(pod, names.SAFE_TO_EVICT)
    return check_do_not_disrupt(pod, moment)


def has_timed_protection(pod: Pod) -> bool:
    return pod.metadata.annotations.get(names.DO_NOT_DISRUPT, names.TRUE) != names.TRUE


def has_invalid_protection(pod: Pod) -> bool:
    """Return whether the pod's ``do-not-disrupt`` is ignored although it is not "false"."""
    value = pod.metadata.annotations.get(names.DO_NOT_DISRUPT, names.TRUE)
    return value not in {names.TRUE, names.FALSE} and _parse_seconds(value) <= 0


def check_do_not_disrupt(pod: Pod, moment: Moment) -> ProtectedPod | None:
    """Return the pod's protection from ``do-not-disrupt``, if it has not expired.

    As in Karpenter v1, a value other than "true" or a positive duration is ignored.
    """
    value = pod.metadata.annotations.get(names.DO_NOT_DISRUPT)
    if value is None or (value != names.TRUE and _parse_seconds(value) <= 0):
        return None
    if value == names.TRUE or pod.status.start_time is None:
        return ProtectedPod(pod, names.DO_NOT_DISRUPT)
    until = add_seconds(pod.status.start_time, _parse_seconds(value))
    return ProtectedPod(pod, names.DO_NOT_DISRUPT, until) if moment.wall < until else None


def _parse_seconds(text: str) -> float:
    try:
        return duration.parse(text)
    except duration.DurationError:
        return 0.0
