"""Measures a workload against its floor, and finds why its pods fail or are missing."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from unmoor.analysis.diagnosis.causes import (
    LATE_S,
    NOT_FOUND,
    RETRY_S,
    find_warning,
    list_warnings,
    quote_warning,
)
from unmoor.drain import pods as pod_kinds
from unmoor.drain.facts.floor import compute_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.workloads import owners, workload_health
from unmoor.drain.workloads.workload_health import MIN_FAILING_S, Workload, pod_status, refusals
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import kinds
from unmoor.model.core.meta import Object, find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment, ReplicaSet, StatefulSet
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import join_limited
from unmoor.model.message import Message
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

MAX_CREATING_S = 9 * MINUTE
"""However slowly an application starts, its first container should be running by then.

That leaves a minute to report a pod before it has been Pending for ten.
"""
SAME_OUTAGE_S = 20 * MINUTE
"""An older warning about a replaced pod probably belongs to an outage that has ended."""


class Readiness(NamedTuple):
    """``desired`` is None if the input lacks the owner."""

    workload: Workload
    ready: int
    desired: int | None
    floor: int

    @property
    def is_below_floor(self) -> bool:
        return self.ready < self.floor

    def __str__(self) -> str:
        if not self.ready:
            return f"{self.workload} has no ready pod"
        of = "" if self.desired is None else f" of {self.desired:,}"
        return f"{self.workload} has {self.ready:,}{of} pod{'' if self.desired == 1 else 's'} ready"


def identify_workload(view: View, pod: Pod) -> Workload:
    """A pod that is no replica gets a workload without controllers, which only names its owner."""
    if not pod.runs_to_completion and (workload := workload_health.get_workload(view, pod)):
        return workload
    kind, name = pod_kinds.get_top_owner(view, pod)
    return Workload(kind, pod.namespace, name.removeprefix(f"{pod.namespace}/"), ())


def format_ref(workload: Workload) -> str:
    return f"{workload.kind.lower()}/{workload.namespace}/{workload.name}"


def get_owner(view: View, workload: Workload) -> Object | None:
    resource = owners.get_row(workload.kind).resource
    return view.get(resource, workload.name, workload.namespace) if resource else None


def measure(view: View, moment: Moment, workload: Workload) -> Readiness:
    """A workload has a floor even if it has declined the protections that keep it."""
    owner, pod = get_owner(view, workload), next(workload.list_pods(view), None)
    ready = sum(1 for _ in workload.list_reliable(view, moment))
    if owner and workload.can_surge:
        # During a surge, the old pod serves although it has left its ReplicaSet.
        released = (p for p in view.pods_owned_by(owner.uid) if p.is_released)
        ready += sum(workload_health.is_serving(view, p) for p in released)
    desired = None if workload.replicas is None else workload.desired
    floor = compute_floor(workload, pdb_checks.get_pdbs(view, pod) if pod else ())
    is_wanted = desired != 0 and not (owner and owner.is_deleting)
    return Readiness(workload, ready, desired, floor if is_wanted else 0)


def get_failing_since(pod: Pod) -> datetime:
    """The Ready condition changes with each crash, so the restarts date a crash loop."""
    if pod.gone_by or not pod.node_name:
        return pod.gone_by or pod.created_at
    restarts = max((status.restart_count for status in pod.restarted_containers), default=0)
    since = add_seconds(pod_status.get_failed_at(pod), -restarts * pod_status.MAX_BACKOFF_S)
    return max(since, pod_status.get_started_at(pod))


def has_begun(pod: Pod) -> bool:
    """A pod is still Pending while an init container runs, which may take hours."""
    is_initializing = any(s.state.may_be_running for s in pod.status.init_container_statuses)
    return pod.status.phase != "Pending" or is_initializing


def diagnose_pod(view: View, moment: Moment, pod: Pod) -> Message | None:
    """Return why a bound pod does not serve, unless it may still become ready by itself."""
    name, describe = "/".join(pod.key), f"`kubectl describe -n {pod.namespace} pod/{pod.name}`"
    if pod.is_deleting:
        if not pod.is_stuck(moment.wall, RETRY_S):
            return None
        if finalizers := join_limited(pod.metadata.finalizers):
            message = f"pod {name} is stuck in Terminating, with the finalizer {finalizers}"
            return Message(message, "check the controller that owns that finalizer")
        return Message(f"pod {name} is stuck in Terminating", "check the kubelet of its node")
    # The pods of an earlier revision show how long a start takes, too.
    peer = next(identify_workload(view, pod).list_serving(view), pod)
    limit_s = max(workload_health.get_start_limit_s(view, p) for p in (pod, peer))
    if not has_begun(pod):
        limit_s = min(limit_s, MAX_CREATING_S)
    failure = workload_health.describe_failure(pod, limit_s, moment)
    if not failure or workload_health.has_new_error(pod, moment):
        return None
    if images := pod.unpulled_images:
        failure += f" for the image {truncate_text(images[0])}"
    elif volume := _find_attached_elsewhere(view, pod):
        failure += f": {volume}"
    elif workload_health.get_start_error(pod) != workload_health.CRASH_LOOP:
        failure += quote_warning(view, pod) or _describe_wait(pod)
    return Message(failure, f"fix the error that {describe} shows")


def _describe_wait(pod: Pod) -> str:
    if workload_health.get_start_error(pod) or pod.restarted_containers:
        return ""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    if reason := next((s.state.waiting.reason for s in statuses if s.state.waiting), ""):
        return f", and is in {truncate_text(reason)}"
    return ", although it is running" if pod.status.phase == "Running" else ""


def _find_attached_elsewhere(view: View, pod: Pod) -> str:
    if pod.status.phase != "Pending":
        return ""
    claims = (view.get(kinds.PVCS, name, pod.namespace) for name in get_claim_names(pod))
    for volume in (claim.spec.volume_name for claim in claims if claim and claim.spec.volume_name):
        attachments = view.all(kinds.ATTACHMENTS).values()
        nodes = {
            a.spec.node_name for a in attachments if a.spec.source.persistent_volume_name == volume
        }
        if nodes and pod.node_name not in nodes:
            return f"volume {volume} is still attached to node {min(nodes)}"
    return ""


def diagnose_owner(view: View, moment: Moment, owner: ReplicaSet | StatefulSet) -> Message | None:
    """Return why an owner does not create the pods that it lacks."""
    kind = "rs" if isinstance(owner, ReplicaSet) else "sts"
    remedy = f"fix the error that `kubectl describe -n {owner.namespace} {kind}/{owner.name}` shows"
    if owner.is_deleting:
        return None
    if isinstance(owner, ReplicaSet):
        failure = find_condition(owner.status.conditions, "ReplicaFailure")
        if failure is None or not workload_health.describe_refusal(view, owner):
            return None
        return Message(
            f"new pods are refused: {truncate_text(failure.message or failure.reason)}", remedy
        )
    # A manifest has no creation time, and no pods either.
    is_settled = moment.since_s(owner.metadata.creation_timestamp) >= RETRY_S
    if not is_settled or view.count_pods_owned_by(owner.uid) >= owner.spec.desired:
        return None
    event = find_warning(view, owner)
    if event and event.reason == "FailedCreate" and _is_current(view, owner, event.last_seen_at):
        return Message(f"new pods are refused: {truncate_text(event.message)}", remedy)
    # Unlike a drain, a report does not wait for a current status, which may never be written.
    is_short = owner.status.ready_replicas < owner.spec.desired
    if is_short and refusals.should_create_pod(view, owner, moment):
        return Message(
            "its missing pods are not created, probably refused by a quota or webhook", remedy
        )
    return None


def _is_current(view: View, owner: StatefulSet, refused_at: datetime) -> bool:
    """A refusal is over once the owner has created another pod."""
    return all(pod.created_at <= refused_at for pod in view.pods_owned_by(owner.uid))


def explain_shortage(view: View, workload: Workload) -> Message:
    """Explain a workload that has long lacked pods, although none of them has failed for long."""
    ref = f"-n {workload.namespace} {workload.kind.lower()}/{workload.name}"
    remedy = f"see `kubectl describe {ref}`"
    unready = [pod for pod in workload.list_pods(view) if not pod.is_ready]
    for pod in unready:
        if error := workload_health.get_start_error(pod):
            return Message(f"pod {'/'.join(pod.key)} is in {error}", remedy)
    for pod in unready:
        waited_s = (pod_status.get_started_at(pod) - pod.created_at).total_seconds()
        if waited_s >= LATE_S:
            cause = f"pod {'/'.join(pod.key)} waited {format_rounded(waited_s)} for a node"
            return Message(f"{cause}, and is only now starting", remedy)
    detail = "its unready pods are new, so something may keep replacing them" if unready else ""
    return Message(NOT_FOUND, remedy, detail)


def get_unavailable_since(view: View, workload: Workload) -> datetime | None:
    """Return since when a Deployment has been below its floor. That outlasts any of its pods."""
    owner = get_owner(view, workload)
    conditions = owner.status.conditions if isinstance(owner, Deployment) else ()
    found = (c for c in conditions if c.type == "Available" and c.status == "False")
    return next((condition.last_transition_time for condition in found), None)


def may_have_worsened(view: View, readiness: Readiness) -> bool:
    """Return whether a Deployment lacks more pods than it took to become unavailable."""
    owner = get_owner(view, readiness.workload)
    if not isinstance(owner, Deployment):
        return True
    # With ``Recreate``, Kubernetes calls a Deployment unavailable as soon as it lacks one pod.
    tolerated = 0 if owner.spec.strategy.type == "Recreate" else owner.spec.max_unavailable
    return owner.spec.desired - readiness.ready > tolerated + 1


def get_refused_since(owner: ReplicaSet | StatefulSet) -> datetime | None:
    """Return since when an owner cannot create pods. Only a ReplicaSet records that."""
    conditions = owner.status.conditions if isinstance(owner, ReplicaSet) else ()
    failure = find_condition(conditions, "ReplicaFailure")
    return failure.last_transition_time if failure else None


def estimate_unavailable_since(pods: Iterable[Pod]) -> datetime | None:
    """Return since when all of these pods have been missing, for an owner that does not record it.

    A Pending pod has been missing since its creation, however late it got a node.
    """
    return max(
        (
            pod.created_at if pod.status.phase == "Pending" else pod_status.get_failed_at(pod)
            for pod in pods
            if not pod.is_ready
        ),
        default=None,
    )


def find_first_warning(
    view: View, moment: Moment, readiness: Readiness, pods: Iterable[Pod]
) -> datetime | None:
    """Return when the warnings began for the StatefulSet pods that these pods have replaced.

    A new pod keeps the name of the old one, so its events can date an outage that is older than
    the pod. A single replica is left out, since each of its rolling updates looks the same.
    """
    if not readiness.workload.keeps_names or readiness.desired == 1:
        return None
    uids = {pod.key: pod.uid for pod in pods if not pod.is_ready}
    return min(
        (
            event.created_at
            for event in list_warnings(view)
            if (ref := event.involved_object).kind == kinds.PODS.kind
            if uids.get((ref.namespace, ref.name)) not in {None, ref.uid}
            if moment.is_recent(event.last_seen_at, SAME_OUTAGE_S)
        ),
        default=None,
    )


def is_recovering(view: View, moment: Moment, workload: Workload, since: datetime) -> bool:
    """Return whether the workload's pods may still be starting, or have lately become ready."""
    pods = [*workload.list_pods(view)]
    if any(p.is_ready and moment.is_recent(p.ready_changed_at, MIN_FAILING_S) for p in pods):
        return True
    if _is_undated_outage(view, workload, pods):
        return False
    start_s = workload_health.get_start_limit_s(view, pods[0]) if pods else MIN_FAILING_S
    # With the usual start limit, this reports an outage ``RETRY_S`` before it is ten minutes old.
    return moment.since_s(since) < start_s + MIN_FAILING_S - RETRY_S


def _is_undated_outage(view: View, workload: Workload, pods: Sequence[Pod]) -> bool:
    """Return whether a StatefulSet lacks further pods, and is not simply creating them in order.

    Nothing records since when those have been missing, so the age of an unready pod says little.
    """
    owner = get_owner(view, workload)
    if not isinstance(owner, StatefulSet) or len(pods) >= workload.desired:
        return False
    unready = [pod for pod in pods if not pod.is_ready]
    waits = (p.status.start_time - p.created_at for p in unready if p.status.start_time)
    if any(wait.total_seconds() >= RETRY_S for wait in waits):
        return True
    ready = [pod for pod in pods if pod.is_ready]
    return any(owner.creates_first(pod.name, later.name) for pod in unready for later in ready)
