"""The patches of a surge. The chart's admission policy allows exactly these.

One patch releases a pod, and makes its Deployment its controller in place of its ReplicaSet. So
kubectl drains it without ``--force``, a PDB counts it, and it is deleted with its Deployment. To
undo that, one patch restores ``pod-template-hash`` and leaves the pod without a controller, since a
ReplicaSet adopts only orphans. Another removes the marks once the ReplicaSet has adopted the pod.

If the new pod is ready by then, it first gets the lowest deletion cost, so that the ReplicaSet
deletes that one. It gets its earlier cost back if it survives.
"""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.drain.clients import drainers
from unmoor.drain.surges import surge, surge_eligibility
from unmoor.drain.surges.surge_spread import Misplaced
from unmoor.drain.surges.surge_undo import LOWEST_DELETION_COST
from unmoor.drain.workloads import deployments
from unmoor.model import kinds, names
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import (
    MetricSample,
    Patch,
    owner_reference,
    patch_if_unchanged,
    patch_metadata,
)
from unmoor.steps.verdict import Method

_RELEASERS = {Method.DRAIN: str(Method.DRAIN), Method.EVICTION: names.SURGED_BY_WEBHOOK}

DRY_RUN_RETRY_S = 5.0


def release(view: View, pod: Pod, deployment: Deployment, method: Method, moment: Moment) -> Patch:
    """Release the pod. Its ReplicaSet need not let go of it, and only has to create another."""
    releaser = _RELEASERS.get(method, names.SURGED_BY_COMMAND)
    annotations = {
        names.SURGE_HASH: pod.metadata.labels[names.POD_TEMPLATE_HASH],
        names.SURGE_SINCE: rfc3339(moment.wall),
        names.SURGE_REPLICAS: str(surge.count_serving_with_released(view, deployment)),
    }
    # The client may be cluster-autoscaler, which does not accept a Deployment as a controller.
    if method is Method.EVICTION and names.SAFE_TO_EVICT not in pod.metadata.annotations:
        annotations |= {names.SAFE_TO_EVICT: names.TRUE, names.SURGE_SAFE_TO_EVICT: names.TRUE}
    if method is Method.EVICTION and _is_drained_by_autoscaler(view, pod):
        annotations[names.SURGE_FOR_AUTOSCALER] = names.TRUE
    metadata = {
        "labels": {names.POD_TEMPLATE_HASH: None, names.SURGING: releaser},
        "annotations": annotations,
        "ownerReferences": msgspec.to_builtins(_list_released_owners(pod, deployment)),
    }
    cause = "starting its replacement first"
    metrics = (MetricSample("surges_started_total"),)
    return patch_if_unchanged(pod, {"metadata": metadata}, cause=cause, metrics=metrics)


def _is_drained_by_autoscaler(view: View, pod: Pod) -> bool:
    node = view.node(pod.node_name)
    return node is not None and drainers.find_drainer(view, node) is drainers.Drainer.AUTOSCALER


def mark_surplus(pod: Pod) -> Patch:
    annotations = {
        names.POD_DELETION_COST: LOWEST_DELETION_COST,
        names.SURGE_DELETION_COST: pod.metadata.annotations.get(names.POD_DELETION_COST, ""),
    }
    return patch_metadata(pod, annotations=annotations, cause="undoing the surge that created it")


def unmark_surplus(pod: Pod) -> Patch:
    """Put the earlier deletion cost back, unless another has been set since."""
    current = pod.metadata.annotations
    annotations: dict[str, str | None] = {names.SURGE_DELETION_COST: None}
    if current.get(names.POD_DELETION_COST) == LOWEST_DELETION_COST:
        annotations[names.POD_DELETION_COST] = current[names.SURGE_DELETION_COST] or None
    return patch_metadata(pod, annotations=annotations, cause="it has outlasted a surge's undo")


def mark_target(misplaced: Misplaced) -> Patch:
    annotations = {names.SURGE_TARGET: f"{misplaced.target},uid={misplaced.pod.uid}"}
    return patch_metadata(misplaced.pod, annotations=annotations, cause="it skews a spread")


def unmark_target(pod: Pod) -> Patch:
    cause = "its second surge is cancelled"
    return patch_metadata(pod, annotations={names.SURGE_TARGET: None}, cause=cause)


def restore(pod: Pod, moment: Moment, *, is_kept_out: bool = False) -> Patch:
    """Put the label back. The Deployment stays an owner, so that the pod is never without one.

    The adoption deletes the successor, so only the mark shows afterwards that it was kept out.
    """
    kept_out = {names.SURGE_KEPT_OUT: names.TRUE} if is_kept_out else {}
    metadata = {
        "labels": {names.POD_TEMPLATE_HASH: pod.metadata.annotations[names.SURGE_HASH]},
        "annotations": {names.SURGE_SINCE: rfc3339(moment.wall), **kept_out},
        "ownerReferences": _without_deployment_as_controller(pod.metadata.owner_references),
    }
    cause = "undoing its surge"
    metrics = (MetricSample("surges_undone_total"),)
    return patch_if_unchanged(pod, {"metadata": metadata}, cause=cause, metrics=metrics)


def remove_marks(pod: Pod) -> Patch:
    current = pod.metadata.annotations
    marks = [names.SURGE_HASH, names.SURGE_SINCE, names.SURGE_REPLICAS]
    optional = (names.SURGE_TARGET, names.SURGE_FOR_AUTOSCALER, names.SURGE_KEPT_OUT)
    marks += (key for key in optional if key in current)
    if names.SURGE_SAFE_TO_EVICT in current:
        marks.append(names.SURGE_SAFE_TO_EVICT)
        if current.get(names.SAFE_TO_EVICT) == names.TRUE:  # A user may have changed it since.
            marks.append(names.SAFE_TO_EVICT)
    metadata = {
        "labels": {names.SURGING: None},
        "annotations": dict.fromkeys(marks),
        "ownerReferences": msgspec.to_builtins(_list_own_owners(pod)) or None,
    }
    return patch_if_unchanged(pod, {"metadata": metadata}, cause="its surge is undone")


def _list_released_owners(pod: Pod, deployment: Deployment) -> list[OwnerReference]:
    # Blocking an owner's deletion would need a permission on the Deployment.
    controller = replace(owner_reference(deployment, controller=True), block_owner_deletion=None)
    return [*(owner for owner in _list_own_owners(pod) if not owner.controller), controller]


def _without_deployment_as_controller(owners: Iterable[OwnerReference]) -> Any:
    kept = [replace(owner, controller=None) if _is_deployment(owner) else owner for owner in owners]
    return msgspec.to_builtins(kept) or None


def _list_own_owners(pod: Pod) -> list[OwnerReference]:
    return [owner for owner in pod.metadata.owner_references if not _is_deployment(owner)]


def _is_deployment(owner: OwnerReference) -> bool:
    return owner.qualified_kind == kinds.DEPLOYMENTS.kind


def list_dry_runs(view: View, pod: Pod, moment: Moment) -> Iterator[tuple[str, Patch]]:
    """Yield the dry runs for a pod that is expected to surge, each with what it does to the pod."""
    # A denied pod is tried again, since the permission or the policy may have changed.
    request = surge_eligibility.decide(view, pod)
    if request is not None and (
        (request.is_default and not request.obstacle)
        or surge_eligibility.must_surge(view, pod)
        or surge_eligibility.is_denied_default(view, pod)
    ):
        yield from _build_dry_runs(view, pod, moment)


def list_due_dry_runs(view: View, pod: Pod, moment: Moment) -> tuple[Patch, ...] | None:
    """Return the dry runs to send, or None once the API server has accepted the pod's patches."""
    unaccepted = []
    for _, patch in list_dry_runs(view, pod, moment):
        assert patch.dry_run is not None
        result = view.observation(patch.dry_run, pod.uid)
        if result is None or result.problem:
            is_due = result is None or moment.mono >= result.retry_at(DRY_RUN_RETRY_S)
            unaccepted.append((patch, is_due))
    return tuple(patch for patch, is_due in unaccepted if is_due) if unaccepted else None


def list_untried(view: View, pod: Pod, moment: Moment) -> tuple[Patch, ...]:
    """Return the pod's dry runs that have no result yet."""
    patches = (patch for _, patch in _build_dry_runs(view, pod, moment))
    return tuple(p for p in patches if p.dry_run and not view.observation(p.dry_run, pod.uid))


def _build_dry_runs(view: View, pod: Pod, moment: Moment) -> Iterator[tuple[str, Patch]]:
    """A pod that is not released cannot be restored.

    So the second patch takes it straight to the state that a restoration leaves: it has its label
    and the marks, but no controller.
    """
    if (deployment := deployments.get_deployment(view, pod)) is None:
        return
    patch = release(view, pod, deployment, Method.TERMINATION, moment)
    metadata = patch.body["metadata"]
    restored = metadata | {
        "labels": {names.SURGING: names.SURGED_BY_COMMAND},
        "ownerReferences": _without_deployment_as_controller(
            _list_released_owners(pod, deployment)
        ),
    }

    def build(kind: QueryKind, new: dict[str, Any]) -> Patch:
        return Patch(ref=patch.ref, body={"metadata": new}, dry_run=kind, cause="trying its surge")

    yield "released", build(QueryKind.RELEASE_DRY_RUN, metadata)
    yield "restored", build(QueryKind.RESTORE_DRY_RUN, restored)
