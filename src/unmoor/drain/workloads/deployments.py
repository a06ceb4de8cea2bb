"""Finds the Deployment of a pod, and the other revisions that it is rolling out."""

from unmoor.drain.workloads.workload_health import has_error, list_replicas
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.memo import memoize
from unmoor.model.state.snapshot import View


def get_deployment(view: View, pod: Pod) -> Deployment | None:
    """Return the Deployment of a pod. A released pod refers to it without a ReplicaSet."""
    dependent = pod if pod.is_released else get_owner(view, pod)
    if dependent is None:
        return None
    for ref in dependent.metadata.owner_references:
        deployment = view.get(kinds.DEPLOYMENTS, ref.name, pod.namespace)
        if deployment is not None and deployment.uid == ref.uid:
            return deployment
    return None


def list_other_revisions(view: View, pod: Pod) -> list[ReplicaSet]:
    """Return the ReplicaSets of the pod's Deployment that want pods, apart from its own."""
    deployment = get_deployment(view, pod)
    own = get_owner(view, pod)
    revisions = view.replica_sets_owned_by(deployment.uid) if deployment else ()
    return [rs for rs in revisions if rs.spec.desired and rs is not own]


def is_rolling_out(view: View, pod: Pod) -> bool:
    """Return whether a rollout is about to replace the pod. One that has stalled is not."""
    return bool(list_other_revisions(view, pod)) and not has_stalled_rollout(view, pod)


def has_stalled_rollout(view: View, pod: Pod) -> bool:
    """Return whether a rollout has missed its progress deadline, or all its unready pods fail.

    The Deployment then keeps the size of the old ReplicaSet, so that one still replaces its pods.
    """
    deployment, revisions = get_deployment(view, pod), list_other_revisions(view, pod)
    if deployment is None or not revisions:
        return False
    return is_stalled(view, deployment, revisions)


@memoize(key=lambda deployment, revisions: (deployment.uid, *(rs.uid for rs in revisions)))
def is_stalled(view: View, deployment: Deployment, revisions: list[ReplicaSet]) -> bool:
    """Return whether the rollout to these ``revisions`` has stalled."""
    pods = [pod for revision in revisions for pod in list_replicas(view, revision.uid)]
    unready = [pod for pod in pods if not pod.is_ready]
    if unready and all(map(has_error, unready)):
        return True
    progress = next((c for c in deployment.status.conditions if c.type == "Progressing"), None)
    if progress is None or (changed_at := progress.last_transition_time) is None:
        return False
    if progress.status == "False":
        return True
    # Kubernetes takes any new ready pod for progress, even the successor in a surge. The condition
    # is then true again, but it has changed more than a deadline after the rollout began.
    age_s = min((changed_at - revision.created_at).total_seconds() for revision in revisions)
    has_progress = any(
        p.is_ready and (p.ready_changed_at or changed_at) >= changed_at for p in pods
    )
    return age_s >= deployment.spec.progress_deadline_seconds and not has_progress


def has_several_revisions(view: View, pod: Pod) -> bool:
    """Return whether the parent of the pod's ReplicaSet, of any kind, wants pods of another."""
    own = get_owner(view, pod)
    if own is None or (parent := own.metadata.controller) is None:
        return False
    return any(rs.spec.desired and rs is not own for rs in view.replica_sets_owned_by(parent.uid))
