"""Delays scale-up for some pending pods while a command moves pods.

A pod blocked by affinity or topology spread may appear schedulable while its peers are between
nodes. A moved pod is Unschedulable until its ephemeral volume has a PVC. A machine launched for
either would stay empty. No pod is deferred for longer than ``MAX_DELAY_S``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from math import inf

from msgspec.structs import replace

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning.pending_pods import PendingPods, build_skipped_verdict
from unmoor.policy.rescheduling.drain_simulation import has_ephemeral_volume

MAX_DELAY_S = 120.0
"""A pod is planned again this long after it was last found unschedulable."""
CLAIM_WAIT_S = 5.0
"""Time for an ephemeral volume's PVC to be created and the scheduler to retry its pod."""
INTER_POD_CONSTRAINTS = frozenset(
    {Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY, Constraint.SPREAD}
)


def is_blocked_by_pods(failures: Iterable[FilterFailure]) -> bool:
    """Return whether an inter-pod constraint is among the failures."""
    return any(failure.constraint in INTER_POD_CONSTRAINTS for failure in failures)


def filter_deferred(
    view: View, pending: PendingPods, blocked_at: Mapping[str, float], moment: Moment
) -> PendingPods:
    """Return the pods to plan now.

    ``blocked_at`` maps pod UIDs to the monotonic time when other pods last blocked them.
    """
    commands = view.sorted(DISRUPTIONS) if blocked_at else ()
    active = [command for command in commands if _is_moving_pods(view, command, moment)]
    if not active:
        return pending
    command = min(active, key=_get_created_at)
    deferred = {
        pod.uid: pod
        for pod in pending.unschedulable
        if moment.mono < blocked_at.get(pod.uid, -inf) + MAX_DELAY_S
        and _get_created_at(pod) < _get_created_at(command)
    }
    reason = f"it is unschedulable, and is retried after {command.name} has moved its pods"
    return replace(
        pending,
        unschedulable=tuple(pod for pod in pending.unschedulable if pod.uid not in deferred),
        verdicts=(
            *pending.verdicts,
            *(build_skipped_verdict(pod, reason) for pod in deferred.values()),
        ),
    )


def is_waiting_for_claim(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a moved pod may be Unschedulable only because its new PVC is missing."""
    owner = pod.metadata.controller
    if not (
        owner and has_ephemeral_volume(pod) and moment.is_recent(_get_created_at(pod), CLAIM_WAIT_S)
    ):
        return False
    running = (command for command in view.sorted(DISRUPTIONS) if command.is_running)
    return any(moved.uid == owner.uid for command in running for moved in command.moved)


def _is_moving_pods(view: View, command: Disruption, moment: Moment) -> bool:
    """After the command, let the scheduler retry first: a removed node may unblock pods."""
    if command.phase is DisruptionPhase.SUCCEEDED:
        return moment.is_recent(
            command.status.finished_at, view.settings.timing.unschedulable_timeout_s
        )
    is_draining = command.phase in {DisruptionPhase.DELETING, DisruptionPhase.WORKLOAD_RECOVERY}
    return command.is_running and is_draining


def _get_created_at(obj: Object) -> datetime:
    return obj.metadata.creation_timestamp or MIN_TIME
