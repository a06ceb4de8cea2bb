"""Backoff for commands that failed validation."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from unmoor.model.disruption import Disruption
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import rfc3339
from unmoor.model.wording import pluralize
from unmoor.policy import backoff, failed_launches
from unmoor.policy.look import DisruptionContext
from unmoor.policy.removal import Removal, RemovalRejection
from unmoor.policy.verdict import Method, Reason


def check_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a removal that is in launch backoff or validation backoff."""
    return failed_launches.check_launch_backoff(ctx, removal) or check_validation_backoff(
        ctx, removal, method
    )


def check_validation_backoff(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> RemovalRejection | None:
    """Reject a removal that recently failed validation.

    A command can pass the search and then fail validation after its nodes are cordoned. Without a
    backoff, the next pass would propose it again and the nodes would flap between cordoned and
    schedulable. The key is (method, node UIDs, delete or replace); the delay starts at one minute.
    """
    timing = ctx.view.settings.cadence
    failures = _list_validation_failures(ctx, removal, method)
    retry_at = backoff.get_retry_time(
        (finished_at for finished_at, _ in failures), timing, ctx.moment
    )
    if retry_at is None:
        return None
    last = max(failures, key=lambda failure: (failure[0], failure[1].name))[1]
    message = (
        f"the same was withdrawn {pluralize(len(failures), 'time')} lately, at last in "
        f"{last.name}: {last.status.message}; it is tried again at {rfc3339(retry_at)}"
    )
    return RemovalRejection(Reason.VALIDATION_BACKOFF, message)


def _list_validation_failures(
    ctx: DisruptionContext, removal: Removal, method: Method
) -> Sequence[tuple[datetime, Disruption]]:
    nodes = {candidate.node.uid for candidate in removal.nodes}
    timing = ctx.view.settings.cadence
    return [
        (finished_at, command)
        for command in ctx.view.sorted(DISRUPTIONS)
        if command.failed_validation
        and command.spec.is_observed is ctx.is_observing
        and command.spec.method == method
        and bool(command.spec.replacements) is removal.is_replacement
        and {node.uid for node in command.nodes} == nodes
        and (finished_at := command.status.finished_at) is not None
        and backoff.is_recent_failure(finished_at, timing, ctx.moment)
    ]
