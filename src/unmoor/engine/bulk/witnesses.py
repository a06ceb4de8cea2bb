"""The result cache."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Sequence
from typing import NamedTuple

import numpy as np

from unmoor.engine.bulk.crowd import EquivalenceClass
from unmoor.engine.bulk.finding import NO_NODE
from unmoor.engine.bulk.greedy import BinPacker
from unmoor.engine.bulk.ground import ExistingNodes
from unmoor.engine.bulk.shapes import Amounts, Flags
from unmoor.engine.plan import SchedulingResult


class CacheEntry(NamedTuple):
    """A result and what it depends on.

    ``removed``: the indices of the removed nodes.
    ``attempts``: each class that searched for a node, with the index that it got.
    ``group_ids``: the topology groups that were read.
    ``anti_affinity_count``: the number of known anti-affinity terms.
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
        """By state, resource and changed node."""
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
        for pod_class, node_index in entry.attempts if self._indices else ():
            scanned = (
                len(self._indices)
                if node_index == NO_NODE
                else bisect_right(self._indices, node_index)
            )
            if any(need.is_exclusive for need in pod_class.pod_info.volumes):
                return False  # A pod on any node may have taken or released the claim.
            if scanned and self._differs(pod_class, free[:, :, :scanned]):
                return False
            if node_index in self._positions:
                free = free.copy()
                free[:, :, self._positions[node_index]] -= pod_class.requests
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
        """Start empty."""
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
