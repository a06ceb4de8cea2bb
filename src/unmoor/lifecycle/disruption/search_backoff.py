"""Runs consolidation less often while it finds nothing in a cluster that keeps changing.

The delay ends at once if a command advances, a node becomes empty, a timed wait ends, or a setting,
a NodePool or a pause changes. The other methods run in every pass.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.kinds import PODS
from unmoor.policy.consolidation import long_rollouts
from unmoor.policy.consolidation.settled import get_rules
from unmoor.policy.consolidation.target import list_moving_waves
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry, timers, unused_nodes
from unmoor.policy.types import Proposal
from unmoor.policy.verdict import Method, Reason

FIRST_DELAY_S, DELAY_S = 30.0, 60.0
EARLY_S = 1.0
"""Passes are not exactly on time, and one that is slightly early must not be skipped."""
MIN_PODS = 100
"""In a smaller cluster, a search is quick and is simply repeated."""

_NOT_TRIED = frozenset({Reason.TYPES_UNKNOWN, Reason.AWAITING_NEXT_COMMAND})
_OTHER_METHODS = [spec.method for spec in registry.METHODS if not spec.is_cost_driven]


class SearchBackoff(NamedTuple):
    """Consolidation has found nothing, and waits until the monotonic time ``until``."""

    inputs: object
    until: float
    proposal: Proposal


def propose(
    ctx: DisruptionContext, only: Collection[str], last: SearchBackoff | None
) -> tuple[Proposal, SearchBackoff | None]:
    """Run the methods. If consolidation is not due, keep its verdicts and return ``last``."""
    if only or len(ctx.view.all(PODS)) < MIN_PODS or ctx.get_cached(long_rollouts.find_turn):
        return registry.propose(ctx, only), None
    now, inputs = ctx.moment.mono, _list_inputs(ctx)
    last = last if last and last.inputs == inputs else None
    if last and now < last.until:
        own = registry.propose(ctx, _OTHER_METHODS)
        drift = own.command if own.command and own.command.method is Method.DRIFT else None
        if drift and unused_nodes.find_unused(ctx, drift):
            return registry.propose(ctx), None  # Consolidation may remove those nodes first.
        kept = (
            verdict
            for verdict in last.proposal.verdicts
            if verdict.method not in _OTHER_METHODS and ctx.view.get_by_ref(verdict.subject)
        )
        eligible = last.proposal.eligible | own.eligible
        return Proposal(own.command, (*own.verdicts, *kept), eligible), last
    proposal = registry.propose(ctx)
    is_unfinished = any(verdict.reason in _NOT_TRIED for verdict in proposal.verdicts)
    if proposal.command or is_unfinished or Method.CONSOLIDATION not in proposal.eligible:
        return proposal, None
    delay_s = min(DELAY_S if last else FIRST_DELAY_S, _get_next_end_s(ctx, proposal))
    return proposal, SearchBackoff(inputs, now + delay_s - EARLY_S, proposal)


def _list_inputs(ctx: DisruptionContext) -> object:
    cache = ctx.candidate_cache
    return (
        get_rules(ctx.view),
        [command.uid for command in ctx.other_commands if command.stall],
        [command.uid for command in ctx.get_cached(list_moving_waves)],
        [node.name for node in cache.nodes if names.PAUSED in node.metadata.annotations],
        [n.name for n in cache.nodes if n.is_initialized and not cache.get_counted_pods(n.name)],
    )


def _get_next_end_s(ctx: DisruptionContext, proposal: Proposal) -> float:
    """Return the seconds until the first timed wait ends.

    ``consolidateAfter`` counts only for empty nodes. In a busy cluster, it would otherwise end the
    delay in almost every pass.
    """
    get_pods = ctx.candidate_cache.get_counted_pods
    waits = [
        verdict
        for verdict in proposal.verdicts
        if not (verdict.reason is Reason.TTL_NOT_EXPIRED and get_pods(verdict.subject.name))
    ]
    return timers.get_next_end_s(ctx, waits)
