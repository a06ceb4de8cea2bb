"""Chooses the next step in undoing a surge, so that the workload keeps the pods that it needs.

A ReplicaSet that adopts a restored pod deletes its surplus pods without regard to PDBs. So a pod is
restored only once it is known which pods those are. If that would cost a ready pod that the
Deployment needs, or a protected one, the pod stays released, and is evicted once it is replaced.

A pod that is replaced already is evicted at once where that is allowed. Restoring it would delete a
ready successor, and the pod would have to move again later.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterable
from enum import Enum, auto
from functools import partial
from itertools import islice
from typing import NamedTuple

from unmoor.drain.facts.pod_protection import get_pod_protection
from unmoor.drain.facts.successor import Successors, SuccessorState
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import (
    surge,
    surge_eligibility,
    surge_rejections,
    surge_room,
    surge_spread,
    surge_timeout,
)
from unmoor.drain.workloads import deployments, workload_health
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment
from unmoor.model.state import pause
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View

LOWEST_DELETION_COST = str(-(2**31))


class UndoAction(Enum):
    """The steps of an undo. The first four follow each other."""

    MARK_SURPLUS = auto()
    """Give the pod that the ReplicaSet should delete the lowest deletion cost."""
    RESTORE = auto()
    AWAIT_ADOPTION = auto()
    REMOVE_MARKS = auto()
    EVICT = auto()
    KEEP = auto()


RESTORING_ACTIONS = (UndoAction.MARK_SURPLUS, UndoAction.RESTORE, UndoAction.AWAIT_ADOPTION)


class UndoStep(NamedTuple):
    """An action and the pod to apply it to. ``cause`` says why the usual steps are not taken."""

    action: UndoAction
    pod: Pod
    cause: str = ""


def decide(view: View, pod: Pod, moment: Moment) -> UndoStep:
    """Return the next step for a pod that has the marks of a surge."""
    if not pod.is_released or names.SURGE_HASH not in pod.metadata.annotations:
        if refusal := _describe_refusal(view, pod, pod, moment):
            cause = f"the marks of its surge cannot be removed {refusal}"
            return UndoStep(UndoAction.KEEP, pod, cause)
        return UndoStep(UndoAction.REMOVE_MARKS, pod)
    adopter = surge.find_adopter(view, pod)
    if adopter is None or pod.is_terminal:
        cause = "it has finished" if adopter else "its ReplicaSet was deleted"
        return _evict_once_replaced(view, pod, moment, cause)
    if is_being_adopted(view, pod, moment):
        return UndoStep(UndoAction.AWAIT_ADOPTION, pod)
    if surge.is_restored(pod):
        cause = (
            f"ReplicaSet {adopter.name} has not adopted it; check kube-controller-manager, and "
            "that your admission policies let it change the ownerReferences of pods"
        )
        return UndoStep(UndoAction.KEEP, pod, cause)
    if refusal := _describe_refusal(view, pod, pod, moment):
        return _evict_once_replaced(view, pod, moment, f"it cannot be restored {refusal}")
    if _is_kept_only_by_release(view, pod, adopter, moment) or _is_recreated(view, pod, adopter):
        # The ReplicaSet deletes it, as it would have without the surge.
        return UndoStep(UndoAction.RESTORE, pod)
    step = _restore_if_safe(view, pod, adopter, moment)
    if step.action in RESTORING_ACTIONS and can_evict_now(view, pod, moment):
        return UndoStep(UndoAction.EVICT, pod, "its Deployment is available without it")
    return step


def can_go_on(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a surge that no drain runs may still wait for its successor."""
    # The old pod may still use the quota, so only a pod that exists can show a lack of room.
    lacks_room = bool(surge.list_new_pods(view, pod)) and surge_room.lacks_room(view, pod, moment)
    return not (
        surge.is_restored(pod)
        or lacks_room
        or must_stay(view, pod, moment)
        or can_evict_now(view, pod, moment)
        or surge_eligibility.is_ruled_out(view, pod)
        or surge_timeout.has_timed_out(view, pod, moment)
    )


def goes_on_after_drain(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a surge that outlasts its drain is neither finished nor failed."""
    if not surge.outlasts_drain(view, pod) or must_restore_before_eviction(view, pod, moment):
        return False
    # Once the taint is gone, a successor that was pending may be bound to the same node.
    has_returned = any(new.node_name == pod.node_name for new in surge.list_new_pods(view, pod))
    return not has_returned and can_go_on(view, pod, moment)


def must_stay(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether an annotation, a pause or observe mode keeps the pod on its node."""
    if (node := view.node(pod.node_name)) is None:
        return False
    pool = view.node_pool(node.node_pool_name)
    return bool(
        is_protected(view, pod, moment)
        or pause.explain_pause(view, node, pool, moment)
        or (pool and pause.has_observe_annotation(pool))
    )


def must_restore_before_eviction(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a released pod that is given up must first return to its ReplicaSet.

    A ReplicaSet whose new pod is refused, as under a full quota, retries less and less often. The
    eviction of a pod that it does not own would not wake it, so the workload would stay down for
    minutes after the quota was freed. The adoption resets that delay.
    """
    adopter = surge.find_adopter(view, pod) if pod.is_released else None
    if adopter is None or not workload_health.describe_refusal(view, adopter):
        return False
    return decide(view, pod, moment).action is UndoAction.RESTORE


def is_still_surplus(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether an undo still relies on the ReplicaSet deleting this marked pod first.

    Otherwise the mark must go, since Karpenter takes a node with only such pods for empty.
    """
    owner = get_owner(view, pod)
    return isinstance(owner, ReplicaSet) and _expects_surplus(view, owner, moment)


@memoize(key=by_identity)
def _expects_surplus(view: View, replica_set: ReplicaSet, moment: Moment) -> bool:
    if len([*surge.list_unreleased(view, [replica_set])]) > replica_set.spec.desired:
        return True
    return any(
        surge.is_restored(pod) or decide(view, pod, moment).action in RESTORING_ACTIONS
        for pod in surge.list_released_from(view, replica_set)
    )


def is_being_adopted(view: View, pod: Pod, moment: Moment) -> bool:
    """An eviction now could remove this pod while its ReplicaSet deletes the other one."""
    is_waiting = pod.is_released and surge.is_restored(pod)
    return is_waiting and not surge_timeout.is_late(view, pod, moment)


def _is_kept_only_by_release(view: View, pod: Pod, adopter: ReplicaSet, moment: Moment) -> bool:
    """Return whether the pod is obsolete after a rollout or scale-down, but cannot be evicted.

    A ReplicaSet respects neither PDBs nor annotations, so only the release still keeps the pod.
    """
    if not surge.get_desired(view, pod) and pdb_checks.is_eviction_blocked(view, pod):
        return True
    is_obsolete = not adopter.spec.desired and surge.is_replaced(view, pod)
    return is_obsolete and get_pod_protection(pod, moment) is not None


def _is_recreated(view: View, pod: Pod, adopter: ReplicaSet) -> bool:
    """``Recreate`` waits for the old pods to stop, but only for those that a ReplicaSet owns."""
    deployment = deployments.get_deployment(view, pod)
    is_recreate = deployment is not None and deployment.spec.strategy.type == "Recreate"
    return is_recreate and not adopter.spec.desired


def can_evict_now(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod is replaced, and nothing speaks against its eviction."""
    if Successors(view, moment).assess(pod) is not SuccessorState.READY:
        return False
    if is_protected(view, pod, moment) or surge_spread.find_misplaced(view, pod):
        return False
    if pdb_checks.is_eviction_blocked(view, pod) or surge_eligibility.find_forbidding_pdb(
        view, pod
    ):
        return False
    # A restoration whose response was lost may have been applied. The ReplicaSet then deletes the
    # successor, so an eviction would take the second pod.
    may_be_restored = surge_rejections.find_rejection(view, pod, moment) is not None
    return not (may_be_restored or _is_eviction_refused(view, pod, moment))


def is_protected(view: View, pod: Pod, moment: Moment) -> bool:
    node = view.node(pod.node_name)
    if node and node.metadata.annotations.get(names.DO_NOT_DISRUPT) == names.TRUE:
        return True
    return get_pod_protection(pod, moment) is not None


def _is_eviction_refused(view: View, pod: Pod, moment: Moment) -> bool:
    """After a server error, the eviction may yet be applied, so it is retried until the timeout."""
    eviction = view.observation(QueryKind.EVICTION, pod.uid)
    if eviction is None or (problem := eviction.problem) is None:
        return False
    is_certain = problem.is_denial or problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return is_certain or surge_timeout.is_late(view, pod, moment)


def _restore_if_safe(view: View, pod: Pod, adopter: ReplicaSet, moment: Moment) -> UndoStep:
    """Mark the pods that the ReplicaSet should delete, one in each step. Then restore the pod."""
    owned = _sort_owned(view, adopter, moment)
    restored = _list_restored_with(view, pod, adopter, moment)
    count = max(len(owned) + len(restored) - adopter.spec.desired, 0)
    surplus = [other for _, other in islice(heapq.merge(owned, restored), count)]
    if cause := _describe_loss(view, pod, adopter, surplus, moment):
        return _evict_once_replaced(view, pod, moment, cause)
    has_protected = any(order.is_protected for order, _ in (*owned, *restored))
    for other in surplus:
        if not _needs_mark(other, has_protected_sibling=has_protected):
            continue
        refusal = _describe_refusal(view, pod, other, moment)
        if refusal is None:
            return UndoStep(UndoAction.MARK_SURPLUS, other)
        if other.is_ready:
            cause = f"the deletion cost of the surplus pod {other.name} cannot be set {refusal}"
            return _evict_once_replaced(view, pod, moment, cause)
    return UndoStep(UndoAction.RESTORE, pod)


def _needs_mark(surplus: Pod, *, has_protected_sibling: bool) -> bool:
    """Among ready pods, a ReplicaSet would first delete one that shares its node with another.

    An unready pod goes first by itself, but it may become ready at any time.
    """
    is_marked = surplus.metadata.annotations.get(names.POD_DELETION_COST) == LOWEST_DELETION_COST
    if is_marked or surplus.is_released:
        return False
    return surplus.is_ready or has_protected_sibling


class _RestoreOrder(NamedTuple):
    """Sorts released pods. The lowest is restored first."""

    lacks_label: bool
    is_unready: bool
    is_unprotected: bool
    name: str


def _get_restore_order(pod: Pod, moment: Moment) -> _RestoreOrder:
    return _RestoreOrder(
        lacks_label=not surge.is_restored(pod),
        is_unready=not pod.is_ready,
        is_unprotected=get_pod_protection(pod, moment) is None,
        name=pod.name,
    )


class _DeletionOrder(NamedTuple):
    """Sorts the pods of a ReplicaSet. The lowest should be deleted first."""

    is_bound: bool
    is_ready: bool
    is_protected: bool
    is_released: bool
    age_s: float
    name: str


def _get_deletion_order(pod: Pod, moment: Moment) -> _DeletionOrder:
    return _DeletionOrder(
        is_bound=bool(pod.node_name),
        is_ready=pod.is_ready,
        is_protected=get_pod_protection(pod, moment) is not None,
        is_released=pod.is_released,
        age_s=(moment.wall - pod.created_at).total_seconds(),
        name=pod.name,
    )


def _sort_for_deletion(pods: Iterable[Pod], moment: Moment) -> list[tuple[_DeletionOrder, Pod]]:
    """Put the most expendable pod first."""
    return sorted((_get_deletion_order(pod, moment), pod) for pod in pods)


@memoize(key=by_identity)
def _sort_owned(
    view: View, adopter: ReplicaSet, moment: Moment
) -> list[tuple[_DeletionOrder, Pod]]:
    return _sort_for_deletion(surge.list_unreleased(view, [adopter]), moment)


@memoize(key=by_identity)
def _sort_released(view: View, adopter: ReplicaSet, moment: Moment) -> list[Pod]:
    running = (pod for pod in surge.list_released_from(view, adopter) if not pod.is_terminal)
    return sorted(running, key=lambda pod: _get_restore_order(pod, moment))


def _list_restored_with(
    view: View, pod: Pod, adopter: ReplicaSet, moment: Moment
) -> list[tuple[_DeletionOrder, Pod]]:
    """Released pods may be restored at the same time, so each counts those that come before it."""
    released = _sort_released(view, adopter, moment)
    get_order = partial(_get_restore_order, moment=moment)
    earlier = released[: bisect_left(released, get_order(pod), key=get_order)]
    return _sort_for_deletion((*earlier, pod), moment)


def _describe_loss(
    view: View, pod: Pod, adopter: ReplicaSet, surplus: list[Pod], moment: Moment
) -> str | None:
    """Return why the ReplicaSet must not delete the ``surplus`` pods."""
    if any(other.is_released for other in surplus):
        return f"ReplicaSet {adopter.name} would delete it if it were restored"
    for other in surplus:
        if other.created_at < surge.get_since(pod) and get_pod_protection(other, moment):
            return f"ReplicaSet {adopter.name} would delete the protected pod {other.name}"
    others = (rs for rs in surge.list_replica_sets(view, pod) if rs is not adopter)
    left = adopter.spec.desired + surge.count_available(view, pod, others)
    if left < surge.get_needed(view, pod) and any(other.is_ready for other in surplus):
        return (
            f"a rollout has scaled down ReplicaSet {adopter.name}, which would delete a ready pod"
        )
    return None


def _evict_once_replaced(view: View, pod: Pod, moment: Moment, cause: str) -> UndoStep:
    if not pod.is_terminal and (protection := get_pod_protection(pod, moment)):
        remedy = f"it is not evicted while it has the annotation {protection.annotation}"
    elif pod.is_ready and not surge.is_replaced(view, pod):
        remedy = "it keeps serving until its Deployment is available without it"
    else:
        return UndoStep(UndoAction.EVICT, pod, cause)
    return UndoStep(UndoAction.KEEP, pod, f"{cause}; {remedy}")


def _describe_refusal(view: View, pod: Pod, patched: Pod, moment: Moment) -> str | None:
    """Describe a rejected patch of the undo. A server error is waited out for another timeout."""
    if (problem := surge_rejections.find_rejection(view, patched, moment)) is None:
        return None
    margin_s = view.settings.timing.surge_timeout_s
    is_final = problem.is_denial or surge_timeout.is_late(view, pod, moment, margin_s)
    return surge_rejections.describe_rejection(problem) if is_final else None
