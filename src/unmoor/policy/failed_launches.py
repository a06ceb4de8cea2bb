"""Backoff for provisioners whose replacements fail."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile

from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import rfc3339
from unmoor.policy import backoff
from unmoor.policy.look import DisruptionContext
from unmoor.policy.removal import Removal, RemovalRejection
from unmoor.policy.verdict import Reason

MIN_LAUNCH_FAILURES = 2
"""Consecutive commands with failed replacements before a provisioner backs off."""


def check_launch_backoff(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal whose provisioner's recent replacements all failed (R59).

    This applies to all nodes and methods: an image that does not boot fails for every node, and
    retrying each one would block all other commands.
    """
    timing = ctx.view.settings.cadence
    for provisioner in sorted({machine.provisioner for machine in removal.plan.machines}):
        failed = _list_consecutive_failures(ctx, provisioner)
        # A single failure may be specific to its node.
        ends = [command.status.finished_at for command in failed[MIN_LAUNCH_FAILURES - 1 :]]
        retry_at = backoff.get_retry_time(
            (end for end in ends if end is not None), timing, ctx.moment
        )
        if retry_at is not None:
            last = failed[-1]
            message = (
                f"machines of provisioner {provisioner} did not come up for {len(failed)} "
                f"commands, one after the other, at last for {last.name}: {last.status.message}; "
                f"it is asked for one again at {rfc3339(retry_at)}"
            )
            return RemovalRejection(Reason.REPLACEMENT_FAILED, message)
    return None


def _list_consecutive_failures(ctx: DisruptionContext, provisioner: str) -> Sequence[Disruption]:
    """Return the provisioner's failed replacement commands since its last success."""
    timing = ctx.view.settings.cadence
    commands = [
        command
        for command in ctx.view.sorted(DISRUPTIONS)
        if any(machine.provisioner == provisioner for machine in command.spec.replacements)
        and (command.has_failed or command.phase is DisruptionPhase.SUCCEEDED)
        and backoff.is_recent_failure(command.status.finished_at, timing, ctx.moment)
    ]
    commands.sort(key=lambda command: command.sort_key)
    return tuple(takewhile(lambda command: command.has_failed, reversed(commands)))[::-1]
