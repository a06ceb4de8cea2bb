"""Gives pods and free room a price, in USD per hour."""

from collections import Counter
from collections.abc import Iterable, Sequence

import numpy as np

from unmoor.engine.binpacking.instance_types import Costs, Flags
from unmoor.engine.trials.problem import Capacities, Replicas

TINY = 1e-9
CPU_SHARES = np.linspace(0.05, 0.95, 19)
"""No share is 0 or 1, because a resource that is plentiful on average is scarce on some nodes."""
MAX_SIZES = 32
"""Free room is measured with this many of the most valuable pod sizes."""


def find_unit_prices(group: Sequence[Replicas], offerings: Capacities) -> Costs:
    """Return a price for each resource, such that the pods cost what a fractional packing does.

    These are the dual prices: the highest at which no offering holds more than it costs. They are
    approximated by dividing the total between CPU and one other resource in several ways.
    """
    demand = np.maximum(sum(r.requests * r.by_zone.sum() for r in group), TINY)
    usable = np.any([r.offerings for r in group], axis=0)
    if not usable.any():
        return np.zeros(len(demand))
    cpu, *others = np.diag((demand > TINY) / demand)
    mixes = np.array(
        [share * cpu + (1 - share) * other for other in others for share in CPU_SHARES]
    )
    held = mixes @ offerings.free[:, usable]
    scales = (offerings.prices[usable] / np.maximum(held, TINY)).min(axis=1)
    best = (scales * (mixes @ demand)).argmax()
    prices: Costs = mixes[best] * scales[best]
    return prices


def count_copies(free: Costs, requests: Costs) -> Costs:
    """Return how many such pods fit. Adding 0.5 makes it ignore a resource that both lack."""
    copies: Costs = np.floor(((free + 0.5) / (requests + TINY)).min(axis=0))
    return copies


class RoomValues:
    """Values free room by the copies of a typical pod that would still fit into it."""

    def __init__(self, pods: Iterable[Replicas]) -> None:
        counts = Counter((r.value, r.may_use_spot, *r.requests.tolist()) for r in pods)
        sizes = sorted(counts, key=lambda size: -size[0] * counts[size])[:MAX_SIZES]
        table = np.array(sizes)
        values, may_use_spot = table[:, 0], table[:, 1] > 0
        self._requests = np.ascontiguousarray(table[:, 2:].T)[:, :, None]
        totals = values * [counts[size] for size in sizes]
        on_demand = totals if may_use_spot.all() else totals * ~may_use_spot
        self._on_demand, self._spot = (
            values * weights / max(weights.sum(), TINY)
            for weights in (on_demand, totals * may_use_spot)
        )

    def estimate(self, free: Costs, is_spot: Flags) -> Costs:
        copies = count_copies(np.maximum(free, 0.0)[:, None], self._requests)
        values: Costs = np.where(is_spot, self._spot @ copies, self._on_demand @ copies)
        return values
