"""Gives the remedy for a budget that an incident uses up, since raising it would not help."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from unmoor.analysis.diagnosis.failure import RolloutFailure, find_failure
from unmoor.analysis.diagnosis.schema import GateCheck
from unmoor.analysis.status.nodes import find_broken_nodes
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds.budget_accounting import (
    describe_not_ready,
    get_budget_counts,
    list_not_ready,
)
from unmoor.steps.verdict import Reason


def find_rollout_failures(
    ctx: DisruptionContext, owned: Sequence[NodePool]
) -> Iterator[tuple[str, RolloutFailure]]:
    # An error in judging a rollout is already reported as a hold, and would be raised again here.
    reasons = {state.rejection.reason for state in ctx.rollouts.values() if state.rejection}
    for pool in (p for p in owned if p.name in ctx.rollouts and Reason.RULE_FAILED not in reasons):
        if failure := find_failure(ctx.view, ctx.moment, pool):
            yield pool.name, failure


def get_incident_remedy(failure: RolloutFailure | None, broken_node: str | None) -> str:
    """Return what frees a budget that an incident uses up, or "" if there is no incident."""
    if failure:
        return failure.remedy
    return f"first solve the problem of node {broken_node}" if broken_node else ""


def correct_budget_remedy(
    ctx: DisruptionContext, pool: NodePool, reason: str, gate: GateCheck
) -> GateCheck:
    """Use the same remedy as ``unmoor status`` when a nonzero budget is exhausted.

    Broken nodes do not count against the budget for repairs, so its remedy stays.
    """
    if gate.reason != Reason.BUDGET_EXHAUSTED or reason == budgets.UNHEALTHY:
        return gate
    nodes, _ = get_budget_counts(ctx, pool.name, reason)
    if not budgets.get_allowed(pool, reason, nodes, ctx.moment.wall).max_nodes:
        return gate
    failure = dict(find_rollout_failures(ctx, [pool])).get(pool.name)
    if not failure and (not_ready := list_not_ready(ctx, pool.name)):
        # Unlike status, explain lists no incidents above the budget, so it gives their remedy here.
        return replace(gate, remedy=describe_not_ready(ctx.view, not_ready))
    broken = find_broken_nodes(ctx).get(pool.name)
    return replace(gate, remedy=get_incident_remedy(failure, broken) or gate.remedy)
