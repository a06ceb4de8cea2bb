"""Limits new NodeClaims to the instance type that runs their pods for the least money.

The bin packer fills a new NodeClaim up to its largest type, which may cost much more per pod than a
smaller one. Repacking limits each NodeClaim to the most efficient type instead.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from math import inf
from typing import NamedTuple

import numpy as np

from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Costs,
    Flags,
    InstanceTypeTable,
    PriceIndex,
    RequirementGroup,
)
from unmoor.engine.binpacking.new_node_claims import PackedNodeClaim
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

SIZE_RESOURCES = (resources.CPU, resources.MEMORY, resources.PODS)
MAX_SAME_PRICE_RATIO = 1.15
MAX_SIZING_PODS = 500
"""More pods than this fill the largest node, so they say nothing new about the best size."""


class PricedPod(NamedTuple):
    """A pod's requests, and the lowest price of a core that it may use."""

    requests: Amounts
    core_price: float


class NodeClaimSizer:
    """Limits new NodeClaims to the type that runs the most of some pods per dollar."""

    def __init__(
        self, types: InstanceTypeTable, prices: PriceIndex, pods: Mapping[Key, PricedPod]
    ) -> None:
        self._types, self._prices, self._pods = types, prices, pods
        self._columns = [i for i, name in enumerate(types.columns) if name in SIZE_RESOURCES]

    def restrict(
        self,
        node_claim: PackedNodeClaim,
        fit: tuple[RequirementGroup, Flags],
        first: Pod,
        waiting: Iterable[Pod],
        filter_without_room: Callable[[Sequence[Pod]], list[Pod]],
    ) -> Flags:
        """Return the types in ``fit`` that are no larger than the most efficient one of them.

        ``node_claim`` has no pods yet, and ``fit`` is what its first pod leaves of its choices.
        ``filter_without_room`` leaves out the pods that existing nodes will take.
        """
        types, (req_group, flags) = self._types, fit
        prices = self._prices.rank(req_group)[1]
        ordinary = flags & ~types.is_exotic
        priced = (ordinary if ordinary.any() else flags) & (prices > 0) & (prices < inf)
        if not priced.any():
            return flags
        usable = (types.allocatable - node_claim.requests)[:, self._columns]

        def find_best(pods: Sequence[Pod]) -> tuple[int, bool]:
            """Return the most efficient type, and whether it holds these pods and the first."""
            served = self._get_served_shares(usable, [first, *pods])
            best = int(np.where(priced, served / np.where(priced, prices, 1.0), -inf).argmax())
            return best, bool(served[best] == 1.0)

        # Pods that can use cheaper capacity do not enlarge an on-demand node.
        lowest = self._pods[first.key].core_price / MAX_SAME_PRICE_RATIO
        others = [
            p for p in islice(waiting, MAX_SIZING_PODS) if self._pods[p.key].core_price >= lowest
        ]
        best, holds_all = find_best(others)
        # No later pod would fill the room that the last NodeClaim has for pods that never come.
        if holds_all and len(coming := filter_without_room(others)) < len(others):
            best, _ = find_best(coming)
        smaller: Flags = priced & (prices <= prices[best]) & (usable <= usable[best]).all(axis=1)
        return smaller

    def _get_served_shares(self, usable: Amounts, pods: Sequence[Pod]) -> Costs:
        """Return the share of these pods that one node of each type holds."""
        amounts = [self._pods[pod.key].requests for pod in pods]
        demand = np.maximum(np.array(amounts, dtype=np.float64)[:, self._columns].sum(axis=0), 1.0)
        # Pods do not fill a node to the brim, which counts most against small nodes.
        count = (usable * len(pods) / demand).min(axis=1)
        # So a type holds only whole pods of the average size, and leaves half a pod's room free.
        filled = (np.minimum(np.floor(count), count - 0.5) / len(pods)).clip(1e-9, 1.0)
        shares: Costs = np.where((usable >= demand).all(axis=1), 1.0, filled)
        return shares
