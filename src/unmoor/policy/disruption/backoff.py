"""Exponential backoff for commands that failed validation or whose replacements failed.

Failures are read from the Disruption history, so they survive a restart. Old failures expire.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import takewhile

from unmoor.model.config.timing import Timing
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import Removal
from unmoor.policy.disruption.types import RemovalRejection
from unmoor.policy.verdict import Method, Reason


def is_recent_failure(finished_at: datetime | None, timing: Timing, moment: Moment) -> bool:
    return moment.is_recent(finished_at, 2 * timing.max_replacement_backoff_s)


def get_retry_time(failures: Iterable[datetime], timing: Timing, moment: Moment) -> datetime | None:
    """Return when to retry after these failures, or None if a retry is allowed now."""
    times = sorted(failures)
    if not times:
        return None
    max_delay_s = timing.max_replacement_backoff_s
    delay_s = exponential_delay_s(timing.replacement_backoff_s, len(times) - 1, max_delay_s)
    return add_seconds(times[-1], delay_s) if moment.is_recent(times[-1], delay_s) else None


MIN_LAUNCH_FAILURES = 2
"""A NodePool backs off after its replacements have failed in this many consecutive commands."""


def check_launch_backoff(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal whose NodePool's recent replacements all failed (R59).

    This applies to all nodes and methods: an image that does not boot fails for every node, and
    retrying each one would block all other commands.
    """
    timing = ctx.view.settings.timing
    for node_pool in sorted({node_claim.node_pool for node_claim in removal.plan.node_claims}):
        failed = _list_consecutive_failures(ctx, node_pool)
        # A single failure may be specific to its node.
        ends = [command.status.finished_at for command in failed[MIN_LAUNCH_FAILURES - 1 :]]
        retry_at = get_retry_time((end for end in ends if end is not None), timing, ctx.moment)
        if retry_at is not None:
            last, noun = failed[-1], ctx.view.pool_terms(node_pool).noun
            message = (
                f"replacements from {noun} {node_pool} failed in {len(failed)} consecutive "
                f"commands, most recently {last.name}: {last.status.message}; trying again at "
                f"{rfc3339(retry_at)}"
            )
            evidence = {"disruption": last.name, "until": rfc3339(retry_at)}
            return RemovalRejection(Reason.REPLACEMENT_FAILED, message, evidence)
    return None


def _list_consecutive_failures(ctx: DisruptionContext, node_pool: str) -> Sequence[Disruption]:
    """Return the NodePool's failed replacement commands since its last success."""
    timing = ctx.view.settings.timing
    commands = [
        command
        for command in ctx.view.sorted(DISRUPTIONS)
        if any(node_claim.node_pool == node_pool for node_claim in command.spec.replacements)
        and (command.has_failed or command.phase is DisruptionPhase.SUCCEEDED)
        and is_recent_failure(command.status.finished_at, timing, ctx.moment)
    ]
    commands.sort(key=lambda command: command.sort_key)
    return tuple(takewhile(lambda command: command.has_failed, reversed(commands)))[::-1]


def check_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    return (
        _check_rollouts(ctx, removal)
        or check_launch_backoff(ctx, removal)
        or check_validation_backoff(ctx, removal, method)
    )


def _check_rollouts(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal that moves pods to a template whose rollout waits or is halted."""
    held = {name: state.rejection for name, state in ctx.rollouts.items() if state.rejection}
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
