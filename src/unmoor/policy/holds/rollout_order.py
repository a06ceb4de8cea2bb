"""Holds a pool's drift for the rollouts of other pools: earlier ones, and those of the same image.

Once an earlier pool's canary has passed, its blocked nodes hold no later pool. Anything else that
keeps its nodes does, such as a window, a pace or a pause. If nothing in the table keeps one, only
a simulation can tell whether it is blocked, so ``policy/methods/drift.py`` tries it first.
"""

from collections.abc import Iterator
from datetime import datetime
from functools import cache

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import order, rollout, shared_halt
from unmoor.policy.holds import deadline_ends
from unmoor.policy.holds.types import HoldContext, Rule
from unmoor.steps.verdict import Ends, Evidence, Hold, Method, Reason, Scope, describe_until

# The table imports this module, whose check runs the table for the nodes of other pools.
lazy from unmoor.policy.holds import find, table

POOL = "pool"
"""The evidence key for the name of the other pool."""
_RULES = ("rollout-order", "shared-halt")


def find_hold(ctx: DisruptionContext, pool: NodePool) -> Hold | None:
    """Return why other pools keep this one from getting its new template."""
    holds = find.find_holds(HoldContext.for_pass(ctx, Method.DRIFT), pool, table.select(*_RULES))
    return next(iter(holds), None)


def check_order(ctx: HoldContext, pool: NodePool, _reason: str = "") -> Iterator[Hold]:
    view, moment = ctx.view, ctx.moment
    if not order.read(pool) or ctx.state.follows_karpenter or not _has_drifted(view, pool):
        return
    if mistake := order.find_mistake(view, pool):
        reason = Reason.ROLLOUT_ORDER_INVALID
        yield Hold(reason, mistake.cause, mistake.remedy, Ends.BY_USER, is_warning=True)
        return
    earlier = order.list_earlier(view, pool)[::-1]
    for other in earlier:
        if failed := rollout.find_unresolved_failure(view, other, moment):
            cause = f"{_describe_order(pool, other)}, which {failed.name} has halted"
            remedy = f"end that halt; see unmoor rollout status {other.display_ref}"
            yield _build_halt(other, cause, remedy)
            return
    waits = (_find_wait(ctx, pool, other) for other in earlier)
    if hold := next(filter(None, waits), None):
        yield hold
    elif until := order.get_marking_end(view, pool, moment):
        yield build_wait(pool, earlier[-1], "the same change may be about to reach it", until)


def build_wait(pool: NodePool, other: NodePool, why: str, until: datetime | None = None) -> Hold:
    cause, remedy = f"{_describe_order(pool, other)}: {why}", "wait"
    evidence = {POOL: other.name} | describe_until(until)
    hold = Hold(Reason.ROLLOUT_ORDER, cause, remedy, Ends.SOON, None, evidence, has_event=False)
    return replace(hold, scope=Scope.POOL, rule=_RULES[0])


def _describe_order(pool: NodePool, other: NodePool) -> str:
    return f"{pool.display_name} rolls after {other.display_name} ({names.ROLLOUT_AFTER})"


def _build_halt(other: NodePool, cause: str, remedy: str) -> Hold:
    evidence: Evidence = {POOL: other.name}
    return Hold(
        Reason.OTHER_POOL_HALTED, cause, remedy, Ends.WITH_CAUSE, None, evidence, has_event=False
    )


def _has_drifted(view: View, pool: NodePool) -> bool:
    return any(claim.has(CLAIM_DRIFTED) for claim in view.present_node_claims(pool.name))


def _find_wait(ctx: HoldContext, pool: NodePool, other: NodePool) -> Hold | None:
    view = ctx.view
    if wait := next(order.list_waits(view, other, ctx.moment), None):
        return build_wait(pool, other, wait.cause, wait.until)
    if ctx.command:  # Only a new change stops it, since the other pool's nodes may wait for it.
        return None
    # A report's context covers only some nodes, so the other pool gets one of its own.
    own = HoldContext(view, ctx.moment, Method.DRIFT)
    drifted = (c for c in view.present_node_claims(other.name) if c.has(CLAIM_DRIFTED))
    nodes = (
        n for c in drifted if not c.is_deleting for n in view.nodes_by_provider_id(c.provider_id)
    )
    for node in (node for node in nodes if not (node.disruption or node.is_deleting)):
        holds = [
            hold
            for hold in find.find_holds(own, own.to_candidate(node), _select_rules())
            # If this pool's halt holds the other one, its own new canary must be able to start.
            if hold.scope is not Scope.CLUSTER and hold.evidence.get(POOL) != pool.name
        ]
        if holds and not any(map(_blocks_node, holds)):
            return build_wait(pool, other, f"its nodes wait, because {holds[0].cause}")
    return None


@cache
def _select_rules() -> tuple[Rule, ...]:
    rules = table.PROTECTIONS + table.SCREENS + table.TURNS + table.BUDGETS
    return tuple(rule for rule in rules if rule.pool is not check_order)


def _blocks_node(hold: Hold) -> bool:
    """The pool's commands have baked by now, so a PDB is not merely waiting for a moved pod."""
    may_last = hold.ends in {Ends.WITH_CAUSE, Ends.BY_USER} or hold.reason is Reason.PDB_BLOCKED
    return hold.scope is Scope.NODE and (may_last or deadline_ends.GIVES_WAY_AT in hold.evidence)


def check_shared_halt(ctx: HoldContext, pool: NodePool, _reason: str = "") -> Iterator[Hold]:
    view, moment, own = ctx.view, ctx.moment, ctx.command.name if ctx.command else ""
    if not _has_drifted(view, pool) or ctx.state.follows_karpenter:
        return
    commands = rollout.build_judge(view, pool, moment).commands
    if not any(command.has_drained and command.name != own for command in commands):
        return
    if halt := next(shared_halt.list_halts(view, pool, moment), None):
        other, failed = halt
        cause = (
            f"{pool.display_name} stays at its canary, because {failed.name} has halted "
            f"{other.display_name}, which changes to the same image or node class"
        )
        remedy = (
            f"revert the change if it is at fault; see unmoor rollout status {other.display_ref}. "
            f"To go on without that pool, run unmoor rollout resume {pool.display_ref}"
        )
        yield _build_halt(other, cause, remedy)
    elif not ctx.command and (testing := shared_halt.find_unready_canary(view, pool, moment)):
        cause = (
            f"the rollout of {pool.display_name} waits until the canary of {testing.display_name} "
            "is ready, which tests the same image or node class"
        )
        evidence: Evidence = {POOL: testing.name}
        yield Hold(
            Reason.ROLLOUT_WAITING, cause, "wait", Ends.SOON, None, evidence, has_event=False
        )
