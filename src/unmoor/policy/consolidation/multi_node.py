"""Multi-node consolidation: finds two or more nodes to remove together.

The result with the highest saving wins. As in Karpenter, a binary search finds a long prefix of the
ordered candidates that can be deleted or replaced by one cheaper NodeClaim. The subset searches,
with and without a replacement, find sets that are not prefixes.

Each search is limited by the number of pod placements, not by time, so results are deterministic.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from unmoor.policy.consolidation.capacity_precheck import CapacityPrecheck
from unmoor.policy.consolidation.subset_search import (
    WorkBudget,
    find_best_subsets,
    fits_with_default_scoring,
)
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.cooldown import is_spot
from unmoor.policy.disruption.removal import Removal, get_total_price, try_removal
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate

MIN_NODES = 2
PRICE_DIGITS = 6
"""Savings in USD are compared to this many decimal places. Smaller differences are rounding
errors.
"""
MAX_PLACEMENTS = 60_000
"""The subset searches together may simulate this many pod placements per pass, and so may the
binary search.
"""


def find_best_removal(
    ctx: DisruptionContext,
    candidates: Sequence[Candidate],
    restrict: Callable[[Removal], Removal | None] = lambda removal: removal,
) -> Removal | None:
    """Return the best multi-node removal among the ordered ``candidates``.

    ``restrict`` returns the part of a removal that is not blocked at the moment, if any.
    """
    if len(candidates) < MIN_NODES:
        return None
    simulation = ctx.simulation
    if simulation is None:
        return None
    precheck = CapacityPrecheck(simulation, candidates)
    subset_budget, prefix_budget = WorkBudget(MAX_PLACEMENTS), WorkBudget(MAX_PLACEMENTS)
    subsets = find_best_subsets(ctx, precheck, candidates, subset_budget)
    removals = list(filter(None, map(restrict, subsets)))
    best_saving = max((removal.saving_usd_per_h or 0.0 for removal in removals), default=0.0)
    prefix = binary_search(ctx, candidates, precheck, prefix_budget, best_saving)
    prefix = None if prefix is None else restrict(prefix)
    if prefix is not None and fits_with_default_scoring(simulation, prefix):
        removals.append(prefix)
    best = max(removals, key=_rank, default=None)
    # If one node saves as much, leave it to single-node consolidation.
    if best is not None and len(best.nodes) < MIN_NODES:
        best = None
    ctx.throttle_search(
        0 if best else 2 * MAX_PLACEMENTS - subset_budget.remaining - prefix_budget.remaining
    )
    return best


def _rank(removal: Removal) -> tuple[float, int, int]:
    """Rank by saving (by nodes removed if it is unknown), then by fewest pods moved."""
    saving = removal.saving_usd_per_h
    nodes_removed = len(removal.nodes) - len(removal.plan.node_claims) if saving is None else 0
    return (round(saving or 0.0, PRICE_DIGITS), nodes_removed, -len(removal.plan.placements))


def binary_search(
    ctx: DisruptionContext,
    candidates: Sequence[Candidate],
    precheck: CapacityPrecheck,
    work_budget: WorkBudget,
    best_saving_usd_per_h: float = 0.0,
) -> Removal | None:
    """Return the longest removable prefix of the candidates that binary search finds.

    Prefixes that fail the capacity precheck are not simulated. Neither are those that cost no more
    than ``best_saving_usd_per_h``, since only a longer prefix could save more.
    """
    simulation = ctx.simulation
    assert simulation is not None
    best = None
    low, high = 1, min(len(candidates), MAX_COMMAND_NODES) - 1
    while low <= high:
        middle = (low + high) // 2
        prefix = candidates[: middle + 1]
        price = get_total_price(prefix, simulation)
        if price is not None and price <= best_saving_usd_per_h:
            low = middle + 1
            continue
        may_fit = precheck.may_fit(prefix, _get_max_replacement_price(ctx, simulation, prefix))
        removal = try_removal(ctx, prefix) if may_fit and work_budget.spend(prefix) else None
        if removal is not None:
            best, low = removal, middle + 1
        else:
            high = middle - 1
    return best


def _get_max_replacement_price(
    ctx: DisruptionContext, simulation: SchedulingSimulation, nodes: Sequence[Candidate]
) -> float | None:
    """Return the price that a replacement must beat, or None if none is allowed."""
    if not ctx.view.settings.spot_to_spot and any(map(is_spot, nodes)):
        return None
    return get_total_price(nodes, simulation)
