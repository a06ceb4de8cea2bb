"""Suggests the merge that Karpenter would make, so that unmoor does not miss that saving.

The trials may miss it, since their arrays cannot describe every pod. If a rule keeps those nodes,
they get a verdict that names the rule. The merge is tried among all nodes, and then among those of
the pools with the same taints.
"""

from collections.abc import Sequence

from unmoor.policy.consolidation import karpenter_rules
from unmoor.policy.consolidation.estimate import group_by_taints
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.node_sets import filter_drainable, get_wave_limit, has_fixed_order
from unmoor.policy.consolidation.suggestion import Suggestion, Tier
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown
from unmoor.policy.cost.removal import Removal
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Reason

MAX_SMALL_GROUP = 8


def suggest_merges(ctx: DisruptionContext, candidates: Sequence[Candidate]) -> Tier:
    nodes = [c for c in candidates if c.pods and not has_fixed_order(ctx, c)]
    groups = [group for _, group in group_by_taints(ctx, nodes)] if nodes else []
    # The nodes of a dedicated pool would otherwise come between those that can be merged.
    groups = [nodes, *groups] if len(groups) > 1 else groups
    return [merge for group in groups for merge in _list_prefixes(ctx, group)]


def _list_prefixes(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Tier:
    """Return the prefixes that Karpenter's binary search accepts, the longest first."""
    if len(nodes) <= 1 or not ctx.work.has_spare:
        return []
    first = karpenter_rules.sort_candidates(ctx, nodes)[: get_wave_limit(ctx)]
    ordered, merges = filter_drainable(ctx, first), list[Suggestion]()

    def try_prefix(prefix: Sequence[Candidate]) -> bool:
        merge = Suggestion(prefix, source="merges")
        if is_accepted := _would_karpenter_accept(ctx, merge):
            merges.insert(0, merge)
        return is_accepted

    # The binary search gives up if the first nodes cannot be merged, although all of them could.
    # Karpenter may break ties differently and find that merge, so a small group is tried whole.
    karpenter_rules.search_prefixes(ordered, try_prefix)
    if not merges and 1 < len(ordered) <= MAX_SMALL_GROUP:
        try_prefix(ordered)
    return merges


def _would_karpenter_accept(ctx: DisruptionContext, merge: Suggestion) -> bool:
    return not ctx.work.is_too_large(merge.pod_count) and (
        isinstance(result := verify(ctx, merge), Removal)
        or result.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
        # Karpenter's rules for spot nodes apply only if all the nodes are spot nodes.
        or (result.reason is Reason.SPOT_TO_SPOT and not all(map(cooldown.is_spot, merge.nodes)))
    )
