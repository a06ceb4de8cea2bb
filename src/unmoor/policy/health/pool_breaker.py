"""The backoff and the circuit breaker of a NodePool whose replacements keep failing.

After ``unmoor.maxConsecutiveFailures`` failures, no command launches a replacement in that pool for
a while. Then one command at a time tries again. A failure doubles the delay, and a success closes
the breaker. Other pools, and commands that launch nothing, are not affected.
"""

from datetime import datetime
from typing import NamedTuple

from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.message import Message
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs


class PoolBackoff(NamedTuple):
    """A pool's consecutive failures, oldest first. It ``is_waiting`` until ``retry_at``."""

    pool: NodePool
    failures: list[Disruption]
    retry_at: datetime
    is_waiting: bool = True
    is_breaker_open: bool = False

    @property
    def parts(self) -> Message:
        last, count, retry_at = self.failures[-1], len(self.failures), rfc3339(self.retry_at)
        latest = f"most recently {last.name}: {last.status.message}"
        if self.is_breaker_open:
            return Message(
                f"the last {pluralize(count, 'replacement')} of {self.pool.display_name} failed "
                f"(unmoor.maxConsecutiveFailures), {latest}",
                detail=f"one command may try again from {retry_at}",
            )
        return Message(
            f"replacements from {self.pool.terms.noun} {self.pool.name} failed in {count} "
            f"consecutive commands, {latest}",
            detail=f"trying again at {retry_at}",
        )

    @property
    def message(self) -> str:
        return str(self.parts)


def find_backoffs(view: View, moment: Moment) -> dict[str, PoolBackoff]:
    """Return the open breakers, and the backoffs of the other pools, by pool."""
    pools = view.sorted(NODE_POOLS)
    found = (_check_breaker(view, p, moment) or _check_backoff(view, p, moment) for p in pools)
    return {backoff.pool.name: backoff for backoff in found if backoff}


def _check_breaker(view: View, pool: NodePool, moment: Moment) -> PoolBackoff | None:
    """Failures of any age count, but the breaker closes when the last one is no longer recent."""
    failures = backoffs.list_consecutive(view, FailureCause.BREAKER, pool.name)
    if not 0 < view.settings.max_consecutive_failures <= len(failures):
        return None
    rule, failed_at = backoffs.get_rule(view, FailureCause.BREAKER), failures[-1].status.finished_at
    if failed_at is None or not moment.is_recent(failed_at, rule.memory_s):
        return None
    delay_s = rule.get_delay_s(len(failures))
    retry_at, is_waiting = add_seconds(failed_at, delay_s), moment.is_recent(failed_at, delay_s)
    return PoolBackoff(pool, failures, retry_at, is_waiting, is_breaker_open=True)


def _check_backoff(view: View, pool: NodePool, moment: Moment) -> PoolBackoff | None:
    """Only recent failures count, and a replacement that merely went unused does not."""
    recent = [c.name for c in backoffs.list_recent(view, FailureCause.LAUNCH, pool.name, moment)]
    consecutive = backoffs.list_consecutive(view, FailureCause.LAUNCH, pool.name)
    failures = [c for c in consecutive if c.has_failed and c.name in recent]
    by_end = failures[:1] + sorted(failures[1:], key=lambda command: recent.index(command.name))
    retry_at = backoffs.get_retry_time(view, FailureCause.LAUNCH, by_end, moment)
    return PoolBackoff(pool, failures, retry_at) if retry_at else None
