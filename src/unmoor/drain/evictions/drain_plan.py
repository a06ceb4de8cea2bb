"""Groups the pods of a node by what its drain does next.

A drain proceeds in tiers: workloads, then system-cluster-critical, then system-node-critical
pods. A tier starts when every pod of the previous one is gone or stuck. A pod is evicted
ahead of its tier if its grace period would otherwise not fit before the deadline. With a
deadline, the longest grace period in a tier goes first.
"""

from collections.abc import Iterable
from datetime import datetime

import msgspec

from unmoor.drain import pods
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.moment import Moment, add_seconds

TIERS = ("", names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL)
"""The drain order by ``priorityClassName``, not by priority value. "" is any other class."""
DEADLINE_SLACK_S = 2.0
"""A pod may end this long after the deadline, because the API counts whole seconds."""
MIN_GRACE_S = 1


class DrainPlan(msgspec.Struct, frozen=True):
    """A node's pods, grouped by what the drain does next. No pod is in more than one ``to_*``
    list.
    """

    waiting: tuple[Pod, ...] = ()
    """All pods that the drain still waits for, in any tier, terminating or not."""
    to_evict: tuple[Pod, ...] = ()
    """Pods to evict now, in this order."""
    to_shorten: tuple[Pod, ...] = ()
    """Terminating pods whose grace period must be shortened to meet the deadline."""
    to_force_delete: tuple[Pod, ...] = ()
    """Pods that are not yet terminating at the deadline. They are deleted regardless of PDBs, and
    reported.
    """
    stuck: tuple[Pod, ...] = ()
    """Stuck terminating pods, which are no longer waited for."""
    waiting_for: EvictionPriority | None = None
    """The workload that must be rescheduled first; until then, some of this node's pods are not
    evicted.
    """


def get_tier(pod: Pod) -> int:
    name = pod.spec.priority_class_name
    return TIERS.index(name) if name in TIERS else 0


def plan_drain(
    node_pods: Iterable[Pod],
    moment: Moment,
    *,
    timeouts: pods.StuckPodTimeouts,
    deadline: DrainDeadline = DrainDeadline(),
    abandoned: frozenset[str] = frozenset(),
    returning: frozenset[str] = frozenset(),
) -> DrainPlan:
    """Group a node's pods by what the drain does next.

    ``returning`` holds the UIDs of pods that tolerate the cordon and keep being scheduled back onto
    the node. They delay the end of the drain, but not the eviction of critical pods.
    ``abandoned`` holds those among them that are no longer waited for.
    """
    all_pods = tuple(node_pods)
    now = moment.wall
    waiting = tuple(
        pod for pod in pods.filter_counted(all_pods, moment, timeouts) if pod.uid not in abandoned
    )
    left_s = deadline.get_remaining_s(now)
    running = [pod for pod in waiting if not pod.is_deleting]
    stuck = pods.filter_stuck(all_pods, moment, timeouts)
    if left_s is not None and left_s <= 0:
        return DrainPlan(
            waiting, (), _find_overrunning(waiting, deadline, now), tuple(running), stuck
        )
    tier = min((get_tier(pod) for pod in waiting if pod.uid not in returning), default=0)
    to_evict = [
        p
        for p in running
        if get_tier(p) == tier or p.uid in returning or deadline.is_urgent(p, now)
    ]
    if left_s is not None:
        # The pods with the longest grace period go first, since they need the most time to stop.
        to_evict.sort(key=lambda pod: (-pod.grace_s, pod.key))
    return DrainPlan(waiting, tuple(to_evict), _find_overrunning(waiting, deadline, now), (), stuck)


def _find_overrunning(
    waiting: tuple[Pod, ...], deadline: DrainDeadline, now: datetime
) -> tuple[Pod, ...]:
    """Return the terminating pods that would outlast the deadline, and whose grace period a second
    deletion can shorten.

    The kubelet counts a shortened grace period from the start again, so a pod may outlive its
    deletionTimestamp.
    """
    left_s = deadline.get_remaining_s(now)
    if deadline.at is None or left_s is None:
        return ()
    limit = add_seconds(deadline.at, DEADLINE_SLACK_S)
    return tuple(
        pod
        for pod in waiting
        if (ends_at := pod.stops_by if left_s < -DEADLINE_SLACK_S else pod.gone_by) is not None
        and ends_at > limit
        and get_shortened_grace_s(pod, left_s, now) < _get_granted_grace_s(pod)
    )


def get_shortened_grace_s(pod: Pod, left_s: float, now: datetime) -> int:
    """Return the grace period to request so that the pod ends in ``left_s``.

    The API server counts it from the pod's first deletion. 0 would delete the pod while containers
    still run.
    """
    if left_s < MIN_GRACE_S:
        return MIN_GRACE_S
    used_s = _get_granted_grace_s(pod) - (pod.gone_by - now).total_seconds() if pod.gone_by else 0
    return int(left_s + max(used_s, 0))


def _get_granted_grace_s(pod: Pod) -> int:
    granted_s = pod.metadata.deletion_grace_period_seconds
    return pod.grace_s if granted_s is None else granted_s
