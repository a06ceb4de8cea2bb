"""Exponential backoff for commands that failed validation or whose replacements failed.

Failures are read from the Disruption history, so they survive a restart. Old failures expire.
"""

from unmoor.model.failures import FailureCause
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.policy import backoffs
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.drift.rollout import passes_wait
from unmoor.policy.health.pool_breaker import PoolBackoff
from unmoor.policy.holds import rollout_order
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason


def check_launch_backoff(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal whose NodePool's recent replacements all failed.

    This applies to all nodes and methods: an image that does not boot fails for every node, and
    retrying each one would block all other commands.
    """
    for node_pool in sorted({node_claim.node_pool for node_claim in removal.plan.node_claims}):
        backoff = ctx.pool_backoffs.get(node_pool)
        if backoff and (rejection := _check_pool(ctx, removal, backoff)):
            return rejection
    return None


def _check_pool(
    ctx: DisruptionContext, removal: Removal, backoff: PoolBackoff
) -> RemovalRejection | None:
    """Let one command through an open breaker once the delay has ended.

    Nodes whose replacement has failed wait a little longer. Otherwise one that can never be
    replaced would use every attempt, and the pool's other nodes would stay for good.
    """
    failed = {node.uid for command in backoff.failures for node in command.spec.nodes}
    has_failed = backoff.is_breaker_open and any(c.node.uid in failed for c in removal.nodes)
    extra_s = ctx.view.settings.timing.replacement_backoff_s if has_failed else 0.0
    retry_at = add_seconds(backoff.retry_at, extra_s)
    if backoff.is_waiting or ctx.moment.is_recent(backoff.retry_at, extra_s):
        evidence = {"disruption": backoff.failures[-1].name, "until": rfc3339(retry_at)}
        return RemovalRejection.from_message(Reason.REPLACEMENT_FAILED, backoff.parts, evidence)
    for command in ctx.other_commands:
        if backoff.pool.name in command.replacement_pools and not command.stall:
            rejection = RemovalRejection.from_message(
                Reason.REPLACEMENT_FAILED, backoff.parts, {"disruption": command.name}
            )
            return rejection.with_note(f"waiting for the result of {command.name}")
    return None


def check_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    return (
        _check_rollouts(ctx, removal, method)
        or _check_other_pools(ctx, removal, method)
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
    pools = _list_target_pools(ctx, removal)
    return next((rejection for name, rejection in held.items() if name in pools), None)


def _check_other_pools(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a saving that moves pods to the new template of a pool whose drift waits for others.

    The drift of an earlier pool may move pods there, or the two could wait for each other.
    """
    if method in EVENTUAL_METHODS:
        return None
    pools = filter(None, map(ctx.view.node_pool, sorted(_list_target_pools(ctx, removal))))
    for hold in filter(None, (rollout_order.find_hold(ctx, pool) for pool in pools)):
        evidence = {key: str(value) for key, value in hold.evidence.items()}
        return RemovalRejection.from_message(hold.reason, hold.parts, evidence)
    return None


def _list_target_pools(ctx: DisruptionContext, removal: Removal) -> set[str]:
    """Return the pools to whose current template the removal moves pods."""
    nodes = filter(None, map(ctx.view.node, removal.plan.placements.values()))
    claims = filter(None, map(ctx.view.node_claim_for_node, nodes))
    pools = {claim.node_pool_name for claim in claims if not claim.has(CLAIM_DRIFTED)}
    return pools | {node_claim.node_pool for node_claim in removal.plan.node_claims}


def check_validation_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a removal that recently failed validation.

    A command can pass the search and then fail validation after its nodes are cordoned. Without a
    backoff, the next pass would propose it again and the nodes would flap between cordoned and
    schedulable. The key is (method, node UIDs, delete or replace); the delay starts at one minute.
    """
    cause, uids = FailureCause.VALIDATION, {candidate.node.uid for candidate in removal.nodes}
    failures = [
        command
        for command in backoffs.list_recent(ctx.view, cause, min(uids, default=""), ctx.moment)
        if command.spec.is_observed is ctx.is_observing
        and command.spec.method == method
        and bool(command.spec.replacements) is removal.is_replacement
        and {node.uid for node in command.nodes} == uids
    ]
    retry_at = backoffs.get_retry_time(ctx.view, cause, failures, ctx.moment)
    if retry_at is None:
        return None
    last = failures[-1]
    message = (
        f"the same command was recently cancelled {pluralize(len(failures), 'time')}, most "
        f"recently as {last.name}: {last.status.message}"
    )
    detail = f"trying again at {rfc3339(retry_at)}"
    evidence = {"disruption": last.name, "until": rfc3339(retry_at)}
    return RemovalRejection(Reason.VALIDATION_BACKOFF, message, evidence, detail=detail)
