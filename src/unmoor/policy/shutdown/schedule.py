"""In which order are a node's pods terminated, and how long may each take? (004:54-58, 156-175)

Must not: know what time it is. ``lifecycle.shutdown.phases`` runs what is laid out here.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence

import msgspec

from unmoor.model import names
from unmoor.model.pod import Pod
from unmoor.policy.shutdown.config import CRITICAL_PRIORITY, Bucket, Config

KILL_LIMIT_LEAST_S = 10
_BUILT_IN_CLASSES = {
    names.SYSTEM_CLUSTER_CRITICAL: CRITICAL_PRIORITY,
    names.SYSTEM_NODE_CRITICAL: CRITICAL_PRIORITY + 1000,
}


class Group(msgspec.Struct, frozen=True):
    """A bucket with its pods. ``ends_by_s``: the sum of this period and of all lower ones."""

    bucket: Bucket
    pods: tuple[Pod, ...]
    ends_by_s: int


class ScheduledPod(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One pod in a phase.

    ``own_grace_s``: what it asks for. ``grace_s``: what it gets. ``is_shortened``: that is less.
    ``is_cut_off``: logind's limit may pass before its grace does.
    """

    namespace: str
    name: str
    priority: int
    own_grace_s: int | None
    grace_s: int
    is_shortened: bool
    is_cut_off: bool


class Phase(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A bucket. It starts ``starts_by_s`` after the signal at the latest; empty, it is skipped."""

    priority: int
    period_s: int
    starts_by_s: int
    pods: tuple[ScheduledPod, ...]


class Schedule(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The worst case of a shutdown, for people.

    ``requested_s``: the sum of all phases. ``total_s``: of those with pods. ``limit_s``: logind's
    ``InhibitDelayMaxSec``, None when unknown.
    """

    phases: tuple[Phase, ...]
    requested_s: int
    total_s: int
    limit_s: float | None

    @property
    def pods(self) -> tuple[ScheduledPod, ...]:
        """All pods, in order."""
        return tuple(pod for phase in self.phases for pod in phase.pods)

    @property
    def exceeds_limit(self) -> bool:
        """True when logind is known to allow less than is requested."""
        return self.limit_s is not None and self.requested_s > self.limit_s


def priority_of(pod: Pod) -> int:
    """``spec.priority``. A static pod may have only the name of a built-in class (R70)."""
    if pod.spec.priority is not None:
        return pod.spec.priority
    return _BUILT_IN_CLASSES.get(pod.spec.priority_class_name, 0)


def group(buckets: Sequence[Bucket], pods: Iterable[Pod]) -> tuple[Group, ...]:
    """Put each pod into the highest of the ascending ``buckets`` not above it, else the lowest."""
    if not buckets:
        return ()
    bounds = [bucket.priority for bucket in buckets]
    members: list[list[Pod]] = [[] for _ in buckets]
    for pod in pods:
        priority = priority_of(pod)
        index = bisect_left(bounds, priority)
        members[index if priority in bounds else max(index - 1, 0)].append(pod)
    groups, ends_by_s = [], 0
    for bucket, inside in zip(buckets, members, strict=True):
        ends_by_s += bucket.period_s
        groups.append(Group(bucket, tuple(inside), ends_by_s))
    return tuple(groups)


def grace_s(pod: Pod, period_s: int) -> int:
    """The grace override of a pod in a phase: its own grace, at most the period. May be 0."""
    own_s = pod.spec.termination_grace_period_seconds
    return period_s if own_s is None else max(min(own_s, period_s), 0)


def effective_grace_s(pod: Pod, override_s: int | None) -> int:
    """Seconds from SIGTERM to SIGKILL: a deletion under way may shorten them; at least 1."""
    given = (pod.metadata.deletion_grace_period_seconds, override_s)
    return max(min((one for one in given if one is not None), default=pod.grace_s), 1)


def kill_limit_s(override_s: int) -> int:
    """After how many seconds a kill that has not returned is given up."""
    return max(KILL_LIMIT_LEAST_S, override_s + override_s // 2)


def schedule(config: Config, pods: Iterable[Pod], limit_s: float | None = None) -> Schedule:
    """Lay out the shutdown of a node with these pods; finished ones are left out.

    A phase with pods counts in full, because it also waits for their volumes.
    """
    phases, total_s = [], 0
    for one in group(config.buckets, (pod for pod in pods if not pod.is_terminal)):
        priority, period_s = one.bucket.priority, one.bucket.period_s
        left_s = None if limit_s is None else limit_s - total_s
        inside = tuple(_scheduled(pod, period_s, left_s) for pod in one.pods)
        phases.append(Phase(priority=priority, period_s=period_s, starts_by_s=total_s, pods=inside))
        total_s += period_s if inside else 0
    return Schedule(
        phases=tuple(phases), requested_s=config.requested_s, total_s=total_s, limit_s=limit_s
    )


def _scheduled(pod: Pod, period_s: int, left_s: float | None) -> ScheduledPod:
    own_s, given_s = pod.spec.termination_grace_period_seconds, grace_s(pod, period_s)
    return ScheduledPod(
        namespace=pod.namespace,
        name=pod.name,
        priority=priority_of(pod),
        own_grace_s=own_s,
        grace_s=given_s,
        is_shortened=own_s is not None and given_s < own_s,
        is_cut_off=left_s is not None and given_s > left_s,
    )
