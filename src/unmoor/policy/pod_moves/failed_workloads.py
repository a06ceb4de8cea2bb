"""Finds the workloads that do not come back after a command has evicted their pods.

A failure is known as soon as the cluster shows it, long before the command stops waiting. Several
such workloads suggest a common cause, such as an admission webhook or a registry that is down, so
they open a circuit breaker.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.model.disruption import NOT_RECOVERED, Disruption, DisruptionPhase
from unmoor.model.formatting import format_names
from unmoor.model.kinds import DISRUPTIONS, PODS, REPLICA_SETS, STATEFUL_SETS
from unmoor.model.message import Message
from unmoor.model.moment import HOUR, MINUTE, Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import workload_health, workload_recovery
from unmoor.policy.pod_moves.workload_recovery import UnrecoveredWorkload

CREATION_TIMEOUT_S = 30.0
"""An owner that has not created a pod this long after the drain is taken to be unable to."""
MIN_DOWN_S = 1 * MINUTE
"""A workload that has had no ready pod for this long counts for the breaker, unless it is known to
be slow. It may only be pulling its image, so it is not reported yet.
"""
MIN_HOLD_S, MAX_HOLD_S = 30 * MINUTE, 8 * HOUR
"""The breaker stays open this long after a command, and twice as long after each further one."""
MAX_REFUSED_HOLD_S = 72 * HOUR
"""It stays open for up to this long while nothing shows that the cluster can create pods at all."""


class FailedWorkload(NamedTuple):
    """A workload that a command has left short of ready pods, and what shows that it stays so.

    With ``is_early``, it has only been down for ``MIN_DOWN_S``.
    """

    command: Disruption
    workload: UnrecoveredWorkload
    cause: str
    is_early: bool = False

    def __str__(self) -> str:
        return f"{self.workload}; {self.cause}" if self.cause else str(self.workload)


def list_failed(view: View, moment: Moment) -> list[FailedWorkload]:
    """Return each failed workload once, with the last command that evicted its pods."""
    commands = (c for c in view.all(DISRUPTIONS).values() if _is_watched(view, c, moment))
    ordered = sorted(commands, key=lambda command: command.sort_key)
    found = {f.workload.owner.uid: f for c in ordered for f in find_failed(view, c, moment)}
    return [*found.values()]


def _is_watched(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether the pods that the command has evicted may still fail, or have failed."""
    if command.is_observed or command.is_deleting or not command.moved:
        return False
    if command.is_evicting or command.status.outcome == NOT_RECOVERED:
        return True
    if not command.is_finished or not workload_recovery.has_stopped_waiting(command):
        return False
    timeout_s = workload_recovery.get_timeout_s(view, command.moved)
    return moment.is_recent(command.status.finished_at, timeout_s)


def find_failed(view: View, command: Disruption, moment: Moment) -> Iterator[FailedWorkload]:
    has_given_up = command.phase is DisruptionPhase.SUCCEEDED
    for workload in workload_recovery.find_short_of_pods(view, command):
        if command.is_finished and workload_recovery.had_recovered(view, command, workload):
            continue
        cause = _describe_failure(view, command, workload, workload_health.MIN_FAILING_S, moment)
        is_over = has_given_up or (command.is_finished and workload.unschedulable_pod)
        if cause or (is_over and not _is_recovering(view, workload, moment)):
            yield FailedWorkload(command, workload, cause)
        elif not workload.ready and (
            cause := _describe_failure(view, command, workload, MIN_DOWN_S, moment)
        ):
            yield FailedWorkload(command, workload, cause, is_early=True)


def _is_recovering(view: View, workload: UnrecoveredWorkload, moment: Moment) -> bool:
    """Return whether enough new pods are on their way.

    A command stops waiting for all its workloads once one pod needs a further node, so its end
    does not show that any of them has failed.
    """
    unready = view.unready_pods_owned_by(workload.owner.uid)
    limit_s = max(workload.owner.start_seconds, workload_health.MIN_FAILING_S)
    coming = sum(
        moment.is_recent(pod.status.start_time or pod.created_at, limit_s)
        if pod.node_name
        else workload_recovery.awaits_node(view, pod, moment)
        for pod in unready
        if not (pod.is_deleting or pod.is_terminal)
    )
    # A StatefulSet may create its pods one after another.
    is_ordered = workload.owner.kind == STATEFUL_SETS.kind and coming == len(unready) > 0
    return is_ordered or workload.ready + coming >= workload.desired


def _describe_failure(
    view: View, command: Disruption, workload: UnrecoveredWorkload, min_s: float, moment: Moment
) -> str:
    owner = workload.owner
    if workload_recovery.lacks_pods(view, workload):
        replica_set = view.get(REPLICA_SETS, owner.name, owner.namespace)
        refusal = workload_health.describe_refusal(view, replica_set) if replica_set else ""
        # A quota that is merely full admits the new pod on the ReplicaSet's next attempt.
        quota = workload_health.get_quota_refusal(replica_set) if replica_set else None
        if refusal and not (quota and quota.fits_after({})):
            return refusal
        is_drained = command.phase not in {DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING}
        is_late = is_drained and moment.since_s(command.status.phase_since) >= CREATION_TIMEOUT_S
        if is_late and _lacked_pods_before(view, workload, moment):
            return refusal or "its new pods have not been created"
    unready = (
        p for p in view.unready_pods_owned_by(owner.uid) if not (p.is_deleting or p.is_terminal)
    )
    if not (new := [pod for pod in unready if workload_recovery.may_have_moved(command, pod)]):
        return ""
    start = workload_health.get_start_time(view, new[0], owner.start_seconds)
    limit_s = max(start.limit_s, min_s)
    settled = (pod for pod in new if not workload_health.has_new_error(pod, moment))
    failures = (workload_health.describe_failure(pod, limit_s, moment) for pod in settled)
    return next(filter(None, failures), "")


def _lacked_pods_before(view: View, workload: UnrecoveredWorkload, moment: Moment) -> bool:
    """Return whether the owner lacks more pods than were deleted within the creation timeout.

    Another command may just have evicted a pod, which its owner has had no time to replace.
    """
    deleted_at = (
        add_seconds(pod.gone_by, -(pod.metadata.deletion_grace_period_seconds or 0))
        for pod in view.pods_owned_by(workload.owner.uid)
        if pod.gone_by
    )
    recent = sum(moment.is_recent(time, CREATION_TIMEOUT_S) for time in deleted_at)
    return workload_recovery.lacks_pods(view, replace(workload, desired=workload.desired - recent))


class RecoveryBreaker(NamedTuple):
    """The workloads that open the breaker, and when it closes if that is known."""

    failed: Sequence[FailedWorkload]
    until: datetime | None

    @property
    def parts(self) -> Message:
        commands = format_names(sorted({found.command.name for found in self.failed}))
        wait = f"wait until {rfc3339(self.until)}, " if self.until else ""
        return Message(
            f"{len(self.failed)} workloads have not recovered from {commands}, for example "
            f"{self.failed[0].workload}",
            f"fix them, {wait}or delete those Disruptions to go on",
            detail=self.failed[0].cause,
        )


def find_breaker(view: View, moment: Moment) -> RecoveryBreaker | None:
    """Return the workloads for which no further pods should be evicted now, if there are several.

    An old failure no longer counts once a later command has moved pods successfully. A rollout
    judges the pods on its new nodes itself, and only further commands can replace those nodes.
    """
    failed = [
        found
        for found in list_failed(view, moment)
        if workload_recovery.lacks_pods(view, found.workload) or not found.command.spec.revisions
    ]
    if not workload_recovery.are_several(view, (found.workload.owner for found in failed)):
        return None
    successes = [
        c.created_at for c in view.all(DISRUPTIONS).values() if _has_recovered_workloads(c)
    ]
    failed = [
        found
        for found in failed
        if moment.is_recent(found.command.ended_at or moment.wall, MIN_HOLD_S)
        or not any(created_at > found.command.created_at for created_at in successes)
    ]
    if not workload_recovery.are_several(view, (found.workload.owner for found in failed)):
        return None
    ends = {found.command.name: found.command.ended_at for found in failed}
    if None in ends.values():
        return RecoveryBreaker(failed, None)
    last = max(filter(None, ends.values()))
    is_refused = any(workload_recovery.lacks_pods(view, found.workload) for found in failed)
    if is_refused and moment.is_recent(last, MAX_REFUSED_HOLD_S) and not _has_new_pod(view, last):
        return RecoveryBreaker(failed, None)
    hold_s = exponential_delay_s(MIN_HOLD_S, len(ends) - 1, MAX_HOLD_S)
    return (
        RecoveryBreaker(failed, add_seconds(last, hold_s))
        if moment.is_recent(last, hold_s)
        else None
    )


def find_needed_history(view: View, moment: Moment) -> Iterator[str]:
    """Name the commands that the breaker depends on, so that they are not pruned.

    A single failure counts, since the next one opens the breaker. The last success may close it.
    """
    failed = list_failed(view, moment)
    yield from (found.command.name for found in failed)
    successes = [c for c in view.sorted(DISRUPTIONS) if _has_recovered_workloads(c)]
    if failed and successes:
        yield max(successes, key=lambda command: command.created_at).name


def _has_recovered_workloads(command: Disruption) -> bool:
    has_succeeded = command.phase is DisruptionPhase.SUCCEEDED and not command.status.message
    return has_succeeded and bool(command.moved)


def _has_new_pod(view: View, since: datetime) -> bool:
    new = (pod for pod in view.all(PODS).values() if pod.created_at > since)
    return any(pod.is_ready and not pod.is_daemon_or_static for pod in new)
