"""The circuit breaker of a NodePool whose replacements keep failing.

After ``unmoor.maxConsecutiveFailures`` failures, no command launches a replacement in that pool for
a while. Then one command at a time tries again. A failure doubles the delay, and a success closes
the breaker. Other pools, and commands that launch nothing, are not affected.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from unmoor.model.config.timing import Timing
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.snapshot import View

MIN_LAUNCH_FAILURES = 2
"""A NodePool's delay starts with this many consecutive failures, and doubles with each further one.

A single failure may be specific to its node.
"""


class PoolBreaker(NamedTuple):
    """An open breaker, with its failures, oldest first.

    It ``is_waiting`` until ``retry_at``, and then lets a command try again.
    """

    pool: NodePool
    failures: list[Disruption]
    retry_at: datetime
    is_waiting: bool

    @property
    def message(self) -> str:
        last = self.failures[-1]
        return (
            f"the last {pluralize(len(self.failures), 'replacement')} of {self.pool.display_name} "
            f"failed (unmoor.maxConsecutiveFailures), most recently {last.name}: "
            f"{last.status.message}; one command may try again from {rfc3339(self.retry_at)}"
        )


def is_recent_failure(finished_at: datetime | None, timing: Timing, moment: Moment) -> bool:
    """A failure counts for twice the longest backoff, so that it still does when a retry fails."""
    return moment.is_recent(finished_at, 2 * timing.max_replacement_backoff_s)


def list_launching_commands(view: View, node_pool: str) -> list[Disruption]:
    """Return the executed commands that have a replacement in the pool, oldest first."""
    commands = (
        command
        for command in view.sorted(DISRUPTIONS)
        if not command.spec.is_observed and node_pool in command.replacement_pools
    )
    return sorted(commands, key=lambda command: command.sort_key)


def list_since_success(commands: Iterable[Disruption]) -> list[Disruption]:
    """Return the commands after the last successful one, without those that found no capacity."""
    since: list[Disruption] = []
    for command in commands:
        if command.phase is DisruptionPhase.SUCCEEDED:
            since.clear()
        elif not command.status.insufficient_capacity:
            since.append(command)
    return since


def _is_failure(command: Disruption) -> bool:
    """A command fails if its replacement does, or if it is cancelled after a launch."""
    is_wasted = command.phase is DisruptionPhase.CANCELLED and bool(command.status.launched)
    return is_wasted or (command.has_failed and not command.exceeded_limits)


def _list_failures(commands: Iterable[Disruption]) -> list[Disruption]:
    return [command for command in list_since_success(commands) if _is_failure(command)]


def find_open_breakers(view: View, moment: Moment) -> dict[str, PoolBreaker]:
    """Return the open breakers by pool. One also closes when its last failure is not recent."""
    max_failures, timing = view.settings.max_consecutive_failures, view.settings.timing
    if not max_failures:
        return {}
    breakers = {}
    for pool in view.sorted(NODE_POOLS):
        failures = _list_failures(list_launching_commands(view, pool.name))
        failed_at = failures[-1].status.finished_at if len(failures) >= max_failures else None
        if failed_at is None or not is_recent_failure(failed_at, timing, moment):
            continue
        delay_s = exponential_delay_s(
            timing.replacement_backoff_s,
            len(failures) - MIN_LAUNCH_FAILURES,
            timing.max_replacement_backoff_s,
        )
        is_waiting = moment.is_recent(failed_at, delay_s)
        breakers[pool.name] = PoolBreaker(
            pool, failures, add_seconds(failed_at, delay_s), is_waiting
        )
    return breakers


def find_needed_history(view: View) -> set[str]:
    """Name each pool's latest failures, and the success that separates them from older ones."""
    max_failures = view.settings.max_consecutive_failures
    needed: list[Disruption] = []
    if max_failures:
        for pool in view.sorted(NODE_POOLS):
            commands = list_launching_commands(view, pool.name)
            failures = _list_failures(commands)
            needed += failures[-max_failures:]
            others = (c for c in commands if c.phase is not DisruptionPhase.SUCCEEDED)
            if len(_list_failures(others)) > len(failures):
                needed += [c for c in commands if c.phase is DisruptionPhase.SUCCEEDED][-1:]
    return {command.name for command in needed}
