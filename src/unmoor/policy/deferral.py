"""Which pods that had no place are not planned again while a command moves others?

A pod that other pods keep out, by affinity or topology spread, may seem to have a place while those
are between two nodes. A machine that is bought for it then stays empty.

Must not: defer a pod that has had a place, or any pod for longer than ``LIMIT_S``.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from unmoor.engine.scheduler.placing import musts_of
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.provisionable import Wanting, left_out

LIMIT_S = 120.0
"""So long after it was last found to have no place, a pod is planned again whatever moves."""


def without_deferred(
    view: View, wanting: Wanting, refused_at: Mapping[str, float], moment: Moment
) -> Wanting:
    """Return who is planned now. ``refused_at``: by uid, when a pod last had none (monotonic)."""
    commands = view.sorted(DISRUPTIONS) if refused_at else ()
    command = next((one for one in commands if _is_moving(view, one, moment)), None)
    if command is None:
        return wanting
    deferred = {
        pod.uid: pod
        for pod in wanting.pending
        if pod.uid in refused_at
        and moment.mono < refused_at[pod.uid] + LIMIT_S
        and _depends_on_others(view, pod)
    }
    why = f"it had no place, and is looked at again when {command.name} has moved its pods"
    return replace(
        wanting,
        pending=tuple(pod for pod in wanting.pending if pod.uid not in deferred),
        verdicts=(*wanting.verdicts, *(left_out(pod, why) for pod in deferred.values())),
    )


def _is_moving(view: View, command: Disruption, moment: Moment) -> bool:
    """Afterwards the scheduler gets the first word: a node that is gone may let pods in."""
    if command.phase is DisruptionPhase.SUCCEEDED:
        return moment.is_recent(command.status.finished_at, view.settings.cadence.scheduler_retry_s)
    is_under_way = command.phase in {DisruptionPhase.DELETING, DisruptionPhase.SETTLING}
    return command.is_running and is_under_way


def _depends_on_others(view: View, pod: Pod) -> bool:
    wish = musts_of(pod, view)
    return bool(wish.near or wish.apart or wish.spreads)
