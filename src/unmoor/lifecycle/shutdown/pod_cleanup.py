"""Deletes pods that a node shutdown terminated or rejected.

With ``unmoor.shutdownPodHistoryLimit`` set, that many of the newest are kept per controller, and
the others are deleted once replaced. They are recognized by their status message, since the reason
"Terminated" has other causes.

Bare pods are never deleted, as nothing else holds their spec; nor are pods with a finalizer, which
a Job has not counted yet.
"""

from unmoor.model.config.settings import observes_everything
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job
from unmoor.model.kinds import JOBS, REPLICA_SETS, STATEFUL_SETS
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.status import REJECTED_MESSAGE, TERMINATED_MESSAGE
from unmoor.steps.effects import MetricSample, delete_if_unchanged
from unmoor.steps.step import Step

MAX_DELETIONS_PER_STEP = 100


def is_ended_by_shutdown(pod: Pod) -> bool:
    return pod.is_terminal and pod.status.message.endswith((TERMINATED_MESSAGE, REJECTED_MESSAGE))


def reconcile(view: View, key: str, memory: None, moment: Moment) -> Step[None]:
    """``key`` is the UID of the pods' controller."""
    del memory
    keep = view.settings.shutdown_pod_history_limit
    if keep is None:
        return Step()
    pods = [pod for pod in view.pods_owned_by(key) if not pod.is_deleting]
    terminated = sorted(filter(is_ended_by_shutdown, pods), key=lambda p: (p.created_at, p.name))
    surplus = terminated[: max(len(terminated) - keep, 0)]
    if not surplus:
        return Step()
    requeue_at = moment.after(view.settings.timing.resync_interval_s)
    if pause.get_cluster_pause(view, moment) is not None or observes_everything(
        view.settings.observe
    ):
        return Step(wake_at=requeue_at)
    metrics = (MetricSample("shutdown_pods_deleted_total"),)
    effects = tuple(
        delete_if_unchanged(
            pod, cause="terminated by a node shutdown and already replaced", metrics=metrics
        )
        for pod in _filter_replaced(view, surplus, pods)
        if not pod.metadata.finalizers
    )
    return Step(effects=effects[:MAX_DELETIONS_PER_STEP], wake_at=requeue_at)


def _filter_replaced(view: View, ended: list[Pod], pods: list[Pod]) -> list[Pod]:
    others = [pod for pod in pods if not is_ended_by_shutdown(pod)]
    ready = [pod for pod in others if pod.is_ready]
    owner, namespace = ended[0].metadata.controller, ended[0].namespace
    if owner is None or owner.qualified_kind == STATEFUL_SETS.kind:
        return []  # A StatefulSet deletes such a pod itself, since the replacement needs its name.
    if ended[0].is_daemon:
        covered_nodes = {pod.node_name for pod in ready}
        return [pod for pod in ended if pod.node_name in covered_nodes]
    if owner.qualified_kind == JOBS.kind:
        job = view.get(JOBS, owner.name, namespace)
        return ended if job and job.uid == owner.uid and _is_job_satisfied(job, len(ready)) else []
    replica_set = view.get(REPLICA_SETS, owner.name, namespace)
    if replica_set is not None and replica_set.uid == owner.uid:
        return ended if len(ready) >= replica_set.spec.desired else []
    healthy = (pod for pod in others if pod.is_ready or pod.status.phase == "Succeeded")
    newest = max((pod.created_at for pod in healthy), default=MIN_TIME)
    return [pod for pod in ended if pod.created_at < newest]


def _is_job_satisfied(job: Job, ready: int) -> bool:
    """Check that the Job is complete or fully running. A failed Job's pods are kept for
    debugging.
    """
    if job.is_finished:
        return any(c.type == "Complete" and c.is_true for c in job.status.conditions)
    return ready >= job.desired_active
