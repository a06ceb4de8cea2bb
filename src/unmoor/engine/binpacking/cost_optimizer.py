"""Lowers the cost of new NodeClaims by swapping pods that differ only in size.

Such pods are interchangeable for every topology constraint, so the greedy result stays feasible as
long as the requests fit. For each set of interchangeable pods and each pair of sizes, the pods with
the largest gain are swapped while the two NodeClaims get cheaper in total. The cost never rises,
and in-flight NodeClaims are not changed.
"""

from collections import Counter
from collections.abc import Hashable, Iterator
from typing import NamedTuple

import numpy as np

from unmoor.engine.binpacking.equivalence_classes import EquivalenceClass
from unmoor.engine.binpacking.instance_types import (
    Amounts,
    Costs,
    Flags,
    Numbers,
    PriceIndex,
    PriceList,
)
from unmoor.engine.binpacking.new_node_claims import NewNodeClaims, PackedNodeClaim
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.pods.affinity_terms import content_key
from unmoor.model.core.meta import Key

MAX_ROUNDS = 3
"""The most iterations over all swap groups. The optimizer stops after one that saves nothing."""
MIN_PAIRS, MAX_PAIRS, PODS_PER_PAIR = 100, 2_500, 4
"""These bound how many pairs of pod sizes are examined, starting with the largest groups. The
number grows with the pod count, so that optimizing stays a fraction of the solve time.
"""
MAX_TABLE_ENTRIES = 1_000_000
"""Caps the cost table of one group: pods times distinct sizes."""
MIN_GAIN_USD_PER_H = 1e-9
"""Smaller gains are rounding noise."""
_FINITE = np.finfo(np.float64).max


class PodSlot(NamedTuple):
    """The position of a pod: the ``number``-th pod of a NodeClaim."""

    node_claim: int
    number: int


class CostOptimizer:
    """Tracks the requests and costs of new NodeClaims while pods are swapped."""

    def __init__(self, pending: NewNodeClaims, prices: PriceIndex) -> None:
        node_claims = self.node_claims = [m for m in pending.all if not m.is_in_flight]
        self._all_node_claims = pending
        self._prices = prices
        self.requests: Amounts = np.array([m.requests for m in node_claims], dtype=np.int64)
        self._allowed_cache: dict[Hashable, Flags] = {}
        self._allowed = [self._find_allowed_types(node_claim) for node_claim in node_claims]
        self._price_lists: list[PriceList] = []
        self._groups = self._group_by_price_list()
        self.costs = self.cost(np.arange(len(node_claims)), self.requests)

    def _find_allowed_types(self, node_claim: PackedNodeClaim) -> Flags:
        """Return the types that the NodeClaim may use without reaching a new topology domain."""
        cache_key = (
            node_claim.req_group.number,
            node_claim.allowed_types.tobytes(),
            *node_claim.domains.items(),
        )
        allowed = self._allowed_cache.get(cache_key)
        if allowed is None:
            allowed = node_claim.allowed_types & node_claim.req_group.types
            for key, domain_ids in node_claim.domains.items():
                allowed &= node_claim.req_group.types_confined_to(
                    self._all_node_claims.domains(key), domain_ids
                )
            self._allowed_cache[cache_key] = allowed
        return allowed

    def _group_by_price_list(self) -> Numbers:
        """Give NodeClaims with the same allowed types a shared price list."""
        numbers: dict[tuple[int, bytes], int] = {}
        group_ids = []
        for node_claim, flags in zip(self.node_claims, self._allowed, strict=True):
            key = (node_claim.req_group.number, flags.tobytes())
            if key not in numbers:
                numbers[key] = len(numbers)
                self._price_lists.append(self._prices.build_price_list(node_claim.req_group, flags))
            group_ids.append(numbers[key])
        return np.array(group_ids, dtype=np.int64)

    def cost(self, node_claims: Numbers, requests: Amounts) -> Costs:
        """Return the cost of the NodeClaims with these requests; infinite if no type fits."""
        costs = np.full(len(node_claims), np.inf)
        groups = self._groups[node_claims]
        for group in sorted(set(groups.tolist())):
            members = np.flatnonzero(groups == group)
            costs[members] = self._price_lists[group].lookup(requests[members])
        return costs

    def run(self) -> bool:
        """Swap pods until nothing is gained; return whether the cost dropped."""
        groups = sorted(_find_swap_groups(self.node_claims), key=len, reverse=True)
        pods = sum(map(len, groups))
        pairs_left, is_improved = min(MIN_PAIRS + pods // PODS_PER_PAIR, MAX_PAIRS), False
        for _ in range(MAX_ROUNDS):
            has_gained = False
            for slots in groups:
                if pairs_left <= 0:
                    break
                group = SwapGroup(self, slots)
                has_gained |= group.improve(pairs_left)
                pairs_left -= group.pairs
            is_improved |= has_gained
            if not has_gained:
                break
        return is_improved

    def swap(self, swaps: list[tuple[PodSlot, PodSlot]], change: Amounts) -> Numbers:
        """Swap pods between claims, each claim at most once; return the claims' indices.

        ``change`` is the increase in requests on the first NodeClaim of each swap.
        """
        for source, target in swaps:
            first, second = self.node_claims[source.node_claim], self.node_claims[target.node_claim]
            pod_class, pod = first.pod_classes[source.number], first.pods[source.number]
            first.pod_classes[source.number] = second.pod_classes[target.number]
            first.pods[source.number] = second.pods[target.number]
            second.pod_classes[target.number], second.pods[target.number] = pod_class, pod
        firsts = [source.node_claim for source, _ in swaps]
        seconds = [target.node_claim for _, target in swaps]
        self.requests[firsts] += change
        self.requests[seconds] -= change
        both = np.array(firsts + seconds)
        self.costs[both] = self.cost(both, self.requests[both])
        return both

    def commit(self) -> None:
        """Write the final requests and instance types back to the NodeClaims."""
        for node_claim, req, flags in zip(
            self.node_claims, self.requests, self._allowed, strict=True
        ):
            node_claim.requests = req
            node_claim.flags = flags & self._prices.types.fit(req)


class SwapGroup:
    """Pods that differ only in size, with the cost of each one's NodeClaim for every size.

    ``pairs`` is the number of size pairs examined.
    """

    def __init__(self, optimizer: CostOptimizer, slots: list[PodSlot]) -> None:
        """Collect the distinct sizes; if the table would be too large, only the most common."""
        self._optimizer = optimizer
        requests = [
            optimizer.node_claims[slot.node_claim].pod_classes[slot.number].requests
            for slot in slots
        ]
        names = [request.tobytes() for request in requests]
        by_name = dict(zip(names, requests, strict=True))
        max_sizes = max(MAX_TABLE_ENTRIES // len(slots), 2)
        kept = [name for name, _ in Counter(names).most_common(max_sizes)]
        numbers = {name: index for index, name in enumerate(sorted(kept))}
        self._sizes: Amounts = np.array([by_name[name] for name in numbers])
        self._slots = [slot for slot, name in zip(slots, names, strict=True) if name in numbers]
        self._node_claims: Numbers = np.array([slot.node_claim for slot in self._slots])
        self._current: Numbers = np.array([numbers[name] for name in names if name in numbers])
        self._cost_deltas: Costs = np.empty((len(self._slots), len(numbers)))
        self.pairs = 0

    def improve(self, pairs: int) -> bool:
        """Swap pods for at most ``pairs`` size pairs; return whether the cost dropped."""
        firsts, seconds = np.triu_indices(len(self._sizes), 1)
        self.pairs = min(pairs, len(firsts))
        if not self.pairs:
            return False
        self._update_deltas(np.arange(len(self._slots)))
        index, is_improved = 0, False
        while True:
            deltas = self._min_deltas()
            gains = (deltas + deltas.T)[firsts[index : self.pairs], seconds[index : self.pairs]]
            promising = np.flatnonzero(gains <= -MIN_GAIN_USD_PER_H)
            if not len(promising):
                return is_improved
            index += int(promising[0])
            is_improved |= self._exchange(int(firsts[index]), int(seconds[index]))
            index += 1

    def _update_deltas(self, slots: Numbers) -> None:
        """Recompute how the NodeClaim's cost would change if each of these pods had each size.

        The change is infinite if a cost is unknown.
        """
        node_claims, count = self._node_claims[slots], len(self._sizes)
        without_pod = self._optimizer.requests[node_claims] - self._sizes[self._current[slots]]
        requests = (without_pod[:, None, :] + self._sizes).reshape(len(slots) * count, -1)
        after = self._optimizer.cost(np.repeat(node_claims, count), requests).reshape(-1, count)
        before = self._optimizer.costs[node_claims][:, None]
        self._cost_deltas[slots] = np.where(
            before < np.inf, after - np.minimum(before, _FINITE), np.inf
        )

    def _min_deltas(self) -> Costs:
        """Return the lowest cost change by current size and new size."""
        order = np.argsort(self._current, kind="stable")
        sizes, starts = np.unique(self._current[order], return_index=True)
        deltas = np.full((len(self._sizes), len(self._sizes)), np.inf)
        deltas[sizes] = np.minimum.reduceat(self._cost_deltas[order], starts, axis=0)
        return deltas

    def _exchange(self, first_size: int, second_size: int) -> bool:
        """Swap pods of two sizes wherever the two NodeClaims get cheaper in total."""
        firsts, seconds = (
            np.flatnonzero(self._current == size) for size in (first_size, second_size)
        )
        deltas = self._cost_deltas[firsts, second_size], self._cost_deltas[seconds, first_size]
        order = [np.argsort(costs, kind="stable").tolist() for costs in deltas]
        touched: set[int] = set()
        pairs: list[tuple[int, int]] = []
        # Both sides are sorted by their change in cost, so the first pair without a gain ends the
        # search.
        for first, second in zip(*order, strict=False):
            if deltas[0][first] + deltas[1][second] > -MIN_GAIN_USD_PER_H:
                break
            source, target = int(firsts[first]), int(seconds[second])
            pairing = {self._slots[source].node_claim, self._slots[target].node_claim}
            # A cost delta assumes that nothing else changes on its NodeClaim, so each NodeClaim
            # takes part in one swap at most.
            if touched & pairing or len(pairing) == 1:
                continue
            touched |= pairing
            pairs.append((source, target))
        if not pairs:
            return False
        swaps = [(self._slots[source], self._slots[target]) for source, target in pairs]
        node_claims = self._optimizer.swap(
            swaps, self._sizes[second_size] - self._sizes[first_size]
        )
        self._current[[source for source, _ in pairs]] = second_size
        self._current[[target for _, target in pairs]] = first_size
        self._update_deltas(np.flatnonzero(np.isin(self._node_claims, node_claims)))
        return True


def _find_swap_groups(node_claims: list[PackedNodeClaim]) -> Iterator[list[PodSlot]]:
    """Yield groups of swappable pods, leaving out those with volumes or exclusive resources."""
    groups: dict[Hashable, list[PodSlot]] = {}
    keys: dict[int, Hashable] = {}
    for index, node_claim in enumerate(node_claims):
        if isinstance(node_claim.base, NodeClaimTemplate) and node_claim.base.min_values:
            continue  # A larger pod could leave it too few types.
        for number, pod_class in enumerate(node_claim.pod_classes):
            if pod_class.pod_info.exclusive_resources or pod_class.pod_info.volumes:
                continue
            if pod_class.profile_id not in keys:
                keys[pod_class.profile_id] = _swap_key(pod_class)
            groups.setdefault(keys[pod_class.profile_id], []).append(PodSlot(index, number))
    yield from (slots for slots in groups.values() if len(slots) > 1)


def _swap_key(pod_class: EquivalenceClass) -> Hashable:
    info = pod_class.pod_info
    spreads = tuple(
        (
            s.key,
            s.pod_selector.content,
            s.max_skew,
            s.min_domains,
            s.is_hard,
            s.honors_affinity,
            s.honors_taints,
        )
        for s in info.spreads
    )
    pod_affinity = tuple(tuple(term.content for term in group) for group in info.pod_affinity)
    pod_anti_affinity = tuple(term.content for term in info.pod_anti_affinity)
    relaxed = content_key(info.relaxed)
    return (
        pod_class.signature.number,
        pod_class.node_filter_id,
        spreads,
        pod_affinity,
        pod_anti_affinity,
        info.relaxation,
        relaxed,
    )


def optimize_costs(
    pending: NewNodeClaims, prices: PriceIndex, placements: dict[Key, str]
) -> dict[Key, str]:
    """Make the new NodeClaims cheaper; return the updated placements in creation order.

    A swapped pod takes its counterpart's position in the order.
    """
    optimizer = CostOptimizer(pending, prices)
    slots = [
        (pod.key, node_claim, number)
        for node_claim in optimizer.node_claims
        for number, pod in enumerate(node_claim.pods)
    ]
    if not optimizer.run():
        return placements
    optimizer.commit()
    swapped = {key: node_claim.pods[number].key for key, node_claim, number in slots}
    return {swapped.get(key, key): destination for key, destination in placements.items()}
