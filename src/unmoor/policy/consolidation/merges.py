"""Tries the merge that Karpenter would make, so that unmoor does not miss that saving.

The trials may miss it, since their arrays cannot describe every pod. If a rule keeps those nodes,
they get a verdict that names the rule. The merge is tried among all nodes, and then among those of
the pools with the same taints.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.model.formatting import format_names
from unmoor.policy.consolidation import karpenter_rules
from unmoor.policy.consolidation.estimate import group_by_taints
from unmoor.policy.consolidation.evaluation import NodeSet, check_drain, evaluate
from unmoor.policy.consolidation.node_sets import filter_drainable, get_wave_limit, has_fixed_order
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Candidate, RemovalRejection
from unmoor.policy.disruption.worth import cooldown
from unmoor.policy.disruption.worth.removal import Removal
from unmoor.policy.verdict import Reason

MAX_SMALL_GROUP = 8


def try_merges(
    ctx: DisruptionContext, candidates: Sequence[Candidate]
) -> Removal | dict[str, RemovalRejection]:
    """Return a merge, or else why the nodes that Karpenter would merge stay, by name."""
    nodes = [c for c in candidates if c.pods and not has_fixed_order(ctx, c)]
    groups = [group for _, group in group_by_taints(ctx, nodes)] if nodes else []
    causes: dict[str, RemovalRejection] = {}
    # The nodes of a dedicated pool would otherwise come between those that can be merged.
    for group in [nodes, *groups] if len(groups) > 1 else groups:
        if isinstance(result := _try_group(ctx, group), Removal):
            return result
        causes = result | causes
    return causes


def _try_group(
    ctx: DisruptionContext, nodes: Sequence[Candidate]
) -> Removal | dict[str, RemovalRejection]:
    if len(nodes) <= 1 or not ctx.work.has_spare:
        return {}
    ordered = filter_drainable(
        ctx, karpenter_rules.sort_candidates(ctx, nodes)[: get_wave_limit(ctx)]
    )
    tried: list[tuple[NodeSet, Removal | RemovalRejection]] = []

    def try_prefix(prefix: Sequence[Candidate]) -> bool:
        if found := _try_prefix(ctx, prefix):
            tried.append(found)
        return bool(found)

    # The binary search gives up if the first nodes cannot be merged, although all of them could.
    # Karpenter may break ties differently and find that merge, so a small group is tried whole.
    is_few = 1 < len(ordered) <= MAX_SMALL_GROUP
    if not (
        karpenter_rules.search_prefixes(ordered, try_prefix) or (is_few and try_prefix(ordered))
    ):
        return {}
    rejected: list[tuple[NodeSet, RemovalRejection]] = []
    for merged, result in reversed(tried):  # The longest prefix was found last.
        if not isinstance(result, Removal):
            rejected.append((merged, result))
        elif rejection := check_drain(ctx, result):
            rejected.append((merged, rejection))
        else:
            return result
    return _explain(*rejected[0])


def _explain(merged: NodeSet, rejection: RemovalRejection) -> dict[str, RemovalRejection]:
    causes = {}
    for name in merged.names:
        others = format_names([other for other in merged.names if other != name])
        message = f"it could be removed together with {others}; however, {rejection.message}"
        causes[name] = replace(rejection, message=message)
    return causes


def _try_prefix(
    ctx: DisruptionContext, nodes: Sequence[Candidate]
) -> tuple[NodeSet, Removal | RemovalRejection] | None:
    """Return the set and its result, unless Karpenter could not merge these nodes either."""
    node_set = NodeSet(nodes)
    if ctx.work.is_too_large(node_set.pod_count):
        return None
    result = evaluate(ctx, node_set)
    is_possible = (
        isinstance(result, Removal)
        or result.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
        # Karpenter's rules for spot nodes apply only if all the nodes are spot nodes.
        or (result.reason is Reason.SPOT_TO_SPOT and not all(map(cooldown.is_spot, nodes)))
    )
    return (node_set, result) if is_possible else None
