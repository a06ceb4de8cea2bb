"""A cheap capacity check that rules out node sets before they are simulated.

The requests of the moved pods must fit into the total free capacity of the other nodes, plus one
replacement if allowed. This is necessary but not sufficient, so it prunes the search and gives it a
starting point.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from math import inf
from operator import add, le, sub
from typing import NamedTuple, TypeAlias

from unmoor.model import resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.kinds import NODE_OVERLAYS
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import Candidate

ResourceVector: TypeAlias = tuple[int, ...]
"""One amount per resource in ``TRACKED_RESOURCES``."""
TRACKED_RESOURCES = (resources.CPU, resources.MEMORY, resources.PODS)
ZERO: ResourceVector = (0,) * len(TRACKED_RESOURCES)


class NodeCapacity(NamedTuple):
    """The requests of a node's movable pods, and its free capacity."""

    used: ResourceVector
    free: ResourceVector

    @property
    def capacity_lost(self) -> ResourceVector:
        """The spare capacity that removing this node costs: the requests of its pods plus its own
        free capacity.
        """
        return add_vectors(self.used, self.free)


class ReplacementOption(NamedTuple):
    """An instance type's capacity and lowest price."""

    capacity: ResourceVector
    price: float


class CapacityPrecheck:
    """Checks node sets against the cluster's total free capacity, which it computes once per
    search.
    """

    def __init__(self, simulation: SchedulingSimulation, candidates: Iterable[Candidate]) -> None:
        free = simulation.get_total_free(TRACKED_RESOURCES)
        self.free: ResourceVector = tuple(free[name] for name in TRACKED_RESOURCES)
        self._capacities = {
            c.node.name: _get_node_capacity(simulation, c.node.name) for c in candidates
        }
        self._simulation = simulation

    @cached_property
    def replacement_options(self) -> tuple[ReplacementOption, ...]:
        """The instance types that no other type beats in both capacity and price."""
        types = list(self._simulation.types.values())
        if self._simulation.state.view.all(NODE_OVERLAYS):  # Then prices depend on the pool.
            types = [it for t in self._simulation.state.templates for it in t.types]
        return _pareto_optimal(filter(None, map(_to_replacement_option, types)))

    @property
    def largest_replacement(self) -> ResourceVector:
        """The capacity of the largest instance type, by CPU and then memory."""
        return max((option.capacity for option in self.replacement_options), default=ZERO)

    def get_capacity(self, candidate: Candidate) -> NodeCapacity:
        return self._capacities[candidate.node.name]

    def get_overflow(self, removed: Iterable[Candidate]) -> ResourceVector:
        """Return the requests that certainly do not fit on the remaining nodes."""
        return tuple(max(-amount, 0) for amount in self._get_remaining(removed))

    def _get_remaining(self, removed: Iterable[Candidate]) -> ResourceVector:
        remaining = self.free
        for candidate in removed:
            remaining = subtract_vectors(remaining, self.get_capacity(candidate).capacity_lost)
        return remaining

    def may_fit(self, removed: Sequence[Candidate], price: float | None) -> bool:
        """Return False if these nodes certainly cannot be removed together.

        A replacement must cost less than ``price``; None allows no replacement.
        """
        overflow = self.get_overflow(removed)
        if not any(overflow):
            return True
        return price is not None and any(
            o.price < price and vector_fits(overflow, o.capacity) for o in self.replacement_options
        )

    def select_greedily(
        self,
        ordered: Iterable[Candidate],
        extra: ResourceVector = ZERO,
        already_removed: Iterable[Candidate] = (),
        max_nodes: float = inf,
    ) -> list[Candidate]:
        """Select up to ``max_nodes`` nodes in order, skipping those that do not fit.

        ``extra`` is a replacement's capacity. ``already_removed`` are nodes selected earlier.
        """
        remaining = add_vectors(self._get_remaining(already_removed), extra)
        selected: list[Candidate] = []
        for candidate in ordered:
            if len(selected) >= max_nodes:
                break
            lost = self.get_capacity(candidate).capacity_lost
            if vector_fits(lost, remaining):
                remaining = subtract_vectors(remaining, lost)
                selected.append(candidate)
        return selected


def add_vectors(left: ResourceVector, right: ResourceVector) -> ResourceVector:
    return tuple(map(add, left, right))


def subtract_vectors(left: ResourceVector, right: ResourceVector) -> ResourceVector:
    return tuple(map(sub, left, right))


def vector_fits(requested: ResourceVector, available: ResourceVector) -> bool:
    return all(map(le, requested, available))


def to_vector(amounts: resources.Resources) -> ResourceVector:
    return tuple(amounts.get(name, 0) for name in TRACKED_RESOURCES)


def _get_node_capacity(simulation: SchedulingSimulation, name: str) -> NodeCapacity:
    load = simulation.get_load(name)
    used = to_vector(load.used)
    # An unschedulable node has no usable free capacity to lose.
    free = to_vector(load.free) if load.is_schedulable else ZERO
    return NodeCapacity(used, tuple(max(amount, 0) for amount in free))


def _to_replacement_option(instance_type: InstanceType) -> ReplacementOption | None:
    # Reservations are left out: one may be full, and its price would hide every smaller type.
    prices = [o.price_usd_per_h for o in instance_type.offerings if o.is_available and not o.size]
    known_prices = [price for price in prices if price]
    if not known_prices:
        return None
    # The pod limit and the reserved overhead depend on the NodePool.
    capacity = {**instance_type.capacity, resources.PODS: resources.MAX_AMOUNT}
    return ReplacementOption(to_vector(capacity), min(known_prices))


def _pareto_optimal(options: Iterable[ReplacementOption]) -> tuple[ReplacementOption, ...]:
    kept: list[ReplacementOption] = []
    for option in sorted(options, key=lambda option: (option.price, option.capacity)):
        if not any(vector_fits(option.capacity, other.capacity) for other in reversed(kept)):
            kept.append(option)
    return tuple(kept)
