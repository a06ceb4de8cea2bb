"""Reads the annotation with which a workload gives up the protections that it did not ask for."""

from __future__ import annotations

from unmoor.model import kinds, names, spelling
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.state.snapshot import View

OPT_OUT_REMEDY = f"annotate it with {names.WORKLOAD_PROTECTION}=false"


def is_opted_out(view: View, pod: Pod) -> bool:
    """Return whether the pod, or else its workload, has opted out. An invalid value protects."""
    value = pod.metadata.annotations.get(names.WORKLOAD_PROTECTION)
    if value is None and (owner := _get_controller(view, pod)):
        # A Deployment's annotations are copied to its ReplicaSet, but never removed from it. The
        # copy has to do where Deployments are not watched.
        parent = _get_controller(view, owner) if isinstance(owner, ReplicaSet) else None
        value = (parent or owner).metadata.annotations.get(names.WORKLOAD_PROTECTION)
    return value is not None and spelling.fold(value) == names.FALSE


def _get_controller(view: View, obj: Object) -> Object | None:
    if (ref := obj.metadata.controller) is None or ref.qualified_kind not in kinds.KINDS:
        return None
    found: Object | None = view.get(kinds.KINDS[ref.qualified_kind], ref.name, obj.namespace)
    return found if found is not None and found.uid == ref.uid else None
