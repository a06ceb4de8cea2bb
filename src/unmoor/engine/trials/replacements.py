"""Suggests replacements for nodes that go at any price, as in a rollout."""

from typing import NamedTuple
from zlib import crc32

import numpy as np

from unmoor.engine.results import NewNodeClaim
from unmoor.engine.trials.packing import Packing
from unmoor.engine.trials.problem import TrialProblem
from unmoor.engine.trials.values import RoomValues


class Replacements(NamedTuple):
    """NodeClaims to launch now, and what the next nodes would cost afterwards.

    That is the price of their own replacements, less a share of the value of the room left over.
    """

    node_claims: list[NewNodeClaim]
    later_usd_per_h: float


def suggest_replacements(
    problem: TrialProblem, count: int, trials: int, room_weight: float
) -> list[Replacements]:
    """Return different sets of NodeClaims, each of which replaces the first ``count`` nodes.

    The other removable nodes go next, so a NodeClaim may be larger to hold their pods too. The room
    that is left after them counts for ``room_weight`` of its value.
    """
    rng = np.random.default_rng(crc32(np.sort(problem.nodes.free).tobytes()))
    room = RoomValues(pod.replicas for pods in problem.pods for pod in pods)
    next_nodes = range(count, len(problem.removable))
    found: dict[tuple[int, ...], float] = {}
    for _ in range(trials):
        packing = Packing(problem, None, range(count), rng)
        if (launched := packing.run_ahead(next_nodes, room)) is None:
            continue
        now, later = launched
        cost = float(problem.offerings.prices[later].sum())
        if room_weight:
            layout = packing.layout
            spare = room.estimate(layout.free, layout.is_spot)[layout.is_open].sum()
            cost -= room_weight * float(spare)
        key = tuple(sorted(now))
        found[key] = min(found.get(key, cost), cost)
    return [
        Replacements([problem.node_claims[offering] for offering in key], found[key])
        for key in sorted(found)
    ]
