"""The topology spread and inter-pod affinity filter of one pod class.

The reference scheduler recounts for every pod. Here the counts are incremental, and derived results
are cached until a count changes.
"""

from collections.abc import Iterable, Iterator

import msgspec
import numpy as np

from unmoor.engine.binpacking.instance_types import Counts, Flags
from unmoor.engine.binpacking.interning import TopologyDomains
from unmoor.engine.binpacking.topology_counts import TopologyGroup
from unmoor.engine.pods.pod_info import SpreadConstraint
from unmoor.engine.reasons import Constraint


class SpreadState(msgspec.Struct, frozen=True):
    """A spread constraint and its counts. New NodeClaims can be in the ``potential`` domains."""

    spread: SpreadConstraint
    group: TopologyGroup
    selects_self: bool
    potential: tuple[int, ...]

    @property
    def version(self) -> int:
        """A value that changes whenever the counts or the eligible domains may have changed."""
        presence = self.group.presence
        return self.group.version + (0 if presence is None else presence.version)


class AffinityState(msgspec.Struct, frozen=True):
    """The pod counts for a set of affinity terms. ``selects_self`` is true if the pod matches
    them.
    """

    groups: tuple[TopologyGroup, ...]
    selects_self: bool

    @property
    def can_bootstrap(self) -> bool:
        """Whether the affinity is waived because no pod matches yet and the pod matches itself."""
        return self.selects_self and not any(group.total for group in self.groups)


class TopologyFilter:
    """The topology constraints of the pod classes that differ only in size."""

    def __init__(
        self,
        spreads: Iterable[SpreadState],
        pod_affinity: Iterable[AffinityState],
        pod_anti_affinity: Iterable[TopologyGroup],
        watched: Iterable[TopologyGroup] = (),
    ) -> None:
        """``pod_anti_affinity`` counts both the pods that this class avoids and those that avoid
        it.

        ``watched`` are the groups of other pending pods' spread constraints that select this class.
        """
        self.watched = tuple(watched)
        self.spreads = tuple(spreads)
        self.pod_affinity = tuple(pod_affinity)
        self.pod_anti_affinity = tuple(pod_anti_affinity)
        self.groups = (
            *(spread.group for spread in self.spreads),
            *(group for affinity in self.pod_affinity for group in affinity.groups),
            *self.pod_anti_affinity,
        )
        presences = (spread.group.presence for spread in self.spreads)
        self._presences = [presence for presence in presences if presence is not None]
        by_key = {group.domains.key: group.domains for group in (*self.groups, *self.watched)}
        self.domains = tuple(by_key[key] for key in sorted(by_key))
        self._required_keys = {spread.group.domains.key for spread in self.spreads}
        self._required_keys |= {g.domains.key for a in self.pod_affinity for g in a.groups}
        self._pinned_keys = {spread.group.domains.key for spread in self.spreads}
        self._pinned_keys |= {group.domains.key for group in self.watched}
        self._allowed_cache: dict[str, tuple[int, Flags]] = {}
        self._min_count_cache: dict[int, tuple[int, int]] = {}

    @property
    def version(self) -> int:
        """A value that changes whenever a result may have changed."""
        total = 0
        for group in self.groups:
            total += group.version
        for presence in self._presences:
            total += presence.version
        return total

    def requires_label(self, key: str) -> bool:
        return key in self._required_keys

    def must_pin(self, key: str) -> bool:
        """Check whether a NodeClaim must be pinned to a single domain to take the pod."""
        if key in self._pinned_keys:
            return True
        return any(
            affinity.can_bootstrap and any(group.domains.key == key for group in affinity.groups)
            for affinity in self.pod_affinity
        )

    def rank(self, key: str, domain: int, name: str) -> tuple[int, str]:
        """Rank domains by fewest pods, as counted by the first spread constraint on this key."""
        for group in (*(spread.group for spread in self.spreads), *self.watched):
            if group.domains.key == key:
                group.grow()
                return (group.max_count(domain), name)
        return (0, name)

    def allowed(self, domains: TopologyDomains) -> Flags:
        """Return the mask of domains that satisfy all constraints."""
        version = self.version + domains.capacity
        cached = self._allowed_cache.get(domains.key)
        if cached is None or cached[0] != version:
            self._grow(domains)
            flags = self._apply_constraints(
                domains, slice(None), np.ones(domains.capacity, dtype=bool)
            )
            cached = self._allowed_cache[domains.key] = (version, flags)
        return cached[1]

    def filter_domains(self, domains: TopologyDomains, domain_ids: Counts) -> Flags:
        """Return whether each domain satisfies all constraints; -1 is a node without the label."""
        if domains.capacity < len(domain_ids):  # Cheaper for many nodes in few domains.
            mask = self.allowed(domains)[domain_ids]
        else:
            self._grow(domains)
            mask = self._apply_constraints(domains, domain_ids, domain_ids >= 0)
        mask[domain_ids < 0] = not self.requires_label(domains.key)
        return mask

    def allows_domain(self, domains: TopologyDomains, domain: int) -> bool:
        if domain < 0:
            return not self.requires_label(domains.key)
        self._grow(domains)
        # A pod on a NodeClaim that may still launch in several domains counts against spread and
        # anti-affinity in all of them, but satisfies affinity only where it is certain to be.
        for index, spread in enumerate(self.spreads):
            group = spread.group
            is_same_key = group.domains is domains
            if is_same_key and group.max_count(domain) > self._max_allowed(index):
                return False
        for affinity in self.pod_affinity:
            if not affinity.can_bootstrap:
                for group in affinity.groups:
                    if group.domains is domains and not group.certain[domain] > 0:
                        return False
        return not any(
            group.max_count(domain) for group in self.pod_anti_affinity if group.domains is domains
        )

    def find_violations(self, domains: TopologyDomains, domain: int) -> Iterator[Constraint]:
        """Yield the constraints because of which ``allows_domain`` is false."""
        parts = {
            Constraint.SPREAD: TopologyFilter(self.spreads, (), ()),
            Constraint.POD_AFFINITY: TopologyFilter((), self.pod_affinity, ()),
            Constraint.POD_ANTI_AFFINITY: TopologyFilter((), (), self.pod_anti_affinity),
        }
        return (name for name, part in parts.items() if not part.allows_domain(domains, domain))

    def _grow(self, domains: TopologyDomains) -> None:
        for group in self.groups:
            if group.domains is domains:
                group.grow()

    def _apply_constraints(
        self, domains: TopologyDomains, domain_ids: Counts | slice[None, None, None], mask: Flags
    ) -> Flags:
        for index, spread in enumerate(self.spreads):
            if spread.group.domains is domains:
                mask &= spread.group.max_counts(domain_ids) <= self._max_allowed(index)
        for affinity in self.pod_affinity:
            if not affinity.can_bootstrap:
                for group in affinity.groups:
                    if group.domains is domains:
                        mask &= group.certain[domain_ids] > 0
        for group in self.pod_anti_affinity:
            if group.domains is domains:
                mask &= group.max_counts(domain_ids) == 0
        return mask

    def _max_allowed(self, index: int) -> int:
        """Return the most pods that the target domain may already have under this constraint."""
        spread = self.spreads[index]
        return spread.spread.max_skew + self._min_count(index) - int(spread.selects_self)

    def _min_count(self, index: int) -> int:
        """Return the global minimum of a spread constraint."""
        spread = self.spreads[index]
        cached, version = self._min_count_cache.get(index), spread.version
        if cached is None or cached[0] != version:
            cached = self._min_count_cache[index] = (version, _compute_min_count(spread))
        return cached[1]


def _compute_min_count(spread: SpreadState) -> int:
    certain = spread.group.certain
    potential = [*map(certain.item, spread.potential)]
    if not all(potential):
        return 0  # A potential domain is empty.
    if len(potential) == len(spread.group.domains) >= max(spread.spread.min_domains, 1):
        return min(potential)  # No node or NodeClaim can add a domain.
    present = spread.group.present_domains()
    for domain in spread.potential:
        present[domain] = True
    counts = certain[present]
    return counts.item(counts.argmin()) if len(counts) >= max(spread.spread.min_domains, 1) else 0
