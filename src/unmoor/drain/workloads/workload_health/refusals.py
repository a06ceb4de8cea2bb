"""Decides whether admission or a quota keeps an owner from creating pods."""

from contextlib import suppress

from unmoor.drain.workloads.workload_health.pod_status import MIN_FAILING_S
from unmoor.drain.workloads.workload_health.replicas import list_replicas
from unmoor.engine.pods.requests import pod_requests
from unmoor.model import kinds
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.quota import QuotaRefusal, parse_quota_refusal
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


def describe_refusal(view: View, replica_set: ReplicaSet) -> str | None:
    """Say why a ReplicaSet cannot create the pods that it lacks.

    A terminating pod still counts against a quota, so a refusal proves nothing until it is gone.
    """
    failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
    if failure is None or not failure.is_true or failure.reason == "FailedDelete":
        return None
    if len(list_replicas(view, replica_set.uid)) >= replica_set.spec.desired:
        return None
    pods = view.pods_owned_by(replica_set.uid)
    if "exceeded quota" in failure.message and any(pod.is_deleting for pod in pods):
        return None
    detail = f": {truncate_text(failure.message)}" if failure.message else ""
    return f"ReplicaSet {'/'.join(replica_set.key)} has the condition ReplicaFailure{detail}"


def is_refused(view: View, stateful_set: StatefulSet, moment: Moment) -> bool:
    """Return whether a StatefulSet lacks pods although nothing keeps it from creating them.

    It has no condition for a refusal. Its status must have the same pods as the view, or the
    controller may simply not have seen a deletion yet.
    """
    count = view.count_pods_owned_by(stateful_set.uid)
    status = stateful_set.status
    is_status_current = count == status.replicas == status.ready_replicas
    return is_status_current and should_create_pod(view, stateful_set, moment)


def should_create_pod(view: View, stateful_set: StatefulSet, moment: Moment) -> bool:
    """Return whether a StatefulSet lacks pods, and has none that it could be waiting for."""
    if view.count_pods_owned_by(stateful_set.uid) >= stateful_set.spec.desired:
        return False
    pods = view.pods_owned_by(stateful_set.uid)
    return not view.count_unready_pods(stateful_set.uid) and not any(
        moment.is_recent(pod.ready_changed_at, MIN_FAILING_S) for pod in pods
    )


def get_quota_refusal(replica_set: ReplicaSet) -> QuotaRefusal | None:
    failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
    return parse_quota_refusal(failure.message) if failure and failure.is_true else None


def find_waiting_for_quota(view: View, pod: Pod) -> tuple[ReplicaSet, QuotaRefusal] | None:
    """Return a ReplicaSet that could take the pod's share of a quota before its successor does.

    One whose Deployment is in a surge does not count, since the released pod frees as much again.
    """
    for other in view.replica_sets_over_quota(pod.namespace):
        refusal = get_quota_refusal(other)
        if refusal and not _is_surging(view, other) and describe_refusal(view, other):
            with suppress(QuantityError):
                if refusal.applies_to(pod_requests(pod)):
                    return other, refusal
    return None


def _is_surging(view: View, replica_set: ReplicaSet) -> bool:
    parent = replica_set.metadata.controller
    return parent is not None and any(pod.is_released for pod in view.pods_owned_by(parent.uid))


def frees_quota(view: View, replica_set: ReplicaSet, pod: Pod, moment: Moment) -> bool:
    """Return whether only a full quota refuses pods, and this one leaves its successor the room.

    Another owner that waits for the same quota could take that room first. One that waits only for
    a surge does not count, since that surge is undone at the same time.
    """
    refusal = get_quota_refusal(replica_set)
    try:
        if refusal is None or not refusal.fits_after(pod_requests(pod)):
            return False
    except QuantityError:
        return False
    for other in view.replica_sets_over_quota(pod.namespace):
        is_neighbor = other.uid != replica_set.uid and not _is_surging(view, other)
        waiting = get_quota_refusal(other) if is_neighbor and other.spec.desired else None
        if waiting and waiting.quota == refusal.quota:
            return False
    stateful_sets = view.all(kinds.STATEFUL_SETS).values()
    return not any(
        s.namespace == pod.namespace and is_refused(view, s, moment) for s in stateful_sets
    )
