"""Prices pods by the instance type that runs them for the least money."""

from collections.abc import Hashable, Iterable, Iterator
from math import inf

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Costs,
    PriceIndex,
    RequirementGroup,
    to_array,
)
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.binpacking.sizing import SIZE_RESOURCES
from unmoor.engine.pods.size_class import BYTES_PER_MILLICORE
from unmoor.model import resources
from unmoor.model.core.pod import Pod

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
        self._share_per_unit = np.ascontiguousarray(1.0 / np.maximum(usable.T, 1e-9))
        self._core = to_array([REFERENCE_CORE], packer.columns)[0]
        self._ids: dict[bytes, int] = {}
        self._price_lists: list[Costs] = []
        self._id_by_class: dict[int, int] = {}
        self._id_by_options: dict[Hashable, int] = {}
        self._core_prices: dict[int, float] = {}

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
        number = self._get_price_list_id(self._packer.classes.get(pod, 0))
        if number not in self._core_prices:
            self._core_prices[number] = self._get_cost(number, self._core)
        return self._core_prices[number]

    def _get_cost(self, number: int, demand: Amounts) -> float:
        # On each type, the demand pays for its largest share of any resource. That share is kept
        # above zero, since zero times an infinite price is not a number.
        shares = np.maximum((self._share_per_unit * demand[:, None]).max(axis=0), 1e-12)
        return float((shares * self._price_lists[number]).min(initial=inf))

    def _get_price_list_id(self, pod_class: EquivalenceClass) -> int:
        if pod_class.number not in self._id_by_class:
            types = self._packer.types
            devices = [
                column
                for column, _ in pod_class.nonzero_requests
                if types.columns[column] not in SIZE_RESOURCES
            ]
            req_groups = [*self._list_options(pod_class)]
            if (key := (*req_groups, *devices)) not in self._id_by_options:
                self._id_by_options[key] = self._intern_price_list(req_groups, devices)
            self._id_by_class[pod_class.number] = self._id_by_options[key]
        return self._id_by_class[pod_class.number]

    def _list_options(self, pod_class: EquivalenceClass) -> Iterator[RequirementGroup]:
        """A pod gets its node from the first pool that suits it, unless that reaches its limits."""
        unlimited = [t.requirements for t in self._packer.templates if not t.limits]
        for req_group, _ in self._packer.launch_options(pod_class):
            yield req_group
            if any(req_group.requirements.has_intersection(pool) for pool in unlimited):
                return

    def _intern_price_list(self, req_groups: list[RequirementGroup], devices: list[int]) -> int:
        types = self._packer.types
        has_devices = (types.allocatable[:, devices] > 0).all(axis=1)
        costs: Costs = np.full(len(types.all), inf)
        for req_group in req_groups:
            allowed = req_group.types & has_devices
            costs = np.minimum(costs, np.where(allowed, self._prices.rank(req_group)[1], inf))
        costs[costs <= 0] = inf  # A price of zero means that it is unknown.
        number = self._ids.setdefault(costs.tobytes(), len(self._ids))
        if number == len(self._price_lists):
            self._price_lists.append(costs)
        return number
