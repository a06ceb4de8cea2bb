"""Evaluates the progress of a surge, from the marks on the released pod and from its Deployment.

A *released* pod has lost its ``pod-template-hash`` label, and has its Deployment as its declared
controller, so its ReplicaSet creates another. Services and PDBs still select it. Everything is
recorded on the pod, so any process can finish or undo the surge.

The released pod goes as soon as its Deployment no longer needs it, as after a scale-down, or when a
spot warning arrives. If Karpenter drains the node, it may launch a node for that pod, which then
stays empty.

A Deployment may have hundreds of released pods, so whatever visits its replicas is memoized.
"""

from bisect import bisect_right
from collections.abc import Hashable, Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.clients import drainers
from unmoor.drain.facts import last_replica, leaving_nodes, voluntary_drain
from unmoor.drain.workloads import deployments, workload_health
from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet
from unmoor.model.disruption import Disruption, NodeExclusion
from unmoor.model.failures import FailureCause
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import (
    MAX_TIME,
    MIN_TIME,
    to_utc,
)
from unmoor.model.requirement import parse_int
from unmoor.model.state.snapshot import View


def list_released(view: View, node_name: str) -> list[Pod]:
    return [pod for pod in view.pods_on(node_name) if pod.is_released and not pod.is_deleting]


def by_surge(pod: Pod, *others: Hashable) -> Hashable:
    """Return a memo key that is the same for the released pods that wait for the same new pods."""
    marks = pod.metadata.annotations
    owners = tuple(ref.uid for ref in pod.metadata.owner_references)
    revision, replicas = marks.get(names.SURGE_HASH), marks.get(names.SURGE_REPLICAS)
    return pod.namespace, pod.is_released, owners, revision, replicas, others


@memoize(key=by_surge)
def list_replica_sets(view: View, pod: Pod) -> list[ReplicaSet]:
    """Return the ReplicaSets of a released pod's Deployment.

    A deletion with ``--cascade=orphan`` removes the pod's owner reference. Its own ReplicaSet then
    stands alone, or leads to the Deployment that has adopted it.
    """
    if owned := _list_owned_replica_sets(view, pod):
        return owned
    adopter = find_adopter(view, pod)
    return (_list_owned_replica_sets(view, adopter) or [adopter]) if adopter else []


def _list_owned_replica_sets(view: View, dependent: Pod | ReplicaSet) -> list[ReplicaSet]:
    owners = dependent.metadata.owner_references
    return [rs for ref in owners for rs in view.replica_sets_owned_by(ref.uid)]


@memoize(key=by_identity)
def list_released_from(view: View, replica_set: ReplicaSet) -> list[Pod]:
    """Return the pods that were released from the ReplicaSet, and are not terminating."""
    owners = replica_set.metadata.owner_references
    owned = (pod for ref in owners for pod in view.pods_owned_by(ref.uid) if pod.is_released)
    revision = replica_set.metadata.labels.get(names.POD_TEMPLATE_HASH)
    return [
        pod
        for pod in (*owned, *view.orphaned_released_pods(replica_set.namespace))
        if pod.metadata.annotations.get(names.SURGE_HASH) == revision and not pod.is_deleting
    ]


@memoize(key=by_surge)
def find_adopter(view: View, pod: Pod) -> ReplicaSet | None:
    """Return the released pod's ReplicaSet if it still exists, with or without an owner."""
    revision = pod.metadata.annotations.get(names.SURGE_HASH)
    if not revision:
        return None
    for replica_set in _list_owned_replica_sets(view, pod) or view.all(kinds.REPLICA_SETS).values():
        if replica_set.namespace != pod.namespace or replica_set.is_deleting:
            continue
        if replica_set.metadata.labels.get(names.POD_TEMPLATE_HASH) == revision:
            return replica_set
    return None


def is_restored(pod: Pod) -> bool:
    """Return whether the pod has been restored for adoption. It is released until then."""
    meta = pod.metadata
    has_label = pod.has_surge_marks and names.POD_TEMPLATE_HASH in meta.labels
    # A user may have put only the label back, and a ReplicaSet does not adopt such a pod.
    return has_label and meta.declared_controller is meta.controller


def is_released_by_webhook(pod: Pod) -> bool:
    return pod.is_released and pod.metadata.labels[names.SURGING] == names.SURGED_BY_WEBHOOK


def outlasts_drain(view: View, pod: Pod) -> bool:
    """Return whether the webhook's surge goes on although it no longer holds the node's drain.

    cluster-autoscaler removes its taint after two minutes and tries again later, and a client still
    evicts the pod after an opt-out. In both cases, an undo would discard a successor that is needed
    soon. An uncordon, in contrast, says that the pod is to stay.
    """
    if not is_released_by_webhook(pod):
        return False
    node = view.node(pod.node_name)
    is_opted_out = node is not None and node.is_cordoned_or_tainted and drainers.is_opted_out(node)
    return is_opted_out or names.SURGE_FOR_AUTOSCALER in pod.metadata.annotations


def list_unreleased(view: View, replica_sets: Iterable[ReplicaSet]) -> Iterator[Pod]:
    for replica_set in replica_sets:
        owned = view.pods_owned_by(replica_set.uid)
        yield from (p for p in owned if not (p.is_released or p.is_deleting or p.is_terminal))


def keeps_serving(view: View, replica: Pod) -> bool:
    node = view.node(replica.node_name)
    if node is None or last_replica.was_evicted(view, replica):
        return False
    if not workload_health.is_serving(view, replica):
        return False
    # A replica on the node of a command surges in its turn.
    return not leaving_nodes.is_losing_pods(view, node) or bool(
        voluntary_drain.get_draining_command(view, node)
    )


@memoize(key=by_identity)
def _count_serving(view: View, replica_set: ReplicaSet) -> int:
    return sum(keeps_serving(view, replica) for replica in list_unreleased(view, [replica_set]))


class MarkedPods(NamedTuple):
    """How many pods of a Deployment have the marks of a surge, in each state."""

    released: int = 0
    terminating: int = 0
    """These were released too, and still use their quota."""
    kept_out: int = 0
    """Their surges were undone because they kept their successors out. A drain leaves the marks."""


@memoize(key=by_identity)
def count_marked(view: View, deployment: Deployment | None) -> MarkedPods:
    owned = view.pods_owned_by(deployment.uid) if deployment else ()
    return MarkedPods(
        released=sum(pod.is_released and not pod.is_deleting for pod in owned),
        terminating=sum(pod.is_released and pod.is_deleting for pod in owned),
        kept_out=sum(
            names.SURGE_KEPT_OUT in pod.metadata.annotations and not pod.is_released
            for pod in owned
        ),
    )


@memoize(key=by_identity)
def count_serving_with_released(view: View, deployment: Deployment) -> int:
    """Return how many pods of the Deployment are ready, its released ones included."""
    released = (p for p in view.pods_owned_by(deployment.uid) if p.is_released)
    replicas = list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
    ready = sum(workload_health.is_serving(view, pod) for pod in (*released, *replicas))
    return min(ready, deployment.spec.desired)


def get_desired(view: View, pod: Pod) -> int:
    deployment = deployments.get_deployment(view, pod)
    if deployment is None or _is_orphaning(view, pod, deployment):
        return sum(rs.spec.desired for rs in list_replica_sets(view, pod))
    return 0 if deployment.is_deleting else deployment.spec.desired


def _is_orphaning(view: View, pod: Pod, deployment: Deployment) -> bool:
    """The garbage collector removes the owner references of the dependents one at a time."""
    if "orphan" in deployment.metadata.finalizers:
        return True
    return not view.replica_sets_owned_by(deployment.uid) and bool(find_adopter(view, pod))


def get_needed(view: View, pod: Pod) -> int:
    """Return how many ready pods the Deployment needs without its released pod.

    That is at most as many as it had before. A replica that was unready then is not the surge's
    concern, and an autoscaler that counts the released pod would keep adding pods to wait for.
    """
    desired = get_desired(view, pod)
    before = parse_int(pod.metadata.annotations.get(names.SURGE_REPLICAS, "")) or 0
    return min(before, desired) if before > 0 else desired


def count_available(view: View, pod: Pod, replica_sets: Iterable[ReplicaSet]) -> int:
    """Return how many available pods these ReplicaSets of a released pod's Deployment keep."""
    deployment = deployments.get_deployment(view, pod)
    may_have_min_ready = deployment is None or bool(deployment.spec.min_ready_seconds)
    total = 0
    for replica_set in replica_sets:
        available = _count_serving(view, replica_set)
        if may_have_min_ready:
            available = _subtract_newly_ready(available, replica_set)
        total += min(available, replica_set.spec.desired)
    return total


def _subtract_newly_ready(serving: int, replica_set: ReplicaSet) -> int:
    """Only the ReplicaSet knows which pods have been ready for ``minReadySeconds``.

    Its counts may still include a pod that was just released, but their difference does not. If it
    reports 4 ready and 3 available pods, one is too new. So of 3 serving pods, 2 are available.
    """
    status = replica_set.status
    too_new = max(status.ready_replicas - status.available_replicas, 0)
    return min(max(serving - too_new, 0), status.available_replicas)


def is_replaced(view: View, pod: Pod) -> bool:
    """Return whether the Deployment has the pods that it needs without the released pod."""
    available = count_available(view, pod, list_replica_sets(view, pod))
    return available + _count_released_after(view, pod) >= get_needed(view, pod)


def _count_released_after(view: View, pod: Pod) -> int:
    """Released pods go in the order of their release, so each can rely on the later ones."""
    if (deployment := deployments.get_deployment(view, pod)) is None:
        return 0
    releases = _list_serving_releases(view, deployment)
    return len(releases) - bisect_right(releases, (get_since(pod), pod.name))


@memoize(key=by_identity)
def _list_serving_releases(view: View, deployment: Deployment) -> list[tuple[datetime, str]]:
    """Return the time and the name of each released pod that still serves, in order."""
    owned = view.pods_owned_by(deployment.uid)
    released = (pod for pod in owned if pod.is_released and not is_restored(pod))
    return sorted((get_since(pod), pod.name) for pod in released if keeps_serving(view, pod))


def get_since(pod: Pod) -> datetime:
    """Return when the pod was released. Without a valid mark, that was long ago."""
    try:
        return to_utc(datetime.fromisoformat(pod.metadata.annotations.get(names.SURGE_SINCE, "")))
    except ValueError:
        return MIN_TIME


def get_replica_set_uid(view: View, pod: Pod) -> str:
    """Return the UID of the pod's ReplicaSet, even if it is released, or else its own UID."""
    owner = find_adopter(view, pod) if pod.is_released else pod.metadata.controller
    return (owner or pod).uid


class FailedSurge(NamedTuple):
    """A command in which a surge failed, and its record of the node that it kept for that."""

    command: Disruption
    exclusion: NodeExclusion


def list_failures(view: View, pod: Pod) -> dict[str, FailedSurge]:
    """Return the failed surges of the pod's ReplicaSet since the pod was created, by command."""
    owner_uid = get_replica_set_uid(view, pod)
    return {
        command.name: FailedSurge(command, exclusion)
        for command in view.failures(FailureCause.WORKLOAD_SURGE, owner_uid)
        if pod.created_at <= (command.status.finished_at or MAX_TIME)
        for exclusion in command.status.excluded.values()
        if owner_uid in exclusion.owners
    }


@memoize(key=by_surge)
def list_replacing_pods(view: View, pod: Pod) -> list[Pod]:
    """Return the pods of a released pod's Deployment that can make up for it.

    As long as its own ReplicaSet creates the successor, the unready pods of another revision do not
    count. They may belong to a stalled rollout, and say nothing about that successor.
    """
    replicas = [*list_unreleased(view, list_replica_sets(view, pod))]
    if (adopter := find_adopter(view, pod)) is None:
        return replicas
    others = [replica for replica in replicas if not replica.metadata.is_owned_by(adopter.uid)]
    ready = [replica for replica in others if replica.is_ready]
    if adopter.spec.desired + len(ready) < get_needed(view, pod):
        return replicas
    return [*list_unreleased(view, [adopter]), *ready]


def has_replacement(view: View, pod: Pod) -> bool:
    return len(list_replacing_pods(view, pod)) >= get_needed(view, pod)


@memoize(key=by_surge)
def list_new_pods(view: View, pod: Pod) -> list[Pod]:
    """Return the unready pods for which a released pod waits.

    If the Deployment needs 3 ready pods and has 2, that is its newest unready pod. Older ones were
    unready before the surge.
    """
    replicas = list_replacing_pods(view, pod)
    unready = sorted((r for r in replicas if not r.is_ready), key=lambda r: r.created_at)
    ready = len(replicas) - len(unready)
    missing = get_needed(view, pod) - ready
    return unready[-missing:] if missing > 0 else []


@memoize(key=by_surge)
def has_failing_new_pod(view: View, pod: Pod) -> bool:
    return any(map(workload_health.has_error, list_new_pods(view, pod)))


@memoize(key=by_surge)
def count_bound_new_pods(view: View, pod: Pod) -> int:
    return sum(bool(new.node_name) for new in list_new_pods(view, pod))


def has_refused_pod(replica_set: ReplicaSet) -> bool:
    """Return whether the ReplicaSet's last attempt to create a pod has failed."""
    failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
    return failure is not None and failure.is_true and failure.reason != "FailedDelete"


def are_new_pods_bound(view: View, pod: Pod) -> bool:
    return 0 < count_bound_new_pods(view, pod) == len(list_new_pods(view, pod))


def describe_wait(pod: Pod) -> str:
    return f"pod {'/'.join(pod.key)} keeps running until its replacement is ready on another node"
