"""A workload's health: which replicas serve, how long a new pod needs, and whether one can start.

The controller, ``drain``, ``plan``, ``explain`` and ``check`` all take these answers from here.
They are read from the pods and their owners alone, so they hold before any eviction, survive a
restart, and change as soon as the cluster does.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

import msgspec

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds
from unmoor.model.core.meta import OwnerReference, find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.disruption import MovedOwner
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names
from unmoor.model.moment import HOUR, MIN_TIME, MINUTE, Moment, to_utc
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

MAX_START_S = 2 * HOUR
"""No pod is given longer to start, whatever its probes allow."""
START_MARGIN = 1.5
"""A new pod may take this many times as long as the slowest running one did."""
IMAGE_PULL_S = 1 * MINUTE
"""A probe counts from the start of its container, so this is added to the time that it allows."""
MIN_FAILING_S = 5 * MINUTE
"""A pod that reports no error has failed to start only once it has been unready for this long."""
MIN_ERROR_S = 1 * MINUTE
"""An error holds a workload's other pods at once, but is reported only once it has lasted this
long. The kubelet fails the image pulls that exceed its rate limit, and retries them within seconds.
"""
MIN_STUCK_WORKLOADS = 2
"""If the new pods of this many workloads are stuck on one node, the node is the likely cause."""
TEMPLATE_ERRORS = frozenset(
    {
        "ErrImagePull",
        "ImagePullBackOff",
        "ErrImageNeverPull",
        "InvalidImageName",
        "CreateContainerConfigError",
    }
)
"""The waiting reasons for an image, Secret or ConfigMap that every new pod of an owner needs."""
STUCK_NODE_REMEDY = "see the events of those pods, or replace the node with unmoor replace"
_WORKLOAD_ERRORS = TEMPLATE_ERRORS | {"CrashLoopBackOff"}
"""The waiting reasons for which a node is never blamed."""
START_ERRORS = _WORKLOAD_ERRORS | {"CreateContainerError", "RunContainerError"}


# Workloads and their serving replicas.


class Workload(msgspec.Struct, frozen=True):
    """The owner of a set of replicas.

    ``controller_uids`` are the direct owners of its pods, such as a Deployment's ReplicaSets.
    ``replicas`` is the desired number of pods, or None if the view does not have the owner.
    """

    kind: str
    namespace: str
    name: str
    controller_uids: tuple[str, ...]
    replicas: int | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    def list_pods(self, view: View) -> Iterator[Pod]:
        """Yield the pods that are neither terminating nor finished."""
        pods = (pod for uid in self.controller_uids for pod in view.pods_owned_by(uid))
        return (pod for pod in pods if not (pod.is_deleting or pod.is_terminal))

    def list_serving(self, view: View) -> Iterator[Pod]:
        return (pod for pod in self.list_pods(view) if is_serving(view, pod))

    def count_serving(self, view: View) -> int:
        if view.has_shifted_zone:
            return sum(1 for _ in self.list_serving(view))
        return sum(count_ready(view, uid) for uid in self.controller_uids)

    def has_several_replicas(self, view: View, moved: Iterable[MovedOwner] = ()) -> bool:
        """Return whether the workload should have two or more pods.

        The pods of an unknown owner are counted. It may not have replaced an evicted pod yet, so
        its ready pods before the command, which ``moved`` records, count too.
        """
        if self.replicas is not None:
            return self.replicas > 1
        had_several = any(o.ready > 1 and o.uid in self.controller_uids for o in moved)
        return had_several or sum(1 for _ in self.list_pods(view)) > 1


def get_workload(view: View, pod: Pod) -> Workload | None:
    """Return the workload of which the pod is a replica. Jobs, DaemonSets and bare pods have none.

    The ReplicaSets of one Deployment are one workload. Under any other parent they may serve
    different traffic, like the active and preview pods of an Argo Rollout.
    """
    owner = pod.metadata.controller
    if owner is None or pod.is_daemon_or_static or owner.qualified_kind == kinds.JOBS.kind:
        return None
    controller = get_owner(view, pod)
    if not isinstance(controller, ReplicaSet | StatefulSet):
        return Workload(owner.qualified_kind, pod.namespace, owner.name, (owner.uid,))
    parent = controller.metadata.controller
    is_revision = isinstance(controller, ReplicaSet)
    if is_revision and parent is not None and parent.qualified_kind == kinds.DEPLOYMENTS.kind:
        return merge_revisions(view, pod.namespace, parent)
    replicas = controller.spec.desired
    return Workload(owner.qualified_kind, pod.namespace, owner.name, (owner.uid,), replicas)


def merge_revisions(view: View, namespace: str, parent: OwnerReference) -> Workload:
    """Return all ReplicaSets of a parent as one workload."""
    revisions = view.replica_sets_owned_by(parent.uid)
    uids = tuple(revision.uid for revision in revisions)
    replicas = sum(revision.spec.desired for revision in revisions)
    return Workload(parent.qualified_kind, namespace, parent.name, uids, replicas)


def list_replicas(view: View, owner_uid: str) -> list[Pod]:
    """Return an owner's pods that are neither terminating nor finished."""
    return [p for p in view.pods_owned_by(owner_uid) if not (p.is_deleting or p.is_terminal)]


def is_serving(view: View, pod: Pod) -> bool:
    """Return whether the pod gets traffic. A zonal shift takes that from pods that stay Ready."""
    return pod.is_ready and not pod.is_deleting and not view.is_in_shifted_zone(pod.node_name)


def count_ready(view: View, owner_uid: str) -> int:
    """Count an owner's pods that have started, even in a shifted zone."""
    return view.count_pods_owned_by(owner_uid) - view.count_unready_pods(owner_uid)


def is_complete(view: View, pod: Pod) -> bool:
    """Return True only if the pod's owner has all its replicas and they serve. This is quick."""
    owner = pod.metadata.controller
    if owner is None:
        return True
    if view.has_shifted_zone or view.count_unready_pods(owner.uid):
        return False
    controller = get_owner(view, pod)
    if not isinstance(controller, ReplicaSet | StatefulSet):
        return view.count_pods_owned_by(owner.uid) > 1
    count = view.count_pods_owned_by(owner.uid)
    if count == 1 and (parent := controller.metadata.controller):
        # In a rollout, the other replicas belong to other ReplicaSets.
        return sum(rs.spec.desired for rs in view.replica_sets_owned_by(parent.uid)) <= 1
    return count >= controller.spec.desired


# How long a new pod needs.


class StartTime(NamedTuple):
    """How long a new pod usually needs until it is ready, and how long it may take at most.

    ``basis`` says where the limit comes from. All fields are empty if nothing is known.
    """

    usual_s: float = 0.0
    limit_s: float = 0.0
    basis: str = ""


def get_start_time(view: View, pod: Pod, recorded_s: float = 0.0) -> StartTime:
    """Return the start time of a pod like this one, from its probes and its running siblings.

    ``recorded_s`` is the limit that a command found before it evicted the pods that showed it.
    """
    owner = pod.metadata.controller
    siblings = view.pods_owned_by(owner.uid) if owner else (pod,)
    measured_s = max((measure_start_s(view, sibling) for sibling in siblings), default=0.0)
    delay_s, allowed_s = _read_probes(pod)
    limit_s, basis = max(
        (measured_s * START_MARGIN, f"its running pods needed {format_duration(measured_s)}"),
        (allowed_s and allowed_s + IMAGE_PULL_S, f"its probes allow {format_duration(allowed_s)}"),
        (recorded_s, "recorded before its pods were evicted"),
        key=lambda option: option[0],
    )
    if limit_s > MAX_START_S:
        limit_s, basis = MAX_START_S, f"{basis}, capped at {format_duration(MAX_START_S)}"
    return StartTime(min(max(measured_s, delay_s), limit_s), limit_s, basis if limit_s else "")


def measure_start_s(view: View, pod: Pod) -> float:
    """Return how long a ready pod took to start, or 0 if that is unknown.

    The Ready condition has only the time of its last change. After a restart of a container, or
    long after the pod's start, that is the end of some later failure. A pod also becomes ready
    again after its node was NotReady, so only the time since the node's recovery counts.
    """
    if not pod.is_ready or (ready_at := pod.ready_changed_at) is None:
        return 0.0
    if any(status.restart_count for status in pod.status.container_statuses):
        return 0.0
    start_s = (to_utc(ready_at) - _get_started_at(pod)).total_seconds()
    if not 0 < start_s <= MAX_START_S:
        return 0.0
    node = view.node(pod.node_name)
    node_ready_at = (node.ready_changed_at if node else None) or MIN_TIME
    since_node_s = (to_utc(ready_at) - to_utc(node_ready_at)).total_seconds()
    return since_node_s if 0 <= since_node_s < start_s else start_s


def _get_started_at(pod: Pod) -> datetime:
    return to_utc(pod.status.start_time or pod.created_at)


def _read_probes(pod: Pod) -> tuple[float, float]:
    """Return the least and the most time that the probes give a pod until it is ready.

    Sidecars start one after another, and then all other containers start together.
    """
    sidecars = [_read_container(c) for c in pod.spec.init_containers if c.startup_probe]
    containers = [_read_container(container) for container in pod.spec.containers]
    return (
        sum(least for least, _ in sidecars) + max((least for least, _ in containers), default=0),
        sum(most for _, most in sidecars) + max((most for _, most in containers), default=0),
    )


def _read_container(container: Container) -> tuple[float, float]:
    least_s = most_s = 0
    if startup := container.startup_probe:
        least_s = startup.initial_delay_seconds
        most_s = least_s + startup.period_seconds * startup.failure_threshold
    if readiness := container.readiness_probe:
        least_s = max(least_s, readiness.initial_delay_seconds)
        most_s = max(most_s, least_s) + readiness.period_seconds * readiness.success_threshold
    return max(least_s, 0), max(most_s, 0)


def get_timeout_s(view: View, key: str, start_s: float) -> float:
    """Return a setting's timeout for pods that may need ``start_s`` to start.

    The default is only a minimum, but a value that the user has set applies as it is.
    """
    value_s = view.settings.get_timeout_s(key)
    return value_s if view.settings.is_set(key) else max(value_s, min(start_s, MAX_START_S))


def describe_timeout(view: View, key: str, start: StartTime) -> str:
    """Return a timeout with its origin, as in ``12m (its running pods needed 8m)``."""
    timeout_s = get_timeout_s(view, key, start.limit_s)
    if timeout_s == view.settings.get_timeout_s(key):
        return f"{format_duration(timeout_s)} ({key})"
    return f"{format_duration(timeout_s)} ({start.basis})"


# Whether a new pod can start.


def get_start_error(pod: Pod) -> str:
    """Return the error for which a container of the pod waits, or ""."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    reasons = (status.state.waiting.reason for status in statuses if status.state.waiting)
    return next((reason for reason in reasons if reason in START_ERRORS), "")


def get_unready_s(pod: Pod, moment: Moment) -> float:
    """Return for how long a bound pod has been unready. Its time in the queue does not count."""
    scheduled = find_condition(pod.status.conditions, "PodScheduled")
    is_unknown = pod.status.phase == "Running" and not pod.status.conditions
    if pod.is_ready or is_unknown or not pod.node_name or (scheduled and not scheduled.is_true):
        return 0.0
    started_at = _get_started_at(pod)
    return moment.since_s(max(started_at, to_utc(pod.ready_changed_at or started_at)))


def describe_failure(pod: Pod, limit_s: float, moment: Moment) -> str:
    """Say how a pod that may need ``limit_s`` has failed to start, or return "".

    The text has no elapsed time, so that repeated events are merged.
    """
    if pod.is_ready:
        return ""
    name = "/".join(pod.key)
    if error := get_start_error(pod):
        return f"pod {name} is in {error}"
    if get_unready_s(pod, moment) >= limit_s:
        return f"pod {name} has not become ready within {format_duration(limit_s)}"
    return ""


def has_new_error(pod: Pod, moment: Moment) -> bool:
    """Return whether the pod reports an error that one of the kubelet's first retries may end.

    An error has no timestamp, but it cannot be older than the end of the last init container.
    """
    if not get_start_error(pod):
        return False
    states = (status.state.terminated for status in pod.status.init_container_statuses)
    ends = (state.finished_at for state in states if state and not state.exit_code)
    return any(moment.is_recent(at, MIN_ERROR_S) for at in (_get_started_at(pod), *ends))


def is_starting(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether an unready pod can be expected to become ready by itself."""
    if pod.is_ready or pod.is_deleting or pod.is_terminal or get_start_error(pod):
        return False
    since = pod.status.start_time or pod.metadata.creation_timestamp
    # Reading the start time visits every sibling, so the bounds are tried first.
    is_young = moment.is_recent(since, MIN_FAILING_S) or (
        moment.is_recent(since, MAX_START_S)
        and moment.is_recent(since, get_start_time(view, pod).limit_s)
    )
    return is_young and not find_start_failure(view, pod, moment)


def find_start_failure(view: View, pod: Pod, moment: Moment) -> str:
    """Return what shows that the pod's successor would not become ready, or "".

    Only the pod's direct owner is read. If a Deployment's rollout is stuck, the old ReplicaSet
    still replaces its own pods.
    """
    owner = pod.metadata.controller
    if owner is None or pod.is_daemon_or_static or pod.runs_to_completion:
        return ""
    controller = get_owner(view, pod)
    if isinstance(controller, ReplicaSet) and (cause := describe_refusal(view, controller)):
        return cause
    if isinstance(controller, StatefulSet) and (
        cause := _explain_no_pod(view, controller, pod, moment)
    ):
        return cause
    unready = (
        p for p in view.unready_pods_owned_by(owner.uid) if not (p.is_deleting or p.is_terminal)
    )
    if not (late := [p for p in unready if describe_failure(p, MIN_FAILING_S, moment)]):
        return ""
    limit_s = max(get_start_time(view, pod).limit_s, MIN_FAILING_S)
    failures = {p.name: failure for p in late if (failure := describe_failure(p, limit_s, moment))}
    siblings = list_replicas(view, owner.uid)
    if isinstance(controller, StatefulSet) and controller.keeps_old_revision(pod.name):
        siblings = [sibling for sibling in siblings if controller.keeps_old_revision(sibling.name)]
    nodes = StuckNodes(view, moment)
    failed = [s for s in siblings if s.name in failures and not nodes.is_at_fault(s)]
    found = _find_typical_failure(failed, [s for s in siblings if s.is_ready])
    return failures[found.name] if found else ""


def _explain_no_pod(view: View, stateful_set: StatefulSet, pod: Pod, moment: Moment) -> str:
    """Say why a StatefulSet would not create the pod again, or return ""."""
    name = f"StatefulSet {'/'.join(stateful_set.key)}"
    if _is_refused(view, stateful_set, moment):
        return f"{name} does not create the pods that it lacks"
    unready = view.unready_pods_owned_by(stateful_set.uid)
    for earlier in (p for p in unready if stateful_set.creates_first(p.name, pod.name)):
        if earlier.is_deleting or not earlier.node_name:
            is_late = moment.since_s(earlier.gone_by or earlier.created_at) >= MIN_FAILING_S
            state = "is stuck terminating" if earlier.is_deleting else "has no node"
            failure = f"pod {'/'.join(earlier.key)} {state}" if is_late else ""
        else:
            limit_s = max(get_start_time(view, earlier).limit_s, MIN_FAILING_S)
            failure = describe_failure(earlier, limit_s, moment)
        if failure:
            return f"{failure}, and {name} creates no later pod until that one is ready"
    return ""


def _is_refused(view: View, stateful_set: StatefulSet, moment: Moment) -> bool:
    """Return whether a StatefulSet lacks pods although nothing keeps it from creating them.

    It has no condition for a refusal. Its status must have the same pods as the view, or the
    controller may simply not have seen a deletion yet.
    """
    count, status = view.count_pods_owned_by(stateful_set.uid), stateful_set.status
    if not count == status.replicas == status.ready_replicas < stateful_set.spec.desired:
        return False
    pods = view.pods_owned_by(stateful_set.uid)
    return not view.count_unready_pods(stateful_set.uid) and not any(
        moment.is_recent(pod.ready_changed_at, MIN_FAILING_S) for pod in pods
    )


def _find_typical_failure(failed: Sequence[Pod], ready: Sequence[Pod]) -> Pod | None:
    """Return a failed pod, unless the pods that were created since then show that it is a one-off.

    It is typical if most of those pods have failed too. For an error of the template, half of them
    are enough, since the others may only have found the image in their node's cache.
    """
    balance = 0
    newest_first = sorted((*failed, *ready), key=lambda pod: (pod.created_at, pod.is_ready))[::-1]
    for pod in newest_first:
        balance += -1 if pod.is_ready else 1
        if not pod.is_ready and balance >= (0 if get_start_error(pod) in TEMPLATE_ERRORS else 1):
            return pod
    return None


def describe_refusal(view: View, replica_set: ReplicaSet) -> str:
    """Say why a ReplicaSet cannot create the pods that it lacks, or return "".

    A terminating pod still counts against a quota, so a refusal proves nothing until it is gone.
    """
    failure = find_condition(replica_set.status.conditions, "ReplicaFailure")
    if failure is None or not failure.is_true or failure.reason == "FailedDelete":
        return ""
    if len(list_replicas(view, replica_set.uid)) >= replica_set.spec.desired:
        return ""
    pods = view.pods_owned_by(replica_set.uid)
    if "exceeded quota" in failure.message and any(pod.is_deleting for pod in pods):
        return ""
    detail = f": {truncate_text(failure.message)}" if failure.message else ""
    return f"ReplicaSet {'/'.join(replica_set.key)} has the condition ReplicaFailure{detail}"


# Whether a node can start pods.


class StuckNodes:
    """Finds the nodes on which new pods cannot start, in one view."""

    def __init__(self, view: View, moment: Moment) -> None:
        self._view, self._moment = view, moment
        self._causes: dict[str, str] = {}
        self._limits_s: dict[str, float] = {}

    def find_all(self) -> dict[str, str]:
        """Return the Ready nodes on which new pods cannot start, each with the evidence."""
        view, moment = self._view, self._moment
        late = (p for p in view.bound_pending_pods() if get_unready_s(p, moment) >= MIN_FAILING_S)
        nodes = filter(None, map(view.node, sorted({pod.node_name for pod in late})))
        return {n.name: cause for n in nodes if n.is_ready and (cause := self._describe(n.name))}

    def is_at_fault(self, pod: Pod) -> bool:
        """Return whether the pod is unready because of its node, so it would start elsewhere."""
        if get_start_error(pod) in _WORKLOAD_ERRORS:
            return False
        node = self._view.node(pod.node_name)
        if node is None or not node.is_ready:
            return True
        return pod.status.phase == "Pending" and bool(self._describe(node.name))

    def _describe(self, node_name: str) -> str:
        """Say what shows that new pods cannot start on a node, or return "".

        That is so if the pods of several workloads are stuck before their first container, and no
        pod that was created after them has started there. A pod on the host's network proves
        nothing, since it needs no IP address.
        """
        if node_name not in self._causes:
            pods = [pod for pod in self._view.pods_on(node_name) if not pod.is_deleting]
            started = (p for p in pods if p.status.phase == "Running" and not p.spec.host_network)
            last_start = max((pod.created_at for pod in started), default=MIN_TIME)
            new = (pod for pod in pods if pod.created_at >= last_start and self._is_stuck(pod))
            stuck = [*{_get_owner_uid(pod): "/".join(pod.key) for pod in new}.values()]
            cause = (
                f"the new pods of {len(stuck)} workloads cannot start there ({format_names(stuck)})"
            )
            self._causes[node_name] = cause if len(stuck) >= MIN_STUCK_WORKLOADS else ""
        return self._causes[node_name]

    def _is_stuck(self, pod: Pod) -> bool:
        """Return whether the kubelet has started none of the pod's containers in the usual time."""
        status, unready_s = pod.status, get_unready_s(pod, self._moment)
        containers = (*status.init_container_statuses, *status.container_statuses)
        if status.phase != "Pending" or any(c.state.waiting is None for c in containers):
            return False
        if unready_s < MIN_FAILING_S or get_start_error(pod) in _WORKLOAD_ERRORS:
            return False
        if (uid := _get_owner_uid(pod)) not in self._limits_s:
            self._limits_s[uid] = get_start_time(self._view, pod).limit_s
        return unready_s >= self._limits_s[uid]


def _get_owner_uid(pod: Pod) -> str:
    return (pod.metadata.controller or pod).uid
