"""Rules for the partial drains of ``unmoor apply`` in direct mode.

The controller's decisions are applied to a Disruption that exists only in memory. Its name is the
value of the taint, so a controller that starts later removes a taint that a killed run has left.
"""

from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.apply.direct_mode import CORDON_OWNER
from unmoor.analysis.apply.preconditions import PreconditionError
from unmoor.analysis.plan.projection import Projection
from unmoor.drain.recovery import displaced_pods, stall
from unmoor.lifecycle.disruption import record
from unmoor.model.core.meta import with_meta
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    DisruptionStatus,
    PartialDrainStatus,
)
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import eviction_check, partial_drains
from unmoor.policy.types import Command


class NextEviction(NamedTuple):
    """The pod to evict now, if any, and what the partial drain is waiting for."""

    pod: Pod | None
    cause: str


def build_record(view: View, command: Command, moment: Moment) -> Disruption:
    """Return the Disruption that a controller would have stored once the nodes are tainted."""
    stored = msgspec.convert(record.build_create_effect(view, command, moment).body, Disruption)
    now = moment.wall.replace(microsecond=0)  # It is compared with the creation times of pods.
    progress = partial_drains.build_status(view, stored, moment) or PartialDrainStatus()
    status = DisruptionStatus(
        phase=DisruptionPhase.LAUNCHING,
        phase_since=now,
        partial_drain=replace(progress, started_at=now, tainted_at=now),
    )
    return with_meta(replace(stored, status=status), name=CORDON_OWNER, creation_timestamp=now)


def predict_result(state: Projection, command: Command) -> Projection:
    """Return the cluster once the command has made room."""
    if not command.partial_drains:
        return state
    after = Projection(state, state.moment)
    after.make_room(command.partial_drains, command.plan.placements)
    return after


def select_next(view: View, command: Disruption, moment: Moment) -> NextEviction | None:
    """Return None once the taints can be removed. Raises PreconditionError to cancel."""
    if partial_drains.are_rescheduled(view, command):
        return None
    if hold := eviction_check.find_stop(view, command, None, moment):
        if not hold.may_wait:
            raise PreconditionError(hold.message)
        return NextEviction(None, hold.message)
    pod = next(iter(partial_drains.select_evictions(view, command, moment)), None)
    return NextEviction(pod, partial_drains.describe_wait(view, command))


def describe_wait(view: View, command: Disruption) -> str:
    """Name an evicted pod that still takes up its room or has no ready successor, or return ""."""
    pods = displaced_pods.list_present(view, command.partial_drains)
    return (
        stall.explain_pod(view, pods[0])[-1]
        if pods
        else partial_drains.describe_unready(view, command)
    )
