"""For which pending pods is it too early to buy a machine while a command moves pods?

A pod that other pods keep out, by affinity or topology spread, may seem to have a place while those
are between two nodes. And a moved pod is Unschedulable until its ephemeral volume has a claim. A
machine that is bought for either stays empty.

Must not: pass over a pod that was last planned more than ``LIMIT_S`` ago.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from math import inf

from msgspec.structs import replace

from unmoor.engine.refusal import Constraint, Refusal
from unmoor.model.base import Object
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import FIRST, Moment
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.binding import has_new_claim
from unmoor.policy.provisionable import Wanting, left_out

LIMIT_S = 120.0
"""So long after it was last found to have no place, a pod is planned again whatever moves."""
CLAIM_S = 5.0
"""By then an ephemeral volume's claim is made, and the scheduler has tried its pod again."""
BY_OTHERS = frozenset({Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY, Constraint.SPREAD})


def is_kept_out(refusals: Iterable[Refusal]) -> bool:
    """True when other pods are among the reasons for which a pod has no place."""
    return any(one.constraint in BY_OTHERS for one in refusals)


def without_deferred(
    view: View, wanting: Wanting, kept_out_at: Mapping[str, float], moment: Moment
) -> Wanting:
    """Return who is planned now. ``kept_out_at``: by uid, when it was last so (monotonic)."""
    commands = view.sorted(DISRUPTIONS) if kept_out_at else ()
    moving = [one for one in commands if _is_moving(view, one, moment)]
    if not moving:
        return wanting
    command = min(moving, key=_born)
    deferred = {
        pod.uid: pod
        for pod in wanting.pending
        if moment.mono < kept_out_at.get(pod.uid, -inf) + LIMIT_S and _born(pod) < _born(command)
    }
    why = f"it had no place, and is looked at again when {command.name} has moved its pods"
    return replace(
        wanting,
        pending=tuple(pod for pod in wanting.pending if pod.uid not in deferred),
        verdicts=(*wanting.verdicts, *(left_out(pod, why) for pod in deferred.values())),
    )


def awaits_claim(view: View, pod: Pod, moment: Moment) -> bool:
    """True for a moved pod that the scheduler may have refused only for lack of its new claim."""
    owner = pod.metadata.controller
    if not (owner and has_new_claim(pod) and moment.is_recent(_born(pod), CLAIM_S)):
        return False
    running = (one for one in view.sorted(DISRUPTIONS) if one.is_running)
    return any(moved.uid == owner.uid for one in running for moved in one.moved)


def _is_moving(view: View, command: Disruption, moment: Moment) -> bool:
    """Afterwards the scheduler gets the first word: a node that is gone may let pods in."""
    if command.phase is DisruptionPhase.SUCCEEDED:
        return moment.is_recent(command.status.finished_at, view.settings.cadence.scheduler_retry_s)
    is_under_way = command.phase in {DisruptionPhase.DELETING, DisruptionPhase.SETTLING}
    return command.is_running and is_under_way


def _born(one: Object) -> datetime:
    return one.metadata.creation_timestamp or FIRST
