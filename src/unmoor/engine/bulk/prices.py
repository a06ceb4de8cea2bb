"""Instance types as arrays, with their prices and interned requirement groups.

A requirement group is a set of requirements, interned by content. Its compatible, available types
are a boolean mask, and its possible topology domains are a table of types by domains. Masks, tables
and the price order are computed once per group, per label value rather than per type.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from unmoor.engine.bulk.shapes import Amounts, Costs, Flags, InstanceTypeTable, RequirementGroup
from unmoor.engine.pricing import MAX_INSTANCE_TYPES

_CHUNK_SIZE = 2**20
"""The number of amounts compared at a time."""
Numbers = npt.NDArray[np.int64]


class PriceList:
    """An ordered list of instance types, for finding the price of the first that fits."""

    def __init__(self, allocatable: Amounts, costs: Costs) -> None:
        """Take the allocatable resources and the cost of each type."""
        self._allocatable = allocatable
        self._costs = np.append(costs, np.inf)
        self._running_max: Amounts = np.maximum.accumulate(allocatable, axis=0)

    def lookup(self, requests: Amounts) -> Costs:
        """Return the cost for each row of requests; infinite if no type fits.

        A binary search on the running maximum of each resource gives the earliest possible type. It
        fits if more expensive types are larger; otherwise the rest are scanned.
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
        return self._costs[index]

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
        """Start with an empty cache."""
        self.types = types
        self.names = [instance_type.name for instance_type in types.all]
        self._ranked: dict[int, tuple[Numbers, Costs]] = {}

    def rank(self, req_group: RequirementGroup) -> tuple[Numbers, Costs]:
        """Return the type indices, cheapest first, and the price of each type.

        Bare metal and accelerator types come last. Types with unknown prices are ordered by size.
        """
        cached = self._ranked.get(req_group.number)
        if cached is None:
            cheapest = np.where(req_group.available, self.types.prices_usd_per_h, np.inf).min(
                axis=1, initial=np.inf
            )
            ties = np.where(np.isinf(cheapest), self.types.rank_by_size, self.types.rank_by_name)
            order = np.lexsort((ties, cheapest, self.types.are_special))
            cached = self._ranked[req_group.number] = (order, cheapest)
        return cached

    def select_for_launch(self, req_group: RequirementGroup, flags: Flags) -> Numbers:
        """Return the indices of the types to request from the cloud, cheapest first.

        Equivalent to ``cheapest_first`` when all flagged types fit.
        """
        order, _ = self.rank(req_group)
        ordinary = flags & ~self.types.are_special
        flags = ordinary if ordinary.any() else flags
        return order[flags[order]][:MAX_INSTANCE_TYPES]

    def build_price_list(self, req_group: RequirementGroup, flags: Flags) -> PriceList:
        """Return the flagged types that have a price, in launch order."""
        order, cheapest = self.rank(req_group)
        priced = order[flags[order] & (cheapest[order] < np.inf)]
        return PriceList(self.types.allocatable[priced], cheapest[priced])
