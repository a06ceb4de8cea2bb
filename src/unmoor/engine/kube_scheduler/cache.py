"""The scheduler cache: nodes, their pods, and those pods' affinity terms.

Nodes are as kube-scheduler sees them: their own labels, taints and allocatable, with all bound,
non-terminal pods. A node is rebuilt only when it changes, and pods are counted by namespace and
labels, so one more pod is cheap in a large cluster. The cache can be dropped at any time.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import cached_property, partial
from itertools import compress
from typing import Self

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.node_columns import NodeColumns
from unmoor.engine.kube_scheduler.node_sets import NodeSet, NodeSets
from unmoor.engine.kube_scheduler.pod_counts import PodCounts
from unmoor.engine.kube_scheduler.score import to_sizes
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.engine.pods.pod_info import (
    PodInfo,
    SpreadConstraint,
    build_pod_info,
    max_relaxation,
)
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode, PodUsageCache
from unmoor.engine.scheduling.pod_signatures import PodSignatures
from unmoor.engine.scheduling.topology import is_node_eligible
from unmoor.engine.snapshot.state_node import get_nominated_pods, get_volume_limits
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import CSI_NODES, NODES, PODS
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Resources
from unmoor.model.state.scoring import get_scoring
from unmoor.model.state.snapshot import View

MIN_REBUILD_CLASSES = 4_000
"""The cache is rebuilt when the number of pod classes exceeds this and has doubled."""
MAX_NODE_VARIANTS = 4
"""The number of versions of a node that are cached, such as with and without a cordon."""


class SchedulerPodCache(PodUsageCache):
    """A ``PodUsageCache`` that also holds what the caches of several simulations share."""

    def __init__(self) -> None:
        super().__init__()
        self._view: View | None = None
        self._pod_infos: dict[tuple[int, int | None], tuple[Pod, PodInfo]] = {}
        self._node_infos: dict[str, list[tuple[NodeInfo, View | None]]] = {}
        self._counts: tuple[PodSignatures, PodCounts] | None = None

    def get_node_info(self, node: StateNode, view: View) -> NodeInfo:
        """Return a shared NodeInfo, which must not be modified. ``view`` must be immutable."""
        variants = self._node_infos.setdefault(node.name, [])
        needed_view = view if node.volume_limits or node.nominated else None
        for info, used_view in variants:
            if used_view is needed_view and info.state_node == node:
                return info
        variants[:] = [(NodeInfo(node, view, self), needed_view), *variants][:MAX_NODE_VARIANTS]
        return variants[0][0]

    def count_pods(self, nodes: Iterable[StateNode], view: View) -> PodCounts:
        """Return counts that the caller may modify, derived from those of the previous call."""
        signatures = self.get_signatures(view)  # They are replaced when Namespaces change.
        if self._counts is None or self._counts[0] is not signatures:
            self._counts = signatures, PodCounts()
        self._counts[1].set_nodes(nodes, signatures, view)
        return self._counts[1].copy()

    def get_pod_info(self, pod: Pod, view: View, relaxation: int | None = None) -> PodInfo:
        """Return the PodInfo with ``relaxation`` preferences dropped, or all of them for None.

        It is cached until another view is passed, so ``view`` must be immutable.
        """
        if view is not self._view:
            self._view, self._pod_infos = view, {}
        key = (id(pod), relaxation)  # The entry keeps the pod alive.
        if key not in self._pod_infos:
            relaxation = (
                max_relaxation(pod, has_soft_taints=True) if relaxation is None else relaxation
            )
            self._pod_infos[key] = pod, build_pod_info(pod, view, relaxation, has_soft_taints=True)
        return self._pod_infos[key][1]


class NodeInfo(ExistingNode):
    """A node with the aggregates that filters and scores read.

    Several caches may share it, so change it only through ``Cache``, which makes a copy first.
    """

    def __init__(self, node: StateNode, view: View, usage: SchedulerPodCache) -> None:
        super().__init__(node, view, usage)
        self.labels = node.labels
        self.filter_key = content_key(filters.node_filter_inputs(node))
        self.sizes = to_sizes(*usage.get_scoring_inputs(node))
        self.is_overcommitted = not resources.fits({}, self.free)

    def assume(self, info: PodInfo, usage: SchedulerPodCache) -> None:
        self.add_pod(info)
        self.sizes = self.sizes + to_sizes(info.requests, usage.scoring_requests(info.pod), {})
        self.is_overcommitted = not resources.fits({}, self.free)


class Cache:
    """All nodes by name, updated incrementally after invalidation."""

    def __init__(self, view: View) -> None:
        """Start stale, so that the first refresh reads everything."""
        self.view = view
        self.nodes: dict[str, NodeInfo] = {}
        self.pods = PodCounts()
        self.usage = SchedulerPodCache()
        self._stale: set[str] = set()
        self._is_stale = True
        self._max_classes = MIN_REBUILD_CLASSES
        self._drop_indexes()

    def _drop_indexes(self) -> None:
        self._node_sets: NodeSets[NodeInfo] | None = None
        self._columns: NodeColumns[NodeInfo] | None = None
        self._values: dict[str, list[str | None]] = {}
        self._representatives: dict[frozenset[str], list[NodeInfo]] = {}
        self._matching: dict[bytes, NodeSet] = {}
        self._domains: dict[Hashable, dict[str, str]] = {}

    @classmethod
    def from_nodes(
        cls, view: View, state_nodes: Iterable[StateNode], usage: SchedulerPodCache
    ) -> Self:
        """Build a cache of these nodes, in this order, instead of the view's."""
        cache = cls(view)
        cache.nodes = {node.name: usage.get_node_info(node, view) for node in state_nodes}
        cache.pods = usage.count_pods((node.state_node for node in cache.nodes.values()), view)
        cache.usage = usage
        return cache

    @cached_property
    def scoring(self) -> str:
        return get_scoring(self.view)

    @property
    def node_sets(self) -> NodeSets[NodeInfo]:
        if self._node_sets is None:
            self._node_sets = NodeSets(self.nodes.values())
        return self._node_sets

    @property
    def columns(self) -> NodeColumns[NodeInfo]:
        """The arrays for scoring, which may still have removed nodes. It needs at least one."""
        if self._columns is None:
            self._columns = NodeColumns(self.nodes.values())
        return self._columns

    def get_pod_info(self, pod: Pod, relaxation: int | None = None) -> PodInfo:
        """Return a cached PodInfo.

        It is only for ``from_nodes`` caches, whose view is immutable.
        """
        return self.usage.get_pod_info(pod, self.view, relaxation)

    def invalidate(self, node: str) -> None:
        """Mark a node stale after it or one of its pods has changed."""
        self._stale.add(node)

    def invalidate_volumes(self) -> None:
        """Mark the nodes with volumes stale after a PVC, volume or storage class has changed."""
        self._stale.update(
            name
            for name, node in self.nodes.items()
            if node.nominated
            or (
                node.state_node.volume_limits
                and (
                    node.attached
                    or any(map(get_claim_names, node.pods))
                    or self.view.attachments_on(name)
                )
            )
        )

    def invalidate_all(self) -> None:
        self._is_stale = True

    def refresh(self, assumed: Iterable[tuple[str, PodInfo]]) -> None:
        """Rebuild the stale nodes. ``assumed`` are bound pods that the view does not show yet."""
        if self._is_stale or self.pods.class_count > self._max_classes:
            self._reset()
        if not self._stale:
            return
        self._drop_indexes()
        stale, self._stale = self._stale, set()
        # The cache is dropped once most of its pods no longer exist.
        if self.usage.count > 2 * len(self.view.all(PODS)):
            self.usage = SchedulerPodCache()
        is_sorted = stale <= self.nodes.keys()
        for name in sorted(stale):
            self._rebuild(name)
        for name, info in assumed:
            if name in stale and name in self.nodes:
                self.assume(name, info)
        if not is_sorted:
            self.nodes = dict(sorted(self.nodes.items()))

    def _rebuild(self, name: str) -> None:
        """Read one node again; only the pods that differ are counted again."""
        old, node = self.nodes.get(name), self.view.node(name)
        removed = {id(pod): pod for pod in old.pods} if old is not None else {}
        if node is None:
            self.nodes.pop(name, None)
        else:
            info = self.nodes[name] = NodeInfo(self.to_state_node(node), self.view, self.usage)
            for pod in info.pods:
                if removed.pop(id(pod), None) is None:
                    self._count(pod, {name: 1})
        for pod in removed.values():
            self._count(pod, {name: -1})

    def _reset(self) -> None:
        self._max_classes = max(MIN_REBUILD_CLASSES, 2 * self.pods.used_class_count)
        self.nodes, self.pods = {}, PodCounts()
        self._drop_indexes()
        self._stale, self._is_stale = {name for _, name in self.view.all(NODES)}, False

    def assume(self, name: str, info: PodInfo) -> None:
        """Add a pod that the view does not show on the node yet."""
        node = self.nodes[name].copy()
        node.assume(info, self.usage)
        self._replace(node)
        self._count(info.pod, {name: 1})

    def terminate(self, pod: Pod) -> None:
        """Count a pod as terminating, if it is on its node. It keeps its resources."""
        if self._has(pod):
            self._count(pod, {pod.node_name: -1})
            self._count(pod, {pod.node_name: 1}, is_terminating=True)

    def finish(self, pod: Pod) -> None:
        """Stop counting a pod that was passed to ``terminate``. Its resources are not freed."""
        if self._has(pod):
            self._count(pod, {pod.node_name: -1}, is_terminating=True)

    def remove_pod(self, pod: Pod) -> None:
        """Take a pod off its node, if it is there. Its resources are not freed."""
        node = self.nodes.get(pod.node_name)
        if node and (bound := next((p for p in node.pods if p.key == pod.key), None)):
            node = node.copy()
            node.pods = [other for other in node.pods if other is not bound]
            self._replace(node)
            self._count(bound, {node.name: -1})

    def remove_node(self, name: str) -> None:
        """Remove a node and its pods, so that it is no longer a topology domain."""
        if (node := self.nodes.pop(name, None)) is not None:
            for pod in node.pods:
                self._count(pod, {name: -1})
            self._values, self._representatives = {}, {}
            for domains in self._domains.values():
                domains.pop(name, None)
            if self._node_sets is not None:
                self._node_sets.remove(node)

    def _replace(self, node: NodeInfo) -> None:
        """Store a changed copy of a node. The original may be shared with other caches."""
        self.nodes[node.name] = node
        if self._node_sets is not None:
            self._node_sets.update(node)
        if self._columns is not None:
            self._columns.update(node)

    def _has(self, pod: Pod) -> bool:
        node = self.nodes.get(pod.node_name)
        return node is not None and any(bound is pod for bound in node.pods)

    def label_values(self, key: str) -> list[str | None]:
        """Return each node's value of a label, None where it has none."""
        if key not in self._values:
            self._values[key] = [node.labels.get(key) for node in self.nodes.values()]
        return self._values[key]

    def representatives(self, keys: Iterable[str]) -> list[NodeInfo]:
        """Map each node to the first with the same values of these labels and ``filter_key``."""
        labels, node_infos = frozenset(keys), self.nodes.values()
        if FIELD_NAME in labels:
            return list(node_infos)
        if labels not in self._representatives:
            columns = [
                [node.filter_key for node in node_infos],
                *map(self.label_values, sorted(labels)),
            ]
            first: dict[Hashable, NodeInfo] = {}
            self._representatives[labels] = list(
                map(first.setdefault, zip(*columns, strict=True), node_infos, strict=False)
            )
        return self._representatives[labels]

    def matching_nodes(self, info: PodInfo) -> NodeSet:
        """Return the nodes that pass the filters that do not depend on other pods."""
        cache_key = content_key(filters.pod_filter_inputs(info))
        if cache_key not in self._matching:
            self._matching[cache_key] = self.node_sets.select(
                self._filter_nodes(info, lambda n: not filters.filter_node(info, n.state_node))
            )
        return self._matching[cache_key] & self.node_sets.all

    def domains(
        self, info: PodInfo, spread: SpreadConstraint, keys: Iterable[str]
    ) -> Mapping[str, str]:
        """Return the domain of each node that counts for a spread constraint, by node name.

        A node counts only if it also has the labels ``keys``.
        """
        required = frozenset((spread.key, *keys))
        # The cache key must hold everything that ``is_node_eligible`` reads of the pod.
        affinity = (
            (info.pod.spec.node_selector, info.required_terms) if spread.honors_affinity else None
        )
        tolerations = info.tolerations if spread.honors_taints else None
        cache_key = (content_key((affinity, tolerations)), spread.key, required)
        if cache_key not in self._domains:
            self._domains[cache_key] = {
                node.name: node.labels[spread.key]
                for node in self._filter_nodes(info, partial(is_node_eligible, info, spread))
                if required <= node.labels.keys()
            }
        return self._domains[cache_key]

    def _filter_nodes(self, info: PodInfo, predicate: Callable[[NodeInfo], bool]) -> list[NodeInfo]:
        """Return the matching nodes, evaluating one node per equivalence class."""
        representatives = self.representatives(filters.filter_label_keys(info))
        results = {node: predicate(node) for node in dict.fromkeys(representatives)}
        return list(compress(self.nodes.values(), map(results.__getitem__, representatives)))

    def _count(self, pod: Pod, pods: Mapping[str, int], *, is_terminating: bool = False) -> None:
        self.pods.add(pod, pods, self.view, is_terminating=is_terminating)

    def to_state_node(self, node: Node) -> StateNode:
        pods = self.view.pods_on(node.name)
        try:
            allocatable: Resources = resources.parse_resources(node.status.allocatable)
        except QuantityError:
            allocatable = {}
        return StateNode(
            name=node.name,
            labels=node.metadata.labels,
            taints=node.spec.taints,
            is_cordoned=node.spec.unschedulable,
            allocatable=allocatable,
            pods=tuple(pod for pod in pods if not pod.is_terminal),
            nominated=get_nominated_pods(self.view, node.name),
            volume_limits=get_volume_limits(self.view.get(CSI_NODES, node.name)),
        )
