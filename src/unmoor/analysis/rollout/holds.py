"""Says what each drifted node waits for, by the rules of the controller that replaces it."""

from __future__ import annotations

from collections import defaultdict

from unmoor.analysis.node_holds import list_node_holds, to_hold
from unmoor.model.core.meta import with_meta
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.holds import table
from unmoor.policy.disruption.holds.find import find_holds
from unmoor.policy.disruption.holds.types import HoldContext
from unmoor.policy.methods import drift
from unmoor.policy.verdict import Hold, Method, Reason, Scope

_KARPENTERS_RULES = {
    rule.name for rule in table.select("do-not-disrupt", "pod-annotations", "pdbs")
}
"""The protections that Karpenter honors too."""


def find_own_holds(ctx: DisruptionContext, _pool: NodePool) -> dict[str, list[Hold]]:
    """Return what keeps unmoor from replacing each drifted node, by name, the widest first."""
    held = defaultdict[str, list[Hold]](list)
    for found in list_node_holds(ctx, Method.DRIFT):
        by_scope = (hold for scope in Scope for hold in found.holds if hold.scope is scope)
        held[found.candidate.node.name] += by_scope
    # Only the search shows whether the pods fit elsewhere. Its command is not running, so the nodes
    # that it leaves out are only waiting for their turn.
    for verdict in drift.propose(ctx).verdicts:
        own = held[verdict.subject.name]
        known = {Reason.AWAITING_NEXT_COMMAND, *(hold.reason for hold in own)}
        if verdict.is_blocking and verdict.subject.kind == "Node" and verdict.reason not in known:
            own.append(to_hold(ctx, verdict))
    return held


def find_karpenters_holds(ctx: DisruptionContext, pool: NodePool) -> dict[str, list[Hold]]:
    """Like ``find_own_holds``, for a pool that Karpenter disrupts. It ignores unmoor's controls."""
    context, plain = (
        HoldContext(ctx.view, ctx.moment, Method.DRIFT),
        with_meta(pool, annotations={}),
    )
    limits = find_holds(context, plain, table.BUDGETS)
    shared = [hold for hold in limits if hold.reason is Reason.BUDGET_EXHAUSTED]
    return {
        found.candidate.node.name: [h for h in found.holds if h.rule in _KARPENTERS_RULES] or shared
        for found in list_node_holds(ctx, Method.DRIFT)
    }
