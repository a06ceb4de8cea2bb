"""Instance types as arrays, with their prices and interned requirement groups.

A requirement group is a set of requirements, interned by content. Its compatible, available types
are a boolean mask, and its possible topology domains are a table of types by domains. Masks, tables
and the price order are computed once per group, per label value rather than per type.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from functools import cached_property

import numpy as np
import numpy.typing as npt

from unmoor.engine.binpacking.interning import Interner, TopologyDomains
from unmoor.engine.cluster_state import InFlightNodeClaim, NodeClaimTemplate
from unmoor.engine.node_classes import VolumeLimits
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, get_size, is_exotic
from unmoor.engine.scheduling.nodes import (
    NON_TYPE_LABELS,
    OFFERING_KEYS,
    custom_label_values,
    offering_filter,
    offering_values,
    type_label,
)
from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.requirement import IN, Requirement, Requirements

Flags = npt.NDArray[np.bool_]
Counts = npt.NDArray[np.int64]
Amounts = npt.NDArray[np.int64]
Costs = npt.NDArray[np.float64]
MAX_CACHED_MASKS = 10_000
"""The cache of ``max_allocatable`` is cleared at this size."""
MAX_CACHED_LABELS = 1_000
"""The label and volume limit caches are cleared at this size, since pods can name any label and the
table outlives them.
"""


class InstanceTypeTable:
    """Instance types as arrays: resources, labels, offerings and prices."""

    def __init__(self, groups: Iterable[tuple[InstanceType, ...]], columns: Sequence[str]) -> None:
        """Index the types of ``groups`` by identity.

        ``columns`` are the resource names, in order.
        """
        self._groups = {id(group): group for group in groups}
        self.columns = tuple(columns)
        by_id: dict[int, InstanceType] = {}
        for group in self._groups.values():
            for instance_type in group:
                by_id.setdefault(id(instance_type), instance_type)
        self.all = tuple(by_id.values())
        self._index_by_id = {key: index for index, key in enumerate(by_id)}
        self.allocatable = to_array([it.allocatable for it in self.all], columns)
        self._by_column = np.ascontiguousarray(self.allocatable.T)
        offering_keys = {offering_values(offering) for it in self.all for offering in it.offerings}
        self.offering_keys = sorted(offering_keys)
        self._offering_index = {key: index for index, key in enumerate(self.offering_keys)}
        self.available: Flags = np.zeros((len(self.all), len(self.offering_keys)), bool, order="F")
        """Column-major, since reducing many short rows is slow."""
        for index, instance_type in enumerate(self.all):
            for offering in instance_type.offerings:
                if offering.is_available:
                    self.available[index, self._offering_index[offering_values(offering)]] = True
        self._flags = {key: self._build_flags(group) for key, group in self._groups.items()}
        self._largest: dict[bytes, Amounts] = {}
        self._volume_limits: dict[tuple[int, str], tuple[VolumeLimits, Costs]] = {}
        self._labels: dict[str, tuple[list[str | None], npt.NDArray[np.int64]]] = {}

    def is_built_from(
        self, groups: Sequence[tuple[InstanceType, ...]], columns: Sequence[str]
    ) -> bool:
        """Check that the table was built from these group objects, in order, and these columns."""
        group_ids = dict.fromkeys(map(id, groups))
        return list(self._groups) == list(group_ids) and self.columns == tuple(columns)

    def flags(self, group: tuple[InstanceType, ...]) -> Flags:
        """Return the mask of the types in ``group``, except those with a negative allocatable."""
        return self._flags[id(group)]

    def _build_flags(self, group: tuple[InstanceType, ...]) -> Flags:
        mask = np.zeros(len(self.all), dtype=bool)
        for instance_type in group:
            mask[self._index_by_id[id(instance_type)]] = all(
                amount >= 0 for amount in instance_type.allocatable.values()
            )
        return mask

    @cached_property
    def rank_by_name(self) -> npt.NDArray[np.int64]:
        """Each type's position when sorted by name."""
        return _rank([instance_type.name for instance_type in self.all])

    @cached_property
    def rank_by_size(self) -> npt.NDArray[np.int64]:
        """Each type's position when sorted by size, then name."""
        return _rank([(*get_size(instance_type), instance_type.name) for instance_type in self.all])

    @cached_property
    def prices_usd_per_h(self) -> Costs:
        """The price by type and offering key; infinite if unknown."""
        prices: Costs = np.full(self.available.shape, np.inf, order="F")
        for index, instance_type in enumerate(self.all):
            for offering in instance_type.offerings:
                if offering.price_usd_per_h is not None:
                    column = self._offering_index[offering_values(offering)]
                    prices[index, column] = min(prices[index, column], offering.price_usd_per_h)
        return prices

    @cached_property
    def is_exotic(self) -> Flags:
        """The mask of types that are used only as a last resort."""
        return np.array([is_exotic(instance_type) for instance_type in self.all], dtype=bool)

    def fit(self, requests: Amounts) -> Flags:
        """Return which types fit these requests; a zero request always fits."""
        mask: Flags | None = None
        for column, amount in enumerate(requests.tolist()):
            if amount > 0:
                enough: Flags = self._by_column[column] >= amount
                mask = enough if mask is None else np.logical_and(mask, enough, out=mask)
        return np.ones(len(self.all), dtype=bool) if mask is None else mask

    def can_attach(self, limits: VolumeLimits, counts: Mapping[str, int]) -> Flags:
        flags = np.ones(len(self.all), dtype=bool)
        for driver, count in counts.items():
            cached = self._volume_limits.get((id(limits), driver))
            if cached is None:
                if len(self._volume_limits) >= MAX_CACHED_LABELS:
                    self._volume_limits.clear()
                by_row = [limits.for_type(it).get(driver, np.inf) for it in self.all]
                # The entry keeps ``limits`` alive, so its id is not reused.
                cached = self._volume_limits[id(limits), driver] = (limits, np.array(by_row))
            flags &= cached[1] >= count
        return flags

    def max_allocatable(self, flags: Flags) -> Amounts:
        """Return the per-resource maximum over the flagged types."""
        cache_key = flags.tobytes()
        cached = self._largest.get(cache_key)
        if cached is None:
            if len(self._largest) >= MAX_CACHED_MASKS:
                self._largest.clear()
            cached = self._largest[cache_key] = (self._by_column * flags).max(axis=1, initial=0)
        return cached

    def select(self, flags: Flags) -> tuple[InstanceType, ...]:
        """Return the flagged types in table order."""
        return tuple(self.all[index] for index in np.flatnonzero(flags))

    def labels(self, key: str) -> tuple[list[str | None], npt.NDArray[np.int64]]:
        """Return a label's distinct values, including None, and each type's index into them."""
        cached = self._labels.get(key)
        if cached is None:
            if len(self._labels) >= MAX_CACHED_LABELS:
                self._labels.clear()
            interner: Interner[str | None] = Interner()
            codes = [interner.intern(type_label(instance_type, key)) for instance_type in self.all]
            cached = (list(interner.ids), np.array(codes, dtype=np.int64))
            self._labels[key] = cached
        return cached


class InstanceTypeCache:
    """Reuses the instance type table across simulations."""

    def __init__(self) -> None:
        self._types: InstanceTypeTable | None = None

    def get_table(
        self, bases: Iterable[NodeClaimTemplate | InFlightNodeClaim], columns: Sequence[str]
    ) -> InstanceTypeTable:
        """Return the table of all types that these templates and NodeClaims can use."""
        groups = [base.types for base in bases]
        if self._types is None or not self._types.is_built_from(groups, columns):
            self._types = InstanceTypeTable(groups, columns)
        return self._types


class RequirementGroup:
    """An interned set of requirements. ``types`` is the mask of compatible, available types."""

    def __init__(self, number: int, requirements: Requirements, types: InstanceTypeTable) -> None:
        self.number = number
        self.requirements = requirements
        self._types = types
        allows = offering_filter(requirements)
        allowed = [allows(*values) for values in types.offering_keys]
        self.available: Flags = types.available & np.array(allowed, dtype=bool)
        self.types: Flags = np.any(self.available, axis=1)
        for requirement in requirements:
            if requirement.key not in OFFERING_KEYS and requirement.key not in NON_TYPE_LABELS:
                self.types &= self._match_types(requirement)
        self._tables: dict[str, Flags] = {}
        self._domains: dict[tuple[str, bytes], tuple[int, ...]] = {}

    def _match_types(self, requirement: Requirement) -> Flags:
        values, codes = self._types.labels(requirement.key)
        is_custom = requirement.key not in names.PROVIDER_LABELS
        matches = [(value is None and is_custom) or requirement.allows(value) for value in values]
        flags: Flags = np.array(matches, dtype=bool)[codes]
        return flags

    def adds_custom_labels(self, other: RequirementGroup) -> bool:
        """Check whether this group has a requirement on a custom label that ``other`` lacks.

        Only such a label can make a NodeClaim fit pods that did not fit it before.
        """
        extra_keys = self.requirements.by_key.keys() - other.requirements.by_key.keys()
        return not extra_keys <= names.PROVIDER_LABELS

    def domains(self, domains: TopologyDomains, flags: Flags) -> tuple[int, ...]:
        """Return the sorted ids of the domains that a NodeClaim of the flagged types can be in."""
        cache_key = (domains.key, flags.tobytes())
        cached = self._domains.get(cache_key)
        if cached is None:
            numbers: list[int] = np.flatnonzero(self._domain_flags(domains, flags)).tolist()
            cached = self._domains[cache_key] = tuple(numbers)
        return cached

    def types_confined_to(self, domains: TopologyDomains, domain_ids: tuple[int, ...]) -> Flags:
        """Return the types whose NodeClaims can only be in these domains."""
        elsewhere = self._get_table(domains).copy()
        elsewhere[:, list(domain_ids)] = False
        mask: Flags = ~np.any(elsewhere, axis=1)
        return mask

    def _domain_flags(self, domains: TopologyDomains, flags: Flags) -> Flags:
        table = self._get_table(domains)
        mask: Flags = np.any(table[flags], axis=0)
        if mask.any() or domains.key in OFFERING_KEYS:
            return mask
        if self._has_label(domains.key, flags):
            return mask
        values = custom_label_values(self.requirements.get(domains.key))
        numbers = [domains.intern(value) for value in sorted(values)]
        mask = np.zeros(domains.capacity, dtype=bool)
        mask[numbers] = True
        return mask

    def _has_label(self, key: str, flags: Flags) -> bool:
        values, codes = self._types.labels(key)
        return any(values[code] is not None for code in np.unique(codes[flags]))

    def _get_table(self, domains: TopologyDomains) -> Flags:
        """Return the table of types by domains, rebuilt when the domains outgrow it."""
        table = self._tables.get(domains.key)
        if table is None or table.shape[1] < domains.capacity:
            table = self._tables[domains.key] = self._build_table(domains)
        return table

    def _build_table(self, domains: TopologyDomains) -> Flags:
        key, count = domains.key, len(self._types.all)
        requirement = self.requirements.get(key)
        if key in OFFERING_KEYS:
            part = OFFERING_KEYS.index(key)
            offering_keys = enumerate(self._types.offering_keys)
            numbers = {
                index: domains.intern(values[part])
                for index, values in offering_keys
                if values[part]
            }
            table = np.zeros((count, domains.capacity), dtype=bool)
            for index, number in numbers.items():
                table[:, number] |= self.available[:, index]
            return table
        values, codes = self._types.labels(key)
        allowed = {
            index: domains.intern(value)
            for index, value in enumerate(values)
            if value is not None and requirement.allows(value)
        }
        table = np.zeros((count, domains.capacity), dtype=bool)
        for index, number in allowed.items():
            table[codes == index, number] = True
        return table


class RequirementGroups:
    """Interns requirement groups and caches their intersections."""

    def __init__(self, types: InstanceTypeTable) -> None:
        self.types = types
        self.all: list[RequirementGroup] = []
        self._by_content: dict[Hashable, RequirementGroup] = {}
        self._intersections: dict[tuple[int, int], RequirementGroup | None] = {}
        self._narrowed: dict[tuple[int, str, tuple[str, ...]], RequirementGroup] = {}
        self._alternative_ids: Interner[Hashable] = Interner()
        self._overlaps: dict[tuple[int, int], bool] = {}

    def intern(self, requirements: Requirements) -> RequirementGroup:
        content = tuple(requirements.by_key.values())
        group = self._by_content.get(content)
        if group is None:
            group = self._by_content[content] = RequirementGroup(
                len(self.all), requirements, self.types
            )
            self.all.append(group)
        return group

    def intern_alternative(self, alternative: Requirements) -> int:
        """Return the id of one of a pod's requirement sets."""
        return self._alternative_ids.intern(tuple(alternative.by_key.values()))

    def intersect(
        self, group: RequirementGroup, number: int, alternative: Requirements
    ) -> RequirementGroup | None:
        """Return the group narrowed by a pod's requirements, or None if they are incompatible."""
        cache_key = (group.number, number)
        if cache_key not in self._intersections:
            offered, undefined = group.requirements, names.PROVIDER_LABELS
            fits = offered.first_incompatibility(alternative, undefined=undefined) is None
            self._intersections[cache_key] = (
                self.intern(offered.intersection(alternative)) if fits else None
            )
        return self._intersections[cache_key]

    def overlaps(self, req_group: RequirementGroup, number: int, alternative: Requirements) -> bool:
        """Check whether a NodeClaim of this group could satisfy the pod's requirements."""
        cache_key = (req_group.number, number)
        if cache_key not in self._overlaps:
            self._overlaps[cache_key] = req_group.requirements.has_intersection(alternative)
        return self._overlaps[cache_key]

    def narrow_to_domains(
        self, group: RequirementGroup, key: str, values: tuple[str, ...]
    ) -> RequirementGroup:
        """Return the group restricted to these values of a label."""
        cache_key = (group.number, key, values)
        narrowed = self._narrowed.get(cache_key)
        if narrowed is None:
            restriction = Requirements.all_of((Requirement.parse(key, IN, values),))
            narrowed = self.intern(group.requirements.intersection(restriction))
            self._narrowed[cache_key] = narrowed
        return narrowed


def _rank(keys: Sequence[str] | Sequence[tuple[int, int, str]]) -> npt.NDArray[np.int64]:
    """Return each key's position in a stable sort."""
    ranks = np.empty(len(keys), dtype=np.int64)
    order = sorted(range(len(keys)), key=lambda index: keys[index])
    ranks[order] = np.arange(len(keys))
    return ranks


def to_array(rows: Sequence[resources.Resources], columns: Sequence[str]) -> Amounts:
    """Convert resource maps to an array with one row each."""
    values = [[row.get(name, 0) for name in columns] for row in rows]
    return np.array(values, dtype=np.int64).reshape(len(rows), len(columns))


_CHUNK_SIZE = 2**20
"""The number of amounts compared at a time."""
Numbers = npt.NDArray[np.int64]


class PriceList:
    """An ordered list of instance types, for finding the price of the first that fits."""

    def __init__(self, allocatable: Amounts, costs: Costs) -> None:
        self._allocatable = allocatable
        self._costs = np.append(costs, np.inf)
        self._running_max: Amounts = np.maximum.accumulate(allocatable, axis=0)

    def lookup(self, requests: Amounts) -> Costs:
        """Return the cost for each row of requests; infinite if no type fits.

        A binary search on the running maximum of each resource finds the first type that could fit.
        If that type does not fit, the later types are scanned.
        """
        index: Numbers = np.zeros(len(requests), dtype=np.int64)
        for column in range(requests.shape[1]):
            enough = self._running_max[:, column].searchsorted(requests[:, column])
            np.maximum(index, enough, out=index)
        unresolved = np.flatnonzero(index < len(self._allocatable))
        unresolved = unresolved[
            np.any(self._allocatable[index[unresolved]] < requests[unresolved], axis=1)
        ]
        if len(unresolved):
            index[unresolved] = self._search(requests[unresolved], int(index[unresolved].min()))
        costs: Costs = self._costs[index]
        return costs

    def _search(self, requests: Amounts, start: int) -> Numbers:
        """Find the first fitting type from ``start`` on, in chunks that bound memory use."""
        indices: Numbers = np.empty(len(requests), dtype=np.int64)
        chunk_size = max(_CHUNK_SIZE // max(self._allocatable[start:].size, 1), 1)
        for begin in range(0, len(requests), chunk_size):
            chunk = requests[begin : begin + chunk_size]
            fits = np.all(self._allocatable[None, start:] >= chunk[:, None], axis=2)
            first = start + fits.argmax(axis=1)
            indices[begin : begin + chunk_size] = np.where(
                fits.any(axis=1), first, len(self._allocatable)
            )
        return indices


class PriceIndex:
    """The lowest price of each type per requirement group; unknown prices rank last."""

    def __init__(self, types: InstanceTypeTable) -> None:
        self.types = types
        self.names = [instance_type.name for instance_type in types.all]
        self._ranked: dict[int, tuple[Numbers, Costs]] = {}
        self._overflow_names: dict[bytes, tuple[str, ...]] = {}
        """These long tuples are shared, since thousands of cached results hold one."""

    def rank(self, group: RequirementGroup) -> tuple[Numbers, Costs]:
        """Return the type indices, cheapest first, and the price of each type.

        Bare metal and accelerator types come last. Types with unknown prices are ordered by size.
        """
        cached = self._ranked.get(group.number)
        if cached is None:
            cheapest = np.where(group.available, self.types.prices_usd_per_h, np.inf).min(
                axis=1, initial=np.inf
            )
            ties = np.where(np.isinf(cheapest), self.types.rank_by_size, self.types.rank_by_name)
            order = np.lexsort((ties, cheapest, self.types.is_exotic))
            cached = self._ranked[group.number] = (order, cheapest)
        return cached

    def select_for_launch(
        self, req_group: RequirementGroup, flags: Flags
    ) -> tuple[Numbers, tuple[str, ...]]:
        """Return the indices of the types to request from the cloud, cheapest first, and the names
        of those that exceed the limit.

        Equivalent to ``cheapest_first`` when all flagged types fit.
        """
        order, _ = self.rank(req_group)
        ordinary = flags & ~self.types.is_exotic
        flags = ordinary if ordinary.any() else flags
        ranked = order[flags[order]]
        overflow = ranked[MAX_INSTANCE_TYPES:]
        if (key := overflow.tobytes()) not in self._overflow_names:
            self._overflow_names[key] = tuple(self.names[index] for index in overflow.tolist())
        return ranked[:MAX_INSTANCE_TYPES], self._overflow_names[key]

    def build_price_list(self, req_group: RequirementGroup, flags: Flags) -> PriceList:
        """Return the flagged types that have a price, in launch order."""
        order, cheapest = self.rank(req_group)
        priced = order[flags[order] & (cheapest[order] < np.inf)]
        return PriceList(self.types.allocatable[priced], cheapest[priced])
