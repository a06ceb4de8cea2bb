"""Finds the members that a StatefulSet's running update is about to delete.

The controller deletes the next member as soon as the last one is available, and asks no PDB.
Without the feature gate MaxUnavailableStatefulSet, the update of a ``Parallel`` set also ignores
the members with lower ordinals. So a drain that evicts one in between takes a second member down.
"""

from typing import NamedTuple

from unmoor.drain.workloads.workload_health import Workload
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View

MAX_PAUSE_S = 1 * MINUTE
"""An update that deletes no member this long after the last one became available has stopped."""


class RunningUpdate(NamedTuple):
    """How many members an update has yet to replace, and those that it is due to delete now."""

    remaining: int = 0
    due: tuple[Pod, ...] = ()


def find_running(view: View, workload: Workload, moment: Moment) -> RunningUpdate:
    """Return an empty result if the workload is no StatefulSet, or is not updated by itself."""
    owner = view.get(kinds.STATEFUL_SETS, workload.name, workload.namespace)
    if owner is None or owner.uid not in workload.controller_uids:
        return RunningUpdate()
    if owner.spec.update_strategy.type == "OnDelete":
        return RunningUpdate()
    members = [pod for pod in workload.list_pods(view) if not owner.keeps_old_revision(pod.name)]
    outdated = [pod for pod in members if owner.may_be_outdated(pod)]
    updated = [pod for pod in members if owner.is_current(pod)]
    pause_s = owner.spec.min_ready_seconds + MAX_PAUSE_S
    if not any(pod.is_ready and moment.is_recent(pod.ready_changed_at, pause_s) for pod in updated):
        return RunningUpdate(len(outdated))
    # The names differ only in their ordinals, and the highest goes first.
    outdated.sort(key=lambda pod: (len(pod.name), pod.name), reverse=True)
    return RunningUpdate(len(outdated), tuple(outdated[: max(owner.spec.max_unavailable, 1)]))
