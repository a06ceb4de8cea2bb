"""Multi-node consolidation of Provisioners.

As in Karpenter, a binary search finds a long prefix of the ordered candidates that can be deleted
or replaced by one cheaper node. Its work is limited by the number of pod placements, not by time,
so results are deterministic.
"""

from __future__ import annotations

from collections.abc import Sequence

from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import Removal, try_removal
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate

MIN_NODES = 2
MAX_PLACEMENTS = 60_000
"""The search may simulate this many pod placements in one pass."""


def find_best_removal(
    ctx: DisruptionContext, candidates: Sequence[Candidate], max_placements: int = MAX_PLACEMENTS
) -> Removal | None:
    """Return the longest removable prefix of the candidates that binary search finds."""
    best, placements = None, 0
    low, high = MIN_NODES, min(len(candidates), MAX_COMMAND_NODES)
    while low <= high:
        prefix = candidates[: (low + high) // 2]
        pods = sum(len(candidate.pods) for candidate in prefix)
        removal = None
        if placements + pods <= max_placements:
            placements += pods
            removal = try_removal(ctx, prefix)
        if removal is not None and _fits_with_default_scoring(ctx, removal):
            best, low = removal, len(prefix) + 1
        else:
            high = len(prefix) - 1
    ctx.throttle_search(0 if best else placements)
    return best


def _fits_with_default_scoring(ctx: DisruptionContext, removal: Removal) -> bool:
    """Check that a deletion leaves no pod Pending under default scoring.

    Bin packing proves that a placement exists; kube-scheduler's LeastAllocated may not find it.
    """
    if removal.is_replacement or ctx.simulation is None:
        return True
    outcome = ctx.simulation.simulate_spread_removal([c.node.name for c in removal.nodes])
    return outcome.fits_existing_nodes
