"""Karpenter's rule for outdated nodes, for the estimate in a plan and the simulated Karpenter."""

from collections.abc import Sequence

from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.replacement import static_replacement
from unmoor.policy.types import Candidate


def find_outdated(
    ctx: DisruptionContext, candidates: Sequence[Candidate], condition: str = CLAIM_DRIFTED
) -> Removal | None:
    """Replace one node at any price: empty ones first, then the first to get the condition."""

    def rank(candidate: Candidate) -> tuple[object, ...]:
        since = candidate.node_claim.since(condition) or ctx.moment.wall
        return bool(candidate.pods), since, candidate.node.name

    for candidate in sorted(candidates, key=rank):
        if candidate.node_pool.is_static and static_replacement.check_size(ctx, candidate):
            continue
        if (plan := static_replacement.simulate_removal(ctx, candidate)).is_feasible:
            return Removal((candidate,), plan, None, None)
    return None
