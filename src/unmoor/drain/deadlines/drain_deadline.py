"""Finds the deadline of a deleted node's drain, after which its remaining pods are deleted."""

from collections.abc import Iterable
from datetime import datetime
from math import inf

import msgspec

from unmoor.model import duration, names
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import parse_seconds
from unmoor.model.moment import MIN_TIME, Moment, add_seconds, to_utc
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


class DrainDeadline(msgspec.Struct, frozen=True):
    """When a drain is forced to end. ``problem`` describes an ignored invalid value.

    ``length_s`` is the time from the node's deletion timestamp. The deadline does not expire before
    ``not_before`` on the local clock. A pod's waits end at most ``max_grace_s`` before it.
    """

    at: datetime | None = None
    problem: str = ""
    length_s: float | None = None
    not_before: datetime = MIN_TIME
    max_grace_s: float = inf

    def is_urgent(self, pod: Pod, now: datetime) -> bool:
        """Return whether the pod must go now, because its grace period claims the time left."""
        left_s = self.get_remaining_s(now)
        return left_s is not None and min(pod.grace_s, self.max_grace_s) >= left_s

    def get_remaining_s(self, now: datetime) -> float | None:
        """Return the seconds until the deadline, negative if past, or None without one."""
        return None if self.at is None else (max(self.at, self.not_before) - now).total_seconds()

    def with_min_duration(self, min_s: float, started_at: float, moment: Moment) -> DrainDeadline:
        """Return a deadline that expires no sooner than ``min_s`` after ``started_at`` (monotonic).

        If ``length_s`` is less than ``min_s``, it is the minimum instead. Pods are force-deleted
        at the deadline, so a skewed wall clock must not make it expire immediately.
        """
        if self.at is None or self.length_s is None:
            return self
        not_before = add_seconds(moment.wall, started_at + min(self.length_s, min_s) - moment.mono)
        return msgspec.structs.replace(self, not_before=not_before)


def get_default_deadline_s(view: View, node: Node) -> float | None:
    """Return the shorter of the setting and the ``terminationGracePeriod`` of the node's claim."""
    claims = view.node_claims_by_provider_id(node.provider_id)
    limits = [parse_seconds(claim.spec.termination_grace_period) for claim in claims]
    setting_s = (
        view.settings.drain_deadline_s if get_mode(view.identity).has_own_deadlines else None
    )
    return min((s for s in (setting_s, *limits) if s is not None), default=None)


def find_deadline(view: View, node: Node) -> DrainDeadline:
    """Return the deadline of a deleted node's drain, from the sources that the mode applies."""
    if not get_mode(view.identity).has_own_deadlines:
        node = with_meta(node, annotations={})
    return get_deadline(node, get_default_deadline_s(view, node))


def get_deadline(node: Node, default_s: float | None) -> DrainDeadline:
    """Return the earlier of ``default_s`` and the node's annotation, counted from its deletion.

    The annotation is a duration ("10m") or an RFC 3339 time. By default there is no deadline.
    """
    since = node.metadata.deletion_timestamp
    times = [] if since is None or default_s is None else [add_seconds(since, default_s)]
    text = node.metadata.annotations.get(names.DRAIN_DEADLINE, "")
    at, problem = parse_deadline(text, since) if text else (None, "")
    earliest = min([*times, *([at] if at else [])], default=None)
    length_s = None if earliest is None or since is None else (earliest - since).total_seconds()
    return DrainDeadline(earliest, problem, length_s)


def get_allowed_duration_s(view: View, node: Node, moment: Moment) -> float | None:
    """Return how long a drain of the node may take if it begins now, or None if unlimited."""
    deleted = with_meta(node, deletion_timestamp=moment.wall)
    return find_deadline(view, deleted).length_s


def parse_deadline(text: str, since: datetime | None) -> tuple[datetime | None, str]:
    try:
        at = datetime.fromisoformat(text.strip().upper())
    except ValueError:
        at = None
    if at is not None and at.tzinfo is not None:
        return to_utc(at), ""
    try:
        after_s = duration.parse_lenient(text)
    except duration.DurationError:
        return None, (
            f'annotation {names.DRAIN_DEADLINE} is "{truncate_text(text)}": use a duration such as '
            '"10m" or a time such as "2024-05-01T12:00:00Z"'
        )
    if after_s < 0:
        return None, f'annotation {names.DRAIN_DEADLINE} is "{text}": it must not be negative'
    return (None if since is None else add_seconds(since, after_s)), ""


def is_deadline_near(view: View, node_pods: Iterable[Pod], left_s: float | None) -> bool:
    """Return whether the deadline is too near for these pods to be evicted in a particular order.

    Ordered eviction needs one ``timing.workloadRecoveryTimeout`` for earlier workloads to
    recover, another for PDBs, and the longest grace period.
    """
    if left_s is None:
        return False
    grace_s = max((pod.grace_s for pod in node_pods), default=0)
    return left_s <= grace_s + 2 * view.settings.timing.workload_recovery_timeout_s
