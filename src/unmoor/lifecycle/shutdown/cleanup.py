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
from unmoor.model.kinds import DAEMON_SETS, JOBS, REPLICA_SETS, STATEFUL_SETS
from unmoor.model.moment import FIRST, Moment
from unmoor.model.pod import Pod
from unmoor.model.settings import METHODS
from unmoor.model.snapshot import View
from unmoor.model.workload import Job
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
    """Return those of ``ended`` whose work other pods of their owner have taken over."""
    others = [pod for pod in pods if not is_ended_by_shutdown(pod)]
    ready = [pod for pod in others if pod.is_ready]
    owner, namespace = ended[0].metadata.controller, ended[0].namespace
    if owner is None or owner.kind == STATEFUL_SETS.kind:
        return []  # its replacement needs its name, so the StatefulSet deletes it
    if owner.kind == DAEMON_SETS.kind:
        served = {pod.node_name for pod in ready}
        return [pod for pod in ended if pod.node_name in served]
    if owner.kind == JOBS.kind:
        job = view.get(JOBS, owner.name, namespace)
        return ended if job and job.uid == owner.uid and _lacks_no_pod(job, len(ready)) else []
    replica_set = view.get(REPLICA_SETS, owner.name, namespace)
    if replica_set is not None and replica_set.uid == owner.uid:
        return ended if len(ready) >= replica_set.spec.desired else []
    healthy = (pod for pod in others if pod.is_ready or pod.status.phase == "Succeeded")
    newest = max(map(_created, healthy), default=FIRST)
    return [pod for pod in ended if _created(pod) < newest]


def _lacks_no_pod(job: Job, ready: int) -> bool:
    """It is complete, or runs as many pods as it may. A failed Job's pods say why it failed."""
    if job.is_finished:
        return any(one.type == "Complete" and one.is_true for one in job.status.conditions)
    wanted = job.spec.parallelism or 1
    if job.spec.completions is not None:
        wanted = min(wanted, job.spec.completions - job.status.succeeded)
    return ready >= wanted


def _created(pod: Pod) -> datetime:
    return pod.metadata.creation_timestamp or FIRST
