"""The table of backoffs: how long each cause of failure delays the next attempt.

Failures are read from the Disruptions, so they survive a restart. The table therefore also decides
which of those must not be pruned.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from math import inf
from typing import NamedTuple

from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.failures import FailureCause
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS, NODES
from unmoor.model.moment import HOUR, Moment, add_seconds, exponential_delay_s
from unmoor.model.state.snapshot import View

KEPT_FAILURES = 5
"""Failures are also counted as attempts, so this many are kept even if fewer set the delay."""
_POOL_CAUSES = frozenset({FailureCause.LAUNCH, FailureCause.BREAKER})
"""The causes whose subject is a pool. A successful replacement resets their count."""


class BackoffRule(NamedTuple):
    """A delay that starts after the ``tolerated`` failures, and doubles with each further one.

    A failure counts for ``memory_s``. With ``min_kept``, the last failures of a subject count at
    any age, and at least that many are never pruned.
    """

    first_s: float
    max_s: float
    memory_s: float
    tolerated: int = 0
    min_kept: int = 0

    def get_delay_s(self, failures: int) -> float:
        return exponential_delay_s(self.first_s, failures - self.tolerated - 1, self.max_s)

    def count_kept(self) -> int:
        """Return how many of the last failures to keep, so that pruning never shortens a delay."""
        kept = self.min_kept
        while kept and self.get_delay_s(kept) < self.get_delay_s(kept + self.tolerated + 1):
            kept += 1
        return kept


def get_rule(view: View, cause: FailureCause) -> BackoffRule:
    timing = view.settings.timing
    cooldown_s, max_s = timing.uncordon_cooldown_s, timing.max_replacement_backoff_s
    match cause:
        case FailureCause.VALIDATION | FailureCause.REPLACEMENT:
            # A failure must still count when the retry after the longest delay fails.
            return BackoffRule(timing.replacement_backoff_s, max_s, 2 * max_s)
        case FailureCause.LAUNCH:  # A single failure may be specific to its node.
            return BackoffRule(timing.replacement_backoff_s, max_s, 2 * max_s, tolerated=1)
        case FailureCause.BREAKER:
            threshold = view.settings.max_consecutive_failures
            return get_rule(view, FailureCause.LAUNCH)._replace(min_kept=threshold)
        case FailureCause.EXCLUSION:
            return BackoffRule(cooldown_s, cooldown_s, cooldown_s)
        case FailureCause.SURGE | FailureCause.WORKLOAD_SURGE:
            return BackoffRule(cooldown_s, 4 * HOUR, inf, min_kept=KEPT_FAILURES)
        case FailureCause.RECOVERY:
            return BackoffRule(cooldown_s, 4 * HOUR, inf, tolerated=1, min_kept=KEPT_FAILURES)
        case FailureCause.MAKING_ROOM:
            return BackoffRule(6 * HOUR, 6 * HOUR, 6 * HOUR)
        case FailureCause.PARTIAL_DRAIN:  # Any longer, and a busy pool runs out of movable pods.
            return BackoffRule(HOUR, HOUR, HOUR)


def get_halt_rule(view: View) -> BackoffRule:
    """The failures of a rollout have no cause in the index, since a user can reset their count."""
    timing = view.settings.timing
    first_s, max_s = timing.failed_offering_ttl_s, timing.max_failed_offering_ttl_s
    return BackoffRule(first_s, max_s, inf, min_kept=KEPT_FAILURES)


def list_recent(
    view: View, cause: FailureCause, subject: str | None, moment: Moment
) -> list[Disruption]:
    """Return the commands whose failures still count, in the order in which they ended."""
    recent = []
    for command in view.failures(cause, subject):
        # An outdated CRD drops the partial drains as soon as the command is created.
        is_lost = cause is FailureCause.MAKING_ROOM and command.has_lost_partial_drains
        failed_at = command.created_at if is_lost else command.status.finished_at
        if moment.is_recent(failed_at, get_rule(view, cause).memory_s):
            recent.append(command)
    return sorted(recent, key=lambda command: command.status.finished_at or moment.wall)


def list_consecutive(view: View, cause: FailureCause, subject: str) -> list[Disruption]:
    """Return the subject's failures of any age since its count was last reset, oldest first."""
    failed = sorted(view.failures(cause, subject), key=lambda command: command.sort_key)
    reset = _find_reset(view, cause, subject)
    return [command for command in failed if reset is None or command.sort_key > reset.sort_key]


def _find_reset(view: View, cause: FailureCause, subject: str) -> Disruption | None:
    """Return a pool's last successful replacement, if a failure came before it."""
    if cause not in _POOL_CAUSES or not (failed := view.failures(cause, subject)):
        return None
    succeeded = (c for c in view.all(DISRUPTIONS).values() if c.phase is DisruptionPhase.SUCCEEDED)
    own = (c for c in succeeded if subject in c.replacement_pools and not c.spec.is_observed)
    last = max(own, key=lambda command: command.sort_key, default=None)
    return last if last and any(c.sort_key < last.sort_key for c in failed) else None


def get_retry_time(
    view: View, cause: FailureCause, failed: Sequence[Disruption], moment: Moment
) -> datetime | None:
    """Return when to retry after the last of these commands, or None if that is allowed now."""
    if not failed or len(failed) <= (rule := get_rule(view, cause)).tolerated:
        return None
    since, delay_s = failed[-1].status.finished_at or moment.wall, rule.get_delay_s(len(failed))
    return add_seconds(since, delay_s) if moment.is_recent(since, delay_s) else None


def find_needed_history(view: View, moment: Moment) -> Iterator[str]:
    """Name the commands whose failures still count, so that they are not pruned.

    A failure that never expires is kept for the longest delay, or as one of the last of its node.
    A success is kept for as long as the failures that would count again without it.
    """
    for cause in filter(view.failures, FailureCause):
        rule, needed = get_rule(view, cause), list_recent(view, cause, None, moment)
        if cause is FailureCause.VALIDATION:  # Observed commands are withdrawn too often to keep.
            needed = [command for command in needed if not command.spec.is_observed]
        if rule.memory_s == inf:
            needed = [c for c in needed if moment.is_recent(c.status.finished_at, rule.max_s)]
        if cause in _POOL_CAUSES:
            subjects = [pool.name for pool in view.sorted(NODE_POOLS)]
            needed += filter(None, (_find_reset(view, cause, pool) for pool in subjects))
        else:
            subjects = [node.uid for node in view.all(NODES).values()]
        if kept := rule.count_kept():
            for subject in subjects:
                needed += list_consecutive(view, cause, subject)[-kept:]
        yield from (command.name for command in needed)
