"""Existing nodes as arrays: free resources, pod signatures and node filter results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TypeAlias

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass, EquivalenceClasses
from unmoor.engine.binpacking.instance_types import Amounts, Counts, Flags, to_array
from unmoor.engine.binpacking.interning import Interner, TopologyDomains
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode, NodeUsage, PodUsageCache
from unmoor.engine.scheduling.nominated import filter_nominated
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model.core import taint
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.core.taint import Taint
from unmoor.model.resources import Resources

SignatureCounts: TypeAlias = tuple[PodSignature, Counts, Counts]
"""A signature, the indices of the nodes that have such pods, and the count on each."""


class ExistingNodes:
    """The existing nodes, in the order in which they are tried."""

    def __init__(
        self,
        usages: Sequence[NodeUsage],
        columns: Sequence[str],
        classes: EquivalenceClasses,
        usage_cache: PodUsageCache,
    ) -> None:
        self.state_nodes = [usage.state_node for usage in usages]
        self.count = len(usages)
        self.nodes: dict[int, ExistingNode] = {}
        """Node objects by index, built only for the few nodes whose ports or volumes are
        checked.
        """
        self._usage_cache = usage_cache
        self.removed: dict[int, tuple[tuple[PodSignature, int], ...]] = {}
        """The nodes removed in this simulation, with their signatures and pod counts."""
        self._saved_free: dict[int, Amounts] = {}
        """The original free resources of nodes that received pods."""
        self._saved_nodes: dict[int, ExistingNode] = {}
        self._deferred_pods: dict[int, list[PodInfo]] = {}
        """Placed pods that are not yet applied to ``nodes``."""
        self._claims: dict[tuple[str, str], set[int]] | None = None
        self._classes = classes
        self._columns = columns
        self.free = np.asfortranarray(to_array([usage.free for usage in usages], columns))
        """Column-major, since one resource is compared across all nodes at a time."""
        self._initial_free = self.free.copy(order="F")
        overcommitted = [_is_overcommitted(usage.free) for usage in usages]
        self._is_overcommitted: Flags = np.array(overcommitted, dtype=bool).reshape(self.count)
        self.is_usable: Flags = ~self._is_overcommitted
        self._signatures_by_node: dict[int, tuple[tuple[PodSignature, int], ...]] = {}
        self._domain_ids: dict[str, Counts] = {}
        self._label_ids: dict[str, Counts] = {}
        self._filter_results: dict[int, Flags] = {}
        self._affinity_results: dict[bytes, Flags] = {}
        self._groups: dict[tuple[frozenset[str], bool], tuple[Counts, Counts]] = {}
        self.signatures = _index_signatures(self.state_nodes, classes)
        self._node_key_ids = _intern_all([*map(filters.node_filter_inputs, self.state_nodes)])

    def update_nodes(self, nodes: Mapping[int, ExistingNode], *, volumes_changed: bool) -> None:
        """Replace nodes with versions that differ only in their pods.

        Set ``volumes_changed`` if an added or removed pod has volumes.
        """
        indices = np.array(list(nodes), dtype=np.int64)
        for index, node in nodes.items():
            self.nodes[index], self.state_nodes[index] = node, node.state_node
            self._signatures_by_node.pop(index, None)
        free = to_array([node.free for node in nodes.values()], self._columns)
        self.free[indices] = self._initial_free[indices] = free
        self._is_overcommitted[indices] = [_is_overcommitted(node.free) for node in nodes.values()]
        self.is_usable[indices] = ~self._is_overcommitted[indices]
        if volumes_changed:
            self._claims = None

    def update_signature(self, signature: PodSignature, deltas: Mapping[int, int]) -> None:
        """Adjust a signature's pod counts by ``deltas``, keyed by node index."""
        by_node: dict[int, int] = {}
        if signature.number in self.signatures:
            _, indices, counts = self.signatures[signature.number]
            by_node = dict(zip(indices.tolist(), counts.tolist(), strict=True))
        for index, delta in deltas.items():
            by_node[index] = by_node.get(index, 0) + delta
        nonzero = {index: count for index, count in by_node.items() if count}
        self.signatures[signature.number] = _to_signature_counts(signature, nonzero)

    def domain_ids(self, domains: TopologyDomains) -> Counts:
        """Return each node's domain id, -1 if it lacks the label."""
        cached = self._domain_ids.get(domains.key)
        if cached is None:
            values = [state_node.labels.get(domains.key) for state_node in self.state_nodes]
            ids = [-1 if value is None else domains.intern(value) for value in values]
            cached = self._domain_ids[domains.key] = np.array(ids, dtype=np.int64)
        return cached

    def filter_nodes(self, pod_class: EquivalenceClass) -> Flags:
        """Return which nodes pass the filters that do not depend on other pods."""
        mask = self._filter_results.get(pod_class.node_filter_id)
        if mask is None:
            samples, group = self._group_equivalent(pod_class.pod_info, with_taints=True)
            results = [not filters.filter_node(pod_class.pod_info, node) for node in samples]
            mask = self._filter_results[pod_class.node_filter_id] = np.array(results, dtype=bool)[
                group
            ]
        return mask

    def match_node_affinity(self, info: PodInfo, cache_key: bytes) -> Flags:
        """Return which nodes match the pod's node selector and required node affinity."""
        mask = self._affinity_results.get(cache_key)
        if mask is None:
            samples, group = self._group_equivalent(info, with_taints=False)
            results = [filters.matches_node_affinity(info, node) for node in samples]
            mask = self._affinity_results[cache_key] = np.array(results, dtype=bool)[group]
        return mask

    def _group_equivalent(
        self, info: PodInfo, *, with_taints: bool
    ) -> tuple[list[StateNode], Counts]:
        """Group nodes by what the filters read; return one node per group and each node's group."""
        keys = frozenset(filters.filter_label_keys(info))
        if FIELD_NAME in keys:
            return self.state_nodes, np.arange(self.count)
        if (keys, with_taints) not in self._groups:
            code = self._node_key_ids if with_taints else np.zeros(self.count, dtype=np.int64)
            for values in map(self._get_label_ids, sorted(keys)):
                _, code = np.unique(code * self.count + values, return_inverse=True)
            self._groups[keys, with_taints] = (np.unique(code, return_index=True)[1], code)
        representatives, group = self._groups[keys, with_taints]
        return [self.state_nodes[index] for index in representatives.tolist()], group

    def _get_label_ids(self, key: str) -> Counts:
        ids = self._label_ids.get(key)
        if ids is None:
            ids = _intern_all([state_node.labels.get(key) for state_node in self.state_nodes])
            self._label_ids[key] = ids
        return ids

    def find_candidates(self, pod_class: EquivalenceClass, start: int) -> Counts:
        """Return the indices from ``start`` on that pass the node filters and have capacity."""
        mask = self.filter_nodes(pod_class)[start:] & self.is_usable[start:]
        for column, amount in pod_class.nonzero_requests:
            mask &= self.free[start:, column] >= amount
        return mask.nonzero()[0] + start

    def fit_initially(self, pod_class: EquivalenceClass) -> Flags:
        """Return which nodes fit the class before any pod is placed; no other node can fit
        later.
        """
        mask: Flags = self.filter_nodes(pod_class) & ~self._is_overcommitted
        for column, amount in pod_class.nonzero_requests:
            mask &= self._initial_free[:, column] >= amount
        return mask

    def fit_initially_at(self, indices: Sequence[int], requests: Amounts) -> Flags:
        """Return whether each node had capacity for its row of ``requests`` before the simulation.

        Node filters are not checked.
        """
        index = np.array(indices, dtype=np.int64)
        fits = (self._initial_free[index] >= requests) | (requests <= 0)
        return np.asarray(fits.all(axis=1) & ~self._is_overcommitted[index])

    def fits(self, index: int, pod_class: EquivalenceClass) -> bool:
        if not self.is_usable[index]:
            return False
        for column, amount in pod_class.nonzero_requests:
            if self.free.item(index, column) < amount:
                return False
        return True

    def has_no_conflicts(self, index: int, pod_class: EquivalenceClass) -> bool:
        """Check the class against the node's nominated pods and exclusive resources."""
        if self.state_nodes[index].nominated and filter_nominated(
            pod_class.pod_info, self.get_node(index)
        ):
            return False
        return not pod_class.pod_info.exclusive_resources or not find_conflicts(
            pod_class.pod_info.exclusive_resources, self.get_node(index).exclusive_resources
        )

    def can_attach(self, index: int, pod_class: EquivalenceClass) -> bool:
        needs, limits = pod_class.pod_info.volumes, self.state_nodes[index].volume_limits
        if not needs or not limits or not any(need.driver for need in needs):
            return True
        node = self.get_node(index)
        return not filters.filter_volume_limits(needs, node.attached, node.state_node.volume_limits)

    def remove(self, indices: Iterable[int]) -> None:
        """Remove these nodes and their pods until ``undo``."""
        for index in indices:
            self.is_usable[index] = False
            self.removed[index] = self._get_signatures(index)

    def _get_signatures(self, index: int) -> tuple[tuple[PodSignature, int], ...]:
        cached = self._signatures_by_node.get(index)
        if cached is None:
            counts = Counter(self._classes.get_signature_ids(self.state_nodes[index]))
            signatures = self._classes.signatures.all
            cached = tuple((signatures[number], count) for number, count in counts.items())
            self._signatures_by_node[index] = cached
        return cached

    def undo(self) -> None:
        for index, free in self._saved_free.items():
            self.free[index] = free
        self.nodes |= self._saved_nodes
        for index in self.removed:
            self.is_usable[index] = not self._is_overcommitted[index]
        self._saved_free, self._saved_nodes, self._deferred_pods, self.removed = {}, {}, {}, {}

    def is_claimed(self, namespace: str, claim: str) -> bool:
        if self._claims is None:
            self._claims = {}
            for index, state_node in enumerate(self.state_nodes):
                for pod in state_node.pods:
                    for claim_name in get_claim_names(pod) if pod.spec.volumes else ():
                        self._claims.setdefault((pod.namespace, claim_name), set()).add(index)
        # The index holds only the pods that were bound at the start, so the nodes that this solve
        # has changed are searched as well.
        if any(index not in self.removed for index in self._claims.get((namespace, claim), ())):
            return True
        return any(
            pod.namespace == namespace and claim in get_claim_names(pod)
            for index in self._saved_free
            for pod in self.get_node(index).pods
        )

    def add_pod(self, index: int, pod_class: EquivalenceClass) -> None:
        if index not in self._saved_free:
            self._saved_free[index] = self.free[index].copy()
        self._deferred_pods.setdefault(index, []).append(pod_class.pod_info)
        self.free[index] -= pod_class.requests

    def get_node(self, index: int) -> ExistingNode:
        """Return the node with all placed pods applied."""
        if index not in self.nodes:
            self.nodes[index] = ExistingNode(
                self.state_nodes[index], self._classes.view, self._usage_cache
            )
        deferred = self._deferred_pods.pop(index, ())
        if deferred and index not in self._saved_nodes:
            self._saved_nodes[index] = self.nodes[index]
            self.nodes[index] = self.nodes[index].copy()
        for info in deferred:
            self.nodes[index].add_pod(info)
        return self.nodes[index]


def _is_overcommitted(free: Resources) -> bool:
    return min(free.values(), default=0) < 0


def match_tolerations(existing: ExistingNodes, info: PodInfo) -> Flags:
    """Return which nodes have only tolerated taints, for ``nodeTaintsPolicy: Honor``."""
    tolerated: dict[tuple[Taint, ...], bool] = {}
    mask = np.ones(existing.count, dtype=bool)
    for index, state_node in enumerate(existing.state_nodes):
        taints = state_node.taints
        if taints:
            if taints not in tolerated:
                tolerated[taints] = taint.tolerates_all(info.tolerations, taints)
            mask[index] = tolerated[taints]
    return mask


def _intern_all(values: Sequence[object]) -> Counts:
    interner: Interner[object] = Interner()
    return np.array([interner.intern(value) for value in values], dtype=np.int64)


def _index_signatures(
    nodes: Sequence[StateNode], classes: EquivalenceClasses
) -> dict[int, SignatureCounts]:
    """Return the pod counts of every signature, by signature id."""
    signatures = classes.signatures.all
    numbers = [number for node in nodes for number in classes.get_signature_ids(node)]
    if not numbers:
        return {}
    count = len(nodes)
    indices = np.repeat(np.arange(count), [len(node.pods) for node in nodes])
    pairs, counts = np.unique(np.array(numbers) * count + indices, return_counts=True)
    signature_ids, indices = np.divmod(pairs, count)
    starts = np.flatnonzero(np.diff(signature_ids, prepend=-1))
    ends = [*starts[1:].tolist(), len(signature_ids)]
    return {
        number: (signatures[number], indices[start:end], counts[start:end])
        for number, start, end in zip(
            signature_ids[starts].tolist(), starts.tolist(), ends, strict=True
        )
    }


def _to_signature_counts(signature: PodSignature, by_node: Mapping[int, int]) -> SignatureCounts:
    indices, counts = list(by_node), list(by_node.values())
    return signature, np.array(indices, dtype=np.int64), np.array(counts, dtype=np.int64)
