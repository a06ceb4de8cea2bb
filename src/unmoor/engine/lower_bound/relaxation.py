"""Lower bound on cluster cost: the LP relaxation of bin packing.

Pods and nodes may be fractional, so no real packing is cheaper. A node that stays keeps its pods,
unless it may be partly drained. Other pods move to free capacity where they are allowed and would
fit whole. ``lp`` solves the relaxation exactly; :func:`bound_by_resources` gives a weaker bound
from CPU and memory alone and needs no solver.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from unmoor.model.resources import CPU, MEMORY, Resources, total

SEARCH_STEPS = 32
"""Iterations of the search for the CPU price, and of each nested one for the memory price."""
SEARCH_SHRINK = 0.25
"""The fraction of the range that each iteration discards."""


class AllowedDestinations(msgspec.Struct, frozen=True):
    """The ids of the node groups and offerings that pods with equal constraints may use."""

    node_groups: frozenset[int] = frozenset()
    offerings: frozenset[int] = frozenset()


class RelaxedPodGroup(msgspec.Struct, frozen=True):
    """Pods with the same constraints and requests."""

    constraint_id: int
    requests: Resources


class RelaxedNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node. ``pods`` counts its reschedulable pods by group id.

    ``free`` is the capacity left for other pods. ``is_replaceable`` allows launching a NodeClaim in
    its place, and requires ``is_removable``.
    """

    price_usd_per_h: float
    node_group: int
    free: Resources
    pods: Mapping[int, int] = {}
    is_removable: bool = True
    is_replaceable: bool = True


class RelaxedOffering(msgspec.Struct, frozen=True):
    """A launchable offering. ``capacity`` is what remains for rescheduled pods."""

    price_usd_per_h: float
    capacity: Resources


class Relaxation(msgspec.Struct, frozen=True, kw_only=True):
    """The relaxed problem. New NodeClaims cost no more than the nodes that they replace."""

    constraints: tuple[AllowedDestinations, ...]
    groups: tuple[RelaxedPodGroup, ...]
    nodes: tuple[RelaxedNode, ...]
    offerings: tuple[RelaxedOffering, ...]
    emptied: Mapping[int, RelaxedNode] = {}
    """The nodes that may be partly drained, without their pods, by their index in ``nodes``.

    Such a copy may stay in place of the node, and take any pods that it allows.
    """

    @property
    def fixed_usd_per_h(self) -> float:
        """The cost of the nodes that cannot be removed."""
        return sum(node.price_usd_per_h for node in self.nodes if not node.is_removable)


class _PricedCapacity(NamedTuple):
    price: float
    cpu: float
    memory: float

    def value(self, cpu: float, memory: float) -> float:
        """Return the value at these unit prices of cpu and memory."""
        return cpu * self.cpu + memory * self.memory


def bound_by_resources(problem: Relaxation) -> float:
    """Return a bound in USD per hour from cpu and memory alone, ignoring node constraints.

    This uses LP duality. Choose unit prices for cpu and memory at which no offering is worth more
    than it costs. The bound is the value of the pods' requests, minus any value that nodes have
    above their price. It is concave in both prices and never above the optimum, so it is valid
    wherever the search stops.
    """
    nodes = Counter(
        _to_priced_capacity(n.price_usd_per_h, _usable_capacity(problem, n))
        for n in problem.nodes
        if n.is_removable
    )
    moving = (_movable_requests(problem, n) for n in problem.nodes if n.is_removable)
    fixed_free = total(n.free for n in problem.nodes if not n.is_removable)
    demand, free = _to_priced_capacity(0.0, total(moving)), _to_priced_capacity(0.0, fixed_free)
    offerings = _drop_dominated(
        _to_priced_capacity(o.price_usd_per_h, o.capacity) for o in problem.offerings
    )

    def dual_value(cpu: float, memory: float) -> float:
        surplus = (count * min(n.price - n.value(cpu, memory), 0.0) for n, count in nodes.items())
        return demand.value(cpu, memory) - free.value(cpu, memory) + sum(surplus)

    def best_for(cpu: float) -> float:
        max_price = min(
            ((o.price - cpu * o.cpu) / o.memory for o in offerings if o.memory > 0),
            default=max_memory_price,
        )
        return _maximize(
            lambda memory: dual_value(cpu, memory), max(min(max_price, max_memory_price), 0.0)
        )

    priced = [*nodes, *offerings]
    max_memory_price = max((p.price / p.memory for p in priced if p.memory > 0), default=0.0)
    max_price = max((p.price / p.cpu for p in priced if p.cpu > 0), default=0.0)
    max_offering_price = min((o.price / o.cpu for o in offerings if o.cpu > 0), default=max_price)
    return problem.fixed_usd_per_h + max(
        _maximize(best_for, min(max_price, max_offering_price)), 0.0
    )


def _movable_requests(problem: Relaxation, node: RelaxedNode) -> Resources:
    totals = {CPU: 0, MEMORY: 0}
    for group, count in node.pods.items():
        requests = problem.groups[group].requests
        for name in totals:
            totals[name] += requests.get(name, 0) * count
    return totals


def _usable_capacity(problem: Relaxation, node: RelaxedNode) -> Resources:
    """Return the node's capacity for reschedulable pods, including its own."""
    return total((node.free, _movable_requests(problem, node)))


def _to_priced_capacity(price: float, capacity: Resources) -> _PricedCapacity:
    return _PricedCapacity(price, float(capacity.get(CPU, 0)), float(capacity.get(MEMORY, 0)))


def _drop_dominated(offerings: Iterable[_PricedCapacity]) -> list[_PricedCapacity]:
    """Return the offerings that no other beats in both cpu and memory per dollar."""
    best = 0.0
    kept: list[_PricedCapacity] = []
    for offering in sorted(offerings, key=lambda o: (-o.cpu / o.price, -o.memory / o.price)):
        if offering.memory / offering.price > best or not kept:
            best = offering.memory / offering.price
            kept.append(offering)
    return kept


def _maximize(func: Callable[[float], float], upper: float) -> float:
    """Approximate the maximum of a concave function on [0, ``upper``]."""
    low, high = 0.0, upper
    for _ in range(SEARCH_STEPS):
        step = (high - low) * SEARCH_SHRINK
        if func(low + step) < func(high - step):
            low += step
        else:
            high -= step
    return max(func(0.0), func(low), func((low + high) / 2), func(high))
