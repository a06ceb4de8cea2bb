"""Tracks whether the workloads that a command moved have recovered.

Before a command, the ready pod count of each affected owner is recorded. The command runs
until each owner reaches that count again. Pods that were not ready, bare pods and finished Jobs do
not count. An owner that was scaled down needs only its new replica count.

That wait is limited. An owner that has not recovered by then still keeps its floor.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from math import ceil

import msgspec

from unmoor.drain import pods
from unmoor.drain.recovery import displaced_pods, old_template
from unmoor.drain.workloads import owners, workload_health
from unmoor.drain.workloads.workload_health import count_ready
from unmoor.model.config.settings import RECOVERY_TIMEOUT
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import (
    RECOVERED_LATE,
    DisruptedNode,
    Disruption,
    DisruptionPhase,
    MovedOwner,
    PartialDrain,
)
from unmoor.model.kinds import DISRUPTIONS, JOBS, KINDS, NODE_CLAIMS, REPLICA_SETS
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.snapshot import View

CLOCK_MARGIN_S = 5.0
"""A pod counts as moved by a command if it was created up to this long after the drain."""
LAUNCH_DELAY_S = 15.0
"""Provisioning collects unschedulable pods for up to ten seconds before it creates a NodeClaim."""


class UnrecoveredWorkload(msgspec.Struct, frozen=True):
    """A workload with fewer ready pods than before the command."""

    owner: MovedOwner
    ready: int
    desired: int
    unschedulable_pod: str | None = None
    """Names one of its new pods that fits nowhere."""

    def __str__(self) -> str:
        name = f"{self.owner.kind} {self.owner.namespace}/{self.owner.name}"
        counts = f"{name} has {self.ready} of {self.desired} pods ready"
        if self.unschedulable_pod:
            return f"{counts}; pod {self.unschedulable_pod} is unschedulable"
        return counts


def record_baseline(
    view: View,
    nodes: Iterable[DisruptedNode],
    moment: Moment,
    *,
    with_unready: bool = False,
    partial_drains: Iterable[PartialDrain] = (),
) -> tuple[MovedOwner, ...]:
    """Return the owners of the pods to be evicted from these nodes, with ready counts."""
    running = (command for command in view.sorted(DISRUPTIONS) if command.is_running)
    earlier = {o.uid: o for c in running if not has_stopped_waiting(c) for o in c.moved}
    node_pods = [pod for node in nodes for pod in view.pods_on(node.name)]
    node_pods += displaced_pods.list_to_evict(view, partial_drains)
    by_uid: dict[str, MovedOwner] = {}
    for pod in pods.filter_evictable(node_pods, moment, pods.get_stuck_timeouts(view)):
        owner = pod.metadata.controller
        if owner is None or owner.uid in by_uid:
            continue
        moved = _measure_owner(view, pod, owner, earlier.get(owner.uid), moment)
        if _is_finished(view, moved):
            continue
        # Pods on a NotReady node are marked unready even if they still run. Record their owner as
        # moved even with no ready pod, which leaves nothing to wait for.
        node = view.node(pod.node_name)
        is_node_lost = node is not None and not node.is_ready
        if moved.ready or is_node_lost or with_unready:
            is_awaited = not workload_health.is_opted_out(view, pod)
            by_uid[owner.uid] = moved if is_awaited else msgspec.structs.replace(moved, ready=0)
    return tuple(sorted(by_uid.values(), key=lambda o: (o.namespace, o.kind, o.name)))


def _measure_owner(
    view: View, pod: Pod, owner: OwnerReference, earlier: MovedOwner | None, moment: Moment
) -> MovedOwner:
    """``earlier`` is the record of a running command, whose evictions must not lower the baseline.

    If that command recorded 5 ready pods and 4 are ready now, the baseline is 5.
    """
    ready = count_ready(view, owner.uid)
    broken = workload_health.count_broken(view, owner.uid, moment)
    if earlier is not None:
        ready = max(ready, get_desired_ready(view, earlier))
        broken = max(broken, earlier.broken or 0)
    if (workload := workload_health.get_workload(view, pod)) and workload.is_counted:
        # The sum of both counts will stand in for its replicas.
        missing = workload.desired - len(workload_health.list_replicas(view, owner.uid))
        broken = min(broken + missing, max(workload.desired - ready, 0))
    return MovedOwner(
        kind=owner.qualified_kind,
        namespace=pod.namespace,
        name=owner.name,
        uid=owner.uid,
        ready=ready,
        start_seconds=ceil(workload_health.get_start_time(view, pod).limit_s),
        broken=broken,
        has_standbys=old_template.has_standbys(view, owner.uid, moment),
    )


def find_new_owners(view: View, command: Disruption, moment: Moment) -> tuple[MovedOwner, ...]:
    """Return the owners of pods that arrived on the command's nodes after its creation, and then
    the owners without a ready pod.
    """
    recorded = {owner.uid for owner in command.all_moved}
    found = record_baseline(view, command.nodes, moment, with_unready=True)
    return tuple(sorted((o for o in found if o.uid not in recorded), key=lambda o: not o.ready))


def has_moved_pods(view: View, command: Disruption) -> bool:
    """Return False only if the command was cancelled before it drained or deleted any node.

    A drain may evict pods and still leave its node in place, for example after a failed surge.
    """
    if command.phase is not DisruptionPhase.CANCELLED or command.has_drained:
        return True
    nodes = ((view.node(ref.name), ref.uid) for ref in command.nodes)
    return any(node is None or node.uid != uid or node.is_deleting for node, uid in nodes)


def find_unrecovered(
    view: View, moved: Iterable[MovedOwner], since: datetime | None = None
) -> tuple[UnrecoveredWorkload, ...]:
    """Return the owners that have fewer ready pods than before the command.

    Unschedulable pods created before ``since``, the start of the command, are ignored.
    """
    unrecovered = []
    for owner in moved:
        ready = count_ready(view, owner.uid)
        desired = get_desired_ready(view, owner)
        if ready < desired and not _has_opted_out(view, owner):
            pod = _find_unschedulable_pod(view, owner, desired - ready, since)
            unrecovered.append(UnrecoveredWorkload(owner, ready, desired, pod))
    return tuple(unrecovered)


def _has_opted_out(view: View, owner: MovedOwner) -> bool:
    """The annotation may be newer than the command, since it is a remedy for the command's hold."""
    replicas = view.pods_owned_by(owner.uid)
    return bool(replicas) and all(workload_health.is_opted_out(view, pod) for pod in replicas)


def find_workload_awaiting_readiness(view: View, command: Disruption) -> UnrecoveredWorkload | None:
    """Return a moved workload without a ready pod, whose new pod is unready or has an error.

    A refused pod shows within seconds, but only time tells a pod that never becomes ready from a
    slow one, or a missing image from a throttled pull. While the old pod of a surge still serves,
    only an error counts.
    """
    for workload in find_unrecovered(view, command.moved):
        if workload.ready:
            continue
        unready = [p for p in view.unready_pods_owned_by(workload.owner.uid) if not p.is_deleting]
        if any(p.restarted_containers or workload_health.get_start_error(p) for p in unready):
            return workload
        is_down = not count_released(view, workload.owner)
        if is_down and any(pod.status.phase == "Running" for pod in unready):
            return workload
    return None


def awaits_node(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a new pod without a node may just be waiting for one that is launched for it.

    That is ordinary if a scale-up has taken the room that a command had planned for the pod.
    """
    if not moment.is_recent(pod.created_at, workload_health.MIN_FAILING_S):
        return False
    if not pod.is_unschedulable or moment.is_recent(pod.created_at, LAUNCH_DELAY_S):
        return True
    claims = (claim for claim in view.all(NODE_CLAIMS).values() if not claim.is_deleting)
    return any(not claim.is_initialized or claim.created_at >= pod.created_at for claim in claims)


def find_stranded_pods(
    view: View, command: Disruption, moment: Moment
) -> Iterator[tuple[MovedOwner, str]]:
    """Name each unschedulable pod that the command has moved, and for which no node is coming."""
    for workload in find_unrecovered(view, command.moved):
        for pod in view.unready_pods_owned_by(workload.owner.uid):
            is_pending = pod.is_unschedulable and not (pod.node_name or pod.is_deleting)
            if is_pending and may_have_moved(command, pod) and not awaits_node(view, pod, moment):
                yield workload.owner, "/".join(pod.key)


def get_timeout_s(view: View, moved: Iterable[MovedOwner], key: str = RECOVERY_TIMEOUT) -> float:
    """Return a timeout that is long enough for the slowest of these owners."""
    start_s = max((owner.start_seconds for owner in moved), default=0)
    return workload_health.get_timeout_s(view, key, start_s)


def may_have_moved(command: Disruption, pod: Pod) -> bool:
    """Return whether the pod was created while the command replaced the pods of its nodes.

    A command that has not seen its workloads recover is also responsible for any later pod.
    """
    if pod.created_at < command.created_at or not command.has_drained:
        return False
    since = command.status.drained_at or command.status.phase_since
    is_draining = command.phase in {DisruptionPhase.LAUNCHING, DisruptionPhase.DELETING}
    if since is None or is_draining or has_stopped_waiting(command):
        return True
    return pod.created_at <= add_seconds(since, CLOCK_MARGIN_S)


@memoize(key=by_identity)
def find_awaited(view: View, command: Disruption) -> tuple[UnrecoveredWorkload, ...]:
    """Return the unrecovered owners, except those that lack only pods of later commands.

    During a rollout, a large workload may never have all its pods ready at once. If 18 of its 20
    pods are ready and other commands have moved the other two, this command does not wait for it.
    """
    unrecovered = find_unrecovered(view, command.moved, command.metadata.creation_timestamp)
    if not unrecovered:
        return ()
    others_by_owner = defaultdict[str, list[Disruption]](list)
    for other in view.all(DISRUPTIONS).values():
        if other.is_evicting and other.name != command.name:
            for owner in other.moved:
                others_by_owner[owner.uid].append(other)
    awaited = []
    for workload in unrecovered:
        others = others_by_owner[workload.owner.uid]
        moved_by_others = _count_moved_by(view, others, command, workload.owner)
        if workload.ready + moved_by_others < workload.desired:
            awaited.append(workload)
    return tuple(awaited)


def _count_moved_by(
    view: View, others: Sequence[Disruption], command: Disruption, owner: MovedOwner
) -> int:
    """Count the owner's unready pods that the ``others`` have moved, and the command has not."""
    other_nodes = {node.name for other in others for node in other.nodes}
    other_nodes.update(drain.node.name for other in others for drain in other.partial_drains)
    keeps_names = owners.get_row(owner.kind).keeps_names
    count = 0
    for pod in view.unready_pods_owned_by(owner.uid):
        if pod.is_deleting:  # Only a StatefulSet has no new pod while the old one terminates.
            count += keeps_names and pod.node_name in other_nodes
        elif not (pod.is_terminal or may_have_moved(command, pod)):
            count += any(may_have_moved(other, pod) for other in others)
    return count


def find_short_of_pods(view: View, command: Disruption) -> list[UnrecoveredWorkload]:
    """Return the awaited owners, without batch workloads whose pods have merely finished."""
    return [found for found in find_awaited(view, command) if _is_missing_pods(view, found)]


def lacks_pods(view: View, workload: UnrecoveredWorkload) -> bool:
    """Return whether the owner should have created a pod in place of an evicted one, but has not.

    A StatefulSet first waits until the old pod is gone, and by default until the others are ready.
    """
    owner = workload.owner
    if not (row := owners.get_row(owner.kind)).is_always_read:
        return False  # It may have been scaled in.
    if row.keeps_names:
        return not view.count_unready_pods(owner.uid)
    created = len(workload_health.list_replicas(view, owner.uid))
    return created + count_released(view, owner) < workload.desired


def count_released(view: View, owner: MovedOwner) -> int:
    """Count the pods that a surge has taken from the owner. They still serve."""
    owned = view.pods_owned_by(get_workload_uid(view, owner))
    return sum(pod.is_released and pod.is_ready and not pod.is_deleting for pod in owned)


def get_workload_uid(view: View, owner: MovedOwner) -> str:
    """Return the same UID for all ReplicaSets of one parent, which fail for the same causes."""
    replica_set = view.get(REPLICA_SETS, owner.name, owner.namespace)
    if replica_set is None or replica_set.uid != owner.uid:
        return owner.uid
    parent = replica_set.metadata.controller
    return parent.uid if parent else owner.uid


def are_several(view: View, moved: Iterable[MovedOwner]) -> bool:
    """Return whether these are several workloads. One is no evidence about the whole cluster."""
    return len({get_workload_uid(view, owner) for owner in moved}) > 1


def had_recovered(view: View, command: Disruption, workload: UnrecoveredWorkload) -> bool:
    """Return whether a later command found all pods ready, so that there is another cause."""
    since = command.status.finished_at or command.created_at
    later = (c for c in view.sorted(DISRUPTIONS) if c.created_at > since)
    counts = (o.ready for c in later for o in c.moved if o.uid == workload.owner.uid)
    return max(counts, default=0) >= workload.desired


def _is_missing_pods(view: View, workload: UnrecoveredWorkload) -> bool:
    """Return False if a batch workload has fewer ready pods only because some have finished.

    Without a replica count, the pods that have not finished stand in for it. That includes a Job
    without ``completions``, which creates no more pods once one has succeeded.
    """
    owner = workload.owner
    row = owners.get_row(owner.kind)
    if row.is_always_read or row.keeps_names:
        return True
    job = view.get(JOBS, owner.name, owner.namespace) if owner.kind == JOBS.kind else None
    if job is not None and (job.spec.completions is not None or not job.status.succeeded):
        return workload.ready < job.desired_active
    running = [pod for pod in view.pods_owned_by(owner.uid) if not pod.is_terminal]
    counted = workload_health.get_workload(view, running[0]) if running else None
    return workload.ready < max(len(running), counted.desired if counted else 0)


def has_stopped_waiting(command: Disruption) -> bool:
    """Return whether the command has evicted pods, and moved on without seeing them recover."""
    if command.is_observed or command.is_deleting or command.status.outcome == RECOVERED_LATE:
        return False
    if command.phase is DisruptionPhase.SUCCEEDED:
        return command.has_given_up_recovery
    if command.phase is DisruptionPhase.CANCELLED:
        return command.has_drained
    return bool(command.stall) or command.has_failed_health


def get_desired_ready(view: View, owner: MovedOwner) -> int:
    """Return how many ready pods the owner needs to count as recovered.

    That is its count before the command, capped by its current replicas, or 0 if it is gone. An
    owner that is not read may have no pod in place of an evicted one for a while.
    """
    resource = KINDS.get(owner.kind)
    controller = view.get(resource, owner.name, owner.namespace) if resource else None
    if controller is None and not (resource and resource.is_built_in):
        if owners.get_row(owner.kind).keeps_names:
            return owner.ready
        owned = view.pods_owned_by(owner.uid)
        workload = workload_health.get_workload(view, owned[0]) if owned else None
        return min(owner.ready, max(len(owned), workload.desired if workload else 0))
    if controller is None or controller.uid != owner.uid or _is_finished(view, owner):
        return 0
    replicas = getattr(controller.spec, "replicas", None)
    return owner.ready if replicas is None else min(owner.ready, replicas)


def _is_finished(view: View, owner: MovedOwner) -> bool:
    job = view.get(JOBS, owner.name, owner.namespace) if owner.kind == JOBS.kind else None
    return job is not None and job.is_finished


def _find_unschedulable_pod(
    view: View, owner: MovedOwner, missing: int, since: datetime | None
) -> str | None:
    """If enough new pods are starting, an unschedulable one belongs to a scale-up."""
    new = [
        pod
        for pod in view.unready_pods_owned_by(owner.uid)
        if not (pod.is_deleting or pod.is_terminal)
        if since is None or (pod.metadata.creation_timestamp or since) >= since
    ]
    if since is not None and sum(bool(pod.node_name) for pod in new) >= missing:
        return None
    return next(("/".join(p.key) for p in new if p.is_unschedulable and not p.node_name), None)
