"""New and in-flight NodeClaims as arrays, with an upper bound on their free resources.

``max_free`` is the per-resource maximum over a NodeClaim's types. A pod that exceeds it fits no
type; a pod within it still needs an exact check.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from copy import copy

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Counts,
    Flags,
    InstanceTypeTable,
    RequirementGroup,
)
from unmoor.engine.binpacking.interning import TopologyDomains
from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate
from unmoor.engine.pods.exclusive_resources import ExclusiveResource
from unmoor.engine.pods.volumes import VolumeRequirement, get_mounts
from unmoor.engine.scheduling.nodes import PendingNodeClaim
from unmoor.model.core.pod import Pod

Contribution = tuple[tuple[int, ...], int]
"""What a NodeClaim adds to a topology group: its possible domains, if any, and its pod count."""
_POD_COUNT_FACTOR = 2**32
"""Exceeds any NodeClaim index, so that pod count and index pack into one sort key."""
_EXCLUDED = 2**62


MAX_BITSET_DOMAINS = 62
"""This many domains fit into one integer, which compares much faster than a row of flags."""


def to_bitset(domains: Iterable[int]) -> int:
    """Return the domains as a bitset, dropping ids from MAX_BITSET_DOMAINS on."""
    return sum(1 << domain for domain in domains if domain < MAX_BITSET_DOMAINS)


class PackedNodeClaim:
    """A new or in-flight NodeClaim during bin packing.

    ``flags`` is the mask of the instance types that still fit. ``allowed_types`` is the mask of
    those that NodePool and volume limits permit; the cost optimizer chooses among them.
    """

    def __init__(
        self,
        name: str,
        base: NodeClaimTemplate | InFlightNodeClaim,
        req_group: RequirementGroup,
        flags: Flags,
        requests: Amounts,
    ) -> None:
        """Start without pods; ``requests`` is the DaemonSet overhead."""
        self.name = name
        self.base = base
        self.req_group = req_group
        self.flags = flags
        self.allowed_types = flags
        self.requests = requests
        self.pod_classes: list[EquivalenceClass] = []
        self.pods: list[Pod] = []
        self.exclusive_resources: list[ExclusiveResource] = list(base.exclusive_resources)
        self.volumes: tuple[VolumeRequirement, ...] = ()
        self.pod_counts: dict[int, int] = {}
        self.contributions: dict[int, Contribution] = {}
        self.domains: dict[str, tuple[int, ...]] = {}
        self.host_id = 0
        self.is_removed = False

    def copy(self) -> PackedNodeClaim:
        """Return a copy that can take pods independently."""
        clone = copy(self)
        clone.pod_classes = list(self.pod_classes)
        clone.pods = list(self.pods)
        clone.exclusive_resources = list(self.exclusive_resources)
        clone.pod_counts, clone.contributions = dict(self.pod_counts), dict(self.contributions)
        clone.domains = dict(self.domains)
        return clone

    @property
    def is_in_flight(self) -> bool:
        """Whether the NodeClaim object already exists."""
        return isinstance(self.base, InFlightNodeClaim)

    def get_requests_with(self, pod_class: EquivalenceClass) -> Amounts:
        """Return the requests once a pod of the class and its mount pods are added."""
        if not pod_class.mount_requests:  # The common case.
            return self.requests + pod_class.requests
        return self.requests + pod_class.get_added_requests(get_mounts(self.volumes))

    def to_pending_node_claim(self, types: InstanceTypeTable) -> PendingNodeClaim:
        pending = PendingNodeClaim(self.name, self.base, types.select(self.flags))
        for pod_class, pod in zip(self.pod_classes, self.pods, strict=True):
            pending.add_pod(pod_class.pod_info, self.req_group.requirements, pending.types)
            pending.pods[-1] = pod
        return pending


class NewNodeClaims:
    """The NodeClaims of one simulation, in the order in which they were added.

    In-flight NodeClaims come first, and remain after ``undo``.
    """

    def __init__(self, types: InstanceTypeTable, columns: int) -> None:
        self.types = types
        self.all: list[PackedNodeClaim] = []
        self.in_flight_count = 0
        self.max_free: Amounts = np.zeros((columns, 16), dtype=np.int64)
        """Indexed by resource, then NodeClaim, so that comparisons run over contiguous memory."""
        self.order: Counts = np.zeros(16, dtype=np.int64)
        """Sort keys: fewest pods first, then oldest."""
        self.req_group_ids: Counts = np.zeros(16, dtype=np.int64)
        self.host_ids: Counts = np.zeros(16, dtype=np.int64)
        self.base_ids: Counts = np.zeros(16, dtype=np.int64)
        self.bases: list[NodeClaimTemplate | InFlightNodeClaim] = []
        """Indexed by ``base_ids``."""
        self.requirement_changes = 0
        """How often any NodeClaim's requirement group has changed."""
        self.domain_changes: Counter[str] = Counter()
        """By label, how often any NodeClaim's possible domains have changed."""
        self.generation = 0
        """Incremented when NodeClaims are removed or restored."""
        self._id_by_base: dict[int, int] = {}
        self._tables: dict[str, tuple[TopologyDomains, Flags]] = {}
        self._bits: dict[str, Counts] = {}
        self._saved: dict[int, PackedNodeClaim] = {}

    def __len__(self) -> int:
        return len(self.all)

    @property
    def new_count(self) -> int:
        return len(self.all) - self.in_flight_count

    def add(self, node_claim: PackedNodeClaim) -> int:
        """Add a NodeClaim and return its index."""
        index = len(self.all)
        self.all.append(node_claim)
        self.in_flight_count += node_claim.is_in_flight
        if index >= len(self.order):
            self._grow()
        self.host_ids[index] = node_claim.host_id
        self.base_ids[index] = self.get_base_id(node_claim)
        self.refresh(index)
        return index

    def get_mutable(self, index: int) -> PackedNodeClaim:
        """Return a NodeClaim to modify. An in-flight one is copied so that ``undo`` can restore
        it.
        """
        node_claim = self.all[index]
        if index < self.in_flight_count and index not in self._saved:
            self._saved[index] = node_claim
            node_claim = self.all[index] = node_claim.copy()
        return node_claim

    def remove(self, names: Collection[str]) -> None:
        """Remove these in-flight NodeClaims until ``undo``."""
        for index in range(self.in_flight_count if names else 0):
            if self.all[index].name in names:
                node_claim = self.get_mutable(index)
                node_claim.is_removed = True
                self.generation += 1
                node_claim.flags = np.zeros_like(node_claim.flags)
                self.refresh(index)

    @property
    def removed(self) -> list[int]:
        """The indices of the NodeClaims removed in this simulation."""
        return [index for index in self._saved if self.all[index].is_removed]

    def changed(self) -> list[PackedNodeClaim]:
        """Return the NodeClaims that this simulation has modified or added."""
        return [self.all[index] for index in self._saved] + self.all[self.in_flight_count :]

    def undo(self) -> None:
        """Drop the new NodeClaims and restore the in-flight ones."""
        self.generation += bool(self.new_count or self._saved)
        del self.all[self.in_flight_count :]
        for index, node_claim in self._saved.items():
            self.all[index] = node_claim
            node_claim.domains.clear()
            self.refresh(index)
        self._saved = {}

    def get_base_id(self, node_claim: PackedNodeClaim) -> int:
        key = id(node_claim.base)
        if key not in self._id_by_base:
            self._id_by_base[key] = len(self.bases)
            self.bases.append(node_claim.base)
        return self._id_by_base[key]

    def _grow(self) -> None:
        padding = len(self.order)
        self.max_free = np.pad(self.max_free, ((0, 0), (0, padding)))
        self.order = np.pad(self.order, (0, padding))
        self.req_group_ids = np.pad(self.req_group_ids, (0, padding))
        self.host_ids = np.pad(self.host_ids, (0, padding))
        self.base_ids = np.pad(self.base_ids, (0, padding))
        for key, (domains, table) in self._tables.items():
            self._tables[key] = (domains, np.pad(table, ((0, padding), (0, 0))))
            self._bits[key] = np.pad(self._bits[key], (0, padding))

    def refresh(self, index: int) -> list[str]:
        """Recompute a NodeClaim's array entries; return the labels whose domains changed."""
        node_claim = self.all[index]
        self.max_free[:, index] = self.types.max_allocatable(node_claim.flags) - node_claim.requests
        changed = []
        self.order[index] = len(node_claim.pods) * _POD_COUNT_FACTOR + index
        if self.req_group_ids[index] != node_claim.req_group.number:
            self.req_group_ids[index] = node_claim.req_group.number
            self.requirement_changes += 1
        for key, (domains, table) in self._tables.items():
            domain_ids = node_claim.req_group.domains(domains, node_claim.flags)
            if node_claim.domains.get(key) == domain_ids:
                continue
            node_claim.domains[key] = domain_ids
            changed.append(key)
            self.domain_changes[key] += 1
            if table.shape[1] < domains.capacity:
                table = np.pad(table, ((0, 0), (0, domains.capacity - table.shape[1])))  # noqa: PLW2901
                self._tables[key] = (domains, table)
            table[index] = False
            table[index, list(domain_ids)] = True
            self._bits[key][index] = to_bitset(domain_ids)
        return changed

    def domains(self, key: str) -> TopologyDomains:
        return self._tables[key][0]

    def domain_table(self, domains: TopologyDomains) -> Flags:
        """Return the table of NodeClaims by possible domains, and track this label from now on."""
        entry = self._tables.get(domains.key)
        if entry is None:
            table = np.zeros((len(self.order), domains.capacity), dtype=bool)
            self._tables[domains.key] = (domains, table)
            self._bits[domains.key] = np.zeros(len(self.order), dtype=np.int64)
            for index in range(len(self.all)):
                self.refresh(index)
            entry = self._tables[domains.key]
        return entry[1][: len(self.all)]

    def match_domains(
        self, domains: TopologyDomains, allowed: Flags, *, or_unlabeled: bool
    ) -> Flags:
        """Return which NodeClaims can be in an allowed domain.

        With ``or_unlabeled``, NodeClaims that lack the label match too.
        """
        table = self.domain_table(domains)
        if domains.capacity > MAX_BITSET_DOMAINS:
            mask: Flags = np.any(table & allowed[: table.shape[1]], axis=1)
            return mask | ~np.any(table, axis=1) if or_unlabeled else mask
        bits = self._bits[domains.key][: len(self.all)]
        allowed_bits = int.from_bytes(np.packbits(allowed, bitorder="little").tobytes(), "little")
        flags: Flags = (bits & allowed_bits) != 0
        return flags | (bits == 0) if or_unlabeled else flags

    def may_fit(self, pod_class: EquivalenceClass) -> Flags:
        """Return which NodeClaims may have capacity; there are no false negatives."""
        count, mask = len(self.all), None
        for column, amount in pod_class.nonzero_requests:
            enough: Flags = self.max_free[column, :count] >= amount
            mask = enough if mask is None else np.logical_and(mask, enough, out=mask)
        return np.ones(count, dtype=bool) if mask is None else mask

    def emptiest_first(self, flags: Flags) -> Iterator[int]:
        """Yield the indices of the flagged NodeClaims, fewest pods first, then oldest."""
        order = np.where(flags, self.order[: len(self.all)], _EXCLUDED)
        while True:
            index = int(order.argmin())
            if order[index] == _EXCLUDED:
                return
            yield index
            order[index] = _EXCLUDED
