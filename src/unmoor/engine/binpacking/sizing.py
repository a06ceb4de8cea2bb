"""Limits new NodeClaims to the instance type that runs their pods for the least money.

The bin packer fills a new NodeClaim up to its largest type, which may cost much more per pod than a
smaller one. Repacking limits each NodeClaim to the most efficient type instead.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import (
    Flags,
    InstanceTypeTable,
    PriceIndex,
    RequirementGroup,
)
from unmoor.engine.binpacking.new_node_claims import PackedNodeClaim
from unmoor.model import resources

SIZE_RESOURCES = (resources.CPU, resources.MEMORY, resources.PODS)


class NodeClaimSizer:
    """Limits new NodeClaims to the type that runs the most of some pods per dollar."""

    def __init__(
        self, types: InstanceTypeTable, prices: PriceIndex, pods: Iterable[EquivalenceClass]
    ) -> None:
        self._types, self._prices = types, prices
        self._columns = [i for i, name in enumerate(types.columns) if name in SIZE_RESOURCES]
        requests = [pod_class.requests[self._columns] for pod_class in pods]
        self._demand = np.maximum(np.sum(requests, axis=0, dtype=np.float64), 1.0)

    def restrict(self, node_claim: PackedNodeClaim, fit: tuple[RequirementGroup, Flags]) -> Flags:
        """Return the types in ``fit`` that are no larger than the most efficient one of them.

        ``node_claim`` has no pods yet, and ``fit`` is what its first pod leaves of its choices.
        """
        types, (req_group, flags) = self._types, fit
        prices = self._prices.rank(req_group)[1]
        ordinary = flags & ~types.is_exotic
        priced = (ordinary if ordinary.any() else flags) & (prices > 0) & (prices < inf)
        if not priced.any():
            return flags
        usable = (types.allocatable - node_claim.requests)[:, self._columns]
        served = np.minimum((usable / self._demand).min(axis=1), 1.0)
        best = int(np.where(priced, served / np.where(priced, prices, 1.0), -inf).argmax())
        smaller: Flags = priced & (prices <= prices[best]) & (usable <= usable[best]).all(axis=1)
        return smaller
