"""Finds the Deployment of a pod, and the other revisions that it is rolling out."""

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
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
    return bool(list_other_revisions(view, pod))


def has_several_revisions(view: View, pod: Pod) -> bool:
    """Like ``is_rolling_out``, for any parent of ReplicaSets, such as an Argo Rollout."""
    own = get_owner(view, pod)
    if own is None or (parent := own.metadata.controller) is None:
        return False
    return any(rs.spec.desired and rs is not own for rs in view.replica_sets_owned_by(parent.uid))
