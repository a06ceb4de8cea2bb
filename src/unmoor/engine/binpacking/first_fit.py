"""First-fit search over the existing nodes.

The first few nodes with capacity are cached per pod size, both for the initial state and within a
simulation, and are tried before a full scan. Capacity only shrinks while pods are placed, so no
earlier node can become feasible.
"""

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.instance_types import Counts
from unmoor.engine.binpacking.topology_filter import TopologyFilter

HEAD_SIZE = 6
"""The number of cached nodes that are tried one by one before a full scan."""
FIRST_BATCH_SIZE = 32
"""Topology is checked on this many nodes first, since one of them usually passes."""
NO_NODE = -1
type _SizeKey = tuple[int, tuple[tuple[int, int], ...]]
"""Classes with the same node filter id and requests fit on the same nodes."""


class FirstFit:
    """Finds feasible existing nodes in their order."""

    def __init__(self, existing: ExistingNodes) -> None:
        self._existing = existing
        self._heads: dict[_SizeKey, list[int]] = {}
        self._current_heads: dict[_SizeKey, list[int]] = {}

    def undo(self) -> None:
        self._current_heads.clear()

    def find_first(self, pod_class: EquivalenceClass, topology: TopologyFilter) -> int:
        """Return the index of the first feasible node, or NO_NODE."""
        size = (pod_class.node_filter_id, pod_class.nonzero_requests)
        head = self._current_heads.get(size)
        if head is None:
            head = self._get_head(pod_class)
        for index in head:
            if self._passes_pod_filters(index, pod_class, topology):
                return index
        if len(head) < HEAD_SIZE:
            return NO_NODE
        indices = self._existing.find_candidates(pod_class, head[0])
        self._current_heads[size] = indices[:HEAD_SIZE].tolist()
        for batch in (indices[:FIRST_BATCH_SIZE], indices[FIRST_BATCH_SIZE:]):
            for index in self._filter_topology(batch, topology).tolist():
                if self._existing.can_reserve(index, pod_class):
                    return int(index)
        return NO_NODE

    def find_all(self, pod_class: EquivalenceClass, topology: TopologyFilter) -> Counts:
        """Return all nodes that pass every filter except ``can_reserve``."""
        return self._filter_topology(self._existing.find_candidates(pod_class, 0), topology)

    def _filter_topology(self, indices: Counts, topology: TopologyFilter) -> Counts:
        if len(indices):
            for domains in topology.domains:
                indices = indices[
                    topology.filter_domains(domains, self._existing.domain_ids(domains)[indices])
                ]
        return indices

    def _get_head(self, pod_class: EquivalenceClass) -> list[int]:
        """Return the first nodes that fit the class before any pod is placed."""
        size = (pod_class.node_filter_id, pod_class.nonzero_requests)
        if size not in self._heads:
            self._heads[size] = (
                self._existing.fit_initially(pod_class).nonzero()[0][:HEAD_SIZE].tolist()
            )
        return self._heads[size]

    def fits(self, index: int, pod_class: EquivalenceClass, topology: TopologyFilter) -> bool:
        return bool(self._existing.filter_nodes(pod_class)[index]) and self._passes_pod_filters(
            index, pod_class, topology
        )

    def _passes_pod_filters(
        self, index: int, pod_class: EquivalenceClass, topology: TopologyFilter
    ) -> bool:
        existing = self._existing
        if not existing.fits(index, pod_class):
            return False
        for domains in topology.domains:
            if not topology.allows_domain(domains, existing.domain_ids(domains).item(index)):
                return False
        return self._existing.can_reserve(index, pod_class)
