"""Adds what a plan is compared with: Karpenter's own rules, and consolidation where it is off.

Each comparison is a further plan from the same starting point. A plan that is cut short gets none,
because its final price says little.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from unmoor.analysis.plan import blockers, schema, what_if
from unmoor.analysis.plan.build import build_totals, includes_consolidation, name_workloads
from unmoor.analysis.plan.karpenter_estimate import KarpenterPlanner
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import NODE_POOLS
from unmoor.policy.verdict import Reason


def add_comparisons(
    plan: schema.PlanDocument,
    initial: Projection,
    scope: PlanScope = PlanScope(),
    progress: Callable[[str], None] = lambda _: None,
) -> schema.PlanDocument:
    """Return the plan that was built from ``initial`` and ``scope``, with its comparisons."""
    if not (plan.is_complete and includes_consolidation(scope)):
        return plan
    progress("estimating what Karpenter's rules would reach")
    plan = replace(plan, karpenter_estimate=_estimate_karpenter(initial, scope))
    if pools := sorted({b.name for b in plan.blockers if b.reason == Reason.NOT_CONFIGURED}):
        progress("planning with consolidation turned on")
        enabled = _plan_with_consolidation(initial, scope, pools)
        plan = replace(plan, with_consolidation=enabled)
        if enabled.outcome.is_complete and (saving := plan.consolidation_saving) is not None:
            plan = replace(plan, blockers=blockers.apply_consolidation_saving(plan, saving))
    return plan


def _estimate_karpenter(initial: Projection, scope: PlanScope) -> schema.PlanOutcome | UnsetType:
    if not build_totals(initial).price_per_hour:
        return UNSET
    pools = initial.sorted(NODE_POOLS)
    if not any(p.is_consolidation_enabled and p.origin is not Origin.NODE_GROUP for p in pools):
        return UNSET
    planner = KarpenterPlanner(initial, scope)
    return _describe_outcome(planner, list(planner))


def _plan_with_consolidation(
    initial: Projection, scope: PlanScope, pools: Collection[str]
) -> schema.PlanWithConsolidation:
    enabled = Projection(initial, initial.moment)
    what_if.enable_consolidation(enabled, pools)
    planner = Planner(Projection(enabled, enabled.moment), scope)
    commands = [name_workloads(initial, command) for command in planner]
    # If some pool consolidates already, the plan itself shows how the two controllers compare.
    is_all_off = not any(pool.is_consolidation_enabled for pool in initial.sorted(NODE_POOLS))
    return schema.PlanWithConsolidation(
        tuple(pools),
        _describe_outcome(planner, commands),
        tuple(risk for command in commands for risk in command.risks),
        _estimate_karpenter(enabled, scope) if is_all_off and planner.is_complete else UNSET,
    )


def _describe_outcome(
    planner: Planner, commands: Sequence[schema.PlanCommand]
) -> schema.PlanOutcome:
    moves = sum(len(command.moves) for command in commands)
    return schema.PlanOutcome(build_totals(planner.projection), moves, planner.is_complete)
