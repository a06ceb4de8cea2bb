"""Computes the order in which a graceful node shutdown stops pods, and their grace periods.

A shutdown runs in phases, one for each range of pod priorities, lowest first. The ranges and their
periods are the entries of ``shutdownGracePeriodByPodPriority`` or, without that, regular and
critical pods. A ``Bucket`` is the configuration of one phase. ``PriorityGroup`` adds the pods to
stop, and ``SchedulePhase`` describes the phase for reports.
"""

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
    """The pods that are stopped together in one shutdown phase.

    ``bucket`` is the ``shutdownGracePeriodByPodPriority`` entry that their priority falls under.
    ``ends_by_s`` is the sum of its grace period and those of all earlier phases.
    """

    bucket: Bucket
    pods: tuple[Pod, ...]
    ends_by_s: int


class ScheduledPod(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The time that one pod gets to stop during a shutdown.

    ``grace_s`` is the grace period that the pod is granted. ``is_shortened`` means that this is
    less than the pod requested. ``is_cut_off`` means that logind's delay limit may expire, and the
    machine power off, before even the granted period ends.
    """

    namespace: str
    name: str
    priority: int
    requested_grace_s: int | None = msgspec.field(name="ownGraceS")
    grace_s: int
    is_shortened: bool
    is_cut_off: bool


class SchedulePhase(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One step of a shutdown, for reports: the pods of one priority range get up to ``period_s`` to
    stop.

    ``priority`` is the lower end of the range. The phase starts at most ``starts_by_s`` after the
    shutdown begins, and is skipped if it has no pods.
    """

    priority: int
    period_s: int
    starts_by_s: int
    pods: tuple[ScheduledPod, ...]


class ShutdownSchedule(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The worst-case timeline of a shutdown, for reports.

    ``requested_s`` is the sum of the periods of all phases. ``total_s`` counts only the phases that
    have pods. ``limit_s`` is logind's ``InhibitDelayMaxSec``, or None if unknown.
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
    """Return ``spec.priority``, or that of the built-in class that a static pod names."""
    if pod.spec.priority is not None:
        return pod.spec.priority
    return _BUILT_IN_CLASSES.get(pod.spec.priority_class_name, 0)


def group_by_priority(buckets: Sequence[Bucket], pods: Iterable[Pod]) -> tuple[PriorityGroup, ...]:
    """Return one group of pods for each configured priority range in ``buckets``, which must be
    ascending.

    A pod belongs to the entry with the highest priority that does not exceed its own. A pod below
    all entries belongs to the lowest.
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
    """Return how long to wait for a pod to be killed: one and a half times its grace period."""
    return max(MIN_KILL_TIMEOUT_S, override_s + override_s // 2)


def build_schedule(
    config: Config, pods: Iterable[Pod], limit_s: float | None = None
) -> ShutdownSchedule:
    """Return the shutdown schedule for these pods, ignoring finished ones.

    A phase with pods is assumed to take its whole period, because it also waits for their volumes
    to be unmounted.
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
