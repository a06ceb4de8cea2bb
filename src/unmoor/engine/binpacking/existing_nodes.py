"""Existing nodes as arrays: free resources, pod signatures and node filter results."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import chain

import numpy as np
from msgspec.structs import replace

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass, EquivalenceClasses
from unmoor.engine.binpacking.instance_types import Amounts, Counts, Flags, to_array
from unmoor.engine.binpacking.interning import Interner, TopologyDomains
from unmoor.engine.binpacking.node_arrays import NEW, NodeArrays
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.score import Sizes, to_sizes
from unmoor.engine.pods.exclusive_resources import find_conflicts
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode, PodUsageCache, has_same_usage
from unmoor.engine.scheduling.nominated import filter_nominated
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.engine.scheduling.volume_starts import filter_volume_starts
from unmoor.model.core.node_selector import FIELD_NAME
from unmoor.model.core.pod import Pod
from unmoor.model.resources import Resources


class ExistingNodes:
    """The existing nodes, in the order in which they are tried."""

    def __init__(
        self,
        nodes: Sequence[StateNode],
        classes: EquivalenceClasses,
        usage_cache: PodUsageCache,
        previous: ExistingNodes | None = None,
    ) -> None:
        """Compute only what differs from ``previous``, which must belong to the same packer."""
        self.state_nodes = nodes
        self.count = len(nodes)
        self.nodes: dict[int, ExistingNode] = {}
        """Node objects by index, built only for the few nodes whose ports or volumes are
        checked.
        """
        self._usage_cache = usage_cache
        self.removed: dict[int, Counter[int]] = {}
        """The nodes removed in this simulation, with their pod counts by signature id."""
        self._filled: set[int] = set()
        """The nodes that received pods."""
        self._saved_nodes: dict[int, ExistingNode] = {}
        self._deferred_pods: dict[int, list[tuple[PodInfo, Pod]]] = {}
        """Placed pods that are not yet applied to ``nodes``."""
        self._claims: dict[tuple[str, str], set[int]] | None = None
        self._classes = classes
        self._static, self._usage = NodeArrays(self.count), NodeArrays(self.count)
        """The arrays that do not depend on a node's pods, and those that do."""
        if previous is not None:
            self._inherit(previous)
        self.initial_free: Amounts = np.asfortranarray(self._usage.get("free", self._compute_free))
        """Column-major, since one resource is compared across all nodes at a time."""
        self.free = self.initial_free.copy(order="F")
        self._is_overcommitted: Flags = self._usage.get("overcommitted", self._find_overcommitted)
        self.is_usable: Flags = ~self._is_overcommitted
        self._groups: dict[Hashable, tuple[list[StateNode], Counts]] = {}
        self._index_signatures()

    def _inherit(self, previous: ExistingNodes) -> None:
        by_name = {node.name: index for index, node in enumerate(previous.state_nodes)}
        static, usage = [NEW] * self.count, [NEW] * self.count
        for index, node in enumerate(self.state_nodes):
            if (source := by_name.get(node.name)) is None:
                continue
            old = previous.state_nodes[source]
            if old is node or _get_filter_inputs(old) == _get_filter_inputs(node):
                static[index] = source
            if old is node or has_same_usage(old, node):
                usage[index] = source
            if old is node and source in previous.nodes:
                self.nodes[index] = previous.nodes[source]
        self._static.inherit(previous._static, static)
        self._usage.inherit(previous._usage, usage)

    def _list_free(self, indices: Sequence[int]) -> list[Resources]:
        return [self._usage_cache.for_node(self.state_nodes[index]).free for index in indices]

    def _compute_free(self, indices: Sequence[int]) -> Amounts:
        return to_array(self._list_free(indices), self._classes.columns)

    def _find_overcommitted(self, indices: Sequence[int]) -> Flags:
        return np.array([min(free.values(), default=0) for free in self._list_free(indices)]) < 0

    def _index_signatures(self) -> None:
        by_node = [*map(self._classes.get_signature_ids, self.state_nodes)]
        numbers = np.fromiter(chain.from_iterable(by_node), dtype=np.int64)
        self._pod_nodes = np.repeat(np.arange(self.count), [*map(len, by_node)])[numbers.argsort()]
        """The node of each pod, ordered by signature."""
        counts, known = np.bincount(numbers), self._classes.signatures.all
        self._starts: list[int] = [0, *counts.cumsum().tolist()]
        self.signatures: list[PodSignature] = [known[n] for n in counts.nonzero()[0].tolist()]

    def locate_pods(self, signature_ids: Iterable[int]) -> Counts:
        """Return the node index of each bound pod that has one of these signatures."""
        nodes, starts = self._pod_nodes, self._starts
        parts = [nodes[starts[n] : starts[n + 1]] for n in signature_ids if n + 1 < len(starts)]
        return np.concatenate(parts) if parts else nodes[:0]

    def get_sizes(self) -> Sizes:
        """Return a copy of the nodes' input to ``score_resources``, before any pod is placed."""

        def compute(indices: Sequence[int]) -> Sizes:
            inputs = (self._usage_cache.get_scoring_inputs(self.state_nodes[i]) for i in indices)
            return to_sizes(*chain.from_iterable(inputs)).reshape(-1, 3, 2)

        return self._usage.get("sizes", compute).transpose(1, 2, 0).copy()

    def domain_ids(self, domains: TopologyDomains) -> Counts:
        """Return each node's domain id, -1 if it lacks the label."""

        def compute(indices: Sequence[int]) -> Counts:
            values = (self.state_nodes[index].labels.get(domains.key) for index in indices)
            return np.array([-1 if v is None else domains.intern(v) for v in values], np.int64)

        return self._static.get(domains, compute)

    def filter_nodes(self, pod_class: EquivalenceClass) -> Flags:
        """Return which nodes pass the filters that do not depend on other pods."""
        info = pod_class.pod_info
        return self.match(
            pod_class.node_filter_id, info, lambda n: not filters.filter_node(info, n)
        )

    def match(self, key: Hashable, info: PodInfo, predicate: Callable[[StateNode], bool]) -> Flags:
        """Return which nodes pass a predicate that reads no more than the pod's node filters do.

        The result is cached under ``key``.
        """

        def compute(indices: Sequence[int]) -> Flags:
            keys = tuple(sorted(filters.filter_label_keys(info)))
            samples, groups = self._group_equivalent(keys, indices)
            return np.array([*map(predicate, samples)], dtype=np.bool_).take(groups)

        return self._static.get(key, compute)

    def _group_equivalent(
        self, keys: tuple[str, ...], indices: Sequence[int]
    ) -> tuple[list[StateNode], Counts]:
        """Group nodes by what the filters read; return one node per group and each node's group."""
        cache_key = (keys, len(indices))  # The indices are those of all nodes, or of the new ones.
        if cache_key not in self._groups:
            nodes, interner = [self.state_nodes[index] for index in indices], Interner[Hashable]()
            if keys:  # Refine the groups of the other keys, which many pods share.
                *others, key = keys
                values = [n.name if key == FIELD_NAME else n.labels.get(key) for n in nodes]
                coarser = self._group_equivalent(tuple(others), indices)[1].tolist()
                inputs: Iterable[Hashable] = zip(coarser, values, strict=True)
            else:
                inputs = map(filters.node_filter_inputs, nodes)
            groups = [*map(interner.intern, inputs)]
            samples = [*dict(zip(groups, nodes, strict=True)).values()]
            self._groups[cache_key] = samples, np.array(groups, dtype=np.int64)
        return self._groups[cache_key]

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
            mask &= self.initial_free[:, column] >= amount
        return mask

    def fits(self, index: int, pod_class: EquivalenceClass) -> bool:
        if not self.is_usable[index]:
            return False
        for column, amount in pod_class.nonzero_requests:
            if self.free.item(index, column) < amount:
                return False
        return True

    def can_reserve(self, index: int, pod_class: EquivalenceClass) -> bool:
        """Check the node's nominated pods, exclusive resources and volumes."""
        info, state_node = pod_class.pod_info, self.state_nodes[index]
        limits = state_node.volume_limits
        checks_volumes = info.volumes and (limits or pod_class.may_fail_after_binding)
        if not (state_node.nominated or info.exclusive_resources or checks_volumes):
            return True
        node = self.get_node(index)
        return not (
            filter_nominated(info, node)
            or find_conflicts(info.exclusive_resources, node.exclusive_resources)
            or filters.filter_volume_limits(info.volumes, node.attached, limits)
            or filter_volume_starts(info, node)
        )

    def remove(self, indices: Iterable[int]) -> None:
        """Remove these nodes and their pods until ``undo``."""
        for index in indices:
            self.is_usable[index] = False
            self.removed[index] = Counter(self._classes.get_signature_ids(self.state_nodes[index]))

    def undo(self) -> None:
        filled = list(self._filled)
        self.free[filled] = self.initial_free[filled]
        self.nodes |= self._saved_nodes
        for index in self.removed:
            self.is_usable[index] = not self._is_overcommitted[index]
        self._filled, self._saved_nodes, self._deferred_pods, self.removed = set(), {}, {}, {}

    def is_claimed(self, namespace: str, claim: str) -> bool:
        if self._claims is None:
            self._claims = {}
            for index, state_node in enumerate(self.state_nodes):
                with_volumes = (pod for pod in state_node.pods if pod.spec.volumes)
                for pod in with_volumes:
                    for claim_name in get_claim_names(pod):
                        self._claims.setdefault((pod.namespace, claim_name), set()).add(index)
        # The index holds only the pods that were bound at the start, so the nodes that this solve
        # has changed are searched as well.
        if any(index not in self.removed for index in self._claims.get((namespace, claim), ())):
            return True
        return any(
            pod.namespace == namespace and claim in get_claim_names(pod)
            for index in self._filled
            for pod in self.get_node(index).pods
        )

    def add_pod(self, index: int, pod_class: EquivalenceClass, pod: Pod) -> None:
        mounted = self.get_node(index).mounted if pod_class.mount_requests else ()
        self._filled.add(index)
        self._deferred_pods.setdefault(index, []).append((pod_class.pod_info, pod))
        self.free[index] -= pod_class.get_added_requests(mounted)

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
        for info, pod in deferred:  # Messages must not name the class's sample, which may be gone.
            self.nodes[index].add_pod(replace(info, pod=replace(info.pod, metadata=pod.metadata)))
        return self.nodes[index]


def _get_filter_inputs(node: StateNode) -> object:
    return node.labels, filters.node_filter_inputs(node)
