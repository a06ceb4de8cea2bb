"""Finds the room for the successors of each drained node's pods, one node after another.

It applies the check of ``analysis.room`` to one scheduler cache, which it keeps up to date, since
building a cache for each node would take quadratic time. A node that has returned is the emptiest,
so it gets the pods that fit on it. The others go where kube-scheduler would put them, and may have
to move a second time. A pod that needs a new node stays on its own in the cache, which then stands
for that new node.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum, auto
from itertools import islice
from typing import NamedTuple, override

from msgspec.structs import replace

from unmoor.analysis import room
from unmoor.analysis.impact.schema import Scope
from unmoor.analysis.room import UnplacedCause, UnplacedPod
from unmoor.drain.facts import pinned_pods
from unmoor.drain.pods import has_ephemeral_volume, is_stateful
from unmoor.drain.workloads import pod_constraints
from unmoor.engine import limits
from unmoor.engine.binpacking.equivalence_classes import is_predicted_alike
from unmoor.engine.kube_scheduler import score
from unmoor.engine.kube_scheduler.cache import Cache, NodeInfo, SchedulerPodCache
from unmoor.engine.kube_scheduler.filter import filter_all_nodes, iter_feasible_nodes
from unmoor.engine.kube_scheduler.node_sets import NodeSet
from unmoor.engine.kube_scheduler.schedule_one import (
    MAX_FULLY_SCORED_NODES,
    bind_until_stable,
    score_nodes,
)
from unmoor.engine.pods.affinity_terms import build_term
from unmoor.engine.pods.pod_info import PodInfo, SpreadConstraint, required_anti_affinity
from unmoor.engine.pods.replacement import describe_pinned_node, is_same_for_replicas
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters
from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import node_requirements
from unmoor.model.kinds import NODES
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import RequirementError
from unmoor.model.state.snapshot import View

_CORDONED = (FilterFailure(Constraint.UNSCHEDULABLE, "", ""),)


class Room(Enum):
    """Where a successor can run."""

    EXISTING_NODE = auto()
    NEW_NODE = auto()
    OWN_NODE = auto()
    """It tolerates the cordon, and takes the place of the old pod."""
    NONE = auto()


class Placement(NamedTuple):
    """The room for a successor while the old pod runs, and after that.

    With ``awaits_siblings``, an affinity keeps it out until all replicas have left the node.
    ``unplaced`` explains the first of the two that is ``NONE``.
    """

    beside: Room = Room.EXISTING_NODE
    after: Room = Room.EXISTING_NODE
    node: str = ""
    awaits_siblings: bool = False
    unplaced: UnplacedPod | None = None


class _CordoningCache(Cache):
    """A cordon changes no ``NodeInfo`` here, so that the indexes outlast it."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self.cordoned: set[str] = set()
        self._cordoned_set: NodeSet = 0
        self._infos: dict[str, PodInfo] = {}
        self._replicas: dict[str, tuple[Pod, PodInfo]] = {}

    def set_cordoned(self, node_names: set[str]) -> None:
        self.cordoned = node_names
        self._cordoned_set = self.node_sets.select(self.nodes[name] for name in node_names)

    @override
    def get_pod_info(self, pod: Pod, relaxation: int | None = None) -> PodInfo:
        """Equal replicas share the prediction of their successor."""
        owner = pod.metadata.controller
        if owner is None or has_ephemeral_volume(pod) or not is_same_for_replicas(self.view, pod):
            return super().get_pod_info(pod, relaxation)
        if pod.uid not in self._infos:
            known = self._replicas.get(owner.uid)
            if known is None or not is_predicted_alike(known[0], pod):
                known = self._replicas[owner.uid] = pod, super().get_pod_info(pod, relaxation)
            info = known[1]
            self._infos[pod.uid] = replace(info, pod=replace(info.pod, metadata=pod.metadata))
        return self._infos[pod.uid]

    @override
    def matching_nodes(self, info: PodInfo) -> NodeSet:
        return super().matching_nodes(info) & ~self._cordoned_set

    @override
    def domains(
        self, info: PodInfo, spread: SpreadConstraint, keys: Iterable[str]
    ) -> Mapping[str, str]:
        domains = super().domains(info, spread, keys)
        if not spread.honors_taints:
            return domains
        return {name: domain for name, domain in domains.items() if name not in self.cordoned}

    def empty(self, name: str) -> None:
        """Free the resources of the pods that have been removed from the node."""
        node = self.nodes[name]
        state = replace(node.state_node, pods=tuple(node.pods))
        self._replace(NodeInfo(state, self.view, self.usage))

    def explain(self, pod: Pod) -> UnplacedPod:
        failures = zip(self.nodes, filter_all_nodes(self.get_pod_info(pod), self), strict=True)
        return room.explain(
            pod,
            {
                name: found + _CORDONED if name in self.cordoned else found
                for name, found in failures
            },
        )


class Placer:
    """Places the pods of the scope's nodes. ``view`` must be frozen."""

    def __init__(self, view: View, scope: Scope) -> None:
        self._view, self._scope = view, scope
        by_name = {node.name: node for node in view.sorted(NODES)}
        # With the drained nodes first, the first node that fits is one that has returned.
        states = (
            room.to_state_node(view, by_name[n]) for n in dict.fromkeys((*scope.nodes, *by_name))
        )
        self._cache = _CordoningCache.from_nodes(view, states, SchedulerPodCache())
        self._returned: set[str] = set()
        self._pool_nodes = defaultdict[str, list[Node]](list)
        for node in by_name.values():
            self._pool_nodes[node.node_pool_name].append(node)
        self._may_launch: dict[str, bool] = {}

    def place(self, node: Node, pods: Sequence[Pod]) -> dict[str, Placement]:
        """Drain the node of these pods, and return the placement of each by its UID."""
        cache = self._cache
        cache.set_cordoned({node.name} | (set() if self._scope.nodes_return else cache.cordoned))
        checked = [pod for pod in pods if self._is_checked(pod)]
        # A StatefulSet creates no pod beside the old one, but its affinity may await the others.
        early = (
            p for p in checked if not is_stateful(p) or pod_constraints.get_required_affinity(p)
        )
        constrained = (pod for pod in early if pod_constraints.list_selectors(self._view, pod))
        beside = {pod.uid: self._place_beside(node, pod) for pod in constrained}
        for pod in pods:
            cache.remove_pod(pod)
        placements = dict.fromkeys((pod.uid for pod in pods), Placement())

        def bind(pod: Pod) -> bool:
            if target := self._select_node(pod):
                cache.assume(target, cache.get_pod_info(pod))
                placements[pod.uid] = Placement(node=target)
            return bool(target)

        unbound = bind_until_stable(room.sort_for_binding(checked, cache), bind)
        placements |= {pod.uid: self._place_unbound(node, pod) for pod in unbound}
        cache.empty(node.name)
        for pod in unbound:
            cache.assume(node.name, cache.get_pod_info(pod))
        if self._scope.nodes_return:
            self._returned.add(node.name)
        for uid, first in beside.items():
            final = placements[uid]
            unplaced = final.unplaced or first.unplaced
            placements[uid] = first._replace(after=final.after, node=final.node, unplaced=unplaced)
        return placements

    def _is_checked(self, pod: Pod) -> bool:
        return room.needs_room(pod) and not filters.prefilter_pod(self._cache.get_pod_info(pod))

    def _select_node(self, pod: Pod) -> str:
        info = self._cache.get_pod_info(pod)
        feasible = iter_feasible_nodes(info, self._cache)
        if (first := next(feasible, None)) is None:
            return ""
        if first.name in self._returned:
            return first.name
        nodes = [first, *islice(feasible, MAX_FULLY_SCORED_NODES - 1)]
        return score.select_best([n.name for n in nodes], score_nodes(info, nodes, self._cache))

    def _place_beside(self, node: Node, pod: Pod) -> Placement:
        if next(iter_feasible_nodes(self._cache.get_pod_info(pod), self._cache), None):
            return Placement()
        terms = (build_term(pod, t, self._view) for t in pod_constraints.get_required_affinity(pod))
        is_tied = any(t.key == names.HOSTNAME and t.pod_selector.matches_pod(pod) for t in terms)
        if not is_tied and self._gets_new_node(node, pod) and self._has_free_domain(node, pod):
            return Placement(beside=Room.NEW_NODE)
        return Placement(Room.NONE, awaits_siblings=is_tied, unplaced=self._cache.explain(pod))

    def _place_unbound(self, node: Node, pod: Pod) -> Placement:
        if pinned := describe_pinned_node(self._view, pod):
            unplaced = UnplacedPod(pod, UnplacedCause.PINNED, pinned)
            return Placement(Room.NONE, Room.OWN_NODE, unplaced=unplaced)
        if self._gets_new_node(node, pod):
            return Placement(Room.NEW_NODE, Room.NEW_NODE)
        stays = taint.tolerates_all(pod.spec.tolerations, (taint.CORDON,))
        after = Room.OWN_NODE if stays else Room.NONE
        return Placement(Room.NONE, after, unplaced=self._cache.explain(pod))

    def _gets_new_node(self, node: Node, pod: Pod) -> bool:
        name = node.node_pool_name
        if not (name or self._scope.adds_nodes) or pinned_pods.is_pinned(self._view, pod, node):
            return False
        if name not in self._may_launch:
            self._may_launch[name] = self._is_within_limits(name)
        return self._may_launch[name]

    def _is_within_limits(self, pool_name: str) -> bool:
        """Return whether the pool's limits allow one more node like its smallest."""
        if (pool := self._view.node_pool(pool_name)) is None:
            return True
        nodes = self._pool_nodes[pool_name]
        if pool.max_nodes is not None and len(nodes) >= pool.max_nodes:
            return False
        try:
            sizes = [resources.parse_resources(node.status.capacity) for node in nodes]
        except QuantityError:
            return False
        remaining = limits.compute_remaining(pool, resources.add(*sizes)).amounts.items()
        return any(all(size.get(key, 0) <= left for key, left in remaining) for size in sizes)

    def _has_free_domain(self, node: Node, pod: Pod) -> bool:
        """Return whether the pool has a topology domain that the pod's anti-affinity allows."""
        cache = self._cache
        for term in required_anti_affinity(pod, self._view):
            if term.key != names.HOSTNAME:
                hosts = cache.pods.count(term.pod_selector, with_terminating=True)
                taken = {cache.nodes[host].labels.get(term.key) for host in hosts}
                if self._list_domains(node.node_pool_name, term.key) <= taken:
                    return False
        return True

    def _list_domains(self, pool_name: str, key: str) -> set[str | None]:
        present = {node.metadata.labels.get(key) for node in self._pool_nodes[pool_name]}
        pool = self._view.node_pool(pool_name)
        try:
            allowed = node_requirements(pool).get(key) if pool else None
        except RequirementError:
            return present
        return present if allowed is None or allowed.is_complement else present | allowed.values
