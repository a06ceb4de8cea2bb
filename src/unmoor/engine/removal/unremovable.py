"""Finds the nodes that certainly cannot be emptied, for all nodes at once.

A node is unremovable if one of its pods fits nowhere, wherever the others go: the pod is invalid,
no other node or new NodeClaim fits it, or every domain with capacity would exceed maxSkew. The skew
check assumes that each other moved pod raises the global minimum by one, which is the best case. A
node that is not reported may still be unremovable.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

import msgspec
import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.existing_nodes import ExistingNodes
from unmoor.engine.binpacking.instance_types import Counts, Flags
from unmoor.engine.binpacking.interning import TopologyDomains
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.binpacking.topology_filter import SpreadState
from unmoor.engine.pods.pod_info import max_relaxation
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.scheduling import filters
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

MAX_DOMAINS = 64
"""Spread constraints with more domains (usually hostnames) are left to the simulation."""
MIN_FEASIBLE_NODES = 2
"""With this many feasible nodes, one remains when the pod's own node is removed."""
_INFINITY = 2**40
NO_DESTINATION = FilterFailure(Constraint.RESOURCES, "", "fits no other node and no new node")
"""Stands for any constraint that keeps a pod off all other nodes, since none is diagnosed here."""


class BlockingPod(msgspec.Struct, frozen=True):
    """A pod that prevents the removal of its node, and why."""

    pod: Key
    failure: FilterFailure


class _ClassState(msgspec.Struct, gc=False):
    """A class of reschedulable pods and its cached evaluation.

    ``pods_by_node`` has the first such pod on each node. ``blocked`` tells by node index why the
    pod cannot leave that node, and is None until it is evaluated. ``pod_class`` is the class at the
    relaxation level that was evaluated last. ``feasible`` has a few nodes with capacity in each
    spread domain. ``group_ids`` are the topology groups that were read.

    A pod that is not blocked needs no new evaluation until those groups or the capacity of those
    nodes change.
    """

    sample: Pod
    pods_by_node: dict[int, Pod]
    blocked: dict[int, FilterFailure] | None = None
    pod_class: EquivalenceClass | None = None
    feasible: tuple[int, ...] = ()
    group_ids: frozenset[int] = frozenset()


class UnremovableNodes:
    """Tracks unremovable nodes while only pods change.

    A class is reevaluated when one of its feasible nodes fills up, when one of its topology groups
    changes, or, if it was blocked, when a changed node has capacity for it.
    """

    def __init__(self) -> None:
        self._classes: dict[int, _ClassState] = {}
        self._classes_by_node: dict[int, list[int]] = {}
        self._pod_counts: dict[int, int] = {}

    def is_tracked(self, node_index: int) -> bool:
        return node_index in self._classes_by_node

    def evaluate(self, packer: BinPacker, indices: Collection[int]) -> dict[int, BlockingPod]:
        """Return which of these tracked nodes are unremovable. Call only between simulations."""
        packer.begin(())
        try:
            evaluator = _Evaluator(packer, self._pod_counts)
            for entry in self._classes.values():
                if entry.blocked is None:
                    evaluator.evaluate(entry)
        finally:
            packer.undo()
        results = ((node_index, self._first_blocking_pod(node_index)) for node_index in indices)
        return {node_index: blocking for node_index, blocking in results if blocking is not None}

    def add(self, packer: BinPacker, node_index: int, pods: Sequence[Pod]) -> None:
        """Track a node's reschedulable pods until ``update`` reports a change to it."""
        self._pod_counts[node_index] = len(pods)
        numbers = self._classes_by_node[node_index] = []
        for pod in pods:
            number = packer.classes.get_id(pod)
            entry = self._classes.get(number)
            if entry is None:
                entry = self._classes[number] = _ClassState(pod, {})
            if node_index in entry.pods_by_node:
                continue
            entry.pods_by_node[node_index] = pod
            numbers.append(number)
            entry.blocked = (
                None
                if entry.group_ids or len(entry.feasible) < MIN_FEASIBLE_NODES
                else entry.blocked
            )

    def update(
        self, packer: BinPacker, indices: Collection[int], group_ids: Collection[int]
    ) -> None:
        """Invalidate what depends on these changed nodes and topology groups."""
        changed = sorted(indices)
        for node_index in changed:
            for number in self._classes_by_node.pop(node_index, ()):
                self._untrack(number, node_index)
            self._pod_counts.pop(node_index, None)
        for entry in self._classes.values():
            if not entry.group_ids.isdisjoint(group_ids) or self._may_be_unblocked(
                packer, entry, changed
            ):
                entry.blocked = None
        for entry in self._lost_feasible_node(packer.existing, set(changed)):
            entry.blocked = None

    def _untrack(self, number: int, node_index: int) -> None:
        entry = self._classes[number]
        removed = entry.pods_by_node.pop(node_index)
        if entry.blocked:
            entry.blocked.pop(node_index, None)
        if not entry.pods_by_node:
            del self._classes[number]
        elif entry.sample is removed:
            entry.sample = next(iter(entry.pods_by_node.values()))

    @staticmethod
    def _may_be_unblocked(packer: BinPacker, entry: _ClassState, indices: list[int]) -> bool:
        if not entry.blocked or entry.pod_class is None:
            return False  # An invalid pod stays invalid.
        if entry.group_ids or not set(entry.feasible).isdisjoint(indices):
            return True
        return bool(packer.existing.fit_initially(entry.pod_class)[indices].any())

    def _lost_feasible_node(
        self, existing: ExistingNodes, indices: Collection[int]
    ) -> Iterator[_ClassState]:
        """Yield the classes for which a recorded feasible node has no capacity any more."""
        pairs = [
            (entry, entry.pod_class.requests, index)
            for entry in self._classes.values()
            if entry.blocked is not None and entry.pod_class is not None
            for index in entry.feasible
            if index in indices
        ]
        if pairs:
            requests = np.stack([request for _, request, _ in pairs])
            index = [index for _, _, index in pairs]
            lost = np.flatnonzero(~existing.fit_initially_at(index, requests))
            yield from (pairs[number][0] for number in lost.tolist())

    def _first_blocking_pod(self, node_index: int) -> BlockingPod | None:
        """Pick the first pod by name, so that the result is independent of order."""
        blocked = [
            BlockingPod(entry.pods_by_node[node_index].key, entry.blocked[node_index])
            for entry in map(self._classes.__getitem__, self._classes_by_node[node_index])
            if entry.blocked and node_index in entry.blocked
        ]
        return min(blocked, key=lambda blocking: blocking.pod, default=None)


class _Evaluator:
    """Finds the nodes that a pod class cannot leave.

    ``pod_counts`` is the number of reschedulable pods by node index.
    """

    def __init__(self, packer: BinPacker, pod_counts: Mapping[int, int]) -> None:
        self._packer = packer
        self._pod_counts = pod_counts

    def evaluate(self, entry: _ClassState) -> None:
        """Find the nodes where the class is blocked, first with all preferences, then with none."""
        packer, pod = self._packer, entry.sample
        pod_class = packer.classes.get(pod, 0)
        if failures := filters.prefilter_pod(pod_class.pod_info):
            entry.blocked, entry.pod_class = dict.fromkeys(entry.pods_by_node, failures[0]), None
            return
        entry.pod_class, entry.blocked = (
            pod_class,
            self._find_blocked(pod_class, list(entry.pods_by_node)),
        )
        if entry.blocked and (
            pod_class.pod_info.preferred_term is not None or packer.has_soft_taints
        ):
            last = max_relaxation(pod, has_soft_taints=packer.has_soft_taints)
            entry.pod_class = packer.classes.get(pod, last)
            entry.blocked = self._find_blocked(entry.pod_class, list(entry.blocked))
        spreads = self._spreads(entry.pod_class)
        entry.group_ids = frozenset(spread.group.number for spread in spreads)
        entry.feasible = self._sample_feasible(entry.pod_class, spreads)

    def _find_blocked(
        self, pod_class: EquivalenceClass, indices: list[int]
    ) -> dict[int, FilterFailure]:
        head = self._packer.first_fit.get_head(pod_class)
        without_node = [index for index in indices if set(head[:MIN_FEASIBLE_NODES]) <= {index}]
        failures = dict.fromkeys(
            [] if without_node and self._fits_node_claim(pod_class) else without_node,
            NO_DESTINATION,
        )
        remaining = np.array([index for index in indices if index not in failures], dtype=np.int64)
        for spread in self._spreads(pod_class) if len(remaining) else ():
            blocked = remaining[~self._has_valid_domain(pod_class, spread, remaining)]
            message = "every domain with capacity would exceed maxSkew"
            failure = FilterFailure(Constraint.SPREAD, spread.spread.key, message)
            failures |= dict.fromkeys(blocked.tolist(), failure)
        return failures

    def _spreads(self, pod_class: EquivalenceClass) -> list[SpreadState]:
        is_spread = any(spread.is_hard for spread in pod_class.pod_info.spreads)
        return [
            *filter(
                self._is_checkable,
                self._packer.get_topology(pod_class).spreads if is_spread else (),
            )
        ]

    def _sample_feasible(
        self, pod_class: EquivalenceClass, spreads: Sequence[SpreadState]
    ) -> tuple[int, ...]:
        """Return a few nodes with capacity: two per domain, since one may be the pod's own."""
        indices = self._packer.first_fit.get_head(pod_class)[:MIN_FEASIBLE_NODES]
        fitting = (
            np.flatnonzero(self._packer.existing.fit_initially(pod_class)) if spreads else indices
        )
        for spread in spreads:
            domain_ids = self._packer.existing.domain_ids(spread.group.domains)[fitting]
            for domain_id in np.unique(domain_ids).tolist():
                indices += fitting[domain_ids == domain_id][:MIN_FEASIBLE_NODES].tolist()
        return tuple(dict.fromkeys(indices))

    def _is_checkable(self, spread: SpreadState) -> bool:
        """Check whether the constraint can be evaluated without a simulation.

        It must be hard, have few domains, and count the same nodes whichever preferences are
        dropped.
        """
        is_same = not (spread.spread.honors_taints and self._packer.has_soft_taints)
        return spread.spread.is_hard and is_same and spread.group.domains.capacity <= MAX_DOMAINS

    def _fits_node_claim(self, pod_class: EquivalenceClass) -> bool:
        packer = self._packer
        return any(True for _ in packer.launch_options(pod_class)) or bool(
            self._match_in_flight(pod_class).any()
        )

    def _in_flight_domains(self, pod_class: EquivalenceClass, domains: TopologyDomains) -> set[int]:
        """Return the possible domains of the in-flight NodeClaims that may fit the class."""
        req_groups = self._packer.req_groups
        domain_ids: set[int] = set()
        seen: set[tuple[int, int, bytes]] = set()
        is_host = domains.key == names.HOSTNAME
        for index in np.flatnonzero(self._match_in_flight(pod_class)).tolist():
            node_claim = self._packer.node_claims.all[index]
            key = (
                node_claim.host_id if is_host else -1,
                node_claim.req_group.number,
                node_claim.flags.tobytes(),
            )
            for alt in pod_class.pod_info.strict_alternatives if key not in seen else ():
                req_group = req_groups.intersect(
                    node_claim.req_group, req_groups.intern_alternative(alt), alt
                )
                if req_group is not None:
                    flags = node_claim.flags & req_group.types
                    domain_ids.update(
                        (node_claim.host_id,) if is_host else req_group.domains(domains, flags)
                    )
            seen.add(key)
        return domain_ids

    def _match_in_flight(self, pod_class: EquivalenceClass) -> Flags:
        """Return which in-flight NodeClaims may fit the class; there are no false negatives."""
        packer = self._packer
        if not len(packer.node_claims):
            return np.zeros(0, dtype=bool)
        tolerated = [packer.fitter.tolerates(pod_class, m.base) for m in packer.node_claims.all]
        mask: Flags = (
            packer.node_claims.may_fit(pod_class)
            & packer.compatible_node_claims(pod_class)
            & np.array(tolerated)
        )
        return mask

    def _has_valid_domain(
        self, pod_class: EquivalenceClass, spread: SpreadState, indices: Counts
    ) -> Flags:
        """Return, per removed node, whether some domain has capacity and stays within maxSkew."""
        existing, tracker, group = self._packer.existing, self._packer.tracker, spread.group
        group.grow()
        domain_ids, size = existing.domain_ids(group.domains), group.domains.capacity
        fitting = existing.fit_initially(pod_class)
        eligible = tracker.eligible_nodes(group) & (domain_ids >= 0)
        removed_pods = tracker.count_by_node(group)[indices]
        own_domain, index = domain_ids[indices], np.arange(len(indices))
        is_counted = eligible[indices]
        pods = np.repeat(group.certain[None, :size], len(indices), axis=0)
        pods[index, own_domain] -= np.where(is_counted, removed_pods, 0)
        node_counts = np.repeat(group.node_counts[None, :size], len(indices), axis=0)
        node_counts[index, own_domain] -= is_counted
        present = node_counts > 0
        if group.presence is not None and len(self._packer.node_claims):
            # An in-flight NodeClaim loses a possible domain only when it gets a pod. A domain
            # therefore stays present if it has more such NodeClaims than there are moved pods.
            pod_counts = np.array([self._pod_counts[node_index] for node_index in indices.tolist()])
            present |= group.presence.count_by_domain()[None, :size] > pod_counts[:, None]
        present[:, list(spread.potential)] = True
        # The other moved pods can raise the minimum by at most their number, and lower nothing.
        others = removed_pods - min(group.weight(pod_class.signature), 1)
        min_count = np.where(present, pods, _INFINITY).min(axis=1) + np.maximum(others, 0)
        within_skew = (
            pods + int(spread.selects_self) <= (min_count + spread.spread.max_skew)[:, None]
        )
        feasible = np.bincount(domain_ids[fitting & (domain_ids >= 0)], minlength=size)
        feasible = np.repeat(feasible[None, :], len(indices), axis=0)
        feasible[index, own_domain] -= fitting[indices] & (own_domain >= 0)
        has_capacity = feasible > 0
        has_capacity[:, list(spread.potential)] = True
        has_capacity[:, sorted(self._in_flight_domains(pod_class, group.domains))] = True
        return np.asarray((within_skew & has_capacity).any(axis=1))
