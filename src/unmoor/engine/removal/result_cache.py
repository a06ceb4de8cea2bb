"""Incremental updates of the bin packer, and reuse of results across pod changes.

If only pods change, only their nodes are rebuilt; any other change rebuilds everything.

A simulation is a sequence of attempts, each of which finds the first feasible node for a pod, or
none. Its result is reused if the removed nodes have the same pods, no topology group that it read
has changed, and no node that an attempt scanned has gained or lost room for that pod. Any other
result is dropped.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass, collect_resource_names
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.first_fit import NO_NODE
from unmoor.engine.binpacking.instance_types import Amounts, Flags
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.cluster_state import ClusterState, StateNode, is_view_unchanged, trim_common_pods
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model.core.pod import Pod


def find_changed_nodes(previous: ClusterState, current: ClusterState) -> list[int] | None:
    """Return the indices of the nodes whose pods changed, or None if anything else changed."""
    if (
        len(previous.nodes) != len(current.nodes)
        or previous.in_flight != current.in_flight
        or previous.templates != current.templates
        or not is_view_unchanged(current.view, previous.view)
    ):
        return None
    pairs = enumerate(zip(previous.nodes, current.nodes, strict=True))
    indices = [index for index, (before, state_node) in pairs if before is not state_node]
    is_same = all(_is_same_node(previous.nodes[index], current.nodes[index]) for index in indices)
    return indices if is_same else None


def _is_same_node(previous: StateNode, current: StateNode) -> bool:
    """Check that a node is unchanged for scheduling, apart from its pods.

    A node with nominated pods always counts as changed, since the arrays do not show the capacity
    that is reserved for them.
    """
    return (
        not (previous.nominated or current.nominated)
        and previous.name == current.name
        and previous.labels == current.labels
        and previous.sort_key == current.sort_key
        and filters.node_filter_inputs(previous) == filters.node_filter_inputs(current)
    )


class PodDelta(NamedTuple):
    """The pods added to and removed from one node."""

    node_index: int
    added: list[Pod]
    removed: list[Pod]


def diff_pods(
    previous: ClusterState, current: ClusterState, indices: Iterable[int]
) -> list[PodDelta]:
    deltas = []
    for index in indices:
        # A pod that has not changed is the same object in both.
        before, after = trim_common_pods(previous.nodes[index].pods, current.nodes[index].pods)
        old, new = {id(pod) for pod in before}, {id(pod) for pod in after}
        added = [pod for pod in after if id(pod) not in old]
        deltas.append(PodDelta(index, added, [pod for pod in before if id(pod) not in new]))
    return deltas


def filter_relevant_changes(
    packer: BinPacker,
    state: ClusterState,
    indices: Iterable[int],
    is_reschedulable: Callable[[Pod], bool],
) -> list[int]:
    """Return the nodes whose changes affect a simulation; most pod updates do not."""
    classes, usage_cache = packer.classes, packer.usage_cache

    def scheduling_key(pod: Pod) -> tuple[object, ...]:
        identity = (pod.key, pod.uid, pod.metadata.creation_timestamp)
        return (identity, classes.get_id(pod), usage_cache.for_pod(pod).used, is_reschedulable(pod))

    def differ(old: StateNode, new: StateNode) -> bool:
        if len(old.pods) != len(new.pods) or replace(old, pods=()) != replace(new, pods=()):
            return True
        pairs = zip(old.pods, new.pods, strict=True)
        return any(a is not b and scheduling_key(a) != scheduling_key(b) for a, b in pairs)

    return [index for index in indices if differ(packer.state.nodes[index], state.nodes[index])]


def has_columns_for(packer: BinPacker, pods: Iterable[Pod]) -> bool:
    """Check that the packer has a column for every resource that these pods request."""
    return set(collect_resource_names(packer.state, pods, packer.usage_cache.requests)) <= set(
        packer.columns
    )


def apply_deltas(packer: BinPacker, state: ClusterState, deltas: Iterable[PodDelta]) -> set[int]:
    """Update an idle ``packer`` to ``state``; return the ids of the changed topology groups.

    Only the pods in ``deltas`` may differ, and the packer must have columns for their requests.
    """
    packer.state = state
    classes, existing, tracker = packer.classes, packer.existing, packer.tracker
    classes.set_view(state.view)
    changed: dict[int, tuple[PodSignature, dict[int, int]]] = {}
    changed_groups: set[int] = set()
    nodes: dict[int, ExistingNode] = {}
    volumes_changed = False
    for index, added, removed in deltas:
        for pods, sign in ((removed, -1), (added, 1)):
            for signature in map(classes.get_signature, pods):
                _, by_node = changed.setdefault(signature.number, (signature, {}))
                by_node[index] = by_node.get(index, 0) + sign
        state_node, before = state.nodes[index], existing.nodes.get(index)
        has_volumes = any(pod.spec.volumes for pod in (*added, *removed))
        volumes_changed |= has_volumes
        node = None
        if (
            before
            and not has_volumes
            and state_node.volume_limits == before.state_node.volume_limits
        ):
            node = before.with_pod_changes(state_node, added, removed, packer.usage_cache)
        nodes[index] = node or ExistingNode(state_node, state.view, packer.usage_cache)
    existing.update_nodes(nodes, volumes_changed=volumes_changed)
    for signature, by_node in changed.values():
        nonzero = {index: delta for index, delta in by_node.items() if delta}
        if nonzero:
            tracker.register(signature)
            changed_groups |= set(tracker.update_signature(signature, nonzero))
            existing.update_signature(signature, nonzero)
    packer.first_fit.invalidate()
    return changed_groups


class CacheEntry(NamedTuple):
    """A result and what it depends on.

    ``removed`` has the indices of the removed nodes. ``attempts`` has each class that searched for
    a node, with the index that it got. ``group_ids`` are the topology groups that were read.
    ``anti_affinity_count`` is the number of known anti-affinity terms.
    """

    result: SchedulingResult
    removed: Sequence[int]
    attempts: Sequence[tuple[EquivalenceClass, int]]
    group_ids: Sequence[int]
    anti_affinity_count: int


def build_cache_entry(packer: BinPacker, result: SchedulingResult) -> CacheEntry:
    """Build the entry for a finished simulation, before it is undone."""
    tracker = packer.tracker
    group_ids = [group.number for group in tracker.active]
    return CacheEntry(
        result,
        list(packer.existing.removed),
        packer.attempts,
        group_ids,
        tracker.anti_affinity_count,
    )


def get_free_resources(existing: ExistingNodes, indices: Sequence[int]) -> Amounts:
    """Return these nodes' free resources between simulations; all -1 for an unusable node."""
    index = np.array(indices, dtype=np.int64)
    return np.where(existing.is_usable[index, None], existing.free[index], -1)


class StateDelta:
    """The difference between two states with the same nodes."""

    def __init__(
        self, packer: BinPacker, indices: Sequence[int], before: Amounts, group_ids: Collection[int]
    ) -> None:
        """Take the later state's ``packer``, and the changed node ``indices`` in ascending order.

        ``before`` is their earlier ``get_free_resources``; ``group_ids`` are the changed groups.
        """
        self._packer = packer
        self._indices = indices
        self._positions = {node_index: index for index, node_index in enumerate(indices)}
        self._free = np.stack([before.T, get_free_resources(packer.existing, indices).T])
        """The free resources, indexed by state (before, after), resource and changed node."""
        self._group_ids = frozenset(group_ids)
        self._usable: dict[int, Flags] = {}

    def preserves(self, entry: CacheEntry) -> bool:
        """Check that the entry's simulation would give the same result in the later state."""
        if (
            entry.anti_affinity_count != self._packer.tracker.anti_affinity_count
            or not self._group_ids.isdisjoint(entry.group_ids)
            or not self._positions.keys().isdisjoint(entry.removed)
        ):
            return False
        free = self._free
        for pod_class, index in entry.attempts if self._indices else ():
            scanned = len(self._indices) if index == NO_NODE else bisect_right(self._indices, index)
            if any(need.is_exclusive for need in pod_class.pod_info.volumes):
                # A pod on any node may have taken or released the ReadWriteOncePod PVC.
                return False
            if scanned and self._differs(pod_class, free[:, :, :scanned]):
                return False
            if index in self._positions:
                free = free.copy()
                free[:, :, self._positions[index]] -= pod_class.requests
        return True

    def _differs(self, pod_class: EquivalenceClass, free: Amounts) -> bool:
        """Check whether a scanned node may fit the class in only one of the states."""
        fit_before, fits_now = np.asarray((free >= pod_class.requests[:, None]).all(axis=1))
        # Host ports and attachments are not in the arrays, so any fitting node may differ.
        suspect = (
            fit_before | fits_now
            if pod_class.pod_info.exclusive_resources or pod_class.pod_info.volumes
            else fit_before ^ fits_now
        )
        if pod_class.node_filter_id not in self._usable:
            self._usable[pod_class.node_filter_id] = self._packer.existing.filter_nodes(pod_class)[
                list(self._indices)
            ]
        return bool((suspect & self._usable[pod_class.node_filter_id][: len(suspect)]).any())


class ResultCache:
    """The results for the current and previous state, keyed by the removed nodes' names."""

    def __init__(self) -> None:
        self.current: dict[frozenset[str], CacheEntry] = {}
        self._previous: dict[frozenset[str], CacheEntry] = {}
        self._delta: StateDelta | None = None

    def advance(self, delta: StateDelta) -> None:
        """Move to the next state, dropping entries that were not used in the current one."""
        self._previous, self.current, self._delta = self.current, {}, delta

    def lookup(self, removed: frozenset[str]) -> CacheEntry | None:
        """Return the previous state's entry if it is still valid."""
        entry = self._previous.pop(removed, None)
        return entry if entry and self._delta and self._delta.preserves(entry) else None
