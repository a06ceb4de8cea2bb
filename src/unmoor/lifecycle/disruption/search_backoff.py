"""Runs consolidation less often while it finds nothing in a cluster that keeps changing.

The delay ends at once if a command has moved its pods or ends, a node becomes empty, or a setting,
a NodePool or a pause changes. The other methods run in every pass.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS, PODS
from unmoor.policy.consolidation.target import list_moving_waves
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Proposal
from unmoor.policy.methods import registry
from unmoor.policy.verdict import Reason, Verdict

FIRST_DELAY_S, DELAY_S = 30.0, 60.0
EARLY_S = 1.0
"""Passes are not exactly on time, and one that is slightly early must not be skipped."""
MIN_PODS = 100
"""In a smaller cluster, a search is quick and is simply repeated."""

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
    if only or len(ctx.view.all(PODS)) < MIN_PODS:
        return registry.propose(ctx, only), None
    now, inputs = ctx.moment.mono, _list_inputs(ctx)
    last = last if last and last.inputs == inputs else None
    if last and now < last.until:
        own = registry.propose(ctx, _OTHER_METHODS)
        kept = (
            verdict
            for verdict in last.proposal.verdicts
            if verdict.method not in _OTHER_METHODS and ctx.view.get_by_ref(verdict.subject)
        )
        eligible = last.proposal.eligible | own.eligible
        return Proposal(own.command, (*own.verdicts, *kept), eligible), last
    proposal = registry.propose(ctx)
    if proposal.command or any(_needs_next_pass(ctx, verdict) for verdict in proposal.verdicts):
        return proposal, None
    until = now + (DELAY_S if last else FIRST_DELAY_S) - EARLY_S
    return proposal, SearchBackoff(inputs, until, proposal)


def _list_inputs(ctx: DisruptionContext) -> object:
    view, cache = ctx.view, ctx.candidate_cache
    return (
        view.settings,
        [(pool.definition, pool.metadata.annotations) for pool in view.sorted(NODE_POOLS)],
        [(command.uid, command.is_running) for command in view.sorted(DISRUPTIONS)],
        [command.uid for command in ctx.get_cached(list_moving_waves)],
        [node.name for node in cache.nodes if names.PAUSED in node.metadata.annotations],
        [n.name for n in cache.nodes if n.is_initialized and not cache.get_counted_pods(n.name)],
    )


def _needs_next_pass(ctx: DisruptionContext, verdict: Verdict) -> bool:
    """Return whether the node was not tried, or is empty and waits for ``consolidateAfter``."""
    if verdict.reason is Reason.TTL_NOT_EXPIRED:
        return not ctx.candidate_cache.get_counted_pods(verdict.subject.name)
    return verdict.reason in {Reason.TYPES_UNKNOWN, Reason.AWAITING_NEXT_COMMAND}
