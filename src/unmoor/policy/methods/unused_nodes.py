"""Finds the empty nodes that go before a rollout's next drain, which may hold the budget for long.

Only drift gives way to them, since repair and expiration have deadlines.
"""

from datetime import datetime

from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.policy.budgets import budgets, voluntary_commands
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import rollout
from unmoor.policy.methods import drift
from unmoor.policy.replacement.rolling_replacement import find_due_nodes
from unmoor.policy.schedules import pace
from unmoor.policy.types import Candidate, Command
from unmoor.steps.verdict import Method


def find_unused(ctx: DisruptionContext, command: Command) -> set[str]:
    """Name the empty nodes of the command's pool to which no drifted node would move a pod."""
    candidates = ctx.candidate_cache.candidates
    first = candidates[command.nodes[0].name]
    if not _may_wait(ctx, first):
        return set()
    # Newer nodes wait for the next turn, or a pool with many short Jobs would never be rolled out.
    waits_since = _get_wait_start(ctx, first)
    empty = {
        name
        for name, candidate in candidates.items()
        if not candidate.pods and candidate.node_pool.name == first.node_pool.name
        if candidate.node_claim.created_at <= waits_since
    }
    empty.difference_update(command.plan.placements.values())
    if empty:
        due = [node.name for node in find_due_nodes(ctx, drift.ROLLING_METHOD)]
        empty.difference_update(ctx.required_simulation.simulate_removal(due).placements.values())
    return empty


def _may_wait(ctx: DisruptionContext, drifted: Candidate) -> bool:
    """Under a pace, another command could cost the rollout a whole interval."""
    pool = drifted.node_pool
    if ctx.is_observing or not (drifted.pods and pool.origin.defaults.removes_empty_before_drift):
        return False
    is_paced = pace.get_interval_s(pool, budgets.DRIFTED) is not None
    return not (is_paced or rollout.is_bad_node(ctx.view, drifted.node))


def _get_wait_start(ctx: DisruptionContext, drifted: Candidate) -> datetime:
    """Return when the node drifted, or when its rollout last made progress if that is later."""
    progress = (
        command.ended_at or command.created_at
        for command in voluntary_commands.list_ahead(ctx.view)
        if command.spec.method == Method.DRIFT and drifted.node_pool.name in command.spec.node_pools
    )
    return max([drifted.node_claim.since(CLAIM_DRIFTED) or ctx.moment.wall, *progress])
