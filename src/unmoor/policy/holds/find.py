"""Runs the table of holds, for proposals, validation, drains and reports alike."""

from collections.abc import Callable, Iterable
from functools import cache
from itertools import islice
from math import inf
from typing import cast

from msgspec.structs import replace

from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.holds import deadline_ends, table, workload_waits
from unmoor.policy.holds.types import (
    Action,
    Deadline,
    HoldContext,
    Rule,
    Stage,
)
from unmoor.policy.repair import node_health
from unmoor.policy.types import Candidate, build_failure, to_verdict
from unmoor.steps.verdict import EVENTUAL_METHODS, Hold, Method, Reason, Scope, Verdict

MAX_HOLDS_PER_RULE = 3
"""The most holds of one rule that are reported for a node. A drain needs all of them."""


def find_holds(
    ctx: HoldContext,
    subject: Candidate | NodePool | None = None,
    rules: tuple[Rule, ...] = table.RULES,
) -> list[Hold]:
    """Return what holds a node, a whole pool or the whole cluster, in the order of the table.

    ``rules`` selects a part of the table. An error in a check holds what it was checking.
    """
    selected = _select(rules, ctx.stage, ctx.method)
    if not isinstance(subject, Candidate):
        return [
            hold
            for rule in selected
            for hold in _check_shared(ctx, rule, subject, ctx.get_reason())
        ]
    holds: list[Hold] = []
    reason, reused = ctx.get_reason(subject), None
    may_reuse = not (ctx.command or ctx.lists_all or rollout_deadline.read(subject.node_pool))
    for rule in selected:
        if rule.node is None:
            found = _check_shared(ctx, rule, subject.node_pool, reason)
        elif rule.is_reused and may_reuse:
            reused = ctx.cache.get_reused_holds(subject, ctx.method) if reused is None else reused
            if rule.name not in reused:
                reused[rule.name] = _run(ctx, rule, Scope.NODE, rule.node, subject)
            found = reused[rule.name]
        else:
            found = _run(ctx, rule, Scope.NODE, rule.node, subject)
        if found:
            holds += _select_reported(ctx, rule, _apply_deadline(ctx, rule, subject, found))
    return holds


def find_verdicts(
    ctx: HoldContext, candidates: Iterable[Candidate], rules: tuple[Rule, ...]
) -> dict[str, Verdict]:
    """Return a verdict, by UID, for the first hold of each node that has one."""
    return {
        candidate.node.uid: to_verdict(candidate, ctx.method, holds[0])
        for candidate in candidates
        if (holds := find_holds(ctx, candidate, rules))
    }


def find_open_breakers(view: View, moment: Moment, started_at: float = -inf) -> list[Hold]:
    """Return the circuit breakers that hold the whole cluster against some method."""
    ctx = HoldContext(view, moment)
    ctx.started_at = started_at
    return find_holds(ctx, None, table.BREAKERS)


def get_exempt_methods(view: View, breakers: Iterable[Hold]) -> frozenset[Method]:
    """Return the methods that none of these breakers holds.

    Repair is listed only if it has a node to act on, so that no search runs in vain.
    """
    exempt = table.ALL_METHODS.difference(*(table.get_rule(b.rule).methods for b in breakers))
    return exempt if any(node_health.list_unhealthy(view)) else exempt - {Method.REPAIR}


@cache
def _select(rules: tuple[Rule, ...], stage: Stage, method: Method) -> tuple[Rule, ...]:
    active = (rule for rule in rules if isinstance(rule.get_cell(stage), Action))
    return tuple(rule for rule in active if method in rule.methods or method is Method.LIFECYCLE)


def _check_shared(
    ctx: HoldContext, rule: Rule, pool: NodePool | None, reason: str
) -> tuple[Hold, ...]:
    key = (rule, pool.name, reason) if pool and rule.pool else rule
    found = cast("tuple[Hold, ...] | None", ctx.results.get(key))
    if found is None:
        if pool and rule.pool:
            found = _run(ctx, rule, Scope.POOL, rule.pool, pool, reason)
        else:
            found = _run(ctx, rule, Scope.CLUSTER, rule.cluster) if rule.cluster else ()
        ctx.results[key] = found
    return found


def _run[*Subject](
    ctx: HoldContext,
    rule: Rule,
    scope: Scope,
    check: Callable[[HoldContext, *Subject], Iterable[Hold]],
    *subject: *Subject,
) -> tuple[Hold, ...]:
    try:
        found = iter(check(ctx, *subject))
        if (first := next(found, None)) is None:
            return ()
        # Each workload has a wait of its own, so all their holds are read.
        has_waits = ctx.method in EVENTUAL_METHODS and first.reason in workload_waits.REASONS
        is_limited = scope is Scope.NODE and not (ctx.is_draining or has_waits or ctx.lists_all)
        holds = (first, *islice(found, MAX_HOLDS_PER_RULE - 1 if is_limited else None))
    except Exception as error:  # noqa: BLE001 - it must neither let a node go nor stop other pools
        return (build_failure(rule.name, scope, error),)
    may_wait = rule.get_cell(ctx.stage) is not Action.RELEASE
    return tuple(
        replace(h, rule=rule.name, scope=h.scope or rule.scope, may_wait=may_wait and h.may_wait)
        for h in holds
    )


def _apply_deadline(
    ctx: HoldContext, rule: Rule, candidate: Candidate, holds: tuple[Hold, ...]
) -> Iterable[Hold]:
    """Give the holds the deadline to which their rule yields, or drop them once it applies."""
    node = candidate.node
    if ctx.method not in EVENTUAL_METHODS or holds[0].reason is Reason.RULE_FAILED:
        return holds
    has_deadline = _yields_to_rollout(ctx, rule, node)
    if has_deadline and rollout_deadline.is_enforced(ctx.view, node):
        holds = tuple(hold for hold in holds if hold.outlasts_deadline)
    if holds and Deadline.GRACE_PERIOD in rule.yields_to and _is_forced(ctx, node):
        ctx.overridden.setdefault(node.name, holds[0])
        return ()
    if Deadline.MAX_WAIT in rule.yields_to or all(hold.yields_to_max_wait for hold in holds):
        holds = tuple(workload_waits.limit(ctx, candidate, holds))
    if has_deadline:
        return [deadline_ends.add_end(ctx.view, node, hold, ctx.moment) for hold in holds]
    return holds


def _yields_to_rollout(ctx: HoldContext, rule: Rule, node: Node) -> bool:
    """Direct ``apply`` has no deadline, and Karpenter does not read that of a rollout."""
    if Deadline.ROLLOUT not in rule.yields_to or not rollout_deadline.get_deadline(ctx.view, node):
        return False
    return bool(ctx.command.name) if ctx.command else not ctx.state.follows_karpenter


def _select_reported(ctx: HoldContext, rule: Rule, holds: Iterable[Hold]) -> list[Hold]:
    """Prefer the holds without an announced deadline, since only reported waits are started."""
    if rule.node is None or ctx.is_draining or ctx.lists_all:
        return [*holds]
    return sorted(holds, key=_has_announced_deadline)[:MAX_HOLDS_PER_RULE]


def _has_announced_deadline(hold: Hold) -> bool:
    return max_wait.LIMITED_BY in hold.evidence and "until" in hold.evidence


def _is_forced(ctx: HoldContext, node: Node) -> bool:
    """A drain is forced from its start or not at all. That of direct ``apply`` has no deadline."""
    command = ctx.command if ctx.is_draining else None
    if command and not command.name:
        return False
    since = command.status.phase_since if command else None
    return forced_drain.is_forced(ctx.view, node, ctx.method, since or ctx.moment.wall)
