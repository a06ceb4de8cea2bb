"""What does it cost at the least to run these pods, if pods were a liquid and nodes divisible?

Some nodes may go, the others stay and are paid; machines may be bought. Whoever stays keeps its own
pods; the others flow to where they are allowed and would fit as they are, into what is free. Whole
pods on whole nodes do not cost less. Two answers: ``bulk.flow`` has the exact one, by linear
programming; :func:`by_resources` one that is never above it, from cpu and memory alone.

Must not: know why a node may go, or who may run where.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from unmoor.model.resources import CPU, MEMORY, Resources, total

STEPS = 32
"""Of a search for the best price of a core, and as many for each of a byte."""
WIDTH = 0.25
"""Each step leaves all but so much of the range."""


class Kind(msgspec.Struct, frozen=True):
    """Where pods that ask the same of nodes may run: numbers of sites, and of offers."""

    sites: frozenset[int] = frozenset()
    offers: frozenset[int] = frozenset()


class Group(msgspec.Struct, frozen=True):
    """Pods of one kind and one size. ``kind``: its number."""

    kind: int
    requests: Resources


class Home(msgspec.Struct, frozen=True, kw_only=True):
    """A node. ``pods``: of each group by number, how many of it would move.

    ``free``: beside its own pods, for others. ``may_be_replaced``: a machine may be bought for it,
    which needs ``may_go``.
    """

    price_usd_per_h: float
    site: int
    free: Resources
    pods: Mapping[int, int] = {}
    may_go: bool = True
    may_be_replaced: bool = True


class Offer(msgspec.Struct, frozen=True):
    """A machine that may be had. ``room``: for pods that move."""

    price_usd_per_h: float
    room: Resources


class Liquid(msgspec.Struct, frozen=True, kw_only=True):
    """The whole question. What is bought costs no more than what it is bought for."""

    kinds: tuple[Kind, ...]
    groups: tuple[Group, ...]
    homes: tuple[Home, ...]
    offers: tuple[Offer, ...]

    @property
    def kept_usd_per_h(self) -> float:
        """What those cost that may not go."""
        return sum(one.price_usd_per_h for one in self.homes if not one.may_go)

    @property
    def without_offers(self) -> Liquid:
        """The same where nothing may be bought."""
        kinds = tuple(Kind(one.sites) for one in self.kinds)
        return msgspec.structs.replace(self, kinds=kinds, offers=())


class _Part(NamedTuple):
    """Something with a price that has so much cpu and memory."""

    price: float
    cpu: float
    memory: float

    def worth(self, cpu: float, memory: float) -> float:
        """At these prices of a core and a byte."""
        return cpu * self.cpu + memory * self.memory


def by_resources(asked: Liquid) -> float:
    """Return a bound from cpu and memory alone, wherever pods may run, in USD per hour.

    By duality: whatever is paid for cpu and memory such that no machine on sale is worth more than
    its price, pods are worth what they use; what a node is worth above its price is taken off.
    That is concave in both prices, and below the optimum for all of them, so where the search for
    the best ones stops, it is a bound all the same.
    """
    homes = Counter(
        _part(one.price_usd_per_h, _whole(asked, one)) for one in asked.homes if one.may_go
    )
    moving = (_moving(asked, one) for one in asked.homes if one.may_go)
    there = total(one.free for one in asked.homes if not one.may_go)
    wanted, free = _part(0.0, total(moving)), _part(0.0, there)
    offers = _useful(_part(one.price_usd_per_h, one.room) for one in asked.offers)

    def worth(cpu: float, memory: float) -> float:
        over = (many * min(one.price - one.worth(cpu, memory), 0.0) for one, many in homes.items())
        return wanted.worth(cpu, memory) - free.worth(cpu, memory) + sum(over)

    def best_for(cpu: float) -> float:
        most = min(
            ((one.price - cpu * one.cpu) / one.memory for one in offers if one.memory > 0),
            default=memory_most,
        )
        return _highest(lambda memory: worth(cpu, memory), max(min(most, memory_most), 0.0))

    known = [*homes, *offers]
    memory_most = max((one.price / one.memory for one in known if one.memory > 0), default=0.0)
    most = max((one.price / one.cpu for one in known if one.cpu > 0), default=0.0)
    fair = min((one.price / one.cpu for one in offers if one.cpu > 0), default=most)
    return asked.kept_usd_per_h + max(_highest(best_for, min(most, fair)), 0.0)


def _moving(asked: Liquid, home: Home) -> Resources:
    """What its pods ask together."""
    found = {CPU: 0, MEMORY: 0}
    for group, count in home.pods.items():
        requests = asked.groups[group].requests
        for name in found:
            found[name] += requests.get(name, 0) * count
    return found


def _whole(asked: Liquid, home: Home) -> Resources:
    """What it has for pods that move, its own included."""
    return total((home.free, _moving(asked, home)))


def _part(price: float, room: Resources) -> _Part:
    return _Part(price, float(room.get(CPU, 0)), float(room.get(MEMORY, 0)))


def _useful(offers: Iterable[_Part]) -> list[_Part]:
    """Those that no other beats at both, by price."""
    best = 0.0
    kept: list[_Part] = []
    for one in sorted(offers, key=lambda one: (-one.cpu / one.price, -one.memory / one.price)):
        if one.memory / one.price > best or not kept:
            best = one.memory / one.price
            kept.append(one)
    return kept


def _highest(of: Callable[[float], float], most: float) -> float:
    """The highest value of a concave function from 0 to ``most``, nearly."""
    low, high = 0.0, most
    for _ in range(STEPS):
        step = (high - low) * WIDTH
        if of(low + step) < of(high - step):
            low += step
        else:
            high -= step
    return max(of(0.0), of(low), of((low + high) / 2), of(high))
