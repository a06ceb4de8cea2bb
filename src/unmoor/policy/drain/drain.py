"""Drain planning: which pods to evict next, drain deadlines, and PDB lookups.

A drain proceeds in tiers: workloads, then system-cluster-critical, then system-node-critical
pods. A tier starts when every pod of the previous one is gone or stuck. A pod is evicted
ahead of its tier if its grace period would otherwise not fit before the deadline. With a
deadline, the longest grace period in a tier goes first.

PDB checks here are advisory; the Eviction API decides.

unmoor knows only from the PDB's status whether a custom owner can be scaled. It assumes that
evicting a bound pod without conditions uses up a disruption.
"""

from collections.abc import Iterable
from datetime import datetime
from math import inf

import msgspec

from unmoor.model import duration, names
from unmoor.model.core.label_selector import SelectorError, matches
from unmoor.model.core.meta import with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import (
    MAX_DISRUPTED_PODS,
    PodDisruptionBudget,
    find_scale_error,
    ignores_pdbs,
)
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import parse_seconds
from unmoor.model.kinds import PDBS
from unmoor.model.memo import memoize
from unmoor.model.message import Message
from unmoor.model.moment import MIN_TIME, Moment, add_seconds, to_utc
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import pods
from unmoor.policy.drain import pdb_advice
from unmoor.policy.modes.modes import get_mode

TIERS = ("", names.SYSTEM_CLUSTER_CRITICAL, names.SYSTEM_NODE_CRITICAL)
"""The drain order by ``priorityClassName``, not by priority value. "" is any other class."""
DEADLINE_SLACK_S = 2.0
"""A pod may end this long after the deadline, because the API counts whole seconds."""
MIN_GRACE_S = 1
SYNC_ERROR_REMEDY = "use an integer minAvailable, or select only pods whose owner can be scaled"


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


def is_deadline_near(view: View, node_pods: Iterable[Pod], left_s: float | None) -> bool:
    """Return whether the deadline is too near for these pods to be evicted in a particular order.

    Ordered eviction needs one ``timing.workloadRecoveryTimeout`` for earlier workloads to
    recover, another for PDBs, and the longest grace period.
    """
    if left_s is None:
        return False
    grace_s = max((pod.grace_s for pod in node_pods), default=0)
    return left_s <= grace_s + 2 * view.settings.timing.workload_recovery_timeout_s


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


@memoize(PDBS, key=lambda pod: (pod.metadata.namespace, *pod.metadata.labels.items()))
def get_pdbs(view: View, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
    """Return the PDBs that select a pod.

    An empty selector matches all pods in the namespace, and a missing one matches none. An invalid
    selector is assumed to match.
    """
    return tuple(pdb for pdb in view.candidate_pdbs(pod) if _selects(pdb, pod))


def _selects(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    try:
        return matches(pdb.spec.selector, pod.metadata.labels)
    except SelectorError:
        return True


def is_pdb_exhausted(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    """Return whether the PDB would reject the pod's eviction now."""
    return pdb.is_consumed_by(pod) and (
        pdb.status.disruptions_allowed <= 0
        or pdb.is_stale
        or len(pdb.status.disrupted_pods) > MAX_DISRUPTED_PODS
    )


def get_sync_error(pdb: PodDisruptionBudget, selected: Iterable[Pod]) -> str:
    """Return why the PDB's status cannot be computed, or "".

    The error comes from its status or, failing that, is predicted from the owners of the
    ``selected`` pods.
    """
    return pdb.sync_error or (find_scale_error(selected) if pdb.spec.needs_scale else "")


def is_blocked_by_pdbs(pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> bool:
    """Return whether the PDBs would reject the eviction now. Multiple PDBs always do."""
    if len(pdbs) > 1:
        return not ignores_pdbs(pod)
    return any(is_pdb_exhausted(pdb, pod) for pdb in pdbs)


def is_eviction_blocked(view: View, pod: Pod) -> bool:
    """Return whether the pod's own PDBs would reject its eviction now."""
    return is_blocked_by_pdbs(pod, get_pdbs(view, pod))


def describe_pdb_block(view: View, pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> str:
    return str(explain_pdb_block(view, pod, pdbs))


def explain_pdb_block(view: View, pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> Message:
    name = f"{pod.namespace}/{pod.name}"
    listed = ", ".join(f"{pdb.namespace}/{pdb.name}" for pdb in pdbs)
    if len(pdbs) > 1:
        # The Eviction API returns 500 as long as both exist.
        return Message(
            f"pod {name} matches {len(pdbs)} PDBs ({listed}), and the Eviction API rejects such "
            "pods: delete a PDB, or narrow its selector"
        )
    message = explain_outdated_status(pdbs[0], pod) or _explain_exhausted(view, pdbs[0], pod)
    return message.after(f"pod {name} is blocked by PDB {listed}: ")


def explain_outdated_status(pdb: PodDisruptionBudget, pod: Pod) -> Message | None:
    """Return why a PDB that blocks the pod does so for its status, or None if it is exhausted."""
    status = pdb.status
    remedy = "if that lasts, check kube-controller-manager"
    if error := get_sync_error(pdb, [pod]):  # A failed sync also leaves the status stale.
        return Message(f"its status cannot be computed ({error})", SYNC_ERROR_REMEDY)
    if pdb.is_stale:
        cause = (
            f"status.observedGeneration is {status.observed_generation}, behind generation "
            f"{pdb.metadata.generation}"
        )
        return Message(cause, remedy)
    if len(status.disrupted_pods) > MAX_DISRUPTED_PODS:
        return Message(f"status.disruptedPods has more than {MAX_DISRUPTED_PODS} entries", remedy)
    if status.current_healthy > status.desired_healthy and not pdb.needs_all_pods:
        return Message("waiting for its status to reflect a recent eviction")
    return None


def _explain_exhausted(view: View, pdb: PodDisruptionBudget, pod: Pod) -> Message:
    status = pdb.status
    unready = "" if pod.is_ready else ", or set its unhealthyPodEvictionPolicy to AlwaysAllow"
    return Message(
        f"{pluralize(status.disruptions_allowed, 'disruption')} allowed ({status.current_healthy} "
        f"of {status.expected_pods} pods healthy, {status.desired_healthy} needed)",
        pdb_advice.get_remedy(view, pod, pdb) + unready,
    )


def get_consumed_pdbs(view: View, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
    """Return the PDBs from which the pod's eviction takes a disruption."""
    return tuple(pdb for pdb in get_pdbs(view, pod) if pdb.is_consumed_by(pod))
