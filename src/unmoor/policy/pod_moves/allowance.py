"""Limits how many pods of a workload without a PDB are away at once, as its rolling update does.

The count is read from the workload's pods and from the evictions in flight, so it is the same for
all commands. A pod that was broken before the drain does not count, since waiting would not bring
it back. The majority of a StatefulSet is kept whatever has broken the other members.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from math import inf
from typing import NamedTuple

from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DeploymentSpec
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.pod_moves import last_replica, pod_groups, surge, workload_health
from unmoor.policy.pod_moves.workload_health import Workload
from unmoor.policy.termination import drain

MIN_QUORUM_SIZE = 3
MAX_IN_FLIGHT_S = 2 * MINUTE
"""An eviction whose outcome is unknown may take effect for this long."""


class Allowance(NamedTuple):
    """How many more pods of a workload may be evicted now.

    ``above_majority`` of them leave a StatefulSet its majority. ``moving`` pods are expected to
    become available by themselves. ``queued`` pods are still on the nodes of commands.
    """

    limit: int
    remaining: int
    above_majority: float
    available: int
    moving: int
    queued: int


@memoize(key=by_identity)
def get_limit(view: View, pod: Pod) -> int | None:
    """Return how many pods of the pod's workload may be away at once, or None without a limit.

    A PDB replaces the limit. A Deployment that unmoor may not read has Kubernetes' default.
    """
    workload = workload_health.get_workload(view, pod)
    if (
        workload is None
        or (workload.replicas or 0) <= 1
        or not view.settings.checks_workload_health
    ):
        return None
    if view.settings.last_replica_wait_s is None or workload_health.is_opted_out(view, pod):
        return None
    # The pods of a gang, or with one ReadWriteOnce volume, can only move together.
    shared_claim = workload_health.find_claim_of_all_replicas(view, pod, workload)
    if drain.get_pdbs(view, pod) or shared_claim or pod_groups.get_gang(view, pod):
        return None
    if workload.kind == kinds.DEPLOYMENTS.kind:
        deployment = view.get(kinds.DEPLOYMENTS, workload.name, pod.namespace)
        spec = deployment.spec if deployment else DeploymentSpec(replicas=workload.replicas)
        return max(spec.max_unavailable, 1)
    if workload.kind == kinds.STATEFUL_SETS.kind:
        stateful_set = view.get(kinds.STATEFUL_SETS, workload.name, pod.namespace)
        return max(stateful_set.spec.max_unavailable, 1) if stateful_set else 1
    return None


def is_being_evicted(view: View, pod: Pod, moment: Moment) -> bool:
    sent = view.observation(QueryKind.EVICTION_IN_FLIGHT, pod.uid)
    is_in_flight = sent is not None and moment.mono < sent.at.after(MAX_IN_FLIGHT_S)
    return is_in_flight or last_replica.was_evicted(view, pod)


def has_returned(pod: Pod, command: Disruption) -> bool:
    """Such pods may come and go until their node is gone, so their evictions are no progress."""
    return pods.tolerates_cordon(pod) and pod.created_at >= command.created_at


@memoize(key=lambda workload, limit, moved, moment: (workload, limit, *moved, moment))
def measure(
    view: View, workload: Workload, limit: int, moved: Sequence[MovedOwner], moment: Moment
) -> Allowance:
    """``moved`` has the ready pods that the workload had before the drain, if that has begun."""
    desired, is_stateful = workload.replicas or 0, workload.kind == kinds.STATEFUL_SETS.kind
    min_ready_s = get_min_ready_s(view, workload)
    ready = leaving = evicted = moving = broken = unreliable = queued = 0

    @cache
    def read_node(name: str) -> tuple[Disruption | None, bool]:
        node = view.node(name)
        return (
            (view.disruption(node.disruption), surge.is_losing_pods(view, node))
            if node
            else (None, True)
        )

    for pod in workload.list_pods(view):
        command, is_removed = read_node(pod.node_name)
        is_evicted = is_being_evicted(view, pod, moment)
        queued += command is not None and not (is_evicted or has_returned(pod, command))
        if not workload_health.is_reliable(view, pod, moment):
            is_starting = workload_health.is_starting(view, pod, moment)
            moving += is_starting
            broken += not (is_starting or pod.is_ready)
            unreliable += pod.is_ready
        elif is_removed and not is_evicted and _is_removal_stalled(view, pod, moment):
            unreliable += 1
        elif min_ready_s and moment.is_recent(pod.ready_changed_at, min_ready_s):
            moving += 1
        else:
            ready += 1
            leaving += is_removed or is_evicted
            evicted += is_evicted or (is_removed and command is not None)
    uncreated = max(desired - ready - moving - broken - unreliable, 0)
    if uncreated and ((is_stateful and broken) or _cannot_create(view, workload, moment)):
        broken += uncreated
    else:
        moving += uncreated
    before = {owner.uid: owner.ready for owner in moved}
    had = sum(before.get(u, workload_health.count_ready(view, u)) for u in workload.controller_uids)
    # Pods that a scale-down is about to delete do not make up for those that leave.
    available = min(ready, desired) - leaving
    unused = limit - (desired - available)
    remaining = min(unused + unreliable + min(broken, max(desired - had, 0)), limit - leaving)
    if not is_stateful or desired < MIN_QUORUM_SIZE:
        return Allowance(limit, remaining, inf, available, moving + evicted, queued)
    above_majority = available - (desired // 2 + 1)
    remaining = min(remaining, max(unused, above_majority))
    return Allowance(limit, remaining, above_majority, available, moving + evicted, queued)


def _is_removal_stalled(view: View, pod: Pod, moment: Moment) -> bool:
    """A pod that is still on a long-deleted node may stay there, so it counts like a broken one."""
    node = view.node(pod.node_name)
    deleted_at = node.metadata.deletion_timestamp if node else None
    timeout_s = view.settings.timing.drain_stall_timeout_s
    return deleted_at is not None and not moment.is_recent(deleted_at, timeout_s)


def get_min_ready_s(view: View, workload: Workload) -> int:
    owner = view.get(kinds.KINDS[workload.kind], workload.name, workload.namespace)
    return int(owner.spec.min_ready_seconds) if owner else 0


def _cannot_create(view: View, workload: Workload, moment: Moment) -> bool:
    """Return whether a quota, or a member that is stuck terminating, delays the missing pods."""
    uids = workload.controller_uids
    if workload.kind == kinds.STATEFUL_SETS.kind:
        timeouts = pods.get_stuck_timeouts(view)
        return bool(pods.filter_stuck(view.unready_pods_owned_by(uids[0]), moment, timeouts))
    return any(rs.uid in uids for rs in view.replica_sets_over_quota(workload.namespace))
