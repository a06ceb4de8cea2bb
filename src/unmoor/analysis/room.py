"""Checks whether the pods of drained nodes fit on the other nodes, without launching any.

Pods are placed on the first node that passes kube-scheduler's filters, the most constrained and
the largest first. The real scheduler spreads them, so it may still leave one Pending.

These pods are not checked:

- Bare pods are not recreated, and a released pod already has its successor.
- Pods on the nodes of a pool get a new node from its provisioner.
- Pods with a negative priority are placeholders. They also give their room to the others.
- Pods whose devices or volumes cannot be simulated have an unknown outcome.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import Cache, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import filter_all_nodes, iter_feasible_nodes
from unmoor.engine.kube_scheduler.schedule_one import FitError, bind_until_stable, count_reasons
from unmoor.engine.pods.replacement import describe_pinned_node
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters
from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.kinds import NODES
from unmoor.model.state.snapshot import View

_CONDITION_TAINTS = frozenset({names.UNSCHEDULABLE, names.NOT_READY, names.UNREACHABLE})
"""A node keeps these for a moment after it has been uncordoned or has become Ready."""
_SELECTORS = frozenset({Constraint.NODE_SELECTOR, Constraint.NODE_AFFINITY, Constraint.VOLUME})
_NODE_FILTERS = _SELECTORS | {Constraint.UNSCHEDULABLE, Constraint.TAINT}
_TOPOLOGY = frozenset(
    {Constraint.SPREAD, Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY, Constraint.HOST_PORT}
)


class UnplacedCause(StrEnum):
    """Why a pod fits on no other node. Only for ``NO_ROOM`` would more capacity help."""

    PINNED = "pinned"
    """Its selectors or volumes rule out every other node."""
    TOPOLOGY = "topology"
    """Other pods rule out every node that suits it, as for three members on three nodes."""
    NO_ROOM = "no-room"
    """The nodes that suit it are full, tainted, cordoned, NotReady or drained too."""


class UnplacedPod(NamedTuple):
    """A pod that would stay Pending. ``reason`` is the message that kube-scheduler would give."""

    pod: Pod
    cause: UnplacedCause
    reason: str


class RoomCheck:
    """Checks drains against one view, which must not change meanwhile."""

    def __init__(self, view: View) -> None:
        self._view, self._usage = view, SchedulerPodCache()
        self._nodes = [to_state_node(view, node) for node in view.sorted(NODES)]

    def find_unplaced(self, drained: Collection[str]) -> list[UnplacedPod]:
        """Return the pods that would stay Pending while all these nodes are cordoned."""
        nodes = (_empty(node) if node.name in drained else node for node in self._nodes)
        cache = Cache.from_nodes(self._view, nodes, self._usage)
        pods = [pod for name in drained for pod in self._list_moving(name)]
        pinned = [pod for pod in pods if describe_pinned_node(self._view, pod)]
        pods = [pod for pod in pods if not filters.prefilter_pod(cache.get_pod_info(pod))]

        def bind(pod: Pod) -> bool:
            info = cache.get_pod_info(pod)
            if (node := next(iter_feasible_nodes(info, cache), None)) is not None:
                cache.assume(node.name, info)
            return node is not None

        unplaced = []
        for pod in bind_until_stable(sort_for_binding(pods, cache), bind):
            failures = filter_all_nodes(cache.get_pod_info(pod), cache)
            unplaced.append(explain(pod, dict(zip(cache.nodes, failures, strict=True))))
        unplaced += (
            UnplacedPod(pod, UnplacedCause.PINNED, describe_pinned_node(self._view, pod))
            for pod in pinned
        )
        return sorted(unplaced, key=lambda entry: entry.pod.key)

    def describe_lack_of_room(self, drained: Collection[str]) -> str:
        """Name the pods that lack capacity, or return "". The others wait for their own node."""
        lacking = [e for e in self.find_unplaced(drained) if e.cause is UnplacedCause.NO_ROOM]
        if not lacking:
            return ""
        keys = ["/".join(entry.pod.key) for entry in lacking]
        return (
            f"{pluralize(len(keys), 'pod')} would have nowhere to go ({format_names(keys)}): "
            f"{lacking[0].reason.removesuffix('.')}"
        )

    def _list_moving(self, name: str) -> list[Pod]:
        node = self._view.node(name)
        if node is None or node.node_pool_name:
            return []
        return [*filter(needs_room, self._view.pods_on(name))]


def needs_room(pod: Pod) -> bool:
    """Return whether the pod's eviction creates a pod whose room can be checked."""
    is_skipped = pod.is_daemon_or_static or pod.spec.resource_claims
    return _takes_room(pod) and not (is_skipped or pod.is_bare or pod.is_released)


def sort_for_binding(pods: Iterable[Pod], cache: Cache) -> list[Pod]:
    def rank(pod: Pod) -> tuple[object, ...]:
        info = cache.get_pod_info(pod)
        sizes = (-info.requests.get(name, 0) for name in (resources.CPU, resources.MEMORY))
        return (cache.matching_nodes(info).bit_count(), *sizes, pod.key)

    return sorted(pods, key=rank)


def _takes_room(pod: Pod) -> bool:
    return not (pod.is_terminal or pod.is_deleting) and (pod.spec.priority or 0) >= 0


def to_state_node(view: View, node: Node) -> StateNode:
    state = Cache(view).to_state_node(node)
    is_closed = node.is_cordoned or node.is_deleting or not node.is_ready
    taints = (t for t in state.taints if is_closed or t.key not in _CONDITION_TAINTS)
    pods = filter(_takes_room, state.pods)
    return replace(state, pods=tuple(pods), taints=tuple(taints), is_marked_for_deletion=is_closed)


def _empty(node: StateNode) -> StateNode:
    """The node stays a topology domain. A spread that honors taints ignores it for the cordon."""
    return replace(
        node,
        pods=tuple(pod for pod in node.pods if pod.is_daemon_or_static),
        taints=taint.merge(node.taints, (taint.CORDON,)),
        is_marked_for_deletion=True,
    )


def explain(pod: Pod, failures_by_node: Mapping[str, tuple[FilterFailure, ...]]) -> UnplacedPod:
    """Say why a pod fits on none of these nodes."""
    others = [
        {failure.constraint for failure in failures}
        for name, failures in failures_by_node.items()
        if name != pod.node_name
    ]
    suitable = [constraints for constraints in others if not constraints & _NODE_FILTERS]
    if others and all(constraints & _SELECTORS for constraints in others):
        cause = UnplacedCause.PINNED
    elif suitable and all(constraints & _TOPOLOGY for constraints in suitable):
        cause = UnplacedCause.TOPOLOGY
    else:
        cause = UnplacedCause.NO_ROOM
    error = FitError(len(failures_by_node), count_reasons(failures_by_node.values()))
    return UnplacedPod(pod, cause, str(error))
