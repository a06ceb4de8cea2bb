"""A vectorized approximation of kube-scheduler's default scoring that places large pods first.

It covers the scores that affect capacity: least allocated, balanced allocation, and default
spreading of an owner's pods over nodes and zones. As elsewhere in the engine, a pod's preferences
are treated as requirements and dropped one by one if it does not fit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from math import inf, log
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.first_fit import NO_NODE, FirstFit
from unmoor.engine.binpacking.instance_types import Counts, to_array
from unmoor.engine.binpacking.topology_filter import TopologyFilter
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.pods.size_class import size_class
from unmoor.model import names, resources
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import STATEFUL_SETS

Scores: TypeAlias = NDArray[np.float64]
OwnerPodCounts: TypeAlias = Mapping[str, Mapping[int, int]]
"""Pod counts by owner UID and node index."""
MAX_NODE_SCORE = 100.0
SPREAD_WEIGHT = 2
"""The weight of the spread score; the resource scores have weight 1."""
MAX_CACHED_COUNTS = 500_000
"""Caps the owners times the nodes for which pod counts are kept in arrays."""
DEFAULT_SKEWS = (2, 4)
"""``maxSkew - 1`` for kube-scheduler's default hostname and zone spread constraints."""


def count_pods_by_owner(nodes: Iterable[StateNode]) -> OwnerPodCounts:
    counts: dict[str, dict[int, int]] = {}
    for index, node in enumerate(nodes):
        for pod in node.pods:
            owner = pod.metadata.controller
            if owner is not None and not pod.is_deleting:
                by_node = counts.setdefault(owner.uid, {})
                by_node[index] = by_node.get(index, 0) + 1
    return counts


class ApproximateScorer:
    """Chooses nodes by score during one simulation."""

    def __init__(
        self,
        existing: ExistingNodes,
        first_fit: FirstFit,
        columns: tuple[str, ...],
        owner_counts: OwnerPodCounts,
    ) -> None:
        """Start from ``owner_counts``, the counts before any pod is placed."""
        self._existing, self._first_fit = existing, first_fit
        self._columns = [columns.index(name) for name in (resources.CPU, resources.MEMORY)]
        nodes = existing.state_nodes
        allocatable = np.maximum(to_array([node.allocatable for node in nodes], columns), 1)
        self._allocatable = [allocatable[:, column].astype(np.float64) for column in self._columns]
        zones = {zone: index for index, zone in enumerate(dict.fromkeys(map(_get_zone, nodes)))}
        self._zones = np.array([zones[_get_zone(node)] for node in nodes], dtype=np.int64)
        self._zone_count = len(zones)
        self._owner_counts = owner_counts
        self._placed_counts: dict[str, dict[int, int]] = {}
        self._siblings: dict[str, tuple[Scores, Scores]] = {}

    def queue_key(self, pod: Pod, pod_info: PodInfo) -> tuple[object, ...]:
        """Sort largest first; among equals, StatefulSet pods last, as they are recreated later."""
        owner = pod.metadata.controller
        is_stateful = owner is not None and owner.qualified_kind == STATEFUL_SETS.kind
        return (-size_class(pod, pod_info.requests), is_stateful, pod.key)

    def choose(self, pod_class: EquivalenceClass, pod: Pod, topology: TopologyFilter) -> int:
        """Return the index of the node that kube-scheduler would choose, or NO_NODE."""
        indices = self._first_fit.find_all(pod_class, topology)
        for index in (
            self._best_first(pod_class, pod, indices) if len(indices) > 1 else indices.tolist()
        ):
            if self._first_fit.can_reserve(index, pod_class):
                owner = pod.metadata.controller
                if owner is not None:
                    by_node = self._placed_counts.setdefault(owner.uid, {})
                    by_node[index] = by_node.get(index, 0) + 1
                    if (siblings := self._siblings.get(owner.uid)) is not None:
                        siblings[0][index] += 1
                        siblings[1][self._zones.item(index)] += 1
                return index
        return NO_NODE

    def _best_first(self, pod_class: EquivalenceClass, pod: Pod, indices: Counts) -> Iterator[int]:
        free = self._existing.free
        free_after, free_before = [], []
        for column, allocatable in zip(self._columns, self._allocatable, strict=True):
            total, available = allocatable[indices], free[:, column][indices]
            free_before.append(available / total)
            free_after.append((available - pod_class.requests[column]) / total)
        score = MAX_NODE_SCORE / 2 * (free_after[0] + free_after[1])
        score += (
            MAX_NODE_SCORE
            / 4
            * (np.abs(free_before[0] - free_before[1]) - np.abs(free_after[0] - free_after[1]))
        )
        score += SPREAD_WEIGHT * self._spread_scores(pod, indices)
        for _ in range(len(indices)):
            best = int(score.argmax())
            yield int(indices[best])
            score[best] = -inf

    def _spread_scores(self, pod: Pod, indices: Counts) -> Scores | float:
        """Score 100 for the nodes with the fewest pods of this owner; a scalar if all nodes tie."""
        owner = pod.metadata.controller
        if owner is None or pod.spec.topology_spread_constraints:
            return 0.0
        on_node, in_zone = self._count_siblings(owner.uid)
        if not np.count_nonzero(in_zone):
            return MAX_NODE_SCORE
        zones = self._zones[indices]
        zone_count = np.count_nonzero(np.bincount(zones, minlength=self._zone_count))
        raw = (
            on_node[indices] * log(len(indices) + 2)
            + in_zone[zones] * log(zone_count + 2)
            + sum(DEFAULT_SKEWS)
        )
        max_raw = raw.item(raw.argmax())
        scores: Scores = MAX_NODE_SCORE * (max_raw + raw.item(raw.argmin()) - raw) / max_raw
        return scores

    def _count_siblings(self, owner_uid: str) -> tuple[Scores, Scores]:
        """Return the number of the owner's pods on each node and in each zone."""
        if owner_uid not in self._siblings:
            if len(self._siblings) * self._existing.count > MAX_CACHED_COUNTS:
                self._siblings.clear()
            on_node, in_zone = np.zeros(self._existing.count), np.zeros(self._zone_count)
            for counts in (self._owner_counts, self._placed_counts):
                for index, count in counts.get(owner_uid, {}).items():
                    if index not in self._existing.removed:
                        on_node[index] += count
                        in_zone[self._zones.item(index)] += count
            self._siblings[owner_uid] = on_node, in_zone
        return self._siblings[owner_uid]


class BatchScorer(ApproximateScorer):
    """Chooses nodes by score for pods whose owners are evicted in batches."""

    def set_order(self, batches: Mapping[str, int], seed: int) -> None:
        """``batches`` is keyed by owner UID. Each ``seed`` orders equal pods differently."""
        self._batches, self._seed = batches, seed

    def queue_key(self, pod: Pod, pod_info: PodInfo) -> tuple[object, ...]:
        owner = pod.metadata.controller
        batch = self._batches.get(owner.uid, inf) if owner is not None else inf
        *size, key = super().queue_key(pod, pod_info)
        return (batch, *size, sha256(f"{self._seed}/{key}".encode()).digest(), key)


def _get_zone(node: StateNode) -> str:
    return node.labels.get(names.ZONE, "")
