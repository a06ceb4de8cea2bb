"""Keeps consolidation from moving pods shortly before a rollout goes on.

Consolidation waits while a command of a rollout runs, and so it does during a short bake time.
Otherwise it would fill the drifted nodes that are replaced next, or launch nodes elsewhere because
the new ones are not available yet. A rollout that is held for long does not stop it, and the
drifted nodes then take pods like any others.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.policy.consolidation import long_rollouts
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.holds import budget_accounting
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.disruption.selection import eligibility
from unmoor.policy.disruption.types import (
    Candidate,
    RemovalRejection,
    accept_candidate,
    reject_candidate,
)
from unmoor.policy.verdict import Method, Reason, Verdict

MAX_WAIT_S = 30 * MINUTE
"""A longer wait would give up more savings than a second move of some pods costs."""


def find_resuming_rollout(ctx: DisruptionContext) -> RemovalRejection | None:
    """Return why pods should not move now, if a rollout is about to replace a drifted node."""
    latest = add_seconds(ctx.moment.wall, MAX_WAIT_S)
    ending = {
        pool: state.rejection
        for pool, state in ctx.rollouts.items()
        if state.rejection and (until := state.rejection.evidence.get("until"))
        if datetime.fromisoformat(until) <= latest
    }
    if not ending or ctx.view.settings.drift_enabled is False:
        return None
    scan = eligibility.scan_pass(ctx, Method.DRIFT, _has_drifted)
    for candidate in scan.candidates:
        if (held := ending.get(candidate.node_pool.name)) is None:
            continue
        allowed_at = budget_accounting.get_next_allowed_time(ctx, candidate, budgets.DRIFTED)
        if allowed_at is not None and allowed_at <= latest:
            return replace(held, message=f"its pods could have to move twice, since {held.message}")
    return None


def find_new_replacements(ctx: DisruptionContext, nodes: Iterable[Candidate]) -> dict[str, Verdict]:
    """Return a verdict, by UID, for each new node that a long rollout is about to fill.

    In its turn, consolidation would otherwise move their pods back to drifted nodes.
    """
    turn = ctx.get_cached(long_rollouts.find_turn)
    message = "it is a new replacement, to which the pool's rollout moves further pods"
    return {
        c.node.uid: reject_candidate(c, Method.CONSOLIDATION, Reason.ROLLOUT_WAITING, message)
        for c in nodes
        if turn and c.pods and c.node_pool.name in turn.pools
        if names.REPLACEMENT in c.node_claim.metadata.annotations
        if ctx.moment.is_recent(c.node_claim.created_at, MAX_WAIT_S)
    }


def _has_drifted(candidate: Candidate, _: Moment) -> Verdict:
    if candidate.node_claim.has(CLAIM_DRIFTED):
        return accept_candidate(candidate, Method.DRIFT, Reason.DRIFTED, "it has drifted")
    return reject_candidate(candidate, Method.DRIFT, Reason.NOT_DRIFTED, "it has not drifted")
