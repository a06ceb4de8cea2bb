"""Finds the workloads that do not come back after a command has evicted their pods.

A failure is known as soon as the cluster shows it, long before the command stops waiting. Several
such workloads suggest a common cause, such as an admission webhook or a registry that is down, so
they open a circuit breaker.

The circuit breaker for unrecovered workloads closes after 30 minutes. That time doubles with each
further failure, up to eight hours. While new pods are refused throughout the cluster, it lasts up
to three days.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.recovery import workload_recovery
from unmoor.drain.recovery.workload_recovery import UnrecoveredWorkload
from unmoor.drain.workloads import owners, workload_health
from unmoor.model.disruption import NOT_RECOVERED, Disruption, DisruptionPhase
from unmoor.model.formatting import format_names
from unmoor.model.kinds import DISRUPTIONS, PODS, REPLICA_SETS
from unmoor.model.message import Message
from unmoor.model.moment import HOUR, MINUTE, Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.snapshot import View

CREATION_TIMEOUT_S = 30.0
"""An owner that has not created a pod this long after the drain is taken to be unable to."""
MIN_DOWN_S = 1 * MINUTE
"""A workload that has had no ready pod for this long counts for the breaker, unless it is known to
be slow. It may only be pulling its image, so it is not reported yet.
"""
MIN_HOLD_S = 30 * MINUTE
"""The breaker stays open this long after a command, and twice as long after each further one."""
MAX_HOLD_S = 8 * HOUR
MAX_REFUSED_HOLD_S = 72 * HOUR
"""It stays open for up to this long while nothing shows that the cluster can create pods at all."""


class FailedWorkload(NamedTuple):
    """A workload that a command has left short of ready pods, and what shows that it stays so.

    With ``is_early``, it has only been down for ``MIN_DOWN_S``.
    """

    command: Disruption
    workload: UnrecoveredWorkload
    cause: str | None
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
    """Yield the workloads that have not come back after this command."""
    for workload in workload_recovery.find_short_of_pods(view, command):
        if command.is_finished and workload_recovery.had_recovered(view, command, workload):
            continue
        cause = _describe_failure(view, command, workload, workload_health.MIN_FAILING_S, moment)
        if cause or _is_left_behind(view, command, workload, moment):
            yield FailedWorkload(command, workload, cause)
        elif not workload.ready:
            early_cause = _describe_failure(view, command, workload, MIN_DOWN_S, moment)
            if early_cause:
                yield FailedWorkload(command, workload, early_cause, is_early=True)


def _is_left_behind(
    view: View, command: Disruption, workload: UnrecoveredWorkload, moment: Moment
) -> bool:
    """Return whether the command's wait is over, and too few new pods are on their way."""
    has_given_up = command.phase is DisruptionPhase.SUCCEEDED
    is_stranded = command.is_finished and bool(workload.unschedulable_pod)
    return (has_given_up or is_stranded) and not _is_recovering(view, workload, moment)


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
    are_all_coming = coming > 0 and coming == len(unready)
    if owners.get_row(workload.owner.kind).keeps_names and are_all_coming:
        return True
    return workload.ready + coming >= workload.desired


def _describe_failure(
    view: View, command: Disruption, workload: UnrecoveredWorkload, min_s: float, moment: Moment
) -> str | None:
    """Say why the workload lacks ready pods. A pod without an error gets at least ``min_s``."""
    if cause := _describe_missing_pods(view, command, workload, moment):
        return cause
    owner = workload.owner
    unready = view.unready_pods_owned_by(owner.uid)
    live = (pod for pod in unready if not (pod.is_deleting or pod.is_terminal))
    new_pods = [pod for pod in live if workload_recovery.may_have_moved(command, pod)]
    if not new_pods:
        return None
    start = workload_health.get_start_time(view, new_pods[0], owner.start_seconds)
    limit_s = max(start.limit_s, min_s)
    settled = (pod for pod in new_pods if not workload_health.has_new_error(pod, moment))
    failures = (workload_health.describe_failure(pod, limit_s, moment) for pod in settled)
    return next(filter(None, failures), None)


def _describe_missing_pods(
    view: View, command: Disruption, workload: UnrecoveredWorkload, moment: Moment
) -> str | None:
    """Say why the owner has not created pods in place of the evicted ones."""
    if not workload_recovery.lacks_pods(view, workload):
        return None
    refusal = None
    if replica_set := view.get(REPLICA_SETS, workload.owner.name, workload.owner.namespace):
        refusal = workload_health.describe_refusal(view, replica_set)
        # A quota that is merely full admits the new pod on the ReplicaSet's next attempt.
        quota = workload_health.get_quota_refusal(replica_set)
        is_merely_full = quota is not None and quota.fits_after({})
        if refusal and not is_merely_full:
            return refusal
    is_drained = command.phase not in {DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING}
    is_late = is_drained and moment.since_s(command.status.phase_since) >= CREATION_TIMEOUT_S
    if is_late and _lacked_pods_before(view, workload, moment):
        return refusal or "its new pods have not been created"
    return None


def _lacked_pods_before(view: View, workload: UnrecoveredWorkload, moment: Moment) -> bool:
    """Return whether the owner lacks more pods than were deleted within the creation timeout.

    Another command may just have evicted a pod, which its owner has had no time to replace.
    """
    owned = view.pods_owned_by(workload.owner.uid)
    recent = sum(moment.is_recent(p.deleted_at, CREATION_TIMEOUT_S) for p in owned if p.deleted_at)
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
            detail=self.failed[0].cause or "",
        )


def find_breaker(view: View, moment: Moment) -> RecoveryBreaker | None:
    """Return the workloads for which no further pods should be evicted now, if there are several.

    If one command has left them failing, the breaker closes 30 minutes after its end. If three
    have, it closes two hours after the last of them.
    """
    failed = _list_counted_failures(view, moment)
    if not workload_recovery.are_several(view, (found.workload.owner for found in failed)):
        return None
    end_by_command = {found.command.name: found.command.ended_at for found in failed}
    if None in end_by_command.values():
        return RecoveryBreaker(failed, until=None)
    last_end = max(filter(None, end_by_command.values()))
    if _may_refuse_all_pods(view, failed, last_end, moment):
        return RecoveryBreaker(failed, until=None)
    hold_s = exponential_delay_s(MIN_HOLD_S, len(end_by_command) - 1, MAX_HOLD_S)
    if moment.is_recent(last_end, hold_s):
        return RecoveryBreaker(failed, until=add_seconds(last_end, hold_s))
    return None


def _list_counted_failures(view: View, moment: Moment) -> list[FailedWorkload]:
    counted = []
    for found in list_failed(view, moment):
        # A rollout judges the pods on its new nodes itself, and only further commands can replace
        # those nodes. So only the pods that were never created count.
        is_rollout = bool(found.command.spec.revisions)
        if is_rollout and not workload_recovery.lacks_pods(view, found.workload):
            continue
        if not _is_outdated(view, found.command, moment):
            counted.append(found)
    return counted


def _is_outdated(view: View, failed: Disruption, moment: Moment) -> bool:
    """An old failure no longer counts once a later command has moved pods successfully."""
    if moment.is_recent(failed.ended_at or moment.wall, MIN_HOLD_S):
        return False
    later = (c for c in view.all(DISRUPTIONS).values() if c.created_at > failed.created_at)
    return any(map(_has_recovered_workloads, later))


def _may_refuse_all_pods(
    view: View, failed: Sequence[FailedWorkload], since: datetime, moment: Moment
) -> bool:
    """Return whether pods were not created, and no new pod has become ready anywhere since."""
    if not any(workload_recovery.lacks_pods(view, found.workload) for found in failed):
        return False
    return moment.is_recent(since, MAX_REFUSED_HOLD_S) and not _has_new_pod(view, since)


def _has_recovered_workloads(command: Disruption) -> bool:
    has_succeeded = command.phase is DisruptionPhase.SUCCEEDED
    return has_succeeded and not command.has_given_up_recovery and bool(command.moved)


def _has_new_pod(view: View, since: datetime) -> bool:
    new = (pod for pod in view.all(PODS).values() if pod.created_at > since)
    return any(pod.is_ready and not pod.is_daemon_or_static for pod in new)
