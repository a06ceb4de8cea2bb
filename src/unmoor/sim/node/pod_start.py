"""How simulated pods start: slowly, or not at all.

The annotations ``start-seconds`` and ``stuck`` under ``sim.unmoor.dev/`` are read from a pod, from
its controller, and from the Deployment of its ReplicaSet. Annotating an owner causes no rollout, so
it can stand for an image that has left its registry while the running pods go on serving.
"""

from collections.abc import Iterator
from math import isfinite
from typing import Any

from unmoor.model import kinds, names
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import View

START_SECONDS = f"{names.SIM_GROUP}/start-seconds"
"""The time from a pod's ``startTime`` until it is ready. Its containers run in the meantime."""
STUCK = f"{names.SIM_GROUP}/stuck"
"""Why pods that have not been ready yet never will be. It also works as a node's label.

The value is one of the constants below, or any other reason for which a container can wait.
"""
IMAGE_PULL = "ImagePullBackOff"
BAD_CONFIG = "CreateContainerConfigError"
CRASH_LOOP = "CrashLoopBackOff"
NO_SANDBOX = "ContainerCreating"
"""The pod gets no sandbox, so its condition PodReadyToStartContainers is False."""
UNREADY = "Unready"
"""The containers run, but their readiness probe never succeeds."""
LOCK = f"{names.SIM_GROUP}/lock"
"""Why a pod is stuck for as long as another with its label ``app`` holds their lock."""

OWNER_KINDS: dict[str, Resource[Any]] = {
    resource.kind: resource
    for resource in (
        kinds.REPLICA_SETS,
        kinds.DEPLOYMENTS,
        kinds.STATEFUL_SETS,
        kinds.DAEMON_SETS,
        kinds.JOBS,
    )
}


def get_stuck_reason(view: View, pod: Pod) -> str:
    """Return why the pod cannot start, or ""."""
    node = view.node(pod.node_name)
    reason = (node.metadata.labels.get(STUCK, "") if node else "") or inherit(view, pod, STUCK)
    sharing = list_sharing_lock(view, pod)
    holder = min(sharing, key=lambda p: (not p.is_ready, p.created_at, p.name), default=pod)
    return reason or ("" if holder.uid == pod.uid else pod.metadata.annotations[LOCK])


def list_sharing_lock(view: View, pod: Pod) -> list[Pod]:
    """Return the pods that hold the pod's lock or wait for it. A terminating pod keeps it."""
    if LOCK not in pod.metadata.annotations:
        return []
    return [
        other
        for other in view.sorted(kinds.PODS)
        if other.namespace == pod.namespace and other.node_name and not other.is_terminal
        if other.metadata.labels.get("app") == pod.metadata.labels.get("app")
    ]


def get_start_s(view: View, pod: Pod) -> float | None:
    return parse_number(inherit(view, pod, START_SECONDS))


def parse_number(text: str) -> float | None:
    """Return an annotation's value as a non-negative number, or None if it is malformed."""
    try:
        number = float(text)
    except ValueError:
        return None
    return max(number, 0.0) if isfinite(number) else None


def list_affected_pods(view: View, old: Object | None, new: Object | None) -> Iterator[Pod]:
    """Yield the pods of an owner whose annotations for the start have changed."""
    before, after = (owner.metadata.annotations if owner else {} for owner in (old, new))
    if new is not None and any(before.get(k) != after.get(k) for k in (STUCK, START_SECONDS)):
        for owner in (new, *view.replica_sets_owned_by(new.uid)):
            yield from view.pods_owned_by(owner.uid)


def inherit(view: View, pod: Pod, annotation: str) -> str:
    """Return the annotation of the pod, or else of its nearest owner that has it, or ""."""
    owner = _get_controller(view, pod)
    for obj in filter(None, (pod, owner, owner and _get_controller(view, owner))):
        if value := obj.metadata.annotations.get(annotation):
            return value
    return ""


def _get_controller(view: View, obj: Object) -> Object | None:
    ref = obj.metadata.controller
    resource = OWNER_KINDS.get(ref.qualified_kind) if ref else None
    return view.get(resource, ref.name, obj.namespace) if ref and resource else None
