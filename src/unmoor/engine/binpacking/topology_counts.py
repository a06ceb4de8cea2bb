"""Incremental pod counts per topology domain, with one group per distinct constraint.

A group counts the nodes in each domain, the pods that are certainly in it, and the pods that may
end up in it because their NodeClaim is not launched yet. What a NodeClaim adds to the counts is
stored, so that it can be subtracted when the NodeClaim's possible domains shrink.

The domains of pending NodeClaims are computed lazily, for all NodeClaims at once. They are rarely
needed: if a NodeClaim could be launched in an empty domain, the global minimum is already zero.
"""

from collections.abc import Callable, Iterable

import numpy as np

from unmoor.engine.binpacking.instance_types import Counts, Flags
from unmoor.engine.binpacking.interning import MemoizedPredicate, TopologyDomains, pad_zeros
from unmoor.engine.binpacking.new_node_claims import Contribution, NewNodeClaims, PackedNodeClaim
from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate
from unmoor.engine.scheduling.pod_signatures import PodSignature
from unmoor.model import names

_EPOCH = 2**40
"""Larger than the number of changes in one simulation, so that versions never repeat."""


class NodeClaimPresence:
    """The pending NodeClaims that are eligible for one spread constraint."""

    def __init__(
        self,
        domains: TopologyDomains,
        required_labels: Iterable[TopologyDomains],
        matches_base: Callable[[NodeClaimTemplate | InFlightNodeClaim], bool] | None,
        matches_req_group: Callable[[int], bool] | None,
        matches_domain: Callable[[str], bool],
    ) -> None:
        """An eligible NodeClaim has all ``required_labels`` and passes each predicate that is not
        None.
        """
        self._in_domain = MemoizedPredicate(lambda number: matches_domain(domains.names[number]))
        self._domains = domains
        self._required_labels = tuple(
            label for label in required_labels if label.key != names.HOSTNAME
        )
        self._matches_base = matches_base
        self._by_base: MemoizedPredicate | None = None
        self._by_req_group = (
            None if matches_req_group is None else MemoizedPredicate(matches_req_group)
        )
        self._node_claims: NewNodeClaims
        self._epoch = 0
        self._cached: tuple[int, Flags] = (-1, np.zeros(0, dtype=bool))

    def begin(self, node_claims: NewNodeClaims) -> None:
        self._node_claims = node_claims
        self._epoch = node_claims.generation * _EPOCH
        matches = self._matches_base
        if matches is not None and self._by_base is None:
            self._by_base = MemoizedPredicate(lambda number: matches(node_claims.bases[number]))

    @property
    def depends_on_requirements(self) -> bool:
        """Whether eligibility also depends on a NodeClaim's other requirements."""
        return self._by_req_group is not None

    @property
    def has_node_claims(self) -> bool:
        return bool(self._node_claims.all)

    @property
    def version(self) -> int:
        """A value that changes whenever a result may have changed."""
        node_claims = self._node_claims
        total = self._epoch + len(node_claims.all)
        for label in self._required_labels:
            total += node_claims.domain_changes[label.key]
        return total if self._by_req_group is None else total + node_claims.requirement_changes

    def is_eligible(self, node_claim: PackedNodeClaim) -> bool:
        return (
            all(node_claim.domains[label.key] for label in self._required_labels)
            and (
                self._by_base is None
                or self._by_base.test(self._node_claims.get_base_id(node_claim))
            )
            and (self._by_req_group is None or self._by_req_group.test(node_claim.req_group.number))
        )

    def occupied_domains(self) -> Flags:
        """Return the domains that an eligible NodeClaim can be in."""
        version = self.version + self._domains.capacity
        if self._cached[0] != version:
            self._cached = (version, self._find_occupied())
        return self._cached[1]

    def _find_occupied(self) -> Flags:
        node_claims, eligible = self._node_claims, self._eligible_node_claims()
        if self._domains.key == names.HOSTNAME:
            occupied = node_claims.host_ids[: len(node_claims)][eligible]
        else:
            occupied = np.flatnonzero(node_claims.domain_table(self._domains)[eligible].any(axis=0))
            occupied = occupied[self._in_domain.test_all(occupied)]
        mask = np.zeros(self._domains.capacity, dtype=bool)
        mask[occupied] = True
        return mask

    def _eligible_node_claims(self) -> Flags:
        node_claims, count = self._node_claims, len(self._node_claims)
        mask: Flags = np.ones(count, dtype=bool)
        mask[node_claims.removed] = False
        for label in self._required_labels:
            mask &= np.any(node_claims.domain_table(label), axis=1)
        if self._by_base is not None:
            mask &= self._by_base.test_all(node_claims.base_ids[:count])
        if self._by_req_group is not None:
            mask &= self._by_req_group.test_all(node_claims.req_group_ids[:count])
        return mask


WeightFunc = Callable[[PodSignature], int]
"""Returns how many times a pod counts: 0 or 1, or more if it repeats an anti-affinity term."""
NO_CONTRIBUTION: Contribution = ((), 0)


class TopologyGroup:
    """Pod counts by domain for one constraint. ``version`` changes with every update."""

    def __init__(
        self,
        number: int,
        domains: TopologyDomains,
        weight: WeightFunc,
        presence: NodeClaimPresence | None,
    ) -> None:
        """Without ``presence``, pods count on every NodeClaim, and domains without pods are not
        tracked.
        """
        self.number = number
        self.domains = domains
        self.presence = presence
        self.compute_weight = weight
        self.weights: dict[int, int] = {}
        """The weight of each counted signature, by id."""
        self.certain: Counts = np.zeros(domains.capacity, dtype=np.int64)
        self.possible: Counts = _readonly_zeros(domains.capacity)
        """Pods that may be in one of several domains; allocated only once there is such a pod."""
        self.node_counts: Counts = _readonly_zeros(domains.capacity)
        """The eligible nodes by domain; maintained only for groups that have a ``presence``."""
        self.total = 0
        self.version = 0
        self.keys: frozenset[str] = frozenset((domains.key,))
        """The labels that decide whether and where a NodeClaim counts."""
        self.is_active = False
        """Whether the running simulation keeps this group current."""

    def grow(self) -> None:
        """Extend the arrays to cover newly added domains."""
        capacity = self.domains.capacity
        if capacity > len(self.certain):
            self.certain = pad_zeros(self.certain, capacity)
            self.possible = _grow_counts(self.possible, capacity)
            self.node_counts = _grow_counts(self.node_counts, capacity)

    def present_domains(self) -> Flags:
        """Return the domains that have an eligible node or NodeClaim, with or without pods."""
        mask: Flags = self.node_counts > 0
        if self.presence is not None and self.presence.has_node_claims:
            mask |= self.presence.occupied_domains()
        return mask

    def max_counts(self, domain_ids: Counts | slice[None, None, None]) -> Counts:
        """Return certain plus possible pods for each of these domains."""
        counts: Counts = self.certain[domain_ids]
        return counts + self.possible[domain_ids] if self.possible.flags.writeable else counts

    def max_count(self, domain: int) -> int:
        """Return certain plus possible pods for one domain."""
        return self.certain.item(domain) + self.possible.item(domain)

    def count_existing(self, node_domains: Counts, pod_nodes: Counts) -> None:
        """Reset the counts to those of the existing nodes.

        ``node_domains`` has each node's domain, -1 if it does not count. ``pod_nodes`` has the node
        index of each counted pod.
        """
        self.grow()
        size = self.domains.capacity + 1
        if self.presence is not None:
            self.node_counts = np.bincount(node_domains + 1, minlength=size)[1:]
        counts = np.bincount(node_domains[pod_nodes] + 1, minlength=size)
        self.certain, self.total = counts[1:], len(pod_nodes) - counts.item(0)
        self.version += 1

    def add(self, domain: int, pods: int) -> None:
        """Count pods in one known domain."""
        if domain >= len(self.certain):
            self.grow()
        self.certain[domain] += pods
        self.total += pods
        self.version += 1

    def add_nodes(self, domain_ids: Counts, sign: int) -> None:
        """Add or subtract one node in each of these domains."""
        self.grow()
        np.add.at(self.node_counts, domain_ids, sign)
        self.version += 1

    def replace(self, before: Contribution, after: Contribution) -> None:
        self._apply(before, -1)
        self._apply(after, 1)
        self.version += 1

    def _apply(self, contribution: Contribution, sign: int) -> None:
        domains, pods = contribution
        if domains and domains[-1] >= len(self.certain):
            self.grow()
        if len(domains) > 1 and not self.possible.flags.writeable:
            self.possible = np.zeros(len(self.certain), dtype=np.int64)
        counted = self.certain if len(domains) == 1 else self.possible
        for domain in domains:
            counted[domain] += sign * pods
        self.total += sign * pods * len(domains)


def _readonly_zeros(capacity: int) -> Counts:
    """Return a read-only array of zeros that takes constant memory."""
    return np.ndarray((capacity,), np.int64, buffer=bytes(8), strides=(0,))


def _grow_counts(counts: Counts, capacity: int) -> Counts:
    return pad_zeros(counts, capacity) if counts.flags.writeable else _readonly_zeros(capacity)
