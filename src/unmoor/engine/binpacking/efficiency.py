"""Prices pods by the instance type that runs them for the least money, and sizes NodeClaims by it.

The bin packer fills a new NodeClaim up to its largest type, which may cost much more per pod than a
smaller one. Repacking limits each NodeClaim to the most efficient type instead.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Costs,
    Flags,
    PriceIndex,
    RequirementGroup,
    to_array,
)
from unmoor.engine.binpacking.new_node_claims import PackedNodeClaim
from unmoor.engine.pods.size_class import BYTES_PER_MILLICORE
from unmoor.model import resources
from unmoor.model.core.pod import Pod

if TYPE_CHECKING:
    from unmoor.engine.binpacking.scheduler import BinPacker

SIZE_RESOURCES = (resources.CPU, resources.MEMORY, resources.PODS)
REFERENCE_CORE = {resources.CPU: 1000, resources.MEMORY: 1000 * BYTES_PER_MILLICORE}


class PodPricer:
    """Estimates what pods would cost on perfectly filled new NodeClaims, in USD per hour.

    Only node selectors, node affinity, tolerations and volume zones are considered. The cost is
    infinite if no NodeClaim with a known price can be launched for a pod.
    """

    def __init__(self, packer: BinPacker, prices: PriceIndex) -> None:
        self._packer, self._prices = packer, prices
        overhead = [packer.daemon_overhead[id(template)] for template in packer.templates]
        usable = packer.types.allocatable - (np.min(overhead, axis=0) if overhead else 0)
        self._share_per_unit = 1.0 / np.maximum(usable, 1e-9)
        self._core = to_array([REFERENCE_CORE], packer.columns)[0]
        self._ids: dict[bytes, int] = {}
        self._price_lists: list[Costs] = []
        self._id_by_class: dict[int, int] = {}

    def estimate_cost(self, pods: Iterable[Pod]) -> float:
        """Return the cost of these pods together. Pods with the same choice of types share them."""
        demands: dict[int, Amounts] = {}
        for pod in pods:
            pod_class = self._packer.classes.get(pod, 0)
            number = self._get_price_list_id(pod_class)
            demands[number] = demands.get(number, 0) + pod_class.requests
        return sum(self._get_cost(number, demand) for number, demand in demands.items())

    def get_core_price(self, pod: Pod) -> float:
        """Return the lowest price of one core with 4 GiB on the types that the pod may use."""
        return self._get_cost(self._get_price_list_id(self._packer.classes.get(pod, 0)), self._core)

    def _get_cost(self, number: int, demand: Amounts) -> float:
        shares = np.maximum((self._share_per_unit * demand).max(axis=1), 1e-12)
        return float((shares * self._price_lists[number]).min(initial=inf))

    def _get_price_list_id(self, pod_class: EquivalenceClass) -> int:
        if pod_class.number not in self._id_by_class:
            types = self._packer.types
            devices = [
                column
                for column, _ in pod_class.nonzero_requests
                if types.columns[column] not in SIZE_RESOURCES
            ]
            has_devices = (types.allocatable[:, devices] > 0).all(axis=1)
            costs: Costs = np.full(len(types.all), inf)
            for req_group, _ in self._packer.launch_options(pod_class):
                allowed = req_group.types & has_devices
                costs = np.minimum(costs, np.where(allowed, self._prices.rank(req_group)[1], inf))
            costs[costs <= 0] = inf  # A price of zero means that it is unknown.
            number = self._ids.setdefault(costs.tobytes(), len(self._ids))
            if number == len(self._price_lists):
                self._price_lists.append(costs)
            self._id_by_class[pod_class.number] = number
        return self._id_by_class[pod_class.number]


class NodeClaimSizer:
    """Limits new NodeClaims to the type that runs the most of some pods per dollar."""

    def __init__(self, packer: BinPacker, prices: PriceIndex, pods: Iterable[Pod]) -> None:
        self._packer, self._prices = packer, prices
        self._columns = [i for i, name in enumerate(packer.columns) if name in SIZE_RESOURCES]
        requests = [packer.classes.get(pod, 0).requests[self._columns] for pod in pods]
        self._demand = np.maximum(np.sum(requests, axis=0, dtype=np.float64), 1.0)

    def restrict(self, node_claim: PackedNodeClaim, fit: tuple[RequirementGroup, Flags]) -> Flags:
        """Return the types in ``fit`` that are no larger than the most efficient one of them.

        ``node_claim`` has no pods yet, and ``fit`` is what its first pod leaves of its choices.
        """
        types, (req_group, flags) = self._packer.types, fit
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
