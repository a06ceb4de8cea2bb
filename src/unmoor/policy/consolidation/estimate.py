"""Decides which nodes each pool should keep, by estimate and without a simulation.

The more a node costs for what it can hold, the earlier it should go. Its pods are valued at what
they would cost on well-filled nodes of the best type that they may use, so an on-demand node whose
pods could run on spot goes early and a prepaid node goes last. Nodes are taken in that order for
as long as that lowers the estimated cost: pods first use the free capacity of the nodes that stay,
and then new nodes.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from math import inf
from statistics import fmean
from typing import NamedTuple

from unmoor.model import names, resources
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown
from unmoor.policy.cost.objective import OVERLAP_H, Objective, allows_repack
from unmoor.policy.cost.removal import get_billed_price
from unmoor.policy.types import Candidate

FILL = 0.9
"""The share of a node that pods can be expected to use."""
MAX_FLEXIBLE_MARKUP = 1.15
"""A pod whose cheapest capacity costs more than this much of the pool's cheapest is restricted."""
SIZE_RESOURCES = (resources.CPU, resources.MEMORY)


class Load(NamedTuple):
    """An amount of pods: its share of the pool's requests, and its price on perfect nodes."""

    size: float = 0.0
    usd_per_h: float = 0.0

    def plus(self, other: Load) -> Load:
        return Load(self.size + other.size, self.usd_per_h + other.usd_per_h)

    def get_price(self, size: float) -> float:
        """Return what new nodes for this amount of such pods would cost per hour."""
        return size * self.usd_per_h / self.size / FILL if size > 0 and self.size else 0.0


class NodeValue(NamedTuple):
    """What a node costs and holds. Restricted pods cannot use the cheapest capacity, such as spot.

    ``room`` is its usable free capacity, as a share of the pool's requests.
    """

    candidate: Candidate
    usd_per_h: float
    move_usd: float
    restricted: Load
    flexible: Load
    room: float
    hours: float

    @property
    def gain_usd(self) -> float:
        """What replacing the node by well-filled new nodes would be worth."""
        new_usd_per_h = (self.restricted.usd_per_h + self.flexible.usd_per_h) / FILL
        return (
            self.usd_per_h * self.hours - new_usd_per_h * (self.hours + OVERLAP_H) - self.move_usd
        )


def group_by_taints(
    ctx: DisruptionContext, nodes: Iterable[Candidate]
) -> Iterator[tuple[set[str], list[Candidate]]]:
    """Yield the pools with the same taints, which can take each other's pods, and their nodes."""
    taints = {t.node_pool: frozenset(t.taints) for t in ctx.required_simulation.state.templates}
    groups: dict[object, list[Candidate]] = {}
    for candidate in nodes:
        groups.setdefault(taints.get(candidate.node_pool.name), []).append(candidate)
    for key, group in groups.items():
        pools = {name for name in taints if taints[name] == key} | {c.node_pool.name for c in group}
        yield pools, group


def rank_nodes(
    ctx: DisruptionContext, nodes: Iterable[Candidate]
) -> tuple[list[Candidate], list[Candidate]]:
    """Return all these nodes, the least worth keeping first, and those that should leave, the
    largest gain first. All other nodes are assumed to stay.
    """
    ranked: list[tuple[float, Candidate]] = []
    leaving: list[NodeValue] = []
    for pools, group in group_by_taints(ctx, nodes):
        pool = _PoolEstimate(ctx, pools, group)
        values = sorted(pool.values, key=lambda v: (-pool.get_rank(v), v.candidate.tie_breaker))
        ranked += [(pool.get_rank(value), value.candidate) for value in values]
        leaving += pool.select_leaving(values)
    ranked.sort(key=lambda pair: -pair[0])
    leaving.sort(key=lambda value: -value.gain_usd)
    return [candidate for _, candidate in ranked], [value.candidate for value in leaving]


class _PoolEstimate:
    def __init__(self, ctx: DisruptionContext, pools: set[str], nodes: Sequence[Candidate]) -> None:
        self._ctx, self._simulation = ctx, ctx.required_simulation
        members = [n for n in self._simulation.state.nodes if n.node_pool in pools]
        self._requests = resources.total(self._simulation.get_load(n.name).used for n in members)
        groups = (group for c in nodes for group in self._simulation.list_pod_groups(c.node.name))
        self._lowest = min((group.core_price for group in groups), default=inf)
        self.values = [self._get_value(candidate) for candidate in nodes]
        self._restricted, self._flexible = Load(), Load()
        for value in filter(self._has_known_cost, self.values):
            self._restricted = self._restricted.plus(value.restricted)
            self._flexible = self._flexible.plus(value.flexible)
        self._room = {True: 0.0, False: 0.0}
        """The pool's usable free capacity, by whether it is on spot nodes."""
        for node in (node for node in members if node.is_schedulable):
            self._room[node.labels.get(names.CAPACITY_TYPE) == names.SPOT] += self._get_room(
                node.name
            )

    @staticmethod
    def _has_known_cost(value: NodeValue) -> bool:
        return value.gain_usd > -inf

    def _get_value(self, candidate: Candidate) -> NodeValue:
        simulation, name = self._simulation, candidate.node.name
        loads = {True: Load(), False: Load()}
        for core_price, requests, usd_per_h in simulation.list_pod_groups(name):
            requested = [r for r in SIZE_RESOURCES if self._requests.get(r)] or [resources.PODS]
            shares = [requests.get(r, 0) / max(self._requests.get(r, 0), 1) for r in requested]
            is_restricted = core_price > MAX_FLEXIBLE_MARKUP * self._lowest
            loads[is_restricted] = loads[is_restricted].plus(Load(fmean(shares), usd_per_h))
        price = get_billed_price(self._ctx, [candidate]) or 0.0
        is_repack = allows_repack(self._ctx.view, candidate.node_pool)
        move_usd = self._ctx.get_cached(Objective).get_move_cost([candidate], is_repack=is_repack)
        hours = self._ctx.get_cached(Objective).get_horizon_h([candidate])
        return NodeValue(
            candidate, price, move_usd, loads[True], loads[False], self._get_room(name), hours
        )

    def _get_room(self, name: str) -> float:
        used, free, is_schedulable = self._simulation.get_load(name)
        shares = (
            (FILL * free.get(r, 0) - (1.0 - FILL) * used.get(r, 0)) / self._requests[r]
            for r in (*SIZE_RESOURCES, resources.PODS)
            if self._requests.get(r)
        )
        return max(min(shares, default=0.0), 0.0) if is_schedulable else 0.0

    def get_rank(self, value: NodeValue) -> float:
        """Return the node's price, less the cost of emptying it, for each USD of what it holds."""
        is_cheap = cooldown.is_spot(value.candidate) or not self._restricted.size
        room_usd_per_h = (self._flexible if is_cheap else self._restricted).get_price(value.room)
        held_usd_per_h = (value.restricted.usd_per_h + value.flexible.usd_per_h) / FILL
        net_usd_per_h = value.usd_per_h - value.move_usd / value.hours
        return net_usd_per_h / max(held_usd_per_h + room_usd_per_h, 1e-9)

    def select_leaving(self, ranked: Sequence[NodeValue]) -> list[NodeValue]:
        """Take nodes in order, and return those up to the point where the total worth is highest.

        A node that must not be replaced is taken only if it adds nothing to the new nodes.
        """
        room, restricted, flexible = dict(self._room), Load(), Load()
        taken: list[NodeValue] = []
        gains, launched_usd_per_h = [0.0], 0.0
        bill = self._ctx.bill
        coverage = bill.without(()) if bill else None
        for value in filter(self._has_known_cost, ranked):
            is_spot = cooldown.is_spot(value.candidate)
            left = room | {is_spot: room[is_spot] - value.room}
            loads = restricted.plus(value.restricted), flexible.plus(value.flexible)
            needed_usd_per_h = _estimate_launch(*loads, left)
            added_usd_per_h = needed_usd_per_h - launched_usd_per_h
            if added_usd_per_h > 0 and not cooldown.filter_replaceable(
                self._ctx, [value.candidate]
            ):
                continue
            room, (restricted, flexible), launched_usd_per_h = left, loads, needed_usd_per_h
            taken.append(value)
            new_usd = added_usd_per_h * (value.hours + OVERLAP_H)
            usd_per_h = value.usd_per_h
            if bill and coverage:  # Nodes save money only until commitments cover the rest.
                usd_per_h = coverage.remove(bill.get_charge(value.candidate.node))
            gains.append(usd_per_h * value.hours - new_usd - value.move_usd)
        totals = list(accumulate(gains))
        return taken[: totals.index(max(totals))]


def _estimate_launch(restricted: Load, flexible: Load, room: dict[bool, float]) -> float:
    """Return the price of the nodes to launch. Restricted pods cannot use the room on spot."""
    missing = restricted.size - room[False]
    left_over = room[True] + max(-missing, 0.0)
    return restricted.get_price(missing) + flexible.get_price(flexible.size - left_over)
