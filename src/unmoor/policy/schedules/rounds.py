"""The limits of a round, which is the nodes of a pool that are replaced at the same time.

The estimate of a rollout and the schedule of expiration both count in rounds.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from functools import lru_cache
from itertools import pairwise
from math import inf
from typing import NamedTuple

from unmoor.model.karpenter.node_pool import Budget, NodePool
from unmoor.model.moment import HOUR
from unmoor.model.state.ownership import is_managed_node
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.schedules import allowed_times, pace, windows
from unmoor.policy.types import MAX_BATCH_NODES

LAUNCH_S = 60
"""Assumed time from creating a NodeClaim until its node is initialized."""
DAY_S = 24 * HOUR


class Period(NamedTuple):
    """A time in which a round may take ``at_once`` nodes, in seconds since the epoch."""

    start: float
    end: float
    at_once: int


class RoundLimits(NamedTuple):
    """What a pool of ``size`` nodes allows for one reason. ``max_nodes`` ignores its budgets."""

    reason: str
    size: int
    pool_budgets: tuple[Budget, ...]
    max_nodes: float
    interval_s: float

    def count_at_once(self, budget: int | None) -> int:
        """Return the size of a round under this budget. Without one, nodes go one at a time."""
        return int(min(budget or 1, self.max_nodes or 1))

    def count_largest_round(self) -> int:
        """Return the most nodes that a round may take at any time."""
        limits = {budget: budgets.get_node_limit(budget, self.size) for budget in self.pool_budgets}
        permanent = (limit for budget, limit in limits.items() if not budget.schedule)
        return self.count_at_once(min(permanent, default=max(limits.values(), default=1)))


class ClusterLimits(NamedTuple):
    """What the rounds of all pools share. A round counts as one command."""

    max_nodes: float
    max_rounds: float


def read_cluster_limits(view: View) -> ClusterLimits:
    limit, size = view.settings.max_disrupted_nodes, 0
    if isinstance(limit, str):
        size = sum(n.is_initialized and is_managed_node(view, n) for n in view.present_nodes())
    max_rounds = view.settings.max_concurrent_commands or inf
    return ClusterLimits(budgets.scale_setting(limit, size), max_rounds)


def allows_concurrency(view: View, pool: NodePool) -> bool:
    """Return whether several commands may disrupt the pool's nodes at once."""
    limit = view.settings.max_concurrent_commands
    return pool.origin.defaults.allows_concurrency if limit is None else limit > 1


def read_limits(view: View, pool: NodePool, size: int, reason: str) -> RoundLimits:
    """Return the pool's limits. A setting of zero, or an invalid budget or pace, allows no node."""
    settings, interval_s = view.settings, pace.get_interval_s(pool, reason)
    batch = inf if allows_concurrency(view, pool) else 1
    if interval_s is not None:  # A round is then a single command.
        batch = 1 if pool.is_static else min(batch, MAX_BATCH_NODES)
    per_pool = budgets.scale_setting(settings.max_disrupted_nodes_per_provisioner, size)
    max_nodes = min(batch, per_pool, read_cluster_limits(view).max_nodes)
    parsed, errors = budgets.parse_budgets(pool)
    if not max_nodes or errors or pace.parse_paces(pool)[1]:
        parsed = (Budget(nodes="0"),)
    own = tuple(budget for budget in parsed if budgets.applies_to(budget, reason))
    return RoundLimits(reason, size, own, max_nodes, interval_s or 0.0)


def list_periods(
    limits: RoundLimits, window_texts: tuple[str, ...], days: Iterable[int]
) -> list[Period]:
    """Return when the budgets and all these windows allow a round, on days since the epoch."""
    periods: list[Period] = []
    for day in sorted(days):
        for start, end, active in _split_day(limits.pool_budgets, window_texts, limits.reason, day):
            budget = min((budgets.get_node_limit(b, limits.size) for b in active), default=None)
            if budget == 0:
                continue
            at_once = limits.count_at_once(budget)
            continues = periods and (periods[-1].end, periods[-1].at_once) == (start, at_once)
            periods.append(Period(periods.pop().start if continues else start, end, at_once))
    return periods


@lru_cache(maxsize=4096)
def _split_day(
    pool_budgets: tuple[Budget, ...], window_texts: tuple[str, ...], reason: str, day: int
) -> tuple[tuple[float, float, tuple[Budget, ...]], ...]:
    """Return the parts of a day in which the windows are open, each with its active budgets."""
    since, until = (datetime.fromtimestamp(d * DAY_S, UTC) for d in (day, day + 1))
    openings = windows.list_common_openings(window_texts, reason, since)
    active = {
        budget: allowed_times.list_active_times(budget, since, until) for budget in pool_budgets
    }
    edges = {at for times in (openings, *active.values()) for pair in times for at in pair}
    return tuple(
        (start.timestamp(), end.timestamp(), tuple(b for b in active if _covers(active[b], start)))
        for start, end in pairwise([since, *sorted(e for e in edges if since < e < until), until])
        if _covers(openings, start)
    )


def _covers(openings: Iterable[windows.Opening], at: datetime) -> bool:
    return any(start <= at < end for start, end in openings)
