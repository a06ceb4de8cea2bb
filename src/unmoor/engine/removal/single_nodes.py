"""Tries the removal of each node on its own, for all nodes at once.

A matrix of pod classes by nodes tells where each class has room, with all preferences dropped. The
pods for which the other nodes have too little room are stranded: they need new nodes, wherever the
rest go. The matrix ignores how pods of different classes constrain each other, so a simulation may
strand more pods, but never fewer.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from math import inf
from typing import NamedTuple

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import Costs, PriceIndex
from unmoor.engine.binpacking.scheduler import BinPacker
from unmoor.engine.binpacking.topology_filter import TopologyFilter
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod

MAX_MATRIX_CELLS = 2**20
"""The matrix is computed in slices of this size, to bound its memory."""
NO_DESTINATION = FilterFailure(Constraint.RESOURCES, "", "fits no other node and no new node")
"""Stands for any constraint that keeps a pod off all other nodes, since none is diagnosed here."""


class BlockingPod(NamedTuple):
    """A pod that prevents the removal of its node, and why."""

    pod: Key
    failure: FilterFailure


class Stranded(NamedTuple):
    """A lower bound on the price of a node's replacements, and a pod that fits nowhere."""

    usd_per_h: float
    blocking: BlockingPod | None


class SingleNodeRemovals:
    """Evaluates the packer's current nodes. Queries give the pods to move by node index."""

    def __init__(self, packer: BinPacker, prices: PriceIndex) -> None:
        self._packer, self._prices = packer, prices
        self._allocatable = np.ascontiguousarray(np.maximum(packer.types.allocatable.T, 1))
        self._samples: dict[int, Pod] = {}
        self._classes: dict[int, EquivalenceClass] = {}
        """A class keeps its preferences until it matters, since relaxing one is slow."""
        self._by_node: dict[str, tuple[Sequence[Pod], dict[int, list[Key]]]] = {}
        self._launch_prices: dict[int, tuple[float, Costs]] = {}

    def _group_by_class(self, index: int, pods: Sequence[Pod]) -> dict[int, list[Key]]:
        name, classes = self._packer.existing.state_nodes[index].name, self._packer.classes
        if name not in self._by_node or self._by_node[name][0] is not pods:
            groups: dict[int, list[Key]] = {}
            for pod in pods:
                if (number := classes.get_id(pod)) not in self._classes:
                    self._samples[number], self._classes[number] = pod, classes.get(pod, 0)
                groups.setdefault(number, []).append(pod.key)
            self._by_node[name] = pods, groups
        return self._by_node[name][1]

    def _relax(self, numbers: list[int]) -> list[int]:
        for number in numbers:
            if not (old := self._classes[number]).failures:
                sample = self._samples[number]
                self._classes[number] = self._packer.classes.get(sample, old.max_relaxation)
        return numbers

    def find_stranded(self, nodes: Mapping[int, Sequence[Pod]]) -> dict[int, Stranded]:
        """Return the nodes whose pods cannot all move to the other nodes."""
        groups = {index: self._group_by_class(index, pods) for index, pods in nodes.items()}
        most = max(map(len, nodes.values()), default=0)
        scarce = dict(self._find_scarce(sorted(set().union(*groups.values())), most))
        scarce = dict(self._find_scarce(self._relax([*scarce]), most))
        found = {}
        for index, by_class in groups.items():
            prices, shares, blocking = [], [], []
            for number in sorted(by_class.keys() & scarce.keys()):
                keys, (total, by_node) = by_class[number], scarce[number]
                if (room := total - by_node.get(index, 0)) < len(keys):
                    price, share = self._get_launch_prices(number)
                    prices.append(price)
                    shares.append(share * (len(keys) - room))
                    if price == inf and not room:
                        failures = self._classes[number].failures or (NO_DESTINATION,)
                        blocking.append(BlockingPod(min(keys), failures[0]))
            if prices:
                bound = max(*prices, float(np.sum(shares, axis=0).max()))
                found[index] = Stranded(bound, min(blocking, default=None))
        return found

    def _find_scarce(
        self, numbers: list[int], most: int
    ) -> Iterator[tuple[int, tuple[int, dict[int, int]]]]:
        """Yield the classes that fit up to ``most`` nodes, with their room in all and by node."""
        existing = self._packer.existing
        step = max(MAX_MATRIX_CELLS // max(existing.count, 1), 1)
        for start in range(0, len(numbers), step):
            classes = [self._classes[number] for number in numbers[start : start + step]]
            requests = np.array([pod_class.requests for pod_class in classes])
            fits = np.array([*map(existing.filter_nodes, classes)]) & existing.is_usable
            fits[[bool(pod_class.failures) for pod_class in classes]] = False
            for column in np.flatnonzero(requests.any(axis=0)):
                fits &= existing.free[:, column] >= requests[:, column, None]
            counts = fits.sum(axis=1)
            scarce = np.flatnonzero(counts <= most)
            rows, indices = fits[scarce].nonzero()
            is_used = (wanted := requests[scarce[rows]]) > 0
            copies = existing.free[indices] // np.where(is_used, wanted, 1)
            room = copies.min(axis=1, initial=most, where=is_used)
            pairs = zip(indices.tolist(), room.tolist(), strict=True)
            for row in scarce.tolist():
                by_node = dict(islice(pairs, counts.item(row)))
                yield numbers[start + row], (sum(by_node.values()), by_node)

    def _get_launch_prices(self, number: int) -> tuple[float, Costs]:
        """Return the lowest price of a node for one pod, and that of its share of each resource."""
        if number not in self._launch_prices:
            packer, pod_class = self._packer, self._classes[number]
            prices = np.full(len(packer.types.all), inf)
            if not pod_class.failures:
                for req_group, flags in packer.launch_options(pod_class):
                    listed = self._prices.rank(req_group)[1]
                    np.minimum(prices, np.where(listed < inf, listed, 0.0), out=prices, where=flags)
            per_unit = prices / self._allocatable
            shares = np.where(pod_class.requests > 0, per_unit.min(axis=1, initial=inf), 0.0)
            lowest = float(prices.min(initial=inf))
            self._launch_prices[number] = lowest, shares * pod_class.requests
        return self._launch_prices[number]

    def find_skewed(self, nodes: Mapping[int, Sequence[Pod]]) -> dict[int, list[BlockingPod]]:
        """Return the pods that would exceed maxSkew wherever they have room, if they moved first.

        The other pods of the node may change that, which only a simulation shows.
        """
        packer, found = self._packer, {}
        groups = {index: self._group_by_class(index, pods) for index, pods in nodes.items()}
        suspects = [*filter(self._is_confined, sorted(set().union(*groups.values())))]
        confined = set(filter(self._is_confined, self._relax(suspects)))
        for index, by_class in groups.items():
            if numbers := by_class.keys() & confined:
                packer.existing.remove([index])
                packer.begin(())
                found[index] = [
                    BlockingPod(min(by_class[number]), failure)
                    for number in sorted(numbers)
                    if (failure := self._check_skew(self._classes[number]))
                ]
                packer.undo()
        return found

    def _is_confined(self, number: int) -> bool:
        """Check whether the class is spread over a domain in which it cannot get a new node."""
        packer, pod_class = self._packer, self._classes[number]
        for spread in (spread for spread in pod_class.pod_info.spreads if spread.is_hard):
            potential = dict(packer.get_potential_domains(pod_class)).get(spread.key, ())
            packer.existing.domain_ids(domains := packer.tracker.domains(spread.key))
            if not potential or (spread.key != names.HOSTNAME and len(potential) < len(domains)):
                return True
        return False

    def _check_skew(self, pod_class: EquivalenceClass) -> FilterFailure | None:
        packer = self._packer
        for spread in packer.get_topology(pod_class).spreads:
            alone, domains = TopologyFilter([spread], (), ()), spread.group.domains
            can_launch = any(alone.allows_domain(domains, domain) for domain in spread.potential)
            if not can_launch and not len(packer.first_fit.find_all(pod_class, alone)):
                message = "every domain with capacity would exceed maxSkew"
                return FilterFailure(Constraint.SPREAD, domains.key, message)
        return None
