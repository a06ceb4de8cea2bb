"""Which pods that a node shutdown ended or rejected are deleted? (R76)

With ``unmoor.keptShutdownPods`` set, all but the newest so many of each controller, once it has
replaced them. Their status message tells them apart: the reason "Terminated" has other causes.

Must not: delete a pod without a controller (nothing else holds its definition), or one with a
finalizer (a Job has not counted it yet).
"""

from __future__ import annotations

from datetime import datetime

from unmoor.lifecycle.effects import Fact, delete_as_seen
from unmoor.lifecycle.step import Step
from unmoor.model.kinds import REPLICA_SETS
from unmoor.model.moment import FIRST, Moment
from unmoor.model.pod import Pod
from unmoor.model.settings import METHODS
from unmoor.model.snapshot import View
from unmoor.policy import pause
from unmoor.policy.shutdown.status import REJECTED_MESSAGE, TERMINATED_MESSAGE

DELETIONS_MAX = 100
"""So many pods of one controller are deleted in one step."""


def is_ended_by_shutdown(pod: Pod) -> bool:
    """True for a finished pod with one of the shutdown manager's two messages."""
    return pod.is_terminal and pod.status.message.endswith((TERMINATED_MESSAGE, REJECTED_MESSAGE))


def advance(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    """Take one step for the pods of the controller whose uid is ``key``."""
    del memory
    keep = view.settings.kept_shutdown_pods
    if keep is None:
        return Step()
    pods = [pod for pod in view.pods_of(key) if not pod.is_deleting]
    ended = sorted(filter(is_ended_by_shutdown, pods), key=lambda pod: (_created(pod), pod.name))
    surplus = ended[: max(len(ended) - keep, 0)]
    if not surplus:
        return Step()
    again_at = moment.after(view.settings.cadence.resync_s)
    if pause.of_cluster(view, moment) is not None or view.settings.observe == METHODS:
        return Step(wake_at=again_at)
    facts = (Fact("shutdown_pods_deleted_total"),)
    effects = tuple(
        delete_as_seen(pod, why="a node shutdown ended it, and it is replaced", facts=facts)
        for pod in _replaced(view, surplus, pods)
        if not pod.metadata.finalizers
    )
    return Step(effects=effects[:DELETIONS_MAX], wake_at=again_at)


def _replaced(view: View, ended: list[Pod], pods: list[Pod]) -> list[Pod]:
    """A ReplicaSet has all its replicas ready; another owner has a newer pod, ready or done."""
    others = [pod for pod in pods if not is_ended_by_shutdown(pod)]
    owner = ended[0].metadata.controller
    replica_set = view.get(REPLICA_SETS, owner.name, ended[0].namespace) if owner else None
    if owner is not None and replica_set is not None and replica_set.uid == owner.uid:
        wanted = replica_set.spec.replicas or 0
        return ended if sum(pod.is_ready for pod in others) >= wanted else []
    healthy = (pod for pod in others if pod.is_ready or pod.status.phase == "Succeeded")
    newest = max(map(_created, healthy), default=FIRST)
    return [pod for pod in ended if _created(pod) < newest]


def _created(pod: Pod) -> datetime:
    return pod.metadata.creation_timestamp or FIRST
