"""Holds the nodes with pods while their pool's rollout is halted or waits for its canary."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.drift import rollout
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.policy.verdict import Ends, Hold, Reason


def check_pool(ctx: HoldContext, pool: NodePool, _reason: str = "") -> Iterator[Hold]:
    """A command is stopped only by a halt, since it may be the canary itself."""
    state = None if ctx.command else ctx.state.rollouts.get(pool.name)
    if state and state.stage is rollout.Stage.WAITING and state.rejection:
        has_failed = state.rejection.reason is Reason.RULE_FAILED
        hold = state.rejection.to_hold(
            Ends.BY_USER if has_failed else Ends.SOON, has_event=has_failed
        )
        yield replace(hold, is_warning=has_failed)
    elif (state or ctx.command) and (halt := rollout.find_halt(ctx.view, pool, ctx.moment)):
        yield halt.rejection.to_hold(Ends.WITH_CAUSE, has_event=False)


def check_node(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    pool = candidate.node_pool
    if candidate.pods or (pool.is_static and ctx.command is None):
        for hold in ctx.get_cached((check_pool, pool.name), lambda: [*check_pool(ctx, pool)]):
            if not _passes(ctx, candidate, hold):
                yield hold


def _passes(ctx: HoldContext, candidate: Candidate, hold: Hold) -> bool:
    if hold.reason is Reason.ROLLOUT_HALTED:
        return rollout.passes_halt(ctx.method, candidate)
    state = ctx.state.rollouts[candidate.node_pool.name]
    return rollout.passes_wait(ctx.view, ctx.method, candidate.node, state)
