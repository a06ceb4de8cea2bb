"""Exponential backoff for commands that failed validation or whose replacements failed.

Failures are read from the Disruption history, so they survive a restart. Old failures expire.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from unmoor.model.disruption import Disruption
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health.pool_backoff import get_retry_time
from unmoor.policy.disruption.health.pool_breaker import (
    PoolBreaker,
    is_recent_failure,
)
from unmoor.policy.disruption.health.rollout import passes_wait
from unmoor.policy.disruption.types import RemovalRejection
from unmoor.policy.disruption.worth.removal import Removal
from unmoor.policy.verdict import Method, Reason


def check_launch_backoff(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal whose NodePool's recent replacements all failed.

    This applies to all nodes and methods: an image that does not boot fails for every node, and
    retrying each one would block all other commands.
    """
    for node_pool in sorted({node_claim.node_pool for node_claim in removal.plan.node_claims}):
        breaker = ctx.pool_breakers.get(node_pool)
        if rejection := (
            _check_breaker(ctx, removal, breaker) if breaker else _check_failures(ctx, node_pool)
        ):
            return rejection
    return None


def _check_breaker(
    ctx: DisruptionContext, removal: Removal, breaker: PoolBreaker
) -> RemovalRejection | None:
    """Let one command through once the delay has ended.

    Nodes whose replacement has failed wait a little longer. Otherwise one that can never be
    replaced would use every attempt, and the pool's other nodes would stay for good.
    """
    failed = {node.uid for command in breaker.failures for node in command.spec.nodes}
    has_failed = any(candidate.node.uid in failed for candidate in removal.nodes)
    extra_s = ctx.view.settings.timing.replacement_backoff_s if has_failed else 0.0
    retry_at = add_seconds(breaker.retry_at, extra_s)
    if breaker.is_waiting or ctx.moment.is_recent(breaker.retry_at, extra_s):
        evidence = {"disruption": breaker.failures[-1].name, "until": rfc3339(retry_at)}
        return RemovalRejection(Reason.REPLACEMENT_FAILED, breaker.message, evidence)
    for command in ctx.other_commands:
        if breaker.pool.name in command.replacement_pools and not command.stall:
            message = f"{breaker.message}; waiting for the result of {command.name}"
            return RemovalRejection(
                Reason.REPLACEMENT_FAILED, message, {"disruption": command.name}
            )
    return None


def _check_failures(ctx: DisruptionContext, node_pool: str) -> RemovalRejection | None:
    """Back off after failures that are too few to open the pool's circuit breaker."""
    if (backoff := ctx.pool_backoffs.get(node_pool)) is None:
        return None
    evidence = {"disruption": backoff.failures[-1].name, "until": rfc3339(backoff.retry_at)}
    return RemovalRejection(Reason.REPLACEMENT_FAILED, backoff.message, evidence)


def check_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    return (
        _check_rollouts(ctx, removal, method)
        or check_launch_backoff(ctx, removal)
        or check_validation_backoff(ctx, removal, method)
    )


def _check_rollouts(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a removal that moves pods to a template whose rollout waits or is halted."""
    held = {
        name: state.rejection
        for name, state in ctx.rollouts.items()
        if state.rejection
        if not all(
            c.node_pool.name == name and passes_wait(ctx.view, method, c.node, state)
            for c in removal.nodes
        )
    }
    if not held:
        return None
    nodes = filter(None, map(ctx.view.node, removal.plan.placements.values()))
    claims = filter(None, map(ctx.view.node_claim_for_node, nodes))
    pools = {claim.node_pool_name for claim in claims if not claim.has(CLAIM_DRIFTED)}
    pools |= {node_claim.node_pool for node_claim in removal.plan.node_claims}
    return next((rejection for name, rejection in held.items() if name in pools), None)


def check_validation_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a removal that recently failed validation.

    A command can pass the search and then fail validation after its nodes are cordoned. Without a
    backoff, the next pass would propose it again and the nodes would flap between cordoned and
    schedulable. The key is (method, node UIDs, delete or replace); the delay starts at one minute.
    """
    timing = ctx.view.settings.timing
    failures = _list_validation_failures(ctx, removal, method)
    retry_at = get_retry_time((finished_at for finished_at, _ in failures), timing, ctx.moment)
    if retry_at is None:
        return None
    last = max(failures, key=lambda failure: (failure[0], failure[1].name))[1]
    message = (
        f"the same command was recently cancelled {pluralize(len(failures), 'time')}, most "
        f"recently as {last.name}: {last.status.message}; trying again at {rfc3339(retry_at)}"
    )
    evidence = {"disruption": last.name, "until": rfc3339(retry_at)}
    return RemovalRejection(Reason.VALIDATION_BACKOFF, message, evidence)


def _list_validation_failures(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> Sequence[tuple[datetime, Disruption]]:
    nodes = {candidate.node.uid for candidate in removal.nodes}
    timing = ctx.view.settings.timing
    return [
        (finished_at, command)
        for command in ctx.view.sorted(DISRUPTIONS)
        if command.failed_validation
        and command.spec.is_observed is ctx.is_observing
        and command.spec.method == method
        and bool(command.spec.replacements) is removal.is_replacement
        and {node.uid for node in command.nodes} == nodes
        and (finished_at := command.status.finished_at) is not None
        and is_recent_failure(finished_at, timing, ctx.moment)
    ]
