"""Reads the annotation with which a workload gives up the protections that it did not ask for."""

from unmoor.model import kinds, names, spelling
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.state.snapshot import View

OPT_OUT_REMEDY = f"annotate it with {names.WORKLOAD_PROTECTION}=false"


def is_opted_out(view: View, pod: Pod, owner: Object | None = None) -> bool:
    """Return whether the pod, or else its workload, has opted out. An invalid value protects.

    ``owner`` is the ReplicaSet of a released pod, which no longer refers to it.
    """
    value = pod.metadata.annotations.get(names.WORKLOAD_PROTECTION)
    if value is None and (owner := owner or _get_controller(view, pod)):
        value = _read_owner(view, owner)
    return value is not None and spelling.fold(value) == names.FALSE


def describe_opt_out(pod: Pod) -> str:
    """Return the remedy. unmoor does not read custom owners, so their pods need the annotation."""
    owner = pod.metadata.controller
    is_read = owner is not None and owner.qualified_kind in kinds.KINDS
    target = "the workload" if is_read else "the workload's pods"
    return f"annotate {target} with {names.WORKLOAD_PROTECTION}=false"


def _read_owner(view: View, owner: Object) -> str | None:
    key = names.WORKLOAD_PROTECTION
    ref = owner.metadata.controller
    own = owner.metadata.annotations.get(key)
    if ref is None or not isinstance(owner, ReplicaSet):
        return own
    if parent := _get_controller(view, owner):
        # Earlier releases did not read a custom parent, so its ReplicaSets may have the annotation.
        is_custom = kinds.KINDS[ref.qualified_kind] in kinds.CUSTOM_OWNER_RESOURCES
        return parent.metadata.annotations.get(key, own if is_custom else None)
    # The role may not list Deployments. Kubernetes copies their annotations, but only to
    # the newest ReplicaSet, which in a stuck release is not the one that serves.
    active = (revision for revision in view.replica_sets_owned_by(ref.uid) if revision.spec.desired)
    newest = max(active, key=lambda revision: revision.created_at, default=owner)
    return newest.metadata.annotations.get(key, own)


def _get_controller(view: View, obj: Object) -> Object | None:
    if (ref := obj.metadata.controller) is None or ref.qualified_kind not in kinds.KINDS:
        return None
    found: Object | None = view.get(kinds.KINDS[ref.qualified_kind], ref.name, obj.namespace)
    return found if found is not None and found.uid == ref.uid else None
