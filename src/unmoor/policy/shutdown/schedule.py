"""Groups a node's pods into shutdown phases and computes their grace periods."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence

import msgspec

from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Bucket, Config

MIN_KILL_TIMEOUT_S = 10
_BUILT_IN_CLASSES = {
    names.SYSTEM_CLUSTER_CRITICAL: CRITICAL_PRIORITY,
    names.SYSTEM_NODE_CRITICAL: CRITICAL_PRIORITY + 1000,
}


class PriorityGroup(msgspec.Struct, frozen=True):
    """A bucket with its pods. ``ends_by_s`` is the sum of its period and all earlier ones."""

    bucket: Bucket
    pods: tuple[Pod, ...]
    ends_by_s: int


class ScheduledPod(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One pod in a phase.

    ``grace_s`` is the grace period that the pod is granted. ``is_shortened`` means that the phase
    grants less than the pod requested. ``is_cut_off`` means that logind's delay limit may expire,
    and the machine power off, before even the granted period ends.
    """

    namespace: str
    name: str
    priority: int
    requested_grace_s: int | None = msgspec.field(name="ownGraceS")
    grace_s: int
    is_shortened: bool
    is_cut_off: bool


class SchedulePhase(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One bucket. It starts within ``starts_by_s`` of the signal and is skipped if empty."""

    priority: int
    period_s: int
    starts_by_s: int
    pods: tuple[ScheduledPod, ...]


class ShutdownSchedule(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The worst-case timeline of a shutdown, for reports.

    ``requested_s`` is the sum of all phases, and ``total_s`` of those with pods. ``limit_s`` is
    logind's ``InhibitDelayMaxSec``, or None if unknown.
    """

    phases: tuple[SchedulePhase, ...]
    requested_s: int
    total_s: int
    limit_s: float | None

    @property
    def pods(self) -> tuple[ScheduledPod, ...]:
        return tuple(pod for phase in self.phases for pod in phase.pods)

    @property
    def exceeds_limit(self) -> bool:
        return self.limit_s is not None and self.requested_s > self.limit_s


def get_priority(pod: Pod) -> int:
    """Return ``spec.priority``, or that of the built-in class that a static pod names (R70)."""
    if pod.spec.priority is not None:
        return pod.spec.priority
    return _BUILT_IN_CLASSES.get(pod.spec.priority_class_name, 0)


def group_by_priority(buckets: Sequence[Bucket], pods: Iterable[Pod]) -> tuple[PriorityGroup, ...]:
    """Put each pod into the highest bucket whose priority does not exceed the pod's.

    ``buckets`` must be ascending. A pod below all of them goes into the lowest.
    """
    if not buckets:
        return ()
    bounds = [bucket.priority for bucket in buckets]
    members: list[list[Pod]] = [[] for _ in buckets]
    for pod in pods:
        priority = get_priority(pod)
        index = bisect_left(bounds, priority)
        members[index if priority in bounds else max(index - 1, 0)].append(pod)
    groups, ends_by_s = [], 0
    for bucket, bucket_pods in zip(buckets, members, strict=True):
        ends_by_s += bucket.period_s
        groups.append(PriorityGroup(bucket, tuple(bucket_pods), ends_by_s))
    return tuple(groups)


def get_grace_override_s(pod: Pod, period_s: int) -> int:
    """Return the pod's grace period, capped by the period of its phase. It may be 0."""
    pod_grace_s = pod.spec.termination_grace_period_seconds
    return period_s if pod_grace_s is None else max(min(pod_grace_s, period_s), 0)


def get_effective_grace_s(pod: Pod, override_s: int | None) -> int:
    """Return the seconds from SIGTERM to SIGKILL, at least 1.

    A deletion that is already in progress may shorten them.
    """
    limits = (pod.metadata.deletion_grace_period_seconds, override_s)
    return max(min((limit for limit in limits if limit is not None), default=pod.grace_s), 1)


def get_kill_timeout_s(override_s: int) -> int:
    """Return the seconds after which a kill that has not returned is abandoned."""
    return max(MIN_KILL_TIMEOUT_S, override_s + override_s // 2)


def build_schedule(
    config: Config, pods: Iterable[Pod], limit_s: float | None = None
) -> ShutdownSchedule:
    """Return the shutdown schedule for these pods, ignoring finished ones.

    A phase with pods counts in full, because it also waits for their volumes.
    """
    phases, total_s = [], 0
    for group in group_by_priority(config.buckets, (pod for pod in pods if not pod.is_terminal)):
        priority, period_s = group.bucket.priority, group.bucket.period_s
        left_s = None if limit_s is None else limit_s - total_s
        scheduled = tuple(_schedule_pod(pod, period_s, left_s) for pod in group.pods)
        phases.append(
            SchedulePhase(priority=priority, period_s=period_s, starts_by_s=total_s, pods=scheduled)
        )
        total_s += period_s if scheduled else 0
    return ShutdownSchedule(
        phases=tuple(phases), requested_s=config.requested_s, total_s=total_s, limit_s=limit_s
    )


def _schedule_pod(pod: Pod, period_s: int, left_s: float | None) -> ScheduledPod:
    pod_grace_s = pod.spec.termination_grace_period_seconds
    granted_s = get_grace_override_s(pod, period_s)
    return ScheduledPod(
        namespace=pod.namespace,
        name=pod.name,
        priority=get_priority(pod),
        requested_grace_s=pod_grace_s,
        grace_s=granted_s,
        is_shortened=pod_grace_s is not None and granted_s < pod_grace_s,
        is_cut_off=left_s is not None and granted_s > left_s,
    )
