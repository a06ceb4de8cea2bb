"""Orders evictions across the nodes of a command.

kube-scheduler spreads pods, which fragments free capacity, so a large pod that is evicted late may
not fit. Consolidation therefore evicts large pods first, on all its nodes, and smaller ones once
the replacements of the large ones are bound. Sizes are rounded to powers of two to keep the batches
few. Pods do not wait for a larger pod that is blocked by a PDB, kept as the last ready replica,
unschedulable or slow, and after a timeout they do not wait at all. In a command with few nodes,
pods of equal size are evicted node by node.

In every method, the workloads listed in the command's ``status.evictFirst`` come first. Other pods
wait for theirs even while a PDB blocks them, but not once one of them is unschedulable.

The drain simulation uses the same order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from math import inf

import msgspec

from unmoor.engine.pods.requests import RequestsCache
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, EvictionPriority, MovedOwner
from unmoor.model.kinds import STATEFUL_SETS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import workload_recovery
from unmoor.policy.methods.registry import get_method_spec
from unmoor.policy.pods import has_ephemeral_volume, tolerates_cordon
from unmoor.policy.termination import drain, last_replica, reclaim
from unmoor.policy.termination.drain import DrainPlan, get_tier
from unmoor.policy.termination.eviction_waves import (
    MAX_SEQUENTIAL_NODES,
    get_pod_size,
    make_group_lookup,
)

ORDERING_TIMEOUT_S = 60.0
"""Pods stop waiting for each other this long after the nodes are deleted. If the command lists
workloads to evict first, the workload recovery timeout applies instead, if it is longer.
"""


def apply_eviction_order(
    view: View, node: Node, plan: DrainPlan, moment: Moment, left_s: float | None
) -> DrainPlan:
    """Return the node's drain plan without the pods that must wait for others.

    ``left_s`` is the time until the drain deadline. If that is near, no pod waits.
    """
    command = view.disruption(node.disruption)
    if command is None or not plan.to_evict or not _is_ordering_active(view, command, moment):
        return plan
    if drain.is_deadline_near(view, view.pods_on(node.name), left_s):
        return plan
    priority_owner = _get_priority_owner(view, command, moment)
    get_group = make_group_lookup(command.status.evict_first)
    group = inf if priority_owner is None else priority_owner.batch
    due = [pod for pod in plan.to_evict if get_group(pod) <= group]
    waiting_for = priority_owner if len(due) < len(plan.to_evict) else None
    is_kept = partial(_is_kept, view, command)
    if _is_largest_first(command) and (workloads := [pod for pod in due if not get_tier(pod)]):
        awaited = (p for p in _list_awaited_pods(view, command, moment) if get_group(p) <= group)
        earlier = (pod for pod in _list_earlier_pods(view, node) if get_group(pod) <= group)
        largest = _select_largest(workloads, awaited, earlier, is_kept)
        ready_uids = {
            pod.uid for pod in _defer_behind_stateful_sets(view, command, largest, group, moment)
        }
        due = [pod for pod in due if pod.uid in ready_uids or get_tier(pod)]
    # Critical pods go last across all nodes of the command (R19).
    elsewhere = (
        pod.node_name != node.name and not is_kept(pod)
        for pod in _list_awaited_pods(view, command, moment)
    )
    if any(map(get_tier, due)) and any(elsewhere):
        due = [pod for pod in due if not get_tier(pod)]
    return msgspec.structs.replace(plan, to_evict=tuple(due), waiting_for=waiting_for)


def _select_largest(
    due: list[Pod], awaited: Iterable[Pod], earlier: Iterable[Pod], is_kept: Callable[[Pod], bool]
) -> list[Pod]:
    """Return the pods that are at least as large as every ``awaited`` pod.

    A pod of the same size as one in ``earlier`` is left out, since that one goes first. No pod
    waits for one that ``is_kept``. That check is slow, so it runs only where it matters.
    """
    requests = RequestsCache()
    sizes = {pod.uid: get_pod_size(pod, requests) for pod in due}
    min_size, largest = min(sizes.values()), max(sizes.values())
    for pod in awaited:
        if (size := get_pod_size(pod, requests)) > min_size and not is_kept(pod):
            min_size = size
        if min_size > largest:
            return []
    earlier_sizes = {get_pod_size(pod, requests) for pod in earlier if not is_kept(pod)}
    return [
        pod for pod in due if sizes[pod.uid] >= min_size and sizes[pod.uid] not in earlier_sizes
    ]


def _defer_behind_stateful_sets(
    view: View, command: Disruption, due: list[Pod], group: float, moment: Moment
) -> list[Pod]:
    """Return ``due`` without the pods that are smaller than a StatefulSet pod which is about to be
    recreated.

    That pod's size is taken from the StatefulSet's other pods. If there are none, it is assumed to
    be the largest.
    """
    since_s = moment.since_s(command.status.phase_since) - view.settings.load_balancer_wait_s
    if not due or since_s >= ORDERING_TIMEOUT_S:
        return due
    groups, requests = ({o.uid: o.batch for o in command.status.evict_first}, RequestsCache())
    sizes = (
        max((get_pod_size(pod, requests) for pod in view.pods_owned_by(owner.uid)), default=inf)
        for owner in command.moved
        if groups.get(owner.uid, inf) <= group and _is_recreating_pod(view, owner)
    )
    min_size = max(sizes, default=0)
    return [pod for pod in due if get_pod_size(pod, requests) >= min_size]


def get_adjacent_nodes(view: View, name: str) -> tuple[list[str], list[str]]:
    """Return the command's deleted nodes that come before this node, and those that come after it.

    Pods of equal size are evicted in that node order. Both lists are empty if no such order
    applies.
    """
    node = view.node(name)
    command = view.disruption(node.disruption) if node is not None else None
    if (
        command is None
        or len(command.nodes) > MAX_SEQUENTIAL_NODES
        or not _is_largest_first(command)
    ):
        return [], []
    deleting = {member.name for member in view.nodes_in(command.name) if _is_draining(member)}
    order = [ref.name for ref in command.nodes if ref.name in deleting]
    if name not in order:
        return [], []
    return order[: order.index(name)], order[order.index(name) + 1 :]


def _is_draining(node: Node) -> bool:
    """Beside Karpenter, a command drains its nodes before they are deleted."""
    return node.is_deleting or node.has_disrupted_taint


def _list_earlier_pods(view: View, node: Node) -> Iterator[Pod]:
    for pod in (p for name in get_adjacent_nodes(view, node.name)[0] for p in view.pods_on(name)):
        if _is_workload(pod) and not (
            pod.is_deleting or tolerates_cordon(pod) or _is_still_rejected(view, pod)
        ):
            yield pod


def is_queued(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod is waiting its turn for eviction by a command that has already found
    room for it.
    """
    node = view.node(pod.node_name)
    if node is None or reclaim.get_reclaim_time(view, node) is not None:
        return False
    command = view.disruption(node.disruption)
    return command is not None and command.is_running and _is_ordering_active(view, command, moment)


def _is_largest_first(command: Disruption) -> bool:
    spec = get_method_spec(command)
    return spec is not None and spec.is_cost_driven


def _is_ordering_active(view: View, command: Disruption, moment: Moment) -> bool:
    """Return whether the command's evictions must still follow an order.

    This compares the local clock with a server timestamp. At worst, clock skew disables the
    ordering.
    """
    since, priorities = command.status.phase_since, command.status.evict_first
    if not (priorities or _is_largest_first(command)):
        return False
    if command.phase is not DisruptionPhase.DELETING or since is None or since > moment.wall:
        return False
    limit_s = (
        max(view.settings.timing.workload_recovery_timeout_s, ORDERING_TIMEOUT_S)
        if priorities
        else ORDERING_TIMEOUT_S
    )
    return moment.since_s(since) < view.settings.load_balancer_wait_s + limit_s


def _get_priority_owner(view: View, command: Disruption, moment: Moment) -> EvictionPriority | None:
    """Return the first workload in ``status.evictFirst`` whose pods are not all on other nodes
    yet.
    """
    priorities = sorted(command.status.evict_first, key=lambda owner: owner.batch)
    node_names = {ref.name for ref in command.nodes}
    waiting = (o for o in priorities if _is_rescheduling(view, command, o, node_names, moment))
    return next(waiting, None)


def _is_rescheduling(
    view: View, command: Disruption, owner: EvictionPriority, node_names: set[str], moment: Moment
) -> bool:
    pods = [p for p in view.pods_owned_by(owner.uid) if not (p.is_deleting or p.is_terminal)]
    unbound = [
        p for p in pods if not (p.node_name or p.is_gated) and p.created_at >= command.created_at
    ]
    # A new pod is briefly unschedulable while its PVC is created or the old pod terminates.
    retry_s = view.settings.timing.unschedulable_timeout_s
    unschedulable_since = (p.metadata.creation_timestamp for p in unbound if p.is_unschedulable)
    if not all(moment.is_recent(created_at, retry_s) for created_at in unschedulable_since):
        return False
    has_unmoved_pods = any(pod.node_name in node_names for pod in pods)
    return (
        bool(unbound)
        or has_unmoved_pods
        or _lacks_replacement_pod(view, command, owner, node_names)
    )


def _lacks_replacement_pod(
    view: View, command: Disruption, owner: EvictionPriority, node_names: set[str]
) -> bool:
    """Return whether the owner is about to create a replacement for an evicted pod.

    A StatefulSet does so once the old pod is gone; other owners do so while it terminates.
    """
    pods = view.pods_owned_by(owner.uid)
    is_terminating = any(pod.is_deleting and pod.node_name in node_names for pod in pods)
    if not (is_terminating or owner.kind == STATEFUL_SETS.kind):
        return False
    desired = (
        workload_recovery.get_desired_ready(view, m) for m in command.moved if m.uid == owner.uid
    )
    return sum(not pod.is_deleting for pod in pods) < max(desired, default=0)


def _list_awaited_pods(view: View, command: Disruption, moment: Moment) -> Iterator[Pod]:
    """Yield the pods that others wait for: those not yet bound or not yet evicted."""
    owners = {moved.uid: moved for moved in command.spec.moved}
    for pod in view.pods_without_node():
        if _get_owner_uid(pod) in owners and _is_being_scheduled(view, pod, moment):
            yield pod
    is_expected: dict[str, bool] = {}
    for node in view.nodes_in(command.name):
        for pod in filter(_is_workload, view.pods_on(node.name)) if _is_draining(node) else ():
            if pod.created_at >= command.created_at and tolerates_cordon(pod):
                continue  # It returned to the node, and may do so until the node is gone (R1).
            owner = _get_owner_uid(pod)
            if pod.is_deleting and owner not in is_expected:
                is_expected[owner] = owner in owners and _is_replacement_expected(
                    view, command, owners[owner]
                )
            is_awaited = (
                is_expected[owner] if pod.is_deleting else not _is_eviction_rejected(view, pod)
            )
            if is_awaited:
                yield pod


def _is_kept(view: View, command: Disruption, pod: Pod) -> bool:
    return last_replica.find_kept_workload(view, pod, command.moved) is not None


def _is_workload(pod: Pod) -> bool:
    """Return whether the pod is non-critical and is recreated after eviction."""
    return not (pod.is_daemon_or_static or pod.is_terminal or pod.is_unmanaged or get_tier(pod))


def _is_being_scheduled(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.is_deleting or pod.is_gated:
        return False
    if not pod.is_unschedulable:
        return True
    # The pod is unschedulable until its PVC is created.
    retry_s = view.settings.timing.unschedulable_timeout_s
    return has_ephemeral_volume(pod) and moment.is_recent(pod.metadata.creation_timestamp, retry_s)


def _is_replacement_expected(view: View, command: Disruption, owner: MovedOwner) -> bool:
    """Return whether the owner has yet to create a replacement pod. An unschedulable one counts as
    created.
    """
    if owner.kind == STATEFUL_SETS.kind:
        return workload_recovery.get_desired_ready(view, owner) > 0
    pods = (pod for pod in view.pods_owned_by(owner.uid) if not pod.is_deleting)
    created = (
        p.node_name or (p.is_unschedulable and p.created_at >= command.created_at) for p in pods
    )
    return sum(map(bool, created)) < owner.ready


def _is_recreating_pod(view: View, owner: MovedOwner) -> bool:
    """Return whether a StatefulSet lacks a pod and nothing prevents it from creating one."""
    if owner.kind != STATEFUL_SETS.kind:
        return False
    pods = view.pods_owned_by(owner.uid)
    lacks_pods = len(pods) < workload_recovery.get_desired_ready(view, owner)
    return lacks_pods and all(pod.is_ready and not pod.is_deleting for pod in pods)


def _get_owner_uid(pod: Pod) -> str:
    owner = pod.metadata.controller
    return owner.uid if owner is not None else ""


def _is_eviction_rejected(view: View, pod: Pod) -> bool:
    observation = view.observation(QueryKind.EVICTION, pod.uid)
    return observation is not None and observation.problem is not None


def _is_still_rejected(view: View, pod: Pod) -> bool:
    """Return whether the pod's eviction was rejected, other than by a PDB that now allows it.

    Once its PDB allows the eviction, only pods of the same size wait for this pod, since they may
    share that PDB.
    """
    observation = view.observation(QueryKind.EVICTION, pod.uid)
    if observation is None or observation.problem is None:
        return False
    pdbs = drain.get_pdbs(view, pod)
    is_pdb_rejection = bool(pdbs) and observation.problem.kind is ProblemKind.TOO_MANY_REQUESTS
    return not is_pdb_rejection or drain.is_blocked_by_pdbs(pod, pdbs)
