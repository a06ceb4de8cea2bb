"""The estimates that follow a plan's own result: Karpenter's rules, and the what-ifs.

They are independent of each other, so they can run in different processes. Each has a budget of
work, which is counted and not timed. A plan that is cut short is compared with no other plan,
because its final price says little.

One search for a command costs a unit for each node and pod. ``--steps`` raises the budgets of the
further plans, and ``--all-blockers`` lifts that of the fixes.

An estimate that fails is left out with a caution, and one that takes too much work is marked "cut
short".
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from math import inf
from typing import Any, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from unmoor.analysis.plan import blockers, schema, what_if
from unmoor.analysis.plan.build import (
    PlanDraft,
    build_totals,
    includes_consolidation,
    name_workloads,
)
from unmoor.analysis.plan.karpenter_estimate import WORK_BUDGET, KarpenterPlanner
from unmoor.analysis.plan.planner import Planner, count_affordable_passes
from unmoor.analysis.plan.projection import Projection
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import NODE_POOLS
from unmoor.policy.provisioning.pending_pods import get_pending_pods

type _Progress = Callable[[str], None]
type PlanFields = dict[str, Any]
"""Values for fields of a PlanDocument, by attribute name."""
type Estimate = Callable[[_Progress], PlanFields]


class EstimateBudgets(NamedTuple):
    """The work that the estimates may take, in the units of ``count_affordable_passes``."""

    karpenter: int = WORK_BUDGET
    what_if: int = 300_000
    """The work that a what-if may take, beyond as many passes as the plan itself took."""
    repeated: int = 25_000
    """A plan that took more is not repeated for further pools, but continued with them."""


def list_estimates(
    draft: PlanDraft, without_what_if: Projection | None, budgets: EstimateBudgets
) -> dict[str, Estimate]:
    """Return the estimates that apply to a plan, by the names that messages use.

    If the plan is for an edited cluster, ``without_what_if`` is the original one.
    """
    plan, initial, planner = draft
    estimates: dict[str, Estimate] = {}
    if blockers.can_simulate(planner):
        estimates["simulation of the fixes"] = partial(_simulate_blockers, draft)
    if plan.is_complete and without_what_if is not None:
        estimates["plan without the edit"] = partial(
            _plan_baseline, draft, budgets, without_what_if
        )
    if plan.is_complete and includes_consolidation(planner.scope):
        compared = initial
        if pools := blockers.list_disabled_pools(planner):
            enabled = Projection(initial, initial.moment)
            what_if.enable_consolidation(enabled, pools)
            estimates["plan with consolidation on"] = partial(
                _plan_enabled, draft, budgets, enabled, pools
            )
            # If some pool consolidates already, the plan itself shows how the controllers compare.
            compared = initial if _consolidates(initial) else enabled
        # Karpenter's estimate would begin with the running commands, and so get their saving.
        if _can_estimate_karpenter(compared) and not planner.running:
            estimates["estimate for Karpenter"] = partial(
                _estimate_karpenter, draft, budgets, compared
            )
    return estimates


def add_estimates(draft: PlanDraft, fields: PlanFields) -> schema.PlanDocument:
    """Return the plan with the results of those estimates that have one."""
    plan = replace(draft.document, **fields)
    if "blockers" not in fields:
        ranked = blockers.rank_blockers(
            draft.initial, draft.planner, lambda _: None, may_simulate=False
        )
        plan = replace(plan, blockers=ranked)
    enabled, saving = plan.with_consolidation, plan.consolidation_saving
    if not _consolidates(draft.initial):  # Karpenter was then estimated with consolidation on.
        if enabled and enabled.outcome.is_complete:
            enabled = replace(enabled, karpenter_estimate=plan.karpenter_estimate)
        plan = replace(plan, with_consolidation=enabled, karpenter_estimate=UNSET)
    if enabled and enabled.outcome.is_complete and saving is not None:
        plan = replace(plan, blockers=blockers.apply_consolidation_saving(plan, saving))
    return plan


def _simulate_blockers(draft: PlanDraft, progress: _Progress) -> PlanFields:
    return {"blockers": blockers.rank_blockers(draft.initial, draft.planner, progress)}


def _consolidates(cluster: Projection) -> bool:
    return any(pool.is_consolidation_enabled for pool in cluster.sorted(NODE_POOLS))


def _can_estimate_karpenter(cluster: Projection) -> bool:
    return bool(build_totals(cluster).price_per_hour) and any(
        pool.is_consolidation_enabled and pool.origin is not Origin.NODE_GROUP
        for pool in cluster.sorted(NODE_POOLS)
    )


def _estimate_karpenter(
    draft: PlanDraft, budgets: EstimateBudgets, cluster: Projection, progress: _Progress
) -> PlanFields:
    planner = KarpenterPlanner(cluster, draft.planner.scope, budgets.karpenter)
    commands = [
        planner.without_batching_risks(name_workloads(cluster, command))
        for command in _run(planner, progress)
    ]
    return {"karpenter_estimate": _describe_outcome(planner, commands)}


def _plan_baseline(
    draft: PlanDraft, budgets: EstimateBudgets, original: Projection, progress: _Progress
) -> PlanFields:
    scope = replace(draft.planner.scope, deleted=())
    planner = Planner(original, scope, max_passes=_get_max_passes(draft, budgets.what_if))
    commands = _run(planner, progress)
    if not planner.is_complete:
        return {}
    with_edit = _count_unscheduled_pods(draft.planner, draft.document.commands)
    extra_pods = with_edit - _count_unscheduled_pods(planner, commands)
    is_final = planner.is_final and draft.planner.is_final
    outcome = _describe_outcome(planner, commands)
    return {"baseline": schema.PlanBaseline(outcome.after, extra_pods, is_final, outcome.pod_moves)}


def _count_unscheduled_pods(planner: Planner, commands: Sequence[schema.PlanCommand]) -> int:
    """Count pods that are still pending or were evicted without a destination."""
    lost = sum(risk.kind is schema.RiskKind.UNSCHEDULABLE for c in commands for risk in c.risks)
    return lost + len(get_pending_pods(planner.projection, planner.projection.moment).unschedulable)


def _plan_enabled(
    draft: PlanDraft,
    budgets: EstimateBudgets,
    enabled: Projection,
    pools: Collection[str],
    progress: _Progress,
) -> PlanFields:
    plan, initial, own = draft
    is_costly = own.passes > count_affordable_passes(initial, budgets.repeated)
    continues = (
        is_costly and own.scope.steps is None and _consolidates(initial) and bool(plan.commands)
    )
    if continues:
        cluster = Projection(own.projection, own.projection.moment)
        what_if.enable_consolidation(cluster, pools)
        scope, commands = (
            replace(own.scope, deleted=(), node_pools=frozenset(pools)),
            [*plan.commands],
        )
    else:
        cluster, scope, commands = Projection(enabled, enabled.moment), own.scope, []
    planner = Planner(cluster, scope, max_passes=_get_max_passes(draft, budgets.what_if))
    commands += (name_workloads(initial, command) for command in _run(planner, progress))
    outcome = _describe_outcome(planner, commands)
    outcome = replace(outcome, is_complete=outcome.is_complete and not continues)
    risks = tuple(risk for command in commands for risk in command.risks)
    return {"with_consolidation": schema.PlanWithConsolidation(tuple(pools), outcome, risks)}


def _get_max_passes(draft: PlanDraft, work: int) -> float:
    if draft.planner.scope.steps is not None:
        return inf  # The user has chosen how far to plan.
    return draft.planner.passes + count_affordable_passes(draft.initial, work)


def _run(planner: Planner, progress: _Progress) -> list[schema.PlanCommand]:
    commands = []
    for command in planner:
        commands.append(command)
        progress(f"simulated command {len(commands)}")
    return commands


def _describe_outcome(
    planner: Planner, commands: Sequence[schema.PlanCommand]
) -> schema.PlanOutcome:
    moves = sum(len(command.moves) for command in commands)
    down = schema.list_workloads(risk for command in commands for risk in command.risks)
    return schema.PlanOutcome(build_totals(planner.projection), moves, planner.is_complete, down)
