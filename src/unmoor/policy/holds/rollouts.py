"""Holds the nodes with pods while their pool's rollout is halted or waits for its canary.

Near its deadline, a rollout also keeps consolidation from using the budget and pace that it needs.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.drain.deadlines import rollout_deadline
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import MINUTE, rfc3339
from unmoor.policy.drift import rollout
from unmoor.policy.holds import deadline_schedule
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.schedules import pace
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Method, Reason, describe_until

CONSOLIDATION_S = 10 * MINUTE
"""How long a consolidation is assumed to use the budget."""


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
    if ctx.command is None and rollout_deadline.read(pool):
        key, reason = (_check_deadline, pool.name), ctx.get_reason(candidate)
        yield from ctx.get_cached((key, reason), lambda: [*_check_deadline(ctx, pool, reason)])


def _check_deadline(ctx: HoldContext, pool: NodePool, reason: str) -> Iterator[Hold]:
    """The hold ends with the deadline, so a node that cannot go does not prolong it."""
    view, interval_s = ctx.view, pace.get_interval_s(pool, reason)
    delays_rollout = ctx.method is Method.CONSOLIDATION or (
        ctx.method is Method.EMPTINESS and interval_s
    )
    if not delays_rollout or ctx.state.follows_karpenter:
        return
    soon = ctx.moment.plus(CONSOLIDATION_S + (interval_s or 0.0))
    times = deadline_schedule.get_times(view, ctx.moment)
    nodes = filter(None, (view.node(name) for name, at in times.items() if at <= soon))
    ends = (rollout_deadline.get_deadline(view, n) for n in nodes if n.node_pool_name == pool.name)
    if (until := max(filter(None, ends), default=None)) and until > ctx.moment.wall:
        cause = f"the rollout of {pool.display_name} needs its budget to end by {rfc3339(until)}"
        evidence = describe_until(until)
        yield Hold(
            Reason.ROLLOUT_WAITING, cause, "wait", Ends.AT_TIME, until, evidence, has_event=False
        )


def _passes(ctx: HoldContext, candidate: Candidate, hold: Hold) -> bool:
    if hold.reason is Reason.ROLLOUT_HALTED:
        return rollout.passes_halt(ctx.method, candidate)
    state = ctx.state.rollouts[candidate.node_pool.name]
    return rollout.passes_wait(ctx.view, ctx.method, candidate.node, state)
