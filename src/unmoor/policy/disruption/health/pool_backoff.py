"""The backoff of a NodePool whose replacements have failed, before its circuit breaker opens."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from unmoor.model.config.timing import Timing
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.health.pool_breaker import (
    MIN_LAUNCH_FAILURES,
    is_recent_failure,
    list_launching_commands,
    list_since_success,
)


class PoolBackoff(NamedTuple):
    """A pool that launches no replacement until ``retry_at``, with its failures, oldest first."""

    pool: NodePool
    failures: list[Disruption]
    retry_at: datetime

    @property
    def message(self) -> str:
        last = self.failures[-1]
        return (
            f"replacements from {self.pool.terms.noun} {self.pool.name} failed in "
            f"{len(self.failures)} consecutive commands, most recently {last.name}: "
            f"{last.status.message}; trying again at {rfc3339(self.retry_at)}"
        )


def get_retry_time(failures: Iterable[datetime], timing: Timing, moment: Moment) -> datetime | None:
    """Return when to retry after these failures, or None if a retry is allowed now."""
    times = sorted(failures)
    if not times:
        return None
    max_delay_s = timing.max_replacement_backoff_s
    delay_s = exponential_delay_s(timing.replacement_backoff_s, len(times) - 1, max_delay_s)
    return add_seconds(times[-1], delay_s) if moment.is_recent(times[-1], delay_s) else None


def find_backoffs(view: View, moment: Moment) -> dict[str, PoolBackoff]:
    """Return the backoffs that have not ended, by pool."""
    timing, backoffs = view.settings.timing, {}
    for pool in view.sorted(NODE_POOLS):
        failures = [
            command
            for command in list_since_success(list_launching_commands(view, pool.name))
            if command.has_failed and is_recent_failure(command.status.finished_at, timing, moment)
        ]
        ends = (command.status.finished_at for command in failures[MIN_LAUNCH_FAILURES - 1 :])
        if retry_at := get_retry_time(filter(None, ends), timing, moment):
            backoffs[pool.name] = PoolBackoff(pool, failures, retry_at)
    return backoffs
